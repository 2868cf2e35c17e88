//! Compares the records of coordinators with those of Kafka, as for messages.

use bytes::Bytes;
use klamm_codegen::layout::Layout;
use klamm_codegen::sample::{Bounds, Sampler};
use klamm_codegen::schema::MessageKind;
use klamm_protocol::records::{GroupCoordinatorRecord, ShareCoordinatorRecord, TransactionCoordinatorRecord};
use klamm_tests::skip;
use klamm_tests::tools::workspace;

use crate::wire::kafka_serializers::{Case, KafkaSerializers};

const SAMPLES: u64 = 12;

/// A number and the fields of a message behind it, as keys and values of records are.
fn numbered(number: i16, body: &[u8]) -> Bytes {
    Bytes::from([&number.to_be_bytes()[..], body].concat())
}

/// Reads a record and writes it again.
fn recoded(coordinator: &str, key: &Bytes, value: &Bytes, version: i16) -> (Bytes, Option<Bytes>) {
    if coordinator == "group_coordinator" {
        let record = GroupCoordinatorRecord::decode(key, Some(value)).unwrap();
        record.expect("a known type").encode(version).unwrap()
    } else if coordinator == "share_coordinator" {
        let record = ShareCoordinatorRecord::decode(key, Some(value)).unwrap();
        record.expect("a known type").encode(version).unwrap()
    } else {
        let record = TransactionCoordinatorRecord::decode(key, Some(value)).unwrap();
        record.expect("a known type").encode(version).unwrap()
    }
}

fn case(layout: &Layout, version: i16, seed: u64) -> Case {
    let bounds = Bounds { elements_max: 3, bytes_max: 30 };
    let body = Sampler::new(seed, bounds).message(layout, version);
    Case { message: layout.name().to_owned(), version, body }
}

#[test]
fn kafka_reads_and_writes_the_same_records() {
    let Some(kafka) = skip::unless("kafka_reads_and_writes_the_same_records", KafkaSerializers::find())
    else {
        return;
    };
    let coordinators = klamm_codegen::record_layouts(&workspace().join("crates/protocol/schema")).unwrap();
    let mut cases = Vec::new();
    for (coordinator, layouts) in &coordinators {
        for value in layouts {
            let MessageKind::RecordValue { record_type } = value.kind else { continue };
            let kind = MessageKind::RecordKey { record_type };
            let key = layouts.iter().find(|layout| layout.kind == kind).unwrap();
            for version in value.versions.iter() {
                for seed in 0..SAMPLES {
                    let (key, value) = (case(key, 0, seed), case(value, version, seed));
                    let (key_bytes, value_bytes) =
                        (numbered(record_type, &key.body), numbered(version, &value.body));
                    let again = recoded(coordinator, &key_bytes, &value_bytes, version);
                    assert_eq!(again, (key_bytes, Some(value_bytes)), "{} {version}", value.message);
                    cases.extend([key, value]);
                }
            }
        }
    }
    for (case, theirs) in cases.iter().zip(kafka.recode(&cases)) {
        assert_eq!(theirs.as_ref(), Ok(&case.body), "{} version {}", case.message, case.version);
    }
    assert!(cases.len() > 500, "only {} cases", cases.len());
}

//! The records of coordinators: bytes that Kafka 4.4.0 wrote, and every type in every version drawn from the
//! listing.

use std::path::Path;

use bytes::Bytes;
use klamm_codegen::layout::Layout;
use klamm_codegen::sample::{Bounds, Sampler};
use klamm_codegen::schema::MessageKind;
use klamm_protocol::records::consumer_group_current_member_assignment_value::TopicPartitions;
use klamm_protocol::records::consumer_group_member_metadata_value::ClassicMemberMetadata;
use klamm_protocol::records::{
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue, GroupCoordinatorRecord,
    OffsetCommitKey, OffsetCommitValue, ShareCoordinatorRecord, TransactionCoordinatorRecord,
};
use klamm_protocol::{DecodeError, RecordKey as _, RecordValue, Uuid};

fn hex(text: &str) -> Bytes {
    let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b' ').collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

/// That `value` is written as `bytes`, and `bytes` are read as `value`.
fn check<V: RecordValue + PartialEq + std::fmt::Debug>(value: &V, version: i16, bytes: &str) {
    assert_eq!(value.to_bytes(version).unwrap(), hex(bytes), "{value:?}");
    assert_eq!(V::from_bytes(&hex(bytes)).unwrap(), *value, "{bytes}");
}

#[test]
fn an_absent_classic_member_is_encoded_and_a_default_one_is_not() {
    let member = |classic_member_metadata| ConsumerGroupMemberMetadataValue {
        classic_member_metadata,
        ..ConsumerGroupMemberMetadataValue::default()
    };
    check(&member(Some(ClassicMemberMetadata::default())), 0, "0000 0101 0101 0101 ffffffff 01 00");
    check(&member(None), 0, "0000 0101 0101 0101 ffffffff 01 01000100");
    let classic = ClassicMemberMetadata { session_timeout_ms: 5, ..ClassicMemberMetadata::default() };
    check(&member(Some(classic)), 0, "0000 0101 0101 0101 ffffffff 01 01000701 00000005 0100");
}

#[test]
fn absent_partition_epochs_are_distinguished_from_empty_ones() {
    let assigned = |assignment_epochs| ConsumerGroupCurrentMemberAssignmentValue {
        assigned_partitions: vec![TopicPartitions { assignment_epochs, ..TopicPartitions::default() }],
        ..ConsumerGroupCurrentMemberAssignmentValue::default()
    };
    let head = "0000 00000000 00000000 00 02 00000000000000000000000000000000 01";
    check(&assigned(Some(Vec::new())), 0, &format!("{head} 00 0100"));
    check(&assigned(None), 0, &format!("{head} 01000100 0100"));
    check(&assigned(Some(vec![1])), 0, &format!("{head} 0100050200000001 0100"));
}

#[test]
fn a_committed_offset_has_kafkas_bytes() {
    let key = OffsetCommitKey { group: "g".to_owned(), topic: "t".to_owned(), partition: 0 };
    assert_eq!(key.to_bytes().unwrap(), hex("0001 0001 67 0001 74 00000000"));
    let value = OffsetCommitValue {
        offset: 7,
        leader_epoch: 2,
        commit_timestamp: 9,
        topic_id: Uuid([5; 16]),
        ..OffsetCommitValue::default()
    };
    let id = "05".repeat(16);
    check(&value, 4, &format!("0004 0000000000000007 00000002 01 0000000000000009 010010 {id}"));
    let record = GroupCoordinatorRecord::OffsetCommit(key, Some(value));
    let (key, value) = record.encode(4).unwrap();
    assert_eq!(GroupCoordinatorRecord::decode(&key, value.as_ref()).unwrap(), Some(record));
}

#[test]
fn unknown_record_types_are_skipped_and_unknown_versions_refused() {
    let decode = |key: &str, value: &str| GroupCoordinatorRecord::decode(&hex(key), Some(&hex(value)));
    assert_eq!(decode("7fff 00", "0000"), Ok(None));
    assert_eq!(
        decode("0002 0001 67", "0005 00"),
        Err(DecodeError::UnsupportedVersion { message: "GroupMetadataValue", version: 5 })
    );
    assert!(matches!(decode("0002 0001 67 00", "0000"), Err(DecodeError::TrailingBytes { .. })));
    assert!(matches!(decode("00", "0000"), Err(DecodeError::Truncated { .. })));
}

/// Decodes a record of the coordinator and encodes it again, the value in `version`.
fn recode(coordinator: &str, key: &Bytes, value: Option<&Bytes>, version: i16) -> (Bytes, Option<Bytes>) {
    match coordinator {
        "group_coordinator" => GroupCoordinatorRecord::decode(key, value)
            .unwrap()
            .expect("a known type")
            .encode(version)
            .unwrap(),
        "transaction_coordinator" => TransactionCoordinatorRecord::decode(key, value)
            .unwrap()
            .expect("a known type")
            .encode(version)
            .unwrap(),
        "share_coordinator" => ShareCoordinatorRecord::decode(key, value)
            .unwrap()
            .expect("a known type")
            .encode(version)
            .unwrap(),
        other => panic!("no records of {other}"),
    }
}

/// A sample of the message behind `number`.
fn sample(number: i16, layout: &Layout, version: i16, seed: u64) -> Bytes {
    let mut sampler = Sampler::new(seed, Bounds { elements_max: 3, bytes_max: 40 });
    Bytes::from([&number.to_be_bytes()[..], &sampler.message(layout, version)].concat())
}

#[test]
fn every_record_and_version_survives_a_round_trip() {
    let schema = Path::new(env!("CARGO_MANIFEST_DIR")).join("schema");
    let coordinators = klamm_codegen::record_layouts(&schema).unwrap();
    let mut versions = 0;
    for (coordinator, layouts) in &coordinators {
        for value in layouts {
            let MessageKind::RecordValue { record_type } = value.kind else { continue };
            let key =
                layouts.iter().find(|layout| layout.kind == MessageKind::RecordKey { record_type }).unwrap();
            for (version, seed) in
                value.versions.iter().flat_map(|version| (0..24).map(move |seed| (version, seed)))
            {
                let key = sample(record_type, key, 0, seed);
                let value = sample(version, value, version, seed);
                let context = format!("{coordinator} type {record_type} version {version} seed {seed}");
                assert_eq!(recode(coordinator, &key, None, version), (key.clone(), None), "{context}");
                assert_eq!(recode(coordinator, &key, Some(&value), version), (key, Some(value)), "{context}");
            }
            versions += value.versions.iter().count();
        }
    }
    assert!(versions >= 30, "only {versions} versions of values");
}

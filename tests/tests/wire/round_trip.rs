//! We must accept the same input as Kafka, with the same bytes after a round trip.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use klamm_codegen::Paths;
use klamm_codegen::layout::Layout;
use klamm_codegen::sample::{Bounds, Sampler};
use klamm_codegen::schema::MessageKind;
use klamm_protocol::messages::{RequestHeader, ResponseHeader};
use klamm_protocol::{ApiKey, Budget, DecodeError, ErrorCode, Reader, Request, Response, Writer};
use klamm_tests::skip;
use klamm_tests::tools::workspace;

use crate::wire::kafka_serializers::{Case, KafkaSerializers};

const SAMPLES: u64 = 6;

fn layouts() -> Vec<Layout> {
    klamm_codegen::layouts(&workspace().join("crates/protocol/schema")).unwrap()
}

/// Samples of every request, response and header; `damage` may change each.
fn cases(mut damage: impl FnMut(&mut Sampler, &mut Vec<u8>)) -> Vec<(MessageKind, Case)> {
    let mut cases = Vec::new();
    for layout in layouts().iter().filter(|layout| layout.kind != MessageKind::Data) {
        for version in layout.versions.iter() {
            for seed in 0..SAMPLES {
                let large = seed == 0;
                let bounds = if large {
                    Bounds { elements_max: 4, bytes_max: 300 }
                } else {
                    Bounds { elements_max: 2, bytes_max: 10 }
                };
                let mut sampler = Sampler::new(seed + 1000, bounds);
                let mut body = sampler.message(layout, version);
                damage(&mut sampler, &mut body);
                let message = layout.name().to_owned();
                cases.push((layout.kind.clone(), Case { message, version, body }));
            }
        }
    }
    cases
}

/// Decodes a case and encodes the result.
fn ours(kind: &MessageKind, case: &Case) -> Result<Vec<u8>, DecodeError> {
    let body = Bytes::from(case.body.clone());
    let mut reader = Reader::shared(&body, Budget::for_response(body.len()));
    let mut writer = Writer::new();
    let key = |code: &i16| ApiKey::from_code(*code).expect("an API of the listing");
    match kind {
        MessageKind::Request { key: code, .. } => {
            Request::decode(key(code), case.version, reader)?.encode(case.version, &mut writer)
        }
        MessageKind::Response { key: code } => {
            Response::decode(key(code), case.version, reader)?.encode(case.version, &mut writer)
        }
        MessageKind::Header | MessageKind::Data if case.message == "RequestHeader" => {
            let header = RequestHeader::decode(case.version, &mut reader)?;
            reader.finish()?;
            header.encode(case.version, &mut writer)
        }
        _ => {
            let header = ResponseHeader::decode(case.version, &mut reader)?;
            reader.finish()?;
            header.encode(case.version, &mut writer)
        }
    }
    .expect("what was decoded can be encoded");
    Ok(writer.finish().unwrap().into_bytes().unwrap().to_vec())
}

#[test]
fn kafka_reads_and_writes_the_same_bytes() {
    let Some(kafka) = skip::unless("kafka_reads_and_writes_the_same_bytes", KafkaSerializers::find()) else {
        return;
    };
    let (kinds, cases): (Vec<_>, Vec<_>) = cases(|_, _| {}).into_iter().unzip();
    let results = kafka.recode(&cases);
    for ((kind, case), theirs) in kinds.iter().zip(&cases).zip(results) {
        let context = format!("{} version {} {:02x?}", case.message, case.version, case.body);
        let ours = ours(kind, case).unwrap_or_else(|error| panic!("{context}: {error}"));
        assert_eq!(ours, case.body, "{context}");
        match theirs {
            Ok(theirs) => assert_eq!(theirs, ours, "{context}"),
            Err(reason) => panic!("{context}: Kafka says {reason}"),
        }
    }
    assert!(cases.len() > 570 * 6, "only {} cases", cases.len());
}

#[test]
fn damaged_messages_are_accepted_or_rejected_as_by_kafka() {
    let Some(kafka) =
        skip::unless("damaged_messages_are_accepted_or_rejected_as_by_kafka", KafkaSerializers::find())
    else {
        return;
    };
    let (kinds, cases): (Vec<_>, Vec<_>) = cases(damage).into_iter().unzip();
    let results = kafka.recode(&cases);
    let (mut accepted, mut rejected) = (0, 0);
    for ((kind, case), theirs) in kinds.iter().zip(&cases).zip(results) {
        let context = format!("{} version {} {:02x?}", case.message, case.version, case.body);
        match (ours(kind, case), theirs) {
            (Ok(_), Ok(_)) => accepted += 1,
            (Err(_), Err(_)) => rejected += 1,
            (Ok(_), Err(reason)) => panic!("{context}: we accept, Kafka says {reason}"),
            // We may reject a body that Kafka accepts only if Kafka itself would have written it differently.
            (Err(error), Ok(theirs)) => {
                assert_ne!(theirs, case.body, "{context}: Kafka accepts, we say {error}");
            }
        }
    }
    assert!(accepted > 500 && rejected > 500, "{accepted} accepted, {rejected} refused");
}

/// Changes, removes or inserts a byte, or cuts the end off.
fn damage(sampler: &mut Sampler, body: &mut Vec<u8>) {
    let at = sampler.below(body.len());
    let byte = [0, 1, 2, 0x7f, 0x80, 0xfe, 0xff][sampler.below(7)];
    match sampler.below(4) {
        _ if body.is_empty() => body.push(byte),
        0 => body.truncate(at),
        1 => body.insert(at, byte),
        2 => drop(body.remove(at)),
        _ => body[at] = byte,
    }
}

#[test]
fn the_tables_are_those_of_kafka() {
    let Some(kafka) = skip::unless("the_tables_are_those_of_kafka", KafkaSerializers::find()) else { return };
    let mut ours = Vec::new();
    for key in ApiKey::ALL {
        for version in key.versions().iter() {
            ours.push(format!(
                "api {} {key} {version} {} {} {} {} {}",
                key.code(),
                key.stable_versions().contains(version),
                key.request_header_version(version),
                key.response_header_version(version),
                key.is_on_broker(),
                key.is_on_controller(),
            ));
        }
    }
    ours.extend(
        ErrorCode::ALL.iter().map(|error| format!("error {} {error} {}", error.code(), error.is_retriable())),
    );
    let theirs = kafka.facts();
    let theirs: Vec<&str> = theirs.lines().collect();
    assert_eq!(ours, theirs);
}

#[test]
fn the_listing_is_what_kafka_publishes() {
    let Some(kafka) = skip::unless("the_listing_is_what_kafka_publishes", KafkaSerializers::find()) else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let paths = Paths {
        schema: directory.path().join("schema"),
        generated: directory.path().join("generated"),
        generated_records: directory.path().join("records"),
    };
    fs::create_dir_all(paths.schema.join("records")).unwrap();
    for artifact in [
        "kafka-clients",
        "kafka-group-coordinator",
        "kafka-share-coordinator",
        "kafka-transaction-coordinator",
    ] {
        klamm_codegen::import(&kafka.jar(artifact), &paths).unwrap();
    }
    let committed = Paths::of_workspace(workspace()).schema;
    let read = |folder: &Path| -> BTreeMap<_, _> {
        let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let listings = paths.filter(|path| path.extension().is_some_and(|found| found == "schema"));
        listings
            .map(|path| (path.file_name().unwrap().to_owned(), fs::read_to_string(path).unwrap()))
            .collect()
    };
    let published = read(&paths.schema);
    assert!(published.len() > 80, "only {} files", published.len());
    assert_eq!(read(&committed), published);
    let published = read(&paths.schema.join("records"));
    assert_eq!(published.len(), 3);
    assert_eq!(read(&committed.join("records")), published);
}

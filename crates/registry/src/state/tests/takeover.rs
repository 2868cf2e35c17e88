//! Topics that other registries wrote.

use klamm_schema::SchemaFormat;
use serde_json::{Value, json};

use super::{Registry, code, record, record_text, submission, with};
use crate::state::content::fingerprint::fingerprint;
use crate::state::replay::Skipped;
use crate::state::{Deleted, Level, Mode, Name, State};

const CONFLUENT: &str = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;
const OLD_CONFLUENT: &str = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":0}"#;
const KARAPACE: &str = r#"{"subject": "a", "version": 1, "magic": 1, "keytype": "SCHEMA"}"#;
const OTHER_SUBJECT: &str = r#"{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}"#;

fn value(id: u32, text: &str) -> Value {
    json!({ "subject": "a", "version": 1, "id": id, "schema": text, "deleted": false })
}

#[test]
fn every_spelling_of_a_key_is_deleted() {
    let stored = Some(value(7, &record_text(&["x"])));
    let level = Some(json!({ "compatibilityLevel": "FULL" }));
    let mut registry = Registry::taking_over(&[
        (OLD_CONFLUENT, stored.clone()),
        (CONFLUENT, stored.clone()),
        (KARAPACE, stored),
        (r#"{"subject":"a","magic":0,"keytype":"CONFIG"}"#, level.clone()),
        (r#"{"keytype":"CONFIG","subject":null,"magic":0}"#, level),
        (r#"{"keytype":"MODE","subject":"a","magic":1}"#, Some(json!({ "mode": "READWRITE" }))),
        (
            r#"{"magic":0,"keytype":"DELETE_SUBJECT","subject":"a"}"#,
            Some(json!({ "subject": "a", "version": 1 })),
        ),
        (r#"{"keytype":"NOOP","subject":"a","magic":0}"#, None),
    ]);
    assert_eq!(registry.state.settings.config(&Name::new("b")).compatibility_level, Some(Level::Full));
    assert_eq!(registry.hard_delete_subject("a"), Ok(vec![1]));
    registry.decide(|state| state.delete_config(&Name::new(""))).unwrap();
    registry.restart();
    assert_eq!(registry.topic.len(), 1, "only the highest id remains");
    assert_eq!(registry.register("a", record(&["x"])), Ok((8, 1)));
}

#[test]
fn a_deletion_in_only_one_spelling_is_finished() {
    for (written, deleted) in [(KARAPACE, CONFLUENT), (CONFLUENT, KARAPACE)] {
        let mut registry = Registry::taking_over(&[(written, Some(value(7, "\"int\""))), (deleted, None)]);
        registry.restart();
        assert_eq!(registry.text_of(7), None);
        assert_eq!(registry.register("b", record(&["x"])), Ok((8, 1)));
    }
}

#[test]
fn cleared_versions_stay_away() {
    let mut registry = Registry::taking_over(&[
        (CONFLUENT, Some(value(1, "\"int\""))),
        (OTHER_SUBJECT, Some(value(2, "\"long\""))),
        (r#"{"keytype":"DELETE_SUBJECT","subject":"a","magic":0}"#, Some(json!({ "version": 1 }))),
        (r#"{"keytype":"CLEAR_SUBJECT","magic":0}"#, Some(json!({}))),
    ]);
    assert_eq!([1, 2].map(|id| registry.text_of(id)), [None, Some("\"long\"")]);
    registry.set_mode("a", Mode::Import).unwrap();
    registry.register("a", with(record(&["x"]), json!({ "id": 5, "version": 2 }))).unwrap();
    registry.soft_delete_subject("a").unwrap();
    registry.restart();
    assert_eq!(registry.numbers("a", Deleted::Included), [2]);
}

#[test]
fn a_version_that_is_first_seen_soft_deleted_keeps_its_id_and_guid() {
    let fields = json!({ "deleted": true, "references": null, "md5": "AAECAwQFBgcICQoLDA0ODw==", "ts": 1 });
    let mut registry = Registry::taking_over(&[(KARAPACE, Some(with(value(7, "\"int\""), fields)))]);
    assert_eq!(registry.text_of(7), Some("\"int\""));
    assert_eq!(registry.register("a", json!({ "schema": "\"int\"" })), Ok((7, 2)));
    registry.restart();
    let guid = std::array::from_fn(|index| u8::try_from(index).unwrap());
    assert_eq!(registry.state.by_guid(guid).map(|version| version.id).collect::<Vec<_>>(), [7]);
}

#[test]
fn a_text_that_another_registry_printed_is_found_and_returned_as_it_is() {
    for (format, stored, submitted) in [
        (
            "AVRO",
            r#"{"fields": [{"name": "x", "type": {"type": "int"}}], "name": "n.R", "type": "record", "doc": "\u00e4"}"#,
            r#"{"type":"record","name":"R","namespace":"n","doc":"ä","fields":[{"name":"x","type":"int"}]}"#,
        ),
        ("JSON", r#"{"minLength": 1, "type": "string"}"#, r#"{"type":"string","minLength":1}"#),
        (
            "PROTOBUF",
            "// An order.\nsyntax = \"proto3\";\npackage p;\nmessage M { /* its id */ int32 id = 1; }",
            "syntax=\"proto3\"; package p; message M {\r\n  int32 id = 1;\r\n}",
        ),
    ] {
        let stored_value = with(value(7, stored), json!({ "schemaType": format }));
        let mut registry = Registry::taking_over(&[(KARAPACE, Some(stored_value))]);
        assert!(
            registry.state.by_id(7, None).unwrap().content.digests.get().is_none(),
            "parsed at the start"
        );
        let body = json!({ "schemaType": format, "schema": submitted });
        assert_eq!(registry.register("other", body.clone()), Ok((7, 1)), "{format}");
        assert_eq!(registry.look_up("a", body.clone()), Ok((7, 1)), "{format}");
        assert_eq!(registry.register("a", body), Ok((7, 1)), "{format}");
        assert_eq!(registry.text_of(7), Some(stored));
    }
}

#[test]
fn fingerprints_differ_with_one_word() {
    let texts = [&["x"][..], &["y"], &["x", "y"], &["x?"]].map(record_text);
    let hashes = std::collections::BTreeSet::from(texts.map(|text| fingerprint(SchemaFormat::Avro, &text)));
    assert_eq!(hashes.len(), 4);
}

#[test]
fn a_schema_with_an_invalid_default_is_still_found_and_gets_new_versions() {
    let invalid = r#"{"type":"record","name":"R","fields":[{"name":"x","type":"int","default":null}]}"#;
    let mut registry = Registry::taking_over(&[(CONFLUENT, Some(value(7, invalid)))]);
    assert_eq!(registry.register("a", json!({ "schema": invalid })), Ok((7, 1)));
    assert_eq!(registry.register("a", record(&["x", "y?"])), Ok((8, 2)));
}

fn protobuf(text: &str) -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": text })
}

#[test]
fn a_version_that_cannot_be_parsed_blocks_neither_its_producers_nor_its_correction() {
    let broken = "syntax = \"proto3\"; message Order { Part part = 1; }";
    let corrected = format!("{broken} message Part {{}}");
    let mut registry = Registry::taking_over(&[(CONFLUENT, Some(with(value(7, ""), protobuf(broken))))]);
    registry.configure("a", json!({ "compatibilityLevel": "FULL_TRANSITIVE" })).unwrap();
    let reasons = registry.state.check_compatibility(&Name::new("a"), None, submission(protobuf(broken)));
    assert_eq!(reasons, Ok(Vec::new()));
    assert_eq!(code(registry.register("a", record(&["x"]))), 409, "the format is still known");
    assert_eq!(registry.register("a", protobuf(&corrected)), Ok((8, 2)));
    assert_eq!(registry.look_up("a", protobuf(broken)), Ok((7, 1)));
    assert_eq!(registry.register("a", protobuf(broken)), Ok((7, 1)));
    assert_eq!(code(registry.register("a", protobuf(&corrected.replace("Part part", "bool part")))), 409);
    assert_eq!(code(registry.register("a", protobuf(&broken.replace("Part", "Other")))), 42201);
    assert_eq!(code(registry.look_up("a", protobuf(&broken.replace("Part", "Other")))), 42201);
    assert_eq!(code(registry.register("b", protobuf(broken))), 42201);
}

#[test]
fn a_text_of_an_edition_is_found_by_what_serializers_send() {
    let text = "edition = \"2023\"; message M { int32 a = 1 [features.field_presence = IMPLICIT]; }";
    let mut registry = Registry::default();
    let version = registry.submit("a", submission(protobuf(text))).unwrap();
    assert!(version.content.text.starts_with("edition = \"2023\";"));
    let descriptor = registry.state.parse(&version.subject, &version.content).unwrap().serialized().unwrap();
    let from_java = "message M { optional int32 a = 1 [features = { field_presence: IMPLICIT }]; }";
    assert_eq!(registry.look_up("a", protobuf(&descriptor)), Ok((1, 1)));
    assert_eq!(registry.register("a", protobuf(from_java)), Ok((1, 1)));
    assert_eq!(code(registry.look_up("a", protobuf("message M { optional int32 a = 1; }"))), 40403);
}

#[test]
fn an_id_with_two_texts_keeps_the_first() {
    let records = [(CONFLUENT, Some(value(7, "\"int\""))), (OTHER_SUBJECT, Some(value(7, "\"long\"")))];
    let mut registry = Registry::taking_over(&records);
    let mut state = State::default();
    let results: Vec<_> =
        registry.topic[..2].iter().map(|one| state.apply(&one.key, one.value.as_deref())).collect();
    assert!(matches!(results[..], [Ok(()), Err(Skipped::IdUsedTwice { id: 7, .. })]), "{results:?}");
    registry.soft_delete("a", "1").unwrap();
    registry.restart();
    assert_eq!(registry.text_of(7), Some("\"int\""));
    assert_eq!(registry.register("c", json!({ "schema": "\"long\"" })), Ok((8, 1)));
    registry.hard_delete("a", "1").unwrap();
    assert_eq!(registry.text_of(7), Some("\"long\""));
}

#[test]
fn unreadable_and_unknown_records_are_skipped_but_their_ids_stay_taken() {
    let mut state = State::default();
    let unknown = state.apply(br#"{"keytype":"ASSOC","magic":0}"#, Some(b"{}"));
    assert!(matches!(unknown, Err(Skipped::UnknownKeyType { .. })), "{unknown:?}");
    for (key, value) in [
        ("", "{}"),
        (r#"{"keytype":"SCHEMA"}"#, "{}"),
        (CONFLUENT, ""),
        (CONFLUENT, r#"{"id":9,"schemaType":"XML","schema":"<a/>"}"#),
        (r#"{"keytype":"MODE"}"#, r#"{"mode":"OTHER"}"#),
    ] {
        let result = state.apply(key.as_bytes(), Some(value.as_bytes()));
        assert!(matches!(result, Err(Skipped::Unreadable(_))), "{key} {value}: {result:?}");
    }
    assert_eq!((state.counts().schemas, state.highest_id(".")), (0, 9));
}

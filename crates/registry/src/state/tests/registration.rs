//! Ids, versions, identity, references, metadata and rules.

use klamm_schema::SchemaId;
use klamm_schema::limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX};
use serde_json::json;

use super::{Registry, code, record, record_text, referrer, submission, with};
use crate::state::{Counts, Deleted, Name, Selector, Submission};

#[test]
fn a_schema_has_one_id_in_all_subjects_and_one_version_in_each() {
    let mut registry = Registry::default();
    assert_eq!(registry.register("a", record(&["x"])), Ok((1, 1)));
    assert_eq!(registry.register("a", record(&["x", "y?"])), Ok((2, 2)));
    assert_eq!(registry.register("b", record(&["x", "y?"])), Ok((2, 1)));
    assert_eq!(registry.register("a", record(&["x"])), Ok((1, 1)));
    assert_eq!(registry.topic.len(), 3);
    let schema_bytes = record_text(&["x"]).len() + record_text(&["x", "y?"]).len();
    assert_eq!(registry.state.counts(), Counts { subjects: 2, versions: 3, schemas: 2, schema_bytes });
    assert_eq!(registry.look_up("a", record(&["x", "y?"])), Ok((2, 2)));
    assert_eq!(code(registry.look_up("b", record(&["x"]))), 40403);
    assert_eq!(code(registry.look_up("c", record(&["x"]))), 40401);
}

#[test]
fn records_are_spelled_as_confluent_spells_them() {
    let mut registry = Registry::default();
    registry.register("a/\"b", json!({ "schema": "\"int\"" })).unwrap();
    let key = r#"{"keytype":"SCHEMA","subject":"a/\"b","version":1,"magic":1}"#;
    let value = r#"{"subject":"a/\"b","version":1,"id":1,"schema":"\"int\"","deleted":false}"#;
    assert_eq!(registry.topic[0].key, key.as_bytes());
    assert_eq!(registry.topic[0].value.as_deref(), Some(value.as_bytes()));
}

#[test]
fn spelling_does_not_count_but_docs_do() {
    let mut registry = Registry::default();
    registry.register("a", record(&["x"])).unwrap();
    let saved = "\u{feff}{\r\n \"fields\": [{\"type\": {\"type\": \"int\"}, \"name\": \"x\"}],\r\n \
                 \"name\": \"R\", \"type\": \"record\"}\r\n";
    assert_eq!(registry.look_up("a", json!({ "schema": saved })), Ok((1, 1)));
    assert_eq!(registry.register("b", json!({ "schema": saved })), Ok((1, 1)));
    let documented = r#"{"type":"record","name":"R","doc":"d","fields":[{"name":"x","type":"int"}]}"#;
    assert_eq!(registry.register("a", json!({ "schema": documented })), Ok((2, 2)));
}

#[test]
fn a_schema_is_found_whether_or_not_it_was_normalized() {
    let schema = |text: &str| json!({ "schemaType": "JSON", "schema": text });
    let normalized = |text: &str| Submission { normalize: true, ..submission(schema(text)) };
    let one = r#"{"type":"string","title":"t","minLength":1}"#;
    let other = r#"{"title":"t","type":"string","minLength":1}"#;
    let mut registry = Registry::default();
    assert_eq!(registry.register("plain", schema(one)), Ok((1, 1)));
    assert_eq!(code(registry.look_up("plain", schema(other))), 40403);
    assert_eq!(registry.submit("plain", normalized(other)).unwrap().number, 1);
    assert_eq!(registry.register("plain", schema(other)), Ok((2, 2)));

    registry.configure(":.n:", json!({ "normalize": true })).unwrap();
    let stored = registry.submit(":.n:s", submission(schema(one))).unwrap();
    assert_eq!(&*stored.content.text, r#"{"minLength":1,"title":"t","type":"string"}"#);
    registry.configure(":.n:", json!({ "normalize": false })).unwrap();
    assert_eq!(registry.look_up(":.n:s", schema(one)), Ok((1, 1)));
}

#[test]
fn the_guid_is_the_md5_of_text_references_metadata_and_rules() {
    let mut registry = Registry::default();
    let mut guid =
        |body| SchemaId::Guid(registry.submit("a", submission(body)).unwrap().content.guid).to_string();
    assert_eq!(guid(json!({ "schema": "\"int\"" })), "ef524ea1-b91e-7317-3d93-8ade36c1db32");
    let rules = json!({ "domainRules": [{ "name": "n", "type": "CEL", "expr": "e", "disabled": true }] });
    let body = json!({ "schema": "\"int\"", "metadata": { "properties": { "k": "v" } }, "ruleSet": rules });
    let references = json!({ "references": [{ "name": "r", "subject": "a", "version": 1 }] });
    // The MD5 of `"int"ra\0\0\0\x01\x01kv\x01nTRANSFORMWRITEREADCELe\x01`.
    assert_eq!(guid(with(body, references)), "4b8c062b-b274-56be-36e8-54a780873428");
}

#[test]
fn bad_submissions_are_refused_with_their_codes() {
    let mut registry = Registry::default();
    let error = registry.register("a", json!({ "schema": "{\n  \"type\": }" })).unwrap_err();
    assert_eq!(error.code, 42201);
    assert!(
        error.message.starts_with("Invalid schema") && error.message.contains("line 2, column"),
        "{error}"
    );
    let bad_default = r#"{"type":"record","name":"R","fields":[{"name":"x","type":"int","default":"s"}]}"#;
    for (body, expected) in [
        (json!({}), 42201),
        (json!({ "schema": bad_default }), 42201),
        (json!({ "schema": "\"int\"", "schemaType": "XML" }), 42201),
        (json!({ "schema": format!("\"int\"{}", " ".repeat(SCHEMA_BYTES_MAX)) }), 42209),
        (json!({ "schema": "\"int\"", "id": 5 }), 42205),
        (json!({ "schema": "\"int\"", "version": 2 }), 42201),
        (referrer("U", "R", "missing", 1), 42201),
        (referrer("U", "R", "missing", -1), 42201),
    ] {
        assert_eq!(code(registry.register("a", body)), expected);
    }
    for subject in ["", "a\nb", "__GLOBAL", ":.c:", ":.__GLOBAL:s", ":*:s", &"s".repeat(1025)] {
        assert_eq!(code(registry.register(subject, record(&["x"]))), 42208, "{subject}");
    }
    assert_eq!(registry.topic, []);
}

#[test]
fn null_and_unknown_fields_are_ignored() {
    let nulls = json!({
        "schemaType": null, "references": null, "metadata": null, "ruleSet": null, "id": null, "version": null,
        "subject": "other", "future": [1],
    });
    assert_eq!(Registry::default().register("a", with(record(&["x"]), nulls)), Ok((1, 1)));
}

#[test]
fn references_are_resolved_transitively_and_latest_is_stored_as_a_number() {
    let mut registry = Registry::default();
    registry.register(":.c:r", record(&["x"])).unwrap();
    registry.register(":.c:r", record(&["x", "y?"])).unwrap();
    let middle = registry.submit(":.c:m", submission(referrer("M", "R", "r", -1))).unwrap();
    assert_eq!(middle.content.attributes.references[0].version, 2);
    assert_eq!(registry.register("top", referrer("T", "M", ":.c:m", 1)), Ok((1, 1)));
    assert_eq!(registry.look_up(":.c:m", referrer("M", "R", ":.c:r", 2)), Ok((3, 1)));
    assert_eq!(registry.state.referenced_elsewhere(&Name::new("r"), 2).map(|version| version.id), Some(2));
    assert_eq!(registry.state.referenced_elsewhere(&Name::new("r"), 1), None);
}

#[test]
fn an_avro_schema_with_its_references_written_out_finds_its_version() {
    let mut registry = Registry::default();
    registry.register("r", record(&["x"])).unwrap();
    registry.register("u", referrer("U", "R", "r", 1)).unwrap();
    let written_out = |fields| {
        let text =
            referrer("U", "R", "r", 1)["schema"].as_str().unwrap().replace("\"R\"", &record_text(fields));
        json!({ "schema": text })
    };
    assert_eq!(registry.look_up("u", written_out(&["x"])), Ok((2, 1)));
    assert_eq!(registry.register("u", written_out(&["x"])), Ok((2, 1)));
    assert_eq!(code(registry.look_up("u", written_out(&["x?"]))), 40403);
}

#[test]
fn a_change_inside_a_reference_is_checked() {
    let mut registry = Registry::default();
    registry.configure("r", json!({ "compatibilityLevel": "NONE" })).unwrap();
    registry.register("r", record(&["x"])).unwrap();
    registry.register("r", record(&["x", "added"])).unwrap();
    registry.register("u", referrer("U", "R", "r", 1)).unwrap();
    let error = registry.register("u", referrer("U", "R", "r", 2)).unwrap_err();
    assert_eq!(error.code, 409);
    assert!(error.message.contains("added"), "{error}");
}

#[test]
fn too_many_references_are_refused() {
    let mut registry = Registry::default();
    registry.register("r", record(&["x"])).unwrap();
    let reference = |index| json!({ "name": format!("n{index}"), "subject": "r", "version": 1 });
    let references: Vec<_> = (0..=REFERENCES_MAX).map(reference).collect();
    let error = registry.register("u", json!({ "schema": "\"int\"", "references": references })).unwrap_err();
    assert!(error.code == 42201 && error.message.contains("limit"), "{error}");
}

#[test]
fn metadata_is_inherited_and_merged_with_the_config() {
    let properties = |properties| json!({ "properties": properties });
    let mut registry = Registry::default();
    let defaults = properties(json!({ "owner": "default", "tier": "default" }));
    let config =
        json!({ "defaultMetadata": defaults, "overrideMetadata": properties(json!({ "site": "forced" })) });
    registry.configure("a", config).unwrap();
    let metadata = json!({ "metadata": properties(json!({ "owner": "own", "site": "own" })) });
    assert_eq!(registry.register("a", with(record(&["x"]), metadata.clone())), Ok((1, 1)));
    let second = registry.submit("a", submission(record(&["x", "y?"]))).unwrap();
    let expected = properties(json!({ "owner": "own", "site": "forced", "tier": "default" }));
    assert_eq!(json!(second.content.attributes.metadata), expected);
    // Serializers send no metadata, and must find their version.
    assert_eq!(registry.register("a", record(&["x"])), Ok((1, 1)));
    assert_eq!(registry.look_up("a", with(record(&["x"]), metadata)), Ok((1, 1)));
    // Without a text, the latest one gets the new metadata.
    let third =
        registry.submit("a", submission(json!({ "metadata": properties(json!({ "k": "v" })) }))).unwrap();
    assert_eq!((third.id, third.number, &third.content.text), (3, 3, &second.content.text));
}

#[test]
fn a_requested_version_is_written_into_the_metadata() {
    let mut registry = Registry::default();
    registry.register("a", record(&["x"])).unwrap();
    registry.register("a", record(&["x", "y?"])).unwrap();
    let again = with(record(&["x"]), json!({ "version": -1 }));
    let third = registry.submit("a", submission(again.clone())).unwrap();
    assert_eq!((third.number, third.content.attributes.property("confluent:version")), (3, Some("3")));
    assert_eq!(registry.register("a", again), Ok((3, 3)));
    assert_eq!(registry.register("a", with(record(&["x", "y?"]), json!({ "version": 2 }))), Ok((2, 2)));
    let fourth = registry.submit("a", submission(record(&["x", "z?"]))).unwrap();
    assert_eq!(fourth.content.attributes.property("confluent:version"), Some("4"));
    assert_eq!(registry.register("a", record(&["x", "z?"])), Ok((4, 4)));
}

#[test]
fn rules_are_checked_and_merged_by_name() {
    let rule = |name: &str, expr: &str| json!({ "name": name, "type": "CEL", "mode": "WRITE", "expr": expr });
    let with_rules = |rules| with(record(&["x"]), json!({ "ruleSet": rules }));
    let mut registry = Registry::default();
    for rules in [
        json!({ "domainRules": [rule("a", "1"), rule("a", "2")] }),
        json!({ "domainRules": [rule("1a", "1")] }),
        json!({ "domainRules": [{ "name": "a" }] }),
        json!({ "domainRules": [with(rule("a", "1"), json!({ "onFailure": "DLQ,ERROR" }))] }),
        json!({ "migrationRules": [rule("a", "1")] }),
    ] {
        assert_eq!(code(registry.register("a", with_rules(rules.clone()))), 42210, "{rules}");
        assert_eq!(code(registry.configure("a", json!({ "defaultRuleSet": rules }))), 42210);
    }
    registry
        .configure("a", json!({ "defaultRuleSet": { "domainRules": [rule("a", "1"), rule("b", "2")] } }))
        .unwrap();
    registry.register("a", with_rules(json!({ "domainRules": [rule("a", "3")] }))).unwrap();
    let stored = registry.state.version(&Name::new("a"), Selector::Latest, Deleted::Hidden).unwrap();
    let rules = &json!(stored.content.attributes.rule_set)["domainRules"];
    assert_eq!(json!([rules[0]["expr"], rules[1]["expr"], rules[2]]), json!(["2", "3", null]));
}

#[test]
fn each_context_has_its_own_ids() {
    let mut registry = Registry::default();
    assert_eq!(registry.register(":.:a", record(&["x"])), Ok((1, 1)));
    assert_eq!(registry.register(":.c:a", record(&["y"])), Ok((1, 1)));
    assert_eq!(registry.register(":.c:b", record(&["x"])), Ok((2, 1)));
    let state = &registry.state;
    let found = |id, subject| state.by_id(id, subject).map(|version| version.subject.as_str());
    assert_eq!(
        [found(1, None), found(1, Some("a")), found(1, Some(":.c:"))],
        [Some("a"), Some("a"), Some(":.c:a")]
    );
    assert_eq!([found(2, None), found(2, Some("a")), found(2, Some(":.:b"))], [None; 3]);
    assert_eq!(found(2, Some("b")), Some(":.c:b"));
    let guid = state.by_id(1, None).unwrap().content.guid;
    assert_eq!(state.by_guid(guid).map(|version| version.id).collect::<Vec<_>>(), [1, 2]);
    let names = |prefix| {
        state.subjects_matching(prefix).iter().map(|all| all[0].subject.as_str()).collect::<Vec<_>>()
    };
    assert_eq!(names(":*:a"), [":.c:a", "a"]);
    assert_eq!(names(":.c:"), [":.c:a", ":.c:b"]);
    assert_eq!(names(""), ["a"]);
    assert_eq!(state.context_names(), [".", ".c"]);
}

#[test]
fn a_version_in_a_path_is_a_positive_number_or_latest() {
    assert_eq!(["latest", "-1"].map(str::parse), [Ok(Selector::Latest), Ok(Selector::Latest)]);
    assert_eq!("2147483647".parse(), Ok(Selector::Number(2_147_483_647)));
    for text in ["0", "-2", "2147483648", "one", ""] {
        assert_eq!(code(text.parse::<Selector>()), 42202, "{text}");
    }
}

#[test]
fn invalid_avro_names_and_defaults_need_the_config() {
    let mut registry = Registry::default();
    let text = r#"{"type":"record","name":"R","namespace":"db-1","fields":[{"name":"a","type":"int","default":"0"}]}"#;
    let refusal = registry.register("s", json!({"schema": text})).unwrap_err();
    assert!(refusal.code == 42201 && refusal.message.contains("validateNewSchemas=false"), "{refusal}");
    registry.configure("s", json!({"validateNewSchemas": false})).unwrap();
    assert_eq!(registry.register("s", json!({"schema": text})), Ok((1, 1)));
    assert_eq!(code(registry.register("other", json!({"schema": text}))), 42201);
    assert_eq!(code(registry.register("s", json!({"schema": "{"}))), 42201);
    assert_eq!(code(registry.register("s", record(&["b"]))), 409);
}

#[test]
fn a_missing_or_unknown_format_is_explained() {
    let mut registry = Registry::default();
    for (body, expected) in [
        (json!({"schema": "message M {}"}), "without schemaType"),
        (json!({"schema": r#"{"type":"object","properties":{}}"#}), "without schemaType"),
        (json!({"schema": "\"int\"", "schemaType": "avro"}), "AVRO, PROTOBUF or JSON"),
        (json!({"type": "record"}), "the field \"schema\""),
    ] {
        let refusal = registry.register("s", body).unwrap_err();
        assert!(refusal.code == 42201 && refusal.message.contains(expected), "{refusal}");
    }
}

#[test]
fn a_version_is_used_by_its_direct_and_indirect_referrers() {
    let mut registry = Registry::default();
    registry.register("a", record(&["x"])).unwrap();
    registry.register("a", record(&["x", "y?"])).unwrap();
    registry.register("b", referrer("B", "R", "a", 1)).unwrap();
    registry.register("c", referrer("C", "B", "b", 1)).unwrap();
    registry.soft_delete_subject("c").unwrap();
    let versions = registry.state.stored_versions(&Name::new("a"));
    assert_eq!(registry.state.dependent_subjects(&versions[0]), ["b", "c"]);
    assert!(registry.state.dependent_subjects(&versions[1]).is_empty());
}

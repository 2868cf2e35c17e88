//! The registry's topic: its creation, and one that Confluent's registry and Karapace have written.

use klamm_client::{ConfigOperation, ConfigResource};
use klamm_tests::cluster::{Cluster, wait_for};
use serde_json::{Value, json};

use crate::registry::harness::{
    Api, PATIENCE, Standalone, TOPIC, create_topic, metric, numbered_schema, one_node, produce, records,
    start,
};

/// Each line has a key, and then its value unless it is a tombstone.
const WRITTEN: &str = r#"
{"keytype":"NOOP","magic":0}
{"keytype":"CONFIG","subject":null,"magic":0} {"compatibilityLevel":"FULL"}
{"keytype":"SCHEMA","subject":"plain","version":1,"magic":1} {"subject":"plain","version":1,"id":1,"schema":"\"int\"","deleted":false}
{"keytype":"SCHEMA","subject":"spelt","version":1,"magic":0} {"subject":"spelt","version":1,"id":2,"schema":"\"long\""}
{"keytype":"SCHEMA","subject":"spelt","version":1,"magic":1} {"subject":"spelt","version":1,"id":2,"schema":"\"long\"","deleted":false}
{"subject":"spelt","version":1,"magic":1,"keytype":"SCHEMA"} {"deleted":false,"id":2,"schema":"\"long\"","subject":"spelt","version":1}
{"keytype":"CONFIG","subject":"spelt","magic":0} {"subject":"spelt","compatibilityLevel":"NONE"}
{"subject":"spelt","magic":0,"keytype":"CONFIG"} {"compatibilityLevel":"FORWARD"}
{"keytype":"MODE","subject":"spelt","magic":0} {"subject":"spelt","mode":"READWRITE"}
{"keytype":"SCHEMA","subject":"json","version":1,"magic":1} {"subject":"json","version":1,"id":3,"md5":"x","schemaType":"JSON","references":[],"schema":"{\"type\":\"string\"}","deleted":false}
{"keytype":"SCHEMA","subject":"proto","version":4,"magic":1} {"subject":"proto","version":4,"id":40,"schemaType":"PROTOBUF","schema":"syntax=\"proto3\";message\tM{}","deleted":false}
{"keytype":"MODE","subject":"proto","magic":0} {"subject":"proto","mode":"READONLY"}
{"keytype":"SCHEMA","subject":"soft","version":1,"magic":1} {"subject":"soft","version":1,"id":5,"schema":"\"float\"","deleted":false}
{"keytype":"DELETE_SUBJECT","subject":"soft","magic":0} {"subject":"soft","version":1}
{"keytype":"SCHEMA","subject":"first-seen-soft","version":2,"magic":1} {"subject":"first-seen-soft","version":2,"id":6,"schema":"\"bytes\"","deleted":true}
{"keytype":"SCHEMA","subject":"hard","version":1,"magic":1} {"subject":"hard","version":1,"id":7,"schema":"\"double\"","deleted":true}
{"keytype":"SCHEMA","subject":"hard","version":1,"magic":1}
{"keytype":"SCHEMA","subject":"cleared","version":1,"magic":1} {"subject":"cleared","version":1,"id":8,"schema":"\"null\"","deleted":true}
{"keytype":"CLEAR_SUBJECT","subject":"cleared","magic":0} {"subject":"cleared"}
{"keytype":"CONTEXT","tenant":"default","context":".test","magic":0} {"tenant":"default","context":".test"}
{"keytype":"SCHEMA","subject":":.test:plain","version":1,"magic":1} {"subject":":.test:plain","version":1,"id":1,"schema":"\"boolean\"","deleted":false}
{"keytype":"ASSOC","resourceName":"orders","magic":0} {"subject":"plain"}
{"keytype":"FUTURE","magic":0} {"a":1}
not-json not-json
"#;

/// The requests whose responses must be the same after the topic was compacted and read again.
const READS: [&str; 12] = [
    "/subjects",
    "/subjects?deleted=true",
    "/schemas?deleted=true",
    "/contexts",
    "/config",
    "/config/spelt",
    "/mode/spelt",
    "/mode/proto",
    "/schemas/ids/2",
    "/schemas/ids/5",
    "/schemas/ids/6",
    "/schemas/ids/8",
];

async fn read_all(api: &Api) -> Vec<(&'static str, Value)> {
    let mut bodies = Vec::new();
    for path in READS {
        bodies.push((path, api.get(path).await.body));
    }
    bodies
}

async fn assert_taken_over(api: &Api) {
    assert_eq!(api.get("/subjects").await.ok(), json!([":.test:plain", "json", "plain", "proto", "spelt"]));
    for (id, schema) in [(1, "\"int\""), (2, "\"long\""), (5, "\"float\""), (6, "\"bytes\"")] {
        assert_eq!(api.get(&format!("/schemas/ids/{id}")).await.ok()["schema"], schema);
    }
    for id in [7, 8] {
        assert_eq!(api.get(&format!("/schemas/ids/{id}")).await.code(), 40_403, "id {id}");
    }
    assert_eq!(api.get("/subjects/:.test:plain/versions/1").await.ok()["schema"], "\"boolean\"");
    assert_eq!(api.get("/subjects/proto/versions/latest").await.ok()["id"], 40);
    assert_eq!(api.get("/schemas/ids/3").await.ok()["schemaType"], "JSON");
    assert_eq!(api.get("/config").await.ok()["compatibilityLevel"], "FULL");
    assert_eq!(api.get("/config/spelt").await.ok()["compatibilityLevel"], "FORWARD");
    assert_eq!(api.get("/mode/proto").await.ok()["mode"], "READONLY");
    assert_eq!(api.register("other", &json!({"schema": "{\"type\": \"int\"}"})).await.ok()["id"], 1);
}

/// Compacts the topic until it has neither tombstones nor any record of these subjects.
async fn compact_away(cluster: &Cluster, api: &Api, subjects: &[&str]) {
    let settings = [("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    let changes = settings.map(|(name, value)| (name.to_owned(), ConfigOperation::Set(value.to_owned())));
    cluster.admin().alter_configs(&ConfigResource::Topic(TOPIC.to_owned()), &changes).await.unwrap();
    let mut levels = ["NONE", "FULL"].into_iter().cycle();
    let compacted = wait_for("compaction", PATIENCE, async || {
        // Only a write closes a segment.
        api.put("/config/filler", &json!({"compatibility": levels.next()})).await.ok();
        let left = records(&cluster.client()).await.into_iter().find(|record| {
            let key: Value = serde_json::from_slice(record.key.as_ref().unwrap()).unwrap_or_default();
            record.value.is_none() || subjects.iter().any(|subject| key["subject"] == *subject)
        });
        left.map_or(Ok(()), |record| Err(format!("{record:?}")))
    });
    compacted.await.unwrap();
}

#[tokio::test]
async fn a_topic_of_other_registries_is_taken_over_deleted_from_and_compacted() {
    let cluster = start(one_node().with("log.cleaner.backoff.ms", "20")).await;
    // The cleaner may run before `compact_away`, and its first pass fixes how long a tombstone stays.
    create_topic(&cluster.admin(), &[("cleanup.policy", "compact"), ("delete.retention.ms", "1")]).await;
    let written = WRITTEN.trim().lines().map(|line| match line.split_once(' ') {
        Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
        None => (line.to_owned(), None),
    });
    produce(&cluster.client(), written).await;
    let api = Api::of(&cluster, 1);
    assert_taken_over(&api).await;
    assert!(metric(&cluster.admin_endpoint(1), "skipped_records").await > 0);

    assert_eq!(api.register("newest", &numbered_schema(1)).await.ok()["id"], 41);
    for subject in ["spelt", "newest"] {
        api.delete(&format!("/subjects/{subject}")).await.ok();
    }
    for subject in ["spelt", "newest", "soft"] {
        api.delete(&format!("/subjects/{subject}?permanent=true")).await.ok();
    }
    let before = read_all(&api).await;
    assert_eq!(api.get("/schemas/ids/2").await.code(), 40_403);
    compact_away(&cluster, &api, &["spelt", "newest"]).await;

    let again = Standalone::start(&cluster.bootstrap(), &[]);
    again.api.wait_ready().await;
    assert_eq!(read_all(&again.api).await, before);
    let id = again.api.register("soft", &numbered_schema(2)).await.ok()["id"].clone();
    assert_eq!(id, 42, "records in other topics may still have the id of a deleted schema");
    assert_eq!(api.get("/subjects/soft/versions/latest").await.ok()["id"], id);
    let kept = records(&cluster.client()).await;
    assert!(kept.iter().any(|record| record.key.as_deref() == Some(br#"{"keytype":"FUTURE","magic":0}"#)));
}

#[tokio::test]
async fn the_topic_is_created_by_the_first_change_and_must_be_compacted() {
    let cluster = start(one_node()).await;
    let api = Api::of(&cluster, 1);
    assert_eq!(api.get("/subjects").await.ok(), json!([]));
    assert_eq!(api.get("/schemas/ids/1").await.code(), 40_403);
    assert_eq!(api.register("a", &json!({"schema": "{"})).await.code(), 42_201);
    assert_eq!(cluster.client().metadata(None).await.unwrap().topics, []);

    assert_eq!(api.register("a", &numbered_schema(1)).await.ok()["id"], 1);
    let settings = cluster.admin().describe_configs(&ConfigResource::Topic(TOPIC.to_owned())).await.unwrap();
    assert!(
        settings
            .iter()
            .any(|entry| entry.name == "cleanup.policy" && entry.value.as_deref() == Some("compact"))
    );

    cluster.admin().delete_topics(&[TOPIC.to_owned()]).await.unwrap().remove(0).1.unwrap();
    create_topic(&cluster.admin(), &[]).await;
    assert_eq!(api.get("/subjects").await.ok(), json!([]), "the schemas have gone with their topic");
    let refused = api.register("a", &numbered_schema(1)).await;
    assert!(
        refused.code() == 50_001 && refused.body.to_string().contains("cleanup.policy=compact"),
        "{refused:?}"
    );
}

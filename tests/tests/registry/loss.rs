//! No id is given again after the registry's topic has lost its schemas, and the commands warn of such a
//! loss.

use klamm_client::NewTopic;
use klamm_protocol::messages::DescribeConfigsRequest;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup;
use serde_json::json;

use crate::registry::harness::{PATIENCE, Standalone, numbered_schema, one_node};
use crate::registry::terminal::Terminal;

/// Not the default, and not in the settings of the broker either.
const TOPIC: &str = "meanings";
const WARNING: &str = "meanings is the only copy of the schemas";

/// Starts a registry, which knows nothing of the earlier ones.
async fn new_registry(cluster: &Cluster) -> Standalone {
    let registry = Standalone::start(&cluster.bootstrap(), &["--topic", TOPIC]);
    registry.api.wait_ready().await;
    registry
}

async fn register(registry: &Standalone, subject: &str, number: usize) -> u64 {
    registry.api.register(subject, &numbered_schema(number)).await.ok()["id"].as_u64().unwrap()
}

#[tokio::test]
async fn ids_outlive_the_deletion_and_the_trimming_of_their_topic() {
    let cluster = Cluster::start(&one_node()).await.unwrap();
    let terminal = Terminal::new(&cluster.endpoint(1));
    let first = take_over_an_id(&cluster, &terminal, 40).await;
    the_topic_is_internal(&terminal).await;
    drop(first);
    terminal.klamm("topic delete meanings --yes").await.assert(0, &[WARNING]);

    let one = new_registry(&cluster).await;
    let other = new_registry(&cluster).await;
    let ids = tokio::join!(register(&one, "a", 1), register(&other, "b", 2));
    assert!(ids.0 > 40 && ids.1 > 40 && ids.0 != ids.1, "{ids:?}");
    assert_eq!(one.api.get("/schemas/ids/40").await.code(), 40_403);
    assert_eq!(register(&one, ":.test:a", 1).await, 1);
    one.api.put("/mode/imported", &json!({"mode": "IMPORT"})).await.ok();
    one.api.register("imported", &json!({"schema": "\"long\"", "id": 5_000})).await.ok();
    let stray = json!({"schema": "\"null\"", "id": i32::MAX});
    assert_eq!(one.api.register("imported", &stray).await.code(), 42_205);
    let key = json!({"keytype": "SCHEMA", "subject": "stray", "version": 1, "magic": 1});
    terminal.klamm(&format!("topic produce meanings --key {key} --value {stray}")).await.text();
    assert_eq!(register(&other, "c", 5).await, 5_001, "new ids do not follow a stray one");
    drop([one, other]);

    terminal.klamm("topic alter meanings -c cleanup.policy=delete").await.text();
    terminal.klamm("topic trim meanings --before end --yes").await.assert(0, &[WARNING]);
    terminal.klamm("topic alter meanings -c cleanup.policy=compact").await.text();
    let last = new_registry(&cluster).await;
    assert_eq!(register(&last, "a", 3).await, 5_002);
    assert_eq!(register(&last, ":.test:a", 3).await, 2);
    assert_eq!(last.api.get("/schemas/ids/5000").await.code(), 40_403);
    drop(last);

    let moved = Standalone::start(&cluster.bootstrap(), &["--topic", "elsewhere"]);
    moved.api.wait_ready().await;
    assert_eq!(register(&moved, "a", 4).await, 5_003, "another topic does not start over");
    a_lost_id_is_named(&terminal, &moved).await;
}

/// Writes a schema as a registry that reserves no ids would, and waits until a new registry has reserved its
/// id.
async fn take_over_an_id(cluster: &Cluster, terminal: &Terminal, id: u32) -> Standalone {
    let configs = setup::configs(&[("cleanup.policy", "compact")]);
    setup::create_topic(
        &cluster.admin(),
        NewTopic { partitions: Some(1), configs, ..NewTopic::named(TOPIC) },
    )
    .await;
    let key = json!({"keytype": "SCHEMA", "subject": "old", "version": 1, "magic": 1});
    let value = json!({"id": id, "schema": "\"int\""});
    terminal.klamm(&format!("topic produce meanings --key {key} --value {value}")).await.text();
    let registry = new_registry(cluster).await;
    let facts = DescribeConfigsResource {
        resource_type: 112,
        resource_name: TOPIC.to_owned(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![facts], ..DescribeConfigsRequest::default() };
    let client = cluster.client();
    let reserved = wait_for("the reservation of an id in the topic", PATIENCE, async || {
        let entries = client.ask_any(&request, PATIENCE).await.unwrap().results.remove(0).configs;
        let is_reserved =
            entries.iter().any(|entry| entry.name == "." && entry.value == Some(id.to_string()));
        if is_reserved { Ok(()) } else { Err(format!("{entries:?}")) }
    });
    reserved.await.unwrap();
    registry
}

/// The first value has the lost id 40. The second is a plain 64-bit number, which only looks like the id 41.
async fn a_lost_id_is_named(terminal: &Terminal, registry: &Standalone) {
    terminal.klamm("topic create payments --partitions 1").await.text();
    let values = "000000002802\n0000000029000000\n";
    terminal.klamm_with("topic produce payments --value-encoding hex", values).await.text();
    let consume = format!("topic consume payments --schema-registry http://{}", registry.api.address);
    let outcome = terminal.klamm(&consume).await;
    outcome.assert(0, &["the registry has no schema 40"]);
    assert!(!outcome.stderr.contains("schema 41"), "{outcome:?}");
}

async fn the_topic_is_internal(terminal: &Terminal) {
    assert_eq!(terminal.klamm("topic list --json").await.rows()[0]["internal"], true);
    assert_eq!(terminal.klamm("topic list --exclude-internal --json").await.text(), "");
    terminal.klamm("topic describe meanings").await.assert(0, &["internal"]);
}

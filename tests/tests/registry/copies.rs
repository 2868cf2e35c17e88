//! Records that are piped into a cluster with another registry keep their schema, or are refused.

use klamm_tests::cluster::Cluster;
use serde_json::{Value, json};

use crate::registry::harness::{one_node, start};
use crate::registry::terminal::{Terminal, registry_url};

const SEND: &str = "topic produce orders --format json";

async fn register(terminal: &Terminal, subject: &str, name: &str, field: Value, options: &str) {
    let schema = json!({"type": "record", "name": name, "fields": [field]});
    terminal.klamm_with(&format!("schema register {subject} -{options}"), schema.to_string()).await.text();
}

fn long(name: &str) -> Value {
    json!({"name": name, "type": "long"})
}

async fn last_line(terminal: &Terminal, options: &str) -> Value {
    terminal.klamm(&format!("topic consume orders --from -1 --json{options}")).await.rows().remove(0)
}

/// The line as releases before 0.7.0 wrote it.
fn without_guid(line: &Value) -> String {
    let mut line = line.clone();
    line.as_object_mut().unwrap().remove("value_schema_guid").unwrap();
    line.to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_in_another_cluster_has_the_same_schema_or_is_refused() {
    let (source, target) = tokio::join!(start(one_node()), start(one_node()));
    let prod = Terminal::new(&source.endpoint(1));
    let staging = Terminal::new(&target.endpoint(1));
    for terminal in [&prod, &staging] {
        terminal.klamm("topic create orders --partitions 1").await.text();
    }
    register(&prod, "orders-value", "Order", long("cents"), "").await;
    prod.klamm_with("topic produce orders --schema", r#"{"cents":4200}"#).await.text();
    let line = last_line(&prod, "").await;

    staging.klamm_with(SEND, line.to_string()).await.assert(1, &["0 records", "does not have that schema"]);
    staging.klamm_with(SEND, without_guid(&line)).await.assert(0, &["1 record", "sent unchecked"]);

    // A refund has the id and the layout of an order.
    register(&staging, "refunds-value", "Refund", long("euros"), "").await;
    staging.klamm_with(SEND, line.to_string()).await.assert(1, &["0 records", "does not have that schema"]);
    register(&staging, "orders-value", "Order", long("cents"), "").await;
    staging.klamm_with(SEND, without_guid(&line)).await.assert(1, &["0 records", "does not decode it"]);
    staging.klamm_with(&format!("{SEND} --schema"), without_guid(&line)).await.assert(0, &["1 record"]);
    prod.klamm_with(SEND, without_guid(&line)).await.assert(0, &["1 record"]);

    let mut edited = line.clone();
    edited["value_decoded"]["cents"] = 5.into();
    for sent in [&line, &edited] {
        staging.klamm_with(SEND, sent.to_string()).await.assert(0, &["1 record"]);
        let copy = last_line(&staging, "").await;
        assert_eq!((&copy["value_decoded"], &copy["value_schema_id"]), (&sent["value_decoded"], &json!(2)));
    }
    let raw = last_line(&prod, " --raw").await;
    staging.klamm_with(SEND, raw.to_string()).await.assert(0, &["1 record"]);
    assert_eq!(last_line(&staging, " --raw").await["value"], raw["value"]);

    a_cluster_without_a_registry_needs_the_address_of_one(&line, &source, &staging).await;
    a_reference_may_mean_another_schema(&prod, &staging).await;
    an_id_of_another_context_is_kept(&prod, &source).await;
}

async fn a_cluster_without_a_registry_needs_the_address_of_one(
    line: &Value,
    source: &Cluster,
    staging: &Terminal,
) {
    let plain = Cluster::start(&one_node()).await.unwrap();
    let terminal = Terminal::new(&plain.endpoint(1));
    terminal.klamm("topic create orders --partitions 1").await.text();
    terminal.klamm_with(SEND, line.to_string()).await.assert(1, &["0 records", "has no registry"]);
    let named = format!(" --schema-registry {}", registry_url(source, 1));
    terminal.klamm_with(&format!("{SEND}{named}"), line.to_string()).await.assert(0, &["1 record"]);

    let unknown = last_line(&terminal, "").await.to_string();
    staging
        .klamm_with(SEND, unknown.clone())
        .await
        .assert(1, &["0 records", "the source's --schema-registry"]);
    terminal.klamm_with(SEND, unknown).await.assert(0, &["1 record", "sent unchecked"]);
    staging.klamm_with(SEND, last_line(&terminal, &named).await.to_string()).await.assert(0, &["1 record"]);
    assert_eq!(last_line(staging, "").await["value_decoded"], line["value_decoded"]);

    // The first has the size of a 64-bit number, and is a refund. The second fits no schema.
    for (bytes, code, said) in
        [("0000000001808001", 1, "0 records"), ("0000000001312d000000000000000007", 0, "1 record")]
    {
        terminal.klamm(&format!("topic produce orders --value-encoding hex --value {bytes}")).await.text();
        staging.klamm_with(SEND, last_line(&terminal, "").await.to_string()).await.assert(code, &[said]);
    }
}

async fn a_reference_may_mean_another_schema(prod: &Terminal, staging: &Terminal) {
    for (terminal, unit) in [(prod, "cents"), (staging, "euros")] {
        register(terminal, "sum", "Sum", long(unit), "").await;
        let field = json!({"name": "sum", "type": "Sum"});
        register(terminal, "bill", "Bill", field, " --reference Sum=sum:1").await;
    }
    prod.klamm_with("topic produce orders --schema bill", r#"{"sum":{"cents":1}}"#).await.text();
    let line = last_line(prod, "").await.to_string();
    staging.klamm_with(SEND, &line).await.assert(1, &["0 records", "does not decode it"]);
    prod.klamm_with(SEND, &line).await.assert(0, &["1 record"]);
}

async fn an_id_of_another_context_is_kept(terminal: &Terminal, cluster: &Cluster) {
    register(terminal, ":.test:orders-value", "Trial", long("tries"), "").await;
    terminal.klamm_with("topic produce orders --schema :.test:orders-value", r#"{"tries":3}"#).await.text();
    let context = format!(" --schema-registry {}/contexts/.test", registry_url(cluster, 1));
    let line = last_line(terminal, &context).await;
    terminal.klamm_with(SEND, line.to_string()).await.assert(0, &["1 record"]);
    assert_eq!(last_line(terminal, &context).await["value_decoded"], json!({"tries": 3}));
}

//! Brokers refuse records whose schemas are not registered for their topic. `serializers` shows that with
//! others' clients, and the tests here with single requests.

mod costly;
mod formats;
mod sender;
mod serializers;
mod upgrade;

use klamm_client::{BrokerAlarm, ConfigOperation, ConfigResource, Isolation, NewTopic};
use klamm_protocol::ErrorCode;
use klamm_record::{BatchBuilder, Compression};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::workload::read_logs;
use klamm_tests::{requests, setup, steps};
use klamm_types::{BrokerId, ProducerEpoch, ProducerId};
use serde_json::json;

use self::sender::{Record, Sender, batch, code};
use crate::registry::harness::{Api, PATIENCE, Standalone, TOPIC, numbered_schema, one_node, start};

const KEYS: (&str, &str) = ("confluent.key.schema.validation", "true");
const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");
const DECODING: (&str, &str) = ("klamm.value.schema.decoding", "true");
const KEY_STRATEGY: &str = "confluent.key.subject.name.strategy";
const VALUE_STRATEGY: &str = "confluent.value.subject.name.strategy";
const STRATEGIES: [&str; 3] = ["TopicName", "RecordName", "TopicRecordName"];

/// The value of a setting for one of [`STRATEGIES`].
fn strategy_class(strategy: &str) -> String {
    format!("io.confluent.kafka.serializers.subject.{strategy}Strategy")
}

/// Starts three nodes. Node 1 leads the validated topics, the tests register schemas at node 2, and node 3
/// leads the registry's topic.
async fn three_nodes() -> Cluster {
    let spec = ClusterSpec::default().with_long_timeouts().with("transaction.state.log.num.partitions", "1");
    let cluster = start(spec).await;
    create_schemas_topic(&cluster).await;
    cluster
}

async fn create_schemas_topic(cluster: &Cluster) {
    let configs = setup::configs(&[("cleanup.policy", "compact")]);
    let topic = NewTopic { assignment: vec![vec![BrokerId(3)]], configs, ..NewTopic::named(TOPIC) };
    setup::create_topic(&cluster.admin(), topic).await;
}

/// Registers a schema whose values have no bytes, and returns its id. Each `number` gives another schema.
async fn register(api: &Api, subject: &str, number: usize) -> u32 {
    let reply = api.register(subject, &numbered_schema(number)).await.ok();
    u32::try_from(reply["id"].as_u64().unwrap()).unwrap()
}

async fn set(cluster: &Cluster, topic: &str, (name, value): (&str, &str)) -> Result<(), String> {
    let change = (name.to_owned(), ConfigOperation::Set(value.to_owned()));
    let changed = cluster.admin().alter_configs(&ConfigResource::Topic(topic.to_owned()), &[change]).await;
    changed.map_err(|error| error.to_string())
}

async fn refusals(cluster: &Cluster, topic: &str, reason: &str) -> u64 {
    let name = format!(r#"klamm_broker_schema_refusals_total{{topic="{topic}",reason="{reason}"}}"#);
    requests::metric(&cluster.admin_endpoint(1), &name).await.unwrap()
}

/// The message of node 1's alarm about unreadable schemas.
async fn alarm(cluster: &Cluster) -> Option<String> {
    let alarms = BrokerAlarm::of_brokers(&cluster.admin(), &[BrokerId(1)]).await.remove(0).1.unwrap();
    alarms.into_iter().find(|alarm| alarm.code == "schemas-unreadable").map(|alarm| alarm.message)
}

#[tokio::test]
async fn brokers_refuse_records_without_a_schema_of_their_subject() {
    let cluster = three_nodes().await;
    steps!(&cluster;
        upgrade::the_feature_cannot_be_lowered,
        formats::each_format_is_checked_with_each_strategy,
        formats::the_indexes_of_protobuf_choose_the_subject,
        the_subject_decides_with_its_alias_and_deleted_versions,
        a_new_id_is_accepted_at_once_by_another_node,
        a_bad_batch_among_five_leaves_the_others_in_order,
        a_bad_record_does_not_enter_its_transaction,
        internal_topics_refuse_the_settings,
    );
}

async fn the_subject_decides_with_its_alias_and_deleted_versions(cluster: &Cluster) {
    let api = Api::of(cluster, 2);
    let sender = Sender::create(cluster, "orders", &[KEYS, VALUES]).await;
    let value_id = register(&api, "orders-value", 1).await;
    let key_id = register(&api, "orders-key", 2).await;
    let keyed =
        |id| Record { key: Record::from_id(id, b"").value, ..Record::from_id(value_id, b"not decoded") };
    sender.assert_accepts(keyed(key_id)).await;
    sender.assert_refuses(keyed(value_id), "not registered under the subject orders-key").await;
    sender
        .assert_refuses(Record::from_value("plain"), "record 0 of the batch: the value has no schema id")
        .await;
    sender.assert_refuses(Record::from_value(""), "the value has no schema id").await;
    sender.assert_refuses(Record::from_id(999_999, b""), "schema id 999999, which is not registered").await;
    for (reason, count) in [("wrong-subject", 1), ("no-id", 2), ("unknown-id", 1)] {
        assert_eq!(refusals(cluster, "orders", reason).await, count, "{reason}");
    }

    api.delete("/subjects/orders-value").await.ok();
    let shared_id = register(&api, "shared", 3).await;
    // The miss makes the broker read the deletion too.
    sender.assert_refuses(Record::from_id(shared_id, b""), "under the subject orders-value").await;
    sender.assert_accepts(Record::from_id(value_id, b"")).await;
    api.delete("/subjects/orders-value?permanent=true").await.ok();
    api.put("/config/orders-value", &json!({"alias": "shared"})).await.ok();
    sender.assert_accepts(Record::from_id(shared_id, b"")).await;
    sender.assert_refuses(Record::from_id(value_id, b""), "which is not registered").await;

    // The ids of another context mean other schemas to a consumer.
    let elsewhere = Sender::create(cluster, "elsewhere", &[VALUES]).await;
    let foreign_id = register(&api, ":.other:elsewhere-value", 4).await;
    api.put("/config/elsewhere-value", &json!({"alias": ":.other:elsewhere-value"})).await.ok();
    elsewhere.assert_refuses(Record::from_id(foreign_id, b""), "not registered").await;
}

async fn register_and_produce(cluster: &Cluster, times: usize) {
    let api = Api::of(cluster, 2);
    let sender = Sender::create(cluster, "fresh", &[VALUES]).await;
    let last = register(&api, "fresh-value", 1_000).await;
    // A broker that remembered this miss would refuse the next id after its registration.
    sender.assert_refuses(Record::from_id(last + 1, b""), "not registered").await;
    for number in 1..=times {
        let id = register(&api, "fresh-value", 1_000 + number).await;
        sender.assert_accepts(Record::from_id(id, b"")).await;
    }
    assert_eq!(sender.values(cluster).await.len(), times);
}

async fn a_new_id_is_accepted_at_once_by_another_node(cluster: &Cluster) {
    register_and_produce(cluster, 5).await;
}

#[tokio::test]
#[ignore = "a long campaign"]
async fn a_thousand_new_ids_are_accepted_at_once_by_another_node() {
    register_and_produce(&three_nodes().await, 1_000).await;
}

async fn a_bad_batch_among_five_leaves_the_others_in_order(cluster: &Cluster) {
    let api = Api::of(cluster, 2);
    let sender = Sender::create(cluster, "five", &[VALUES]).await;
    let known = register(&api, "five-value", 10).await;
    sender.assert_accepts(Record::from_id(known, b"0")).await;
    // The first and the third request wait for the registry. The others could pass them.
    let new = register(&api, "five-value", 11).await;
    let records = [(new, b"1"), (known, b"2"), (999_999, b"x"), (known, b"3"), (new, b"4")]
        .map(|(id, data)| Record::from_id(id, data));
    let alone = |record| batch(BatchBuilder::new(Compression::NONE), std::slice::from_ref(record));
    let codes: Vec<_> = sender.send_all(records.iter().map(alone).collect()).await.iter().map(code).collect();
    let good = ErrorCode::None;
    assert_eq!(codes, [good, good, ErrorCode::InvalidRecord, good, good]);
    let data: Vec<_> = sender.values(cluster).await.iter().map(|value| value[5]).collect();
    assert_eq!(data, b"01234");
}

async fn a_bad_record_does_not_enter_its_transaction(cluster: &Cluster) {
    let sender = Sender::create(cluster, "transfers", &[VALUES]).await;
    let id = register(&Api::of(cluster, 2), "transfers-value", 20).await;
    let value = |data| String::from_utf8(Record::from_id(id, data).value.unwrap()).unwrap();
    let mut producer =
        TransactionalProducer::start(cluster.client(), "transfers", Generation::Newer).await.unwrap();
    producer.send(&sender.at, "key", Some(&value(b"1"))).await.unwrap();
    let refused = producer.send_at(&sender.at, 1, "key", Some("plain")).await.unwrap();
    assert_eq!(refused, ErrorCode::InvalidRecord);
    producer.send(&sender.at, "key", Some(&value(b"2"))).await.unwrap();
    producer.end(true).await.unwrap();
    let committed = wait_for("the commit", PATIENCE, async || {
        let logs =
            read_logs(&cluster.client(), [sender.at.clone()].into_iter(), Isolation::ReadCommitted).await;
        let values: Vec<_> =
            logs.unwrap().into_values().flatten().filter_map(|record| record.value).collect();
        if values.is_empty() { Err("no marker".to_owned()) } else { Ok(values) }
    });
    assert_eq!(committed.await.unwrap(), [value(b"1"), value(b"2")]);
}

async fn internal_topics_refuse_the_settings(cluster: &Cluster) {
    for (topic, setting) in [(TOPIC, VALUES), (TOPIC, DECODING), ("__transaction_state", KEYS)] {
        let error = set(cluster, topic, setting).await.unwrap_err();
        assert!(error.contains("is an internal topic"), "{error}");
    }
    let error = set(cluster, "orders", (VALUE_STRATEGY, "com.example.Strategy")).await.unwrap_err();
    assert!(error.contains("TopicRecordNameStrategy"), "{error}");
}

#[tokio::test]
async fn nothing_unchecked_is_appended_without_a_leader_of_the_schemas() {
    let cluster = &mut start(ClusterSpec::default().with_long_timeouts()).await;
    let sender = Sender::create(cluster, "outage", &[VALUES]).await;
    setup::cordon(&cluster.admin(), &[BrokerId(1), BrokerId(2)]).await;
    create_schemas_topic(cluster).await;
    let known = register(&Api::of(cluster, 2), "outage-value", 30).await;
    sender.assert_accepts(Record::from_id(known, b"0")).await;
    // This id is registered for the topic only after the outage.
    let later = register(&Api::of(cluster, 2), "later", 31).await;
    cluster.node(3).kill().unwrap();
    let of_producer = |sequence, id, data| {
        let builder =
            BatchBuilder::new(Compression::NONE).producer(ProducerId(1 << 40), ProducerEpoch(0), sequence);
        batch(builder, &[Record::from_id(id, data)])
    };
    let batches = vec![of_producer(0, later, b"2"), of_producer(1, known, b"3")];
    let responses = sender.send_all(batches.clone()).await;
    assert_eq!(
        responses.iter().map(code).collect::<Vec<_>>(),
        [ErrorCode::NotEnoughReplicas; 2],
        "{responses:?}"
    );
    assert!(
        responses[0].error_message.as_ref().unwrap().contains("cannot read the schemas"),
        "{responses:?}"
    );
    sender.assert_accepts(Record::from_id(known, b"1")).await;
    sender.assert_refuses(Record::from_value("plain"), "no schema id").await;
    assert_eq!(refusals(cluster, "outage", "schemas-unreadable").await, 1);
    let raised = wait_for("the alarm", PATIENCE, async || alarm(cluster).await.ok_or_else(String::new));
    assert!(raised.await.unwrap().contains(TOPIC));

    cluster.node(3).restart().unwrap();
    let api = Api::of(cluster, 1);
    let registered = wait_for("the registry is back", PATIENCE, async || {
        let reply = api.register("outage-value", &numbered_schema(31)).await;
        if reply.status == 200 { Ok(reply.body["id"].clone()) } else { Err(format!("{reply:?}")) }
    });
    assert_eq!(registered.await.unwrap(), later);
    assert_eq!(sender.send_all(batches).await.iter().map(code).collect::<Vec<_>>(), [ErrorCode::None; 2]);
    let data: Vec<_> = sender.values(cluster).await.iter().map(|value| value[5]).collect();
    assert_eq!(data, b"0123");
    assert_eq!(alarm(cluster).await, None);
}

#[tokio::test]
async fn a_broker_without_a_registry_reads_the_schemas_on_first_need() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "security.protocol=CARRIER_PIGEON").unwrap();
    let spec = one_node().with("klamm.registry.topic", "types");
    let spec = spec.with("klamm.registry.client.config", file.path().to_str().unwrap());
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let registry = Standalone::start(&cluster.bootstrap(), &["--topic", "types"]);
    registry.api.wait_ready().await;
    let id = register(&registry.api, "orders-value", 1).await;
    drop(registry);
    assert!(set(&cluster, "types", VALUES).await.unwrap_err().contains("is an internal topic"));

    let sender = Sender::create(&cluster, "orders", &[DECODING]).await;
    let response = sender.send(&[Record::from_id(id, b"")]).await;
    assert_eq!(code(&response), ErrorCode::NotEnoughReplicas, "{response:?}");
    assert!(alarm(&cluster).await.unwrap().contains("klamm.registry.client.config"));
    std::fs::write(&file, "security.protocol=PLAINTEXT").unwrap();
    sender.assert_accepts(Record::from_id(id, b"")).await;
    assert_eq!(alarm(&cluster).await, None);

    cluster.node(1).terminate(PATIENCE).await.unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    let sender = Sender::connect(&cluster, sender.at).await;
    sender.assert_refuses(Record::from_id(id, b"rest"), "does not fit schema").await;
    sender.assert_accepts(Record::from_id(id, b"")).await;
}

//! Retention is the cluster's: neither a restore nor a new broker changes it.

use std::fs;

use bytes::Bytes;
use klamm_client::{
    BrokerAlarm, ConfigOperation, ConfigResource, Isolation, OffsetSpec, OwnedRecord, Producer,
    ProducerOptions,
};
use klamm_tests::cluster::{Cluster, NodeRoles, wait_for};
use klamm_tests::setup;
use klamm_tests::stores::TestStore;
use klamm_types::{BrokerId, TopicPartition};

use crate::tier::restore::{create, restore, start_all, until_uploaded, wipe};
use crate::tier::topic::Topic;
use crate::tier::trash::klamm;
use crate::tier::uploads::until_alarm;
use crate::tier::{PATIENCE, nodes};

const FOREVER: &str = "log.retention.hours=-1";

/// Writes a record that is 30 days old.
async fn backfill(cluster: &Cluster, at: &TopicPartition) {
    let record = OwnedRecord::of_value(setup::now().plus_millis(-30 * 86_400_000), Bytes::from("old"));
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    producer.send(at, record).await.unwrap().wait().await.unwrap();
}

async fn log_start(cluster: &Cluster, at: &TopicPartition) -> Option<i64> {
    let query = [(at.clone(), OffsetSpec::Earliest)];
    let (_, found) = cluster.client().offsets(&query, Isolation::ReadUncommitted).await.into_iter().next()?;
    Some(found.ok()?.offset?.0)
}

async fn until_deleted(cluster: &Cluster, at: &TopicPartition) {
    let deleted = async || (log_start(cluster, at).await == Some(1)).then_some(()).ok_or(at.to_string());
    wait_for("retention", PATIENCE, deleted).await.unwrap();
}

/// Waits for an alarm of `broker` with this text, and returns the arguments of its command.
async fn command_of_alarm(cluster: &Cluster, broker: i32, text: &str) -> String {
    let admin = cluster.admin();
    let raised = async || {
        admin.list_topics().await.map_err(|error| error.to_string())?;
        let alarms = BrokerAlarm::of_brokers(&admin, &[BrokerId(broker)]).await.remove(0).1;
        let alarms = alarms.map_err(|error| error.to_string())?;
        let alarm = alarms.iter().find(|alarm| alarm.message.contains(text));
        alarm.and_then(|alarm| alarm.fields.command.clone()).ok_or_else(|| format!("{alarms:?}"))
    };
    wait_for(text, PATIENCE, raised).await.unwrap().strip_prefix("klamm ").unwrap().to_owned()
}

#[tokio::test]
async fn a_restore_and_a_new_broker_without_the_setting_keep_the_old_retention() {
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&nodes(1, &store).with("log.retention.hours", "-1")).await.unwrap();
    let tiered = create(&cluster, "tiered", "remote.storage.enable=true").await;
    backfill(&cluster, &tiered).await;
    until_uploaded(&cluster, &tiered, 1).await;

    wipe(&mut cluster);
    let file = cluster.home(1).join("server.properties");
    let settings = fs::read_to_string(&file).unwrap();
    assert!(settings.contains(FOREVER));
    fs::write(&file, settings.replace(FOREVER, "")).unwrap();
    let (code, output) = restore(&cluster, &["--yes"]);
    assert_eq!(code, Some(0), "{output}");
    start_all(&mut cluster).await;
    until_alarm(&cluster, "defaults-differ", Some("the cluster applies log.retention.ms=-1")).await;
    cluster.add_node(&nodes(1, &store), 2, NodeRoles::Broker).unwrap();
    cluster.wait_ready().await.unwrap();

    // New partitions go to the broker with the fewest, so each broker gets one topic of each pair.
    let mut kept = vec![tiered];
    for name in ["one", "other"] {
        kept.push(create(&cluster, name, "").await);
        backfill(&cluster, &kept[kept.len() - 1]).await;
    }
    for name in ["brief", "short"] {
        let at = create(&cluster, name, "retention.ms=86400000").await;
        backfill(&cluster, &at).await;
        until_deleted(&cluster, &at).await;
    }
    let admin = cluster.admin();
    assert_eq!(
        admin.describe_producers(&kept[1]).await.unwrap().len(),
        1,
        "the backfill's producer is known"
    );
    for at in &kept {
        assert_eq!(log_start(&cluster, at).await, Some(0), "{at}");
        let shown = admin.describe_configs(&ConfigResource::Topic(at.topic.to_string())).await.unwrap();
        let retention = shown.into_iter().find(|entry| entry.name == "retention.ms").unwrap();
        assert_eq!(retention.value.as_deref(), Some("-1"));
    }

    let week = [("log.retention.ms".to_owned(), ConfigOperation::Set("604800000".to_owned()))];
    admin.alter_configs(&ConfigResource::AllBrokers, &week).await.unwrap();
    until_alarm(&cluster, "defaults-differ", None).await;
    for at in &kept {
        until_deleted(&cluster, at).await;
    }
    let logged = async || {
        let log = [1, 2].map(|id| cluster.node(id).log_end(10_000)).concat();
        log.lines()
            .any(|line| line.contains("deleted records") && line.contains("brief-0"))
            .then_some(())
            .ok_or(log)
    };
    wait_for("a line about the deletion", PATIENCE, logged).await.unwrap();
}

#[tokio::test]
async fn a_broker_with_another_cleanup_policy_leaves_a_compacted_topic_a_copy() {
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&nodes(1, &store).with("log.cleanup.policy", "compact")).await.unwrap();
    let topic = Topic::create(&cluster, &store, "table", &[("remote.storage.enable", "true")]).await;
    topic.produce(0..2).await;
    until_uploaded(&cluster, topic.at(), 2).await;
    cluster.add_node(&nodes(1, &store), 2, NodeRoles::Broker).unwrap();
    command_of_alarm(&cluster, 2, "has log.cleanup.policy=delete").await;
    topic.produce(2..4).await;
    until_uploaded(&cluster, topic.at(), 4).await;
    assert!(topic.pointer(&cluster).unwrap().is_copy);
}

#[tokio::test]
async fn a_value_that_differs_changes_nothing_and_its_alarm_has_the_remedy() {
    let store = TestStore::directory().unwrap();
    let spec = nodes(1, &store).with("min.insync.replicas", "2").with("offsets.retention.minutes", "5");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    create(&cluster, "orders", "").await;
    cluster.add_node(&nodes(1, &store), 2, NodeRoles::Broker).unwrap();
    cluster.wait_ready().await.unwrap();
    let run = async |line: &str| klamm(&cluster, line).await.unwrap();

    let remedy = command_of_alarm(&cluster, 2, "the default min.insync.replicas, but").await;
    assert_eq!(remedy, "config set brokers offsets.retention.minutes=5 min.insync.replicas=2");
    let shown = run("config get broker/2 min.insync.replicas").await;
    assert!(Vec::from_iter(shown.split_whitespace()).ends_with(&["2", "cluster"]), "{shown}");
    let json = run("config get broker/2 min.insync.replicas --json").await;
    assert!(json.contains(r#""source":"properties""#) && json.contains(r#""from_cluster":true"#), "{json}");
    run("cluster health --wait 60").await;
    run("config set brokers min.insync.replicas=1").await;
    run(&command_of_alarm(&cluster, 1, "overrides that and retains less data").await).await;
    until_alarm(&cluster, "defaults-differ", None).await;
    run(&remedy).await;

    run("config set broker/1 log.retention.bytes=7000000").await;
    run("config set broker/2 log.retention.bytes=8000000").await;
    let remedy = command_of_alarm(&cluster, 1, "which no broker has").await;
    assert!(klamm(&cluster, "cluster health").await.unwrap_err().contains("log.retention.bytes=-1"));
    assert_eq!(remedy, "config set brokers log.retention.bytes=-1");
    run(&remedy).await;
    for broker in [1, 2] {
        run(&command_of_alarm(&cluster, broker, "this broker's dynamic setting").await).await;
    }
    wait_for("the end of all findings", PATIENCE, async || klamm(&cluster, "why").await).await.unwrap();
}

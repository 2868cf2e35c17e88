//! `klamm restore`: a cluster comes back from its store alone.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{
    AclBinding, AclEntry, ConfigOperation, ConfigResource, Isolation, NewTopic, OffsetSpec, Operation,
    OwnedRecord, PatternType, Permission, Producer, ProducerOptions, ResourcePattern, ResourceType, Secret,
    SecurityAdmin, ShareConsumer,
};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::node_process::{CLUSTER_ID, binary};
use klamm_tests::setup;
use klamm_tests::stores::TestStore;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::workload::read_logs;
use klamm_tier::segment::{PartitionKey, Receipt};
use klamm_types::{Offset, PartitionId, TopicId, TopicName, TopicPartition};

use crate::tier::{PATIENCE, nodes};

const TIERED: &str = "remote.storage.enable=true";

/// A topic of one partition.
pub(crate) async fn create(cluster: &Cluster, name: &str, settings: &str) -> TopicPartition {
    let pairs = settings.split(' ').filter_map(|setting| setting.split_once('='));
    let configs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let topic = NewTopic { partitions: Some(1), configs, ..NewTopic::named(name) };
    setup::create_topic(&cluster.admin(), topic).await;
    TopicPartition::new(TopicName::new(name).unwrap(), PartitionId(0))
}

/// A record whose key and value are this number.
fn record(number: i64) -> OwnedRecord {
    let now = setup::now();
    let text = Bytes::from(number.to_string());
    OwnedRecord { key: Some(text.clone()), ..OwnedRecord::of_value(now, text) }
}

pub(crate) async fn produce(cluster: &Cluster, at: &TopicPartition, numbers: Range<i64>) {
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let mut deliveries = Vec::new();
    for number in numbers {
        deliveries.push(producer.send(at, record(number)).await.unwrap());
    }
    for delivery in deliveries {
        delivery.wait().await.unwrap();
    }
}

/// The column END of the partition in the output of a restore.
pub(crate) fn stated_end(plan: &str, at: &TopicPartition) -> Option<i64> {
    plan.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [topic, partition, _, end, ..] if format!("{topic}-{partition}") == at.to_string() => {
            end.parse().ok()
        }
        _ => None,
    })
}

pub(crate) async fn until_planned(cluster: &Cluster, what: &str, holds: impl Fn(&str) -> bool) {
    let planned = async || {
        // Each attempt starts a process.
        tokio::time::sleep(Duration::from_millis(200)).await;
        let (_, plan) = restore(cluster, &["--dry-run"]);
        holds(&plan).then_some(()).ok_or(plan)
    };
    wait_for(&format!("a backup with {what}"), PATIENCE, planned).await.unwrap();
}

/// Waits until a restore would have the partition up to `end`.
pub(crate) async fn until_uploaded(cluster: &Cluster, at: &TopicPartition, end: i64) {
    until_planned(cluster, &format!("{at} up to {end}"), |plan| stated_end(plan, at) >= Some(end)).await;
}

async fn until_all_is_uploaded(cluster: &Cluster, partitions: &[TopicPartition]) {
    let queries: Vec<_> = partitions.iter().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
    for (at, found) in cluster.client().offsets(&queries, Isolation::ReadUncommitted).await {
        let end = found.unwrap().offset.unwrap().0;
        if end > 0 {
            until_uploaded(cluster, &at, end).await;
        }
    }
}

/// Runs the command with the settings of node 1. Returns its exit code and output.
pub(crate) fn restore(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(binary().unwrap());
    command.env_clear().arg("restore").arg("--config").arg(cluster.controller_config(1).unwrap());
    let output = command.args(arguments).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

pub(crate) fn wipe(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.node(id).kill().unwrap();
        std::fs::remove_dir_all(cluster.home(id).join("data")).unwrap();
    }
}

pub(crate) async fn start_all(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.node(id).restart().unwrap();
    }
    cluster.wait_ready().await.unwrap();
}

/// The offset and the value of each committed record.
pub(crate) async fn records(cluster: &Cluster, at: &TopicPartition) -> Vec<(i64, String)> {
    cluster.admin().wait_for_leaders(at.topic.as_str()).await.unwrap();
    let mut logs =
        read_logs(&cluster.client(), [at.clone()].into_iter(), Isolation::ReadCommitted).await.unwrap();
    let text = |value: Option<Bytes>| String::from_utf8(value.unwrap().into()).unwrap();
    logs.remove(at).unwrap().into_iter().map(|record| (record.offset.0, text(record.value))).collect()
}

pub(crate) fn numbered(numbers: Range<i64>) -> Vec<(i64, String)> {
    numbers.map(|number| (number, number.to_string())).collect()
}

async fn commit(cluster: &Cluster, group: &str, offsets: &[(&TopicPartition, i64)]) {
    let offsets = offsets.iter().map(|(at, offset)| ((*at).clone(), Offset(*offset))).collect();
    for (_, result) in cluster.admin().alter_committed_offsets(group, &offsets).await.unwrap() {
        result.unwrap();
    }
}

async fn committed(cluster: &Cluster, group: &str) -> BTreeMap<String, i64> {
    let offsets = cluster.admin().committed_offsets(group).await.unwrap();
    offsets.into_iter().map(|(at, committed)| (at.topic.to_string(), committed.offset.0)).collect()
}

/// Waits until the newest backup has all commits so far.
async fn until_commits_are_backed_up(cluster: &Cluster) {
    let name = TopicName::new("__consumer_offsets").unwrap();
    until_all_is_uploaded(
        cluster,
        &[0, 1].map(|number| TopicPartition::new(name.clone(), PartitionId(number))),
    )
    .await;
}

fn acl() -> AclBinding {
    AclBinding {
        pattern: ResourcePattern {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: "other".into(),
        },
        entry: AclEntry {
            principal: "User:alice".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        },
    }
}

fn secured(store: &TestStore) -> ClusterSpec {
    std::fs::write(store.file("key"), crate::tier::backups::SECRET).unwrap();
    nodes(3, store)
        .with("klamm.remote.backup.key.file", &store.file("key").display().to_string())
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS")
}

#[tokio::test]
async fn a_cluster_comes_back_from_s3_after_all_its_disks_are_wiped() {
    let Some(store) = TestStore::minio("a_cluster_comes_back_from_s3").unwrap() else { return };
    let mut cluster = Cluster::start(&secured(&store)).await.unwrap();
    let admin = cluster.admin();
    SecurityAdmin::new(&admin).set_password("alice", &Secret::new("password")).await.unwrap();
    SecurityAdmin::new(&admin).create_acls(&[acl()]).await.unwrap();
    let orders = create(&cluster, "orders", &format!("{TIERED} max.message.bytes=77777")).await;
    let compacted = create(&cluster, "compacted", &format!("{TIERED} cleanup.policy=compact")).await;
    let untiered = create(&cluster, "untiered", "").await;
    let payments = create(&cluster, "payments", TIERED).await;
    for at in [&orders, &compacted, &untiered] {
        produce(&cluster, at, 0..500).await;
    }
    let mut transactions =
        TransactionalProducer::start(cluster.client(), "id", Generation::Older).await.unwrap();
    for (value, is_committed) in [("aborted", false), ("committed", true)] {
        transactions.send(&payments, "key", Some(value)).await.unwrap();
        transactions.end(is_committed).await.unwrap();
    }
    for (at, end) in [(&orders, 500), (&compacted, 500), (&payments, 4)] {
        until_uploaded(&cluster, at, end).await;
    }
    let stop = ("remote.log.copy.disable".to_owned(), ConfigOperation::Set("true".to_owned()));
    admin.alter_configs(&ConfigResource::Topic("orders".to_owned()), &[stop]).await.unwrap();
    commit(&cluster, "behind", &[(&orders, 120)]).await;
    until_commits_are_backed_up(&cluster).await;
    produce(&cluster, &orders, 500..600).await;
    commit(&cluster, "ahead", &[(&orders, 600), (&compacted, 500), (&untiered, 7)]).await;
    until_commits_are_backed_up(&cluster).await;

    wipe(&mut cluster);
    let (code, text) = restore(&cluster, &["--yes"]);
    assert!(
        code == Some(0) && text.contains("not in the store: untiered\n") && text.contains("lowered: 2\n"),
        "{text}"
    );
    start_all(&mut cluster).await;

    let admin = cluster.admin();
    admin.wait_for_leaders("__consumer_offsets").await.unwrap();
    let of = |offsets: &[(&str, i64)]| -> BTreeMap<String, i64> {
        offsets.iter().map(|(topic, offset)| ((*topic).to_owned(), *offset)).collect()
    };
    assert_eq!(
        committed(&cluster, "ahead").await,
        of(&[("orders", 500), ("compacted", 500), ("untiered", 0)])
    );
    assert_eq!(committed(&cluster, "behind").await, of(&[("orders", 120)]));
    assert_eq!(records(&cluster, &payments).await, [(2, "committed".to_owned())]);
    assert_eq!(records(&cluster, &untiered).await, []);
    for at in [&orders, &compacted] {
        assert_eq!(records(&cluster, at).await, numbered(0..500));
        produce(&cluster, at, 500..510).await;
        assert_eq!(records(&cluster, at).await, numbered(0..510));
    }
    assert_eq!(SecurityAdmin::new(&admin).list_acls().await.unwrap(), [acl()]);
    assert_eq!(SecurityAdmin::new(&admin).list_users().await.unwrap().len(), 1);
    let settings = admin.describe_configs(&ConfigResource::Topic("orders".to_owned())).await.unwrap();
    assert!(
        settings
            .iter()
            .any(|entry| entry.name == "max.message.bytes" && entry.value.as_deref() == Some("77777"))
    );
    until_uploaded(&cluster, &compacted, 510).await;
}

#[tokio::test]
async fn a_replaced_cluster_that_still_runs_deletes_nothing_that_the_new_one_needs() {
    let store = TestStore::directory().unwrap();
    let mut old = Cluster::start(&nodes(2, &store)).await.unwrap();
    let orders = create(&old, "orders", TIERED).await;
    let expiring = create(&old, "expiring", TIERED).await;
    for at in [&orders, &expiring] {
        produce(&old, at, 0..100).await;
        until_uploaded(&old, at, 100).await;
    }
    let mut new = Cluster::start(&nodes(1, &store).combined()).await.unwrap();
    until_logged(&mut new, "belongs to another cluster").await;
    new.node(1).kill().unwrap();
    let (code, text) = restore(&new, &["--yes"]);
    assert!(code == Some(2) && text.contains("is not empty"), "{text}");
    std::fs::remove_dir_all(new.home(1).join("data")).unwrap();
    let (code, text) = restore(&new, &["--brokers", "1"]);
    assert!(code == Some(2) && text.contains("--yes") && text.contains("for lack of brokers"), "{text}");
    let (code, text) = restore(
        &new,
        &["--yes", "--override", "node.id=7", "--override", "controller.quorum.voters=7@127.0.0.1:1"],
    );
    assert!(code == Some(2) && text.contains("broker 7, which the old cluster did not have"), "{text}");
    assert_eq!(store.keys("owner").await.unwrap().len(), 1);
    for is_second in [false, true] {
        let (code, text) = restore(&new, &["--brokers", "1", "--yes"]);
        assert!(code == Some(0) && text.contains(CLUSTER_ID), "{text}");
        assert_eq!(text.contains("a restore has already run"), is_second, "{text}");
        if !is_second {
            std::fs::remove_dir_all(new.home(1).join("data")).unwrap();
        }
    }
    let needed: BTreeSet<_> = store.keys("").await.unwrap().into_iter().collect();

    old.admin().delete_topics(&["orders".to_owned()]).await.unwrap().remove(0).1.unwrap();
    let expire = ("retention.ms".to_owned(), ConfigOperation::Set("1".to_owned()));
    old.admin().alter_configs(&ConfigResource::Topic("expiring".to_owned()), &[expire]).await.unwrap();
    until_logged(&mut old, "belongs to another cluster").await;
    start_all(&mut new).await;
    // The old cluster has objected, so the new one deletes nothing until an operator has chosen it.
    crate::tier::uploads::until_alarm(&new, "store-contested", Some("another history")).await;
    let (code, text) = crate::tier::histories::claim(&new, &["--yes"]);
    assert_eq!(code, Some(0), "{text}");
    // By the time that the new cluster has collected garbage of its own, the old one would have too.
    let marker = create(&new, "marker", TIERED).await;
    produce(&new, &marker, 0..1).await;
    until_uploaded(&new, &marker, 1).await;
    new.admin().delete_topics(&["marker".to_owned()]).await.unwrap().remove(0).1.unwrap();
    // The old cluster may have added a receipt to the expired segments before it noticed the new one.
    let is_segment = |key: &String| {
        !["cluster/", "owner/", "probe/"].iter().any(|prefix| key.starts_with(prefix))
            && PartitionKey::parse(key).is_none_or(|(_, _, piece)| piece < Receipt::FIRST_PIECE)
    };
    let needed: BTreeSet<_> = needed.into_iter().filter(is_segment).collect();
    let collected = async || {
        let left: BTreeSet<_> = store.keys("").await?.into_iter().filter(is_segment).collect();
        if left == needed { Ok(()) } else { Err(format!("{left:?} in place of {needed:?}")) }
    };
    wait_for("the deletion of only the marker's objects", PATIENCE, collected).await.unwrap();
    for at in [&orders, &expiring] {
        assert_eq!(records(&new, at).await, numbered(0..100));
    }
}

pub(crate) async fn until_logged(cluster: &mut Cluster, text: &str) {
    let node = &*cluster.node(1);
    let logged =
        async || node.log_end(usize::MAX).contains(text).then_some(()).ok_or_else(|| node.log_end(5));
    wait_for(text, PATIENCE, logged).await.unwrap();
}

#[tokio::test]
async fn damage_in_the_store_is_named_before_anything_changes() {
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&nodes(1, &store)).await.unwrap();
    let sound = create(&cluster, "sound", TIERED).await;
    let damaged = create(&cluster, "damaged", TIERED).await;
    for at in [&sound, &damaged] {
        produce(&cluster, at, 0..10).await;
        until_uploaded(&cluster, at, 10).await;
    }
    let id = cluster.admin().wait_for_leaders("damaged").await.unwrap().topic_id;
    wipe(&mut cluster);
    let objects = store.objects();
    let newest = klamm_tier::backup::list(objects).await.unwrap().pop().unwrap();
    objects.delete(&store.keys(&TopicId(id.0).to_string()).await.unwrap()).await.unwrap();
    let (code, text) = restore(&cluster, &["--yes"]);
    assert!(code == Some(1) && text.contains("all records of damaged-0: the object"), "{text}");
    let cut_off = klamm_tier::backup::BackupName { offset: newest.offset.next(), ..newest }.key();
    objects.put(&cut_off, objects.get(&newest.key(), 0..100).await.unwrap()).await.unwrap();
    let (code, text) = restore(&cluster, &["--yes", "--skip-damaged"]);
    assert!(code == Some(1) && text.contains("it is corrupt") && text.contains(&newest.key()), "{text}");
    assert_eq!(store.keys("owner").await.unwrap().len(), 1);
    assert!(!cluster.home(1).join("data").exists());

    let (code, text) = restore(&cluster, &["--yes", "--skip-damaged", "--backup", &newest.key()]);
    assert_eq!(code, Some(0), "{text}");
    start_all(&mut cluster).await;
    assert_eq!(records(&cluster, &sound).await, numbered(0..10));
    produce(&cluster, &damaged, 10..12).await;
    assert_eq!(records(&cluster, &damaged).await, numbered(10..12));
}

/// Runs `klamm schema` with these arguments against the registry of node 1.
fn schema(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut command = Command::new(binary().unwrap());
    command
        .env_clear()
        .arg("schema")
        .args(arguments)
        .arg("--bootstrap-server")
        .arg(cluster.endpoint(1).to_string());
    let output = command.output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Takes and accepts records of the share group `queue` until it has had the one at `last`.
async fn work_off(cluster: &Cluster, at: &TopicPartition, last: i64) -> Vec<i64> {
    let mut consumer =
        ShareConsumer::new(&cluster.client(), "queue".to_owned(), vec![at.topic.clone()]).unwrap();
    let mut offsets = Vec::new();
    let take = async || {
        let records = consumer.poll(100).await.unwrap();
        consumer.accept(records.len()).await.unwrap();
        offsets.extend(records.iter().map(|record| record.offset.0));
        if offsets.contains(&last) { Ok(()) } else { Err(format!("{offsets:?}")) }
    };
    wait_for("the records of a share group", PATIENCE, take).await.unwrap();
    consumer.close().await.unwrap();
    offsets
}

#[tokio::test]
async fn schemas_come_back_share_groups_start_over_and_a_restored_cluster_can_be_restored() {
    let store = TestStore::directory().unwrap();
    let spec = nodes(1, &store)
        .with_registry()
        .with("share.coordinator.state.topic.num.partitions", "1")
        .with("share.coordinator.state.topic.replication.factor", "1")
        .with("share.coordinator.state.topic.min.isr", "1");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let file = store.file("job.avsc");
    std::fs::write(&file, r#"{"type":"record","name":"Job","fields":[{"name":"urgency","type":"int"}]}"#)
        .unwrap();
    let answers = async |cluster: &Cluster, arguments: &[&str]| {
        let ask = async || {
            Some(schema(cluster, arguments)).filter(|text| !text.starts_with("klamm:")).ok_or(String::new())
        };
        wait_for("an answer of the registry", PATIENCE, ask).await.unwrap()
    };
    answers(&cluster, &["register", "jobs-value", file.to_str().unwrap()]).await;
    let jobs = create(&cluster, "jobs", TIERED).await;
    let earliest = ("share.auto.offset.reset".to_owned(), ConfigOperation::Set("earliest".to_owned()));
    cluster.admin().alter_configs(&ConfigResource::Group("queue".to_owned()), &[earliest]).await.unwrap();
    let schemas = TopicPartition::new(TopicName::new("_schemas").unwrap(), PartitionId(0));
    for end in [5, 10] {
        produce(&cluster, &jobs, end - 5..end).await;
        assert_eq!(work_off(&cluster, &jobs, end - 1).await, Vec::from_iter(0..end));
        until_uploaded(&cluster, &jobs, end).await;
        until_all_is_uploaded(&cluster, std::slice::from_ref(&schemas)).await;
        until_commits_are_backed_up(&cluster).await;
        wipe(&mut cluster);
        let (code, text) = restore(&cluster, &["--yes"]);
        assert_eq!(code, Some(0), "{text}");
        start_all(&mut cluster).await;
        assert!(answers(&cluster, &["get", "jobs-value"]).await.contains("urgency"));
    }
    assert_eq!(records(&cluster, &jobs).await, numbered(0..10));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_wiped_under_load_has_all_records_up_to_the_stated_end() {
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&nodes(3, &store)).await.unwrap();
    let at =
        create(&cluster, "loaded", &format!("{TIERED} internal.segment.bytes=4096 local.retention.ms=1"))
            .await;
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let admin = cluster.admin();
    let loaded = at.clone();
    let load = tokio::spawn(async move {
        for number in 0.. {
            let delivery = producer.send(&loaded, record(number)).await.unwrap();
            if delivery.wait().await.is_err() {
                return;
            }
            let _ =
                admin.alter_committed_offsets("reader", &[(loaded.clone(), Offset(number + 1))].into()).await;
        }
    });
    let has_both = |plan: &str| stated_end(plan, &at) > Some(100) && plan.contains("commits of groups after");
    until_planned(&cluster, "records and commits", has_both).await;
    wipe(&mut cluster);
    load.abort();
    let (code, text) = restore(&cluster, &["--yes"]);
    assert_eq!(code, Some(0), "{text}");
    let end = stated_end(&text, &at).unwrap();
    start_all(&mut cluster).await;
    assert_eq!(records(&cluster, &at).await, numbered(0..end));
    assert!((1..=end).contains(&committed(&cluster, "reader").await["loaded"]));
}

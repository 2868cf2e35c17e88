//! Tombstones that the cleaner removes, and the records in the store.

use std::fs;

use klamm_client::{Isolation, OffsetSpec};
use klamm_tests::cluster::Cluster;
use klamm_tests::stores::TestStore;
use klamm_tests::workload::read_logs;

use crate::tier::replicas::{create, directory, reassign, spec};
use crate::tier::restore::{restore, start_all, until_uploaded, wipe};
use crate::tier::topic::{Topic, until};

const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
/// Tombstones go as soon as possible.
const EAGER_CLEANER: [(&str, &str); 4] = [
    ("log.cleaner.backoff.ms", "100"),
    ("log.cleaner.min.cleanable.ratio", "0"),
    ("log.cleaner.max.compaction.lag.ms", "500"),
    ("log.cleaner.delete.retention.ms", "1"),
];

/// The end of the last tombstone that the replica on node 1 has removed.
fn removed_end(cluster: &Cluster, topic: &Topic) -> Option<i64> {
    let list = fs::read_to_string(directory(cluster, 1, topic).join("segment-list")).ok()?;
    list.lines().find_map(|line| line.strip_prefix("removed ")?.parse().ok())
}

/// Deletes the key 0 at the offset `at`. A record follows, since the last one always stays.
async fn delete_first_key(topic: &Topic, at: i64) {
    topic.delete_keys(0..1).await;
    topic.produce(at + 1..at + 2).await;
}

async fn until_removed(cluster: &Cluster, topic: &Topic, at: i64) {
    until("the removal of the tombstone", async || removed_end(cluster, topic) > Some(at)).await;
}

#[tokio::test]
async fn a_key_whose_tombstone_came_and_went_while_uploads_were_down_is_not_restored() {
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&spec(1, &store, &EAGER_CLEANER)).await.unwrap();
    let topic = create(&cluster, &store, "state", &[1], &[COMPACT]).await;
    // Too large to be uploaded whole each time.
    topic.produce(0..15).await;
    until_uploaded(&cluster, topic.at(), 15).await;
    topic.set(&[("remote.log.copy.disable", "true")]).await;
    // This ends an upload that is already due, which would still take the tombstone along.
    cluster.node(1).kill().unwrap();
    start_all(&mut cluster).await;
    delete_first_key(&topic, 15).await;
    until_removed(&cluster, &topic, 15).await;
    cluster.node(1).kill().unwrap();
    start_all(&mut cluster).await;
    topic.set(&[("remote.log.copy.disable", "false")]).await;
    until_uploaded(&cluster, topic.at(), 17).await;

    wipe(&mut cluster);
    let (code, text) = restore(&cluster, &["--yes"]);
    assert_eq!(code, Some(0), "{text}");
    start_all(&mut cluster).await;
    topic.until_offset(OffsetSpec::Latest, 17).await;
    let partitions = [topic.at().clone()].into_iter();
    let logs = read_logs(&cluster.client(), partitions, Isolation::ReadCommitted).await.unwrap();
    let offsets: Vec<_> = logs[topic.at()].iter().map(|record| record.offset.0).collect();
    assert_eq!(offsets, (1..15).chain([16]).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_new_replica_joins_a_tiered_topic_whose_local_records_were_once_compacted() {
    let store = TestStore::directory().unwrap();
    let cluster = Cluster::start(&spec(2, &store, &EAGER_CLEANER).with_long_timeouts()).await.unwrap();
    let topic = create(&cluster, &store, "state", &[1], &[COMPACT]).await;
    topic.produce(0..35).await;
    delete_first_key(&topic, 35).await;
    until_removed(&cluster, &topic, 35).await;
    topic.set(&[("cleanup.policy", "delete"), ("local.retention.bytes", "1500000")]).await;
    until("a trim", async || topic.offset(OffsetSpec::EarliestLocal).await > 0).await;
    reassign(&cluster, &topic, &[2]).await;
    topic.until_offset(OffsetSpec::Latest, 37).await;
}

#[tokio::test]
async fn tombstones_of_tiered_records_stay_if_a_default_makes_the_topic_compacted() {
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&spec(1, &store, &EAGER_CLEANER)).await.unwrap();
    let tiered = create(&cluster, &store, "tiered", &[1], &[]).await;
    let plain = Topic::create(&cluster, &store, "plain", &[]).await;
    tiered.produce(0..2).await;
    until_uploaded(&cluster, tiered.at(), 2).await;
    // As a dynamic setting it is refused.
    let file = cluster.home(1).join("server.properties");
    fs::write(&file, fs::read_to_string(&file).unwrap() + "\nlog.cleanup.policy=compact\n").unwrap();
    cluster.node(1).kill().unwrap();
    start_all(&mut cluster).await;
    delete_first_key(&tiered, 2).await;
    // The cleaner has had the time to remove three later ones.
    for at in [0, 2, 4] {
        delete_first_key(&plain, at).await;
        until_removed(&cluster, &plain, at).await;
    }
    assert_eq!(removed_end(&cluster, &tiered), None);
}

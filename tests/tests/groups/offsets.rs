//! Committed offsets: their lag as metrics, their compaction, and a million of them.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{Admin, OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::group_load::{GroupLoad, SAMPLED_GROUPS};
use klamm_tests::requests;
use klamm_tests::setup;
use klamm_types::{BrokerId, Offset, PartitionId, Timestamp, TopicName, TopicPartition};
use tokio::time::Instant;

use super::coordinator_kill::find;
use super::{create, three};

const TOPIC: &str = "orders";
const OFFSETS_TOPIC: &str = "__consumer_offsets";
const PATIENCE: Duration = Duration::from_secs(120);
const HOUR_MS: i64 = 3_600_000;

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_of_a_group_is_a_metric_in_records_and_in_time() {
    // Each node has the only replica of one partition.
    const NODES: u16 = 3;
    let spec = ClusterSpec { nodes: NODES, ..ClusterSpec::default() }.with_long_timeouts();
    let cluster = Cluster::start(&spec.with("offsets.topic.num.partitions", "1")).await.unwrap();
    create(&cluster, TOPIC, 3, 1).await;
    let (admin, producer) = (cluster.admin(), Producer::new(cluster.client(), ProducerOptions::default()));
    let now = setup::now().0;
    for at in offsets(3, 0).keys() {
        for hours in [30, 20, 10] {
            let record =
                OwnedRecord::of_value(Timestamp(now - hours * HOUR_MS), Bytes::from_static(b"value"));
            producer.send(at, record).await.unwrap().wait().await.unwrap();
        }
    }
    for (offset, records, hours) in [(1, 2, 20), (3, 0, 0)] {
        commit(&admin, "readers", &offsets(3, offset)).await;
        for partition in 0..3 {
            let labels = format!(r#"{{group="readers",topic="{TOPIC}",partition="{partition}"}}"#);
            let shown = wait_for(&labels, PATIENCE, async || {
                let node = coordinator(&admin).await;
                let millis = metric(&cluster, node, &format!("group_lag_milliseconds{labels}")).await?;
                let lag = (metric(&cluster, node, &format!("group_lag{labels}")).await?, millis / HOUR_MS);
                if lag == (records, hours) { Ok(()) } else { Err(format!("{lag:?}")) }
            });
            shown.await.unwrap();
        }
    }
    let node = coordinator(&admin).await;
    for (name, expected) in [
        (r#"groups{state="Empty"}"#, 1),
        ("group_coordinator_refused_appends_total", 0),
        ("group_coordinator_failures_total", 0),
    ] {
        assert_eq!(metric(&cluster, node, name).await, Ok(expected), "{name}");
    }
    for (name, least) in [("loads", 1), ("appends", 2), ("records", 6)] {
        let count = metric(&cluster, node, &format!("group_coordinator_{name}_total")).await.unwrap();
        assert!(count >= least, "{name}: {count}");
    }
}

/// Kafka answers `COORDINATOR_NOT_AVAILABLE` until the topic exists, and for ever if it has too few brokers.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_request_for_a_coordinator_succeeds_on_a_single_node() {
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("offsets.topic.num.partitions", "2")
        .with("offsets.topic.replication.factor", "3");
    let cluster = Cluster::start(&spec).await.unwrap();
    assert_eq!(find(&cluster.client(), "first").await, Ok(BrokerId(1)));
    let view = cluster.admin().wait_for_leaders(OFFSETS_TOPIC).await.unwrap();
    let replicas: Vec<_> = view.partitions.iter().map(|partition| partition.replicas.len()).collect();
    assert_eq!(replicas, [1, 1]);
}

/// A follower with an empty disk copies the topic while it is written and compacted, and then takes over.
#[tokio::test(flavor = "multi_thread")]
async fn offsets_survive_compaction_a_wiped_follower_and_a_killed_coordinator() {
    const PARTITIONS: i32 = 4;
    let spec = one_coordinator()
        .with("offsets.topic.segment.bytes", "1048576")
        .with("log.cleaner.backoff.ms", "100")
        .with("log.cleaner.min.cleanable.ratio", "0.01");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    create(&cluster, TOPIC, PARTITIONS, 3).await;
    let admin = cluster.admin();
    for group in ["quiet", "deleted"] {
        commit(&admin, group, &offsets(PARTITIONS, 7)).await;
    }
    admin.delete_group("deleted").await.unwrap();
    // With so long a name, nine commits fill a segment.
    let (busy, mut last) = ("b".repeat(30_000), 0);
    let mut fill_segments = async || {
        for _ in 0..20 {
            last += 1;
            commit(&admin, &busy, &offsets(PARTITIONS, last)).await;
        }
        last
    };
    fill_segments().await;
    let (replicas, leader) = (until_in_sync(&admin).await, coordinator(&admin).await);
    until_compacted(&cluster, leader).await;

    // In a partition that is placed by hand, the first replica that is in sync is elected.
    let at = TopicPartition::new(TopicName::new(OFFSETS_TOPIC).unwrap(), PartitionId(0));
    let order = replicas.iter().copied().map(|id| BrokerId(id.into())).collect();
    admin.reassign(&[(at, Some(order))]).await.unwrap();
    let wiped = replicas.into_iter().find(|replica| *replica != leader).unwrap();
    cluster.node(wiped).kill().unwrap();
    fs::remove_dir_all(cluster.home(wiped).join("data")).unwrap();
    cluster.node(wiped).restart().unwrap();
    fill_segments().await;
    cluster.wait_ready().await.unwrap();
    until_in_sync(&admin).await;
    let last = fill_segments().await;
    until_compacted(&cluster, wiped).await;

    let elected = wait_for("the wiped node takes over", PATIENCE, async || {
        until_in_sync(&admin).await;
        let node = coordinator(&admin).await;
        if node == wiped {
            return Ok(());
        }
        cluster.node(node).kill().unwrap();
        cluster.node(node).restart().unwrap();
        cluster.wait_ready().await.unwrap();
        Err(format!("node {node} coordinated"))
    });
    elected.await.unwrap();
    assert_eq!(committed(&admin, "quiet").await, offsets(PARTITIONS, 7));
    assert_eq!(committed(&admin, &busy).await, offsets(PARTITIONS, last));
    assert_eq!(committed(&admin, "deleted").await, BTreeMap::new());
}

/// All offsets are in one partition, so that one node has to take over all of them.
#[ignore = "a measurement"]
#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_of_a_million_offsets_is_killed() {
    const GROUPS: usize = 10_000;
    const PARTITIONS: usize = 100;
    const MEMBERS: usize = 20_000;
    // The members send no heartbeats, and must not free their memory.
    let spec = one_coordinator()
        .with("group.consumer.max.session.timeout.ms", "600000")
        .with("group.consumer.session.timeout.ms", "600000");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    create(&cluster, TOPIC, i32::try_from(PARTITIONS).unwrap(), 1).await;
    let admin = cluster.admin();
    let load = GroupLoad::new(cluster.client(), TOPIC);
    load.commit(SAMPLED_GROUPS, 1).await.unwrap();
    let node = coordinator(&admin).await;
    let pid = cluster.node(node).pid().unwrap();
    let mut resident = resident_bytes(pid);
    let mut print_growth = |what: &str, count: usize| {
        let before = std::mem::replace(&mut resident, resident_bytes(pid));
        println!("resident memory per {what}: {} bytes", resident.saturating_sub(before) / count);
    };
    load.commit(GROUPS, 1).await.unwrap();
    print_growth("group with one offset", GROUPS - SAMPLED_GROUPS);
    load.join(MEMBERS).await.unwrap();
    print_growth("member, in groups of 10", MEMBERS);
    load.commit(GROUPS, PARTITIONS).await.unwrap();
    print_growth("further offset", GROUPS * (PARTITIONS - 1));

    until_in_sync(&admin).await;
    let begun = Instant::now();
    cluster.node(node).kill().unwrap();
    load.until_served(PARTITIONS).await.unwrap();
    println!("from the kill to the first OffsetFetch: {:.0?}", begun.elapsed());
    let load_ms =
        metric(&cluster, coordinator(&admin).await, "group_coordinator_load_milliseconds_max").await;
    println!("from the election to service: {} ms", load_ms.unwrap());
    load.leave(MEMBERS).await.unwrap();
}

fn resident_bytes(pid: u32) -> usize {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() * 1024
}

/// Three nodes, one of which coordinates all groups.
fn one_coordinator() -> ClusterSpec {
    three().with("offsets.topic.num.partitions", "1").with("auto.leader.rebalance.enable", "false")
}

async fn coordinator(admin: &Admin) -> u16 {
    node(wait_for("the coordinator", PATIENCE, async || find(admin.cluster(), "any").await).await.unwrap())
}

fn node(id: BrokerId) -> u16 {
    u16::try_from(id.0).unwrap()
}

/// The same offset in the first partitions of the topic.
fn offsets(partitions: i32, offset: i64) -> BTreeMap<TopicPartition, Offset> {
    let at = |partition| TopicPartition::new(TopicName::new(TOPIC).unwrap(), PartitionId(partition));
    (0..partitions).map(|partition| (at(partition), Offset(offset))).collect()
}

async fn commit(admin: &Admin, group: &str, offsets: &BTreeMap<TopicPartition, Offset>) {
    let committed =
        wait_for("a commit", PATIENCE, async || match admin.alter_committed_offsets(group, offsets).await {
            Ok(outcomes) if outcomes.iter().all(|(_, outcome)| outcome.is_ok()) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    committed.await.unwrap();
}

async fn committed(admin: &Admin, group: &str) -> BTreeMap<TopicPartition, Offset> {
    let fetch = async || admin.committed_offsets(group).await.map_err(|error| error.to_string());
    let offsets = wait_for("the offsets", PATIENCE, fetch).await.unwrap();
    offsets.into_iter().map(|(at, found)| (at, found.offset)).collect()
}

/// Waits until all partitions of `__consumer_offsets` have three replicas in sync. Returns those of the first.
pub(super) async fn until_in_sync(admin: &Admin) -> Vec<u16> {
    let view = setup::until_in_sync(admin, OFFSETS_TOPIC).await;
    view.partitions[0].replicas.iter().copied().map(node).collect()
}

async fn until_compacted(cluster: &Cluster, node: u16) {
    let compacted = wait_for("a compaction", PATIENCE, async || {
        // The cleaner has the lowest priority, so leave the processor to it.
        tokio::time::sleep(Duration::from_millis(100)).await;
        let removed = metric(cluster, node, "broker_cleaner_removed_bytes_total").await?;
        if removed > 0 { Ok(()) } else { Err(format!("node {node} has removed nothing")) }
    });
    compacted.await.unwrap();
}

pub(super) async fn metric(cluster: &Cluster, node: u16, name: &str) -> Result<i64, String> {
    requests::metric(&cluster.admin_endpoint(node), &format!("klamm_{name}")).await.map(u64::cast_signed)
}

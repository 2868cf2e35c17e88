//! A node ends the transactions in partitions that Apache Kafka wrote.
//!
//! In the recorded files, the producer `open` has committed three records to `open-0`, and written three more in a
//! transaction that it never ended.

use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use klamm_client::Isolation;
use klamm_record::Batches;
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::node_process::binary;
use klamm_tests::setup::bootstrap;
use klamm_tests::tools::workspace;
use klamm_tests::workload::read_logs;
use klamm_types::{LeaderEpoch, TopicPartition};
use tokio::process::Command;

use super::timeout::{init_producer, until_count, until_state};
use super::{PATIENCE, create};

/// The topic and the transactional id.
const OPEN: &str = "open";
const TOPICS: [&str; 2] = [OPEN, "__transaction_state"];
const KAFKAS_EPOCH: LeaderEpoch = LeaderEpoch(2);
/// When the open transaction timed out, since 1970.
const TIMED_OUT: Duration = Duration::from_secs(1_795_270_027);
const FIRST_SEGMENT: &str = "00000000000000000000.log";
const LATE_PARTITIONS: &str = "klamm_partitions_with_late_transactions";

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_kafka_left_open_is_aborted() {
    let mut cluster = stopped_node(900_000).await;
    copy_files(&cluster, &TOPICS, |_| true);
    restart(&mut cluster).await;
    if UNIX_EPOCH.elapsed().unwrap() < TIMED_OUT {
        // This machine's clock is behind that of the recording.
        cluster.admin().abort_transaction(OPEN).await.unwrap();
    } else {
        until_state(&cluster.admin(), OPEN, "CompleteAbort").await;
    }
    assert_ended(&cluster, &[0, 1, 2, 4, 5, 6]).await;
}

/// The files as they were between the decision to commit the first transaction and its marker.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_kafka_prepared_is_committed() {
    let mut cluster = stopped_node(900_000).await;
    copy_files(&cluster, &TOPICS, |name| name == FIRST_SEGMENT || name == "leader-epoch-checkpoint");
    let states = cluster.home(1).join("data/__transaction_state-0").join(FIRST_SEGMENT);
    let bytes = fs::read(&states).unwrap();
    let sizes: Vec<_> = Batches::new(&bytes).map(|batch| batch.unwrap().size()).collect();
    // The last two are CompleteCommit and Ongoing.
    fs::write(&states, &bytes[..sizes.iter().rev().skip(2).sum()]).unwrap();
    restart(&mut cluster).await;
    until_state(&cluster.admin(), OPEN, "CompleteCommit").await;
    assert_ended(&cluster, &[0, 1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_transaction_is_counted_explained_and_aborted() {
    let cluster = node_with_a_hanging_transaction().await;
    until_count(&cluster, &[1], LATE_PARTITIONS, 1).await;
    let abort = ["abort", "--hanging", "open-0"];
    let dry_run = [&abort[..], &["--dry-run"]].concat();
    for (arguments, status, expected) in [
        (&dry_run[..], 0, "would be aborted"),
        (&["why", "open-0"][..], 1, "klamm txn abort --hanging open-0"),
        (&abort[..], 0, "is aborted"),
        (&abort[..], 1, "no hanging transaction"),
    ] {
        let mut klamm = Command::new(binary().unwrap());
        klamm.arg("txn").args(arguments).args(["--bootstrap", &bootstrap(&cluster)]);
        let output = klamm.kill_on_drop(true).output().await.unwrap();
        assert_eq!(output.status.code(), Some(status), "{arguments:?}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{arguments:?}: {output:?}");
    }
    assert_ended(&cluster, &[0, 1, 2, 4, 5, 6]).await;
    until_count(&cluster, &[1], LATE_PARTITIONS, 0).await;
}

/// Without Kafka's `__transaction_state`, no coordinator knows the open transaction.
pub(super) async fn node_with_a_hanging_transaction() -> Cluster {
    let mut cluster = stopped_node(1_000).await;
    copy_files(&cluster, &[OPEN], |_| true);
    restart(&mut cluster).await;
    cluster
}

/// A node that has both topics, with leader epochs that are not behind those in Kafka's files.
async fn stopped_node(timeout_max_ms: i32) -> Cluster {
    let one = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("transaction.state.log.num.partitions", "1")
        .with("transaction.max.timeout.ms", &timeout_max_ms.to_string());
    let mut cluster = Cluster::start(&one).await.unwrap();
    create(&cluster, &[OPEN], 1, 1).await;
    init_producer(&cluster.client(), "another", 1_000).await;
    loop {
        let mut is_behind = false;
        for topic in TOPICS {
            let view = cluster.admin().wait_for_leaders(topic).await.unwrap();
            is_behind |= view.partitions[0].leader_epoch < KAFKAS_EPOCH;
        }
        cluster.node(1).terminate(PATIENCE).await.unwrap();
        if !is_behind {
            return cluster;
        }
        restart(&mut cluster).await;
    }
}

async fn restart(cluster: &mut Cluster) {
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
}

/// Replaces the files of these topics by Kafka's, except for the one with the topic's id.
fn copy_files(cluster: &Cluster, topics: &[&str], is_wanted: fn(&str) -> bool) {
    let names = |directory: &Path| -> Vec<String> {
        let names =
            fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name != "partition.metadata").collect()
    };
    // By this file the node would find that the segments are not its own.
    fs::remove_file(cluster.home(1).join("data/segment-fingerprint-checkpoint")).unwrap();
    for topic in topics {
        let kafkas = workspace().join(format!("tests/interop/golden/kafka-4.3.1/data/{topic}-0"));
        let ours = cluster.home(1).join(format!("data/{topic}-0"));
        for name in names(&ours) {
            fs::remove_file(ours.join(name)).unwrap();
        }
        for name in names(&kafkas).iter().filter(|name| is_wanted(name)) {
            fs::copy(kafkas.join(name), ours.join(name)).unwrap();
        }
    }
}

/// No transaction is open, and of the records at the offsets `written` the first three are committed.
pub(super) async fn assert_ended(cluster: &Cluster, written: &[i64]) {
    let (client, at) = (cluster.client(), TopicPartition::parse_dir_name("open-0").unwrap());
    super::copy_job::ends_once_decided(&client, vec![at.clone()]).await;
    for (isolation, expected) in
        [(Isolation::ReadUncommitted, written), (Isolation::ReadCommitted, &written[..3])]
    {
        let logs = read_logs(&client, [at.clone()].into_iter(), isolation).await.unwrap();
        let offsets: Vec<_> = logs.into_values().flatten().map(|record| record.offset.0).collect();
        assert_eq!(offsets, expected, "{isolation:?}");
    }
}

//! Replicas move between the log directories of their brokers.

use std::fs;
use std::time::Duration;

use klamm_client::{Admin, LogDirReplica, NewTopic, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::requests::metric;
use klamm_tests::setup;
use klamm_tests::workload::Writers;
use klamm_tests::workload::assert_nothing_lost;
use klamm_types::{PartitionId, TopicName, TopicPartition};
use serde_json::Value;

use super::directories::{ends_of, until_written};
use crate::cluster::admin::verbs::Verbs;
use crate::cluster::{SECOND, broker, three};

const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// One replica on node 1, so that no other can hide a loss, and one partition with three.
async fn create(admin: &Admin) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for (name, replicas) in [("alone", &[1][..]), ("shared", &[1, 2, 3])] {
        let configs = [
            ("internal.segment.bytes", "16384"),
            ("min.insync.replicas", "1"),
            ("file.delete.delay.ms", "0"),
        ];
        let topic = NewTopic {
            assignment: vec![replicas.iter().copied().map(broker).collect()],
            configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec(),
            ..NewTopic::named(name)
        };
        setup::create_topic(admin, topic).await;
        partitions.push(TopicPartition::new(TopicName::new(name).unwrap(), PartitionId(0)));
    }
    partitions
}

/// Waits until the replicas on node 1 are all in `wanted`, and nothing is left of them elsewhere.
async fn until_only_in(cluster: &Cluster, wanted: &str) {
    let expected = ["alone-0", "shared-0"].map(|name| format!("{wanted}/{name}"));
    wait_for("the replicas have moved", 60 * SECOND, async || {
        let of = |name: &'static str| {
            let entries = fs::read_dir(cluster.home(1).join(name)).unwrap();
            entries.map(move |entry| format!("{name}/{}", entry.unwrap().file_name().display()))
        };
        let mut found: Vec<_> = of("data").chain(of("disk")).filter(|name| name.contains("-0")).collect();
        found.sort();
        if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await
    .unwrap();
}

async fn move_to(cluster: &Cluster, name: &str, more: &str) -> Vec<Value> {
    let line = format!("partition move-dir alone-0 shared-0 --broker 1 --to {name}{more}");
    Verbs::at(cluster, 1).rows(&line).await
}

/// Waits until node 1 reports these numbers of moves, remaining bytes and failures.
async fn until_metrics(cluster: &Cluster, expected: [u64; 3]) {
    wait_for("the metrics of moves", 60 * SECOND, async || {
        let mut found = Vec::new();
        for name in ["log_dir_moves", "log_dir_moves_remaining_bytes", "failed_log_dir_moves_total"] {
            found.push(metric(&cluster.admin_endpoint(1), &format!("klamm_broker_{name}")).await?);
        }
        // Under the lowest limit, a byte is copied each second.
        let is_expected = found[0] == expected[0] && found[2] == expected[2];
        let has_bytes = (expected[1].saturating_sub(100)..=expected[1]).contains(&found[1]);
        if is_expected && has_bytes { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn metrics_show_moves_and_their_failures() {
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }.with("log.dirs", "data,disk");
    let cluster = Cluster::start(&spec).await.unwrap();
    let verbs = Verbs::at(&cluster, 1);
    verbs.rows("topic create alone -p 1 -r 1").await;
    let partitions = [TopicPartition::new(TopicName::new("alone").unwrap(), PartitionId(0))];
    let client = cluster.client();
    let writers = Writers::start(&client, &ProducerOptions::default(), &partitions, Duration::from_millis(2));
    until_written(&client, &partitions, 100).await;
    writers.stop().await;
    let home = cluster.home(1);
    let (source, target) =
        if home.join("data/alone-0").is_dir() { ("data", "disk") } else { ("disk", "data") };
    let size = verbs.rows("partition dirs --broker 1").await[0]["bytes"].as_u64().unwrap();
    assert!(size > 1000, "{size}");
    let admin = cluster.admin();

    verbs.rows(&format!("config set broker/1 {RATE}=1")).await;
    for (dir, expected) in [(target, [1, size, 0]), (source, [0, 0, 0]), (target, [1, size, 0])] {
        LogDirReplica::move_all(&admin, broker(1), &partitions, dir).await.unwrap();
        until_metrics(&cluster, expected).await;
    }
    fs::rename(home.join(target), home.join("unplugged")).unwrap();
    verbs.rows(&format!("config set broker/1 {RATE}=100000000")).await;
    until_metrics(&cluster, [0, 0, 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes half a minute"]
async fn replicas_move_between_directories_under_load_and_kills() {
    let mut cluster = Cluster::start(&three().with("log.dirs", "data,disk")).await.unwrap();
    let admin = cluster.admin();
    let later = TopicPartition::new(TopicName::new("alone").unwrap(), PartitionId(0));
    let refused = LogDirReplica::move_all(&admin, broker(1), &[later], "disk").await.unwrap_err();
    assert!(refused.to_string().contains("UNKNOWN_TOPIC_OR_PARTITION"), "{refused}");
    let partitions = create(&admin).await;
    assert!(cluster.home(1).join("disk/alone-0").is_dir(), "the directory was remembered");
    let client = cluster.client();
    let writers = Writers::start(&client, &ProducerOptions::default(), &partitions, Duration::from_millis(2));
    until_written(&client, &partitions, 300).await;
    let epoch = async || admin.wait_for_leaders("shared").await.unwrap().partitions[0].leader_epoch;
    let before = epoch().await;
    for name in ["data", "disk", "data"] {
        move_to(&cluster, name, " --wait").await;
    }
    until_only_in(&cluster, "data").await;
    assert_eq!(epoch().await, before);

    // Throttled moves are shown, can be cancelled, and outlast a kill.
    let verbs = Verbs::at(&cluster, 1);
    verbs.rows(&format!("config set broker/1 {RATE}=1")).await;
    let moving = move_to(&cluster, "disk", "").await;
    assert!(moving.iter().all(|row| row["moving_to"] == "disk"), "{moving:?}");
    assert!(move_to(&cluster, "data", "").await.iter().all(|row| row["moving_to"].is_null()));
    until_only_in(&cluster, "data").await;
    move_to(&cluster, "disk", "").await;
    cluster.node(1).kill().unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    verbs.rows(&format!("config set broker/1 {RATE}=100000000")).await;
    until_only_in(&cluster, "disk").await;

    for (round, name) in (0..).zip(["data", "disk"].repeat(3)) {
        LogDirReplica::move_all(&admin, broker(1), &partitions, name).await.unwrap();
        // The delay chooses the moment of the kill.
        tokio::time::sleep(Duration::from_millis(5 << round)).await;
        cluster.node(1).kill().unwrap();
        cluster.node(1).restart().unwrap();
        cluster.wait_ready().await.unwrap();
        until_only_in(&cluster, name).await;
    }
    let (_, written) = ends_of(&client, &partitions).await.unwrap();
    until_written(&client, &partitions, written + 50).await;
    assert_nothing_lost(&client, &writers.stop().await).await;
    let logged = cluster.node(1).log_end(10_000);
    assert!(
        !["damaged", "corrupt", "are lost", "is missing", "has failed"]
            .iter()
            .any(|text| logged.contains(text)),
        "{logged}"
    );
}

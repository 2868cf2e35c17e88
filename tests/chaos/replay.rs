//! A crowd of consumers replays old records from one node, whose disk is slow.

use std::process::Stdio;
use std::time::Duration;

use klamm_client::{ClientOptions, Cluster as Client, Consumer, ConsumerOptions, NewTopic, Position};
use klamm_tests::cluster::Cluster;
use klamm_tests::node_process::binary;
use klamm_tests::{setup, stalls};
use klamm_types::{BrokerId, Offset};
use tokio::process::Command;

/// More than a broker has blocking threads.
const CONSUMERS: usize = 160;
const PARTITIONS: usize = 8;
/// Of about 1 KB each: the disk needs half a minute for them.
const RECORDS: usize = 64_000;

/// The harness's own clients give up after half a second, which is less than one read of this disk takes.
fn with_kafkas_timeouts() -> ClientOptions {
    ClientOptions {
        connect_timeout: Duration::from_secs(10),
        request_timeout: Duration::from_secs(30),
        metadata_timeout: Duration::from_secs(30),
        operation_timeout: super::rig::PATIENCE,
        ..ClientOptions::default()
    }
}

/// Returns when all of them have their records.
pub(crate) async fn from_slow_disk(cluster: &mut Cluster, victim: u16) {
    let topic = format!("replayed-{}", setup::now().0);
    let new = NewTopic {
        assignment: vec![vec![BrokerId(victim.into())]; PARTITIONS],
        configs: setup::configs(&[("segment.bytes", "1048576")]),
        ..NewTopic::named(&topic)
    };
    let partitions = setup::create_topic(&cluster.admin(), new).await;
    let mut fill = Command::new(binary().unwrap());
    fill.args(["perf", "produce", "--topic", &topic, "--records", &RECORDS.to_string(), "--duration", "120"]);
    let filled = fill
        .args(["--bootstrap-server", &setup::bootstrap(cluster)])
        .stdin(Stdio::null())
        .output()
        .await
        .unwrap();
    assert!(filled.status.success(), "{filled:?}");

    let slow =
        stalls::slow_reads(cluster.node(victim).pid().unwrap(), &cluster.home(victim).join("data")).unwrap();
    let mut consumers = tokio::task::JoinSet::new();
    for (number, at) in partitions.into_iter().cycle().take(CONSUMERS).enumerate() {
        let client = Client::new(vec![cluster.endpoint(victim)], with_kafkas_timeouts());
        let mut consumer = Consumer::new(&client, ConsumerOptions::default());
        // Each starts elsewhere, so that it does not find its records in the page cache.
        let offset = number / PARTITIONS * RECORDS / CONSUMERS;
        consumer.assign(at, Position::Offset(Offset(offset as i64)));
        consumers.spawn(async move { consumer.poll(super::rig::PATIENCE).await.unwrap().len() });
    }
    assert!(consumers.join_all().await.iter().all(|records| *records > 0));
    drop(slow);
}

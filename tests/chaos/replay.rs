//! A crowd of consumers replays old records from one node, whose disk is slow.

use std::process::Stdio;

use klamm_client::{Consumer, ConsumerOptions, NewTopic, Position};
use klamm_tests::cluster::Cluster;
use klamm_tests::node_process::binary;
use klamm_tests::{setup, stalls};
use klamm_types::BrokerId;
use tokio::process::Command;

/// More than a broker has blocking threads.
const CONSUMERS: usize = 160;

/// Returns when all of them have their records.
pub(crate) async fn from_slow_disk(cluster: &mut Cluster, victim: u16) {
    let topic = format!("replayed-{}", setup::now().0);
    let new = NewTopic {
        assignment: vec![vec![BrokerId(victim.into())]; 8],
        configs: setup::configs(&[("segment.bytes", "1048576")]),
        ..NewTopic::named(&topic)
    };
    let partitions = setup::create_topic(&cluster.admin(), new).await;
    let mut fill = Command::new(binary().unwrap());
    fill.args(["perf", "produce", "--topic", &topic, "--records", "24000", "--duration", "120"]);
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
    for at in partitions.into_iter().cycle().take(CONSUMERS) {
        let mut consumer = Consumer::new(&cluster.client_at(victim), ConsumerOptions::default());
        consumer.assign(at, Position::Beginning);
        consumers.spawn(async move { consumer.poll(super::rig::PATIENCE).await.unwrap().len() });
    }
    assert!(consumers.join_all().await.iter().all(|records| *records > 0));
    drop(slow);
}

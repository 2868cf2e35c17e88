//! A whole cluster that is stopped, at once or node by node, loses nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::{Acks, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec, NodeRoles, wait_for};
use klamm_tests::setup;
use klamm_tests::workload::{Fate, Writers, assert_nothing_lost, number_of, read_all};
use klamm_types::TopicPartition;

use crate::cluster::disks::directories::until_written;
use crate::cluster::{SECOND, create, three};

/// The restarted quorum waits for its election timeout, so that one stays at its default.
fn spec() -> ClusterSpec {
    three().with_long_timeouts().with("controller.quorum.election.timeout.ms", "1000")
}

#[tokio::test]
async fn all_brokers_are_released_and_return_with_their_records() {
    let spec = spec();
    let mut cluster = Cluster::start(&spec).await.unwrap();
    cluster.add_node(&spec, 4, NodeRoles::Broker).unwrap();
    cluster.wait_ready().await.unwrap();
    let partitions = create(&cluster.admin(), "orders", 4).await;
    let pause = Duration::from_millis(20);
    let writers = Writers::start(&cluster.client(), &ProducerOptions::default(), &partitions, pause);
    wait_for_records(&cluster, &partitions).await;

    stop_and_start(&mut cluster).await;
    assert_nothing_lost(&cluster.client(), &writers.stop().await).await;
    for id in cluster.ids() {
        // After a crash, the controller compares the logs of the replicas.
        let log = cluster.node(id).log_end(1_000);
        assert!(!log.contains("longest log") && !log.contains("after a crash"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_with_acks_1_survive_although_their_next_leader_stops_too() {
    let mut cluster = Cluster::start(&spec()).await.unwrap();
    let writers = write_with_acks_1(&cluster).await;
    stop_and_start(&mut cluster).await;
    assert_all_present(&cluster, writers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_with_acks_1_survive_although_their_leader_stops_after_the_quorum() {
    // The second node would wait for half of this time, and the last one for the rest.
    let mut cluster = Cluster::start(&spec().with("klamm.shutdown.timeout.ms", "8000")).await.unwrap();
    let writers = write_with_acks_1(&cluster).await;
    for id in [1, 2, 3] {
        cluster.node(id).terminate(60 * SECOND).await.unwrap();
    }

    cluster.node(1).restart().unwrap();
    cluster.node(2).restart().unwrap();
    let has_fenced_the_last = async || {
        let described = cluster.admin().describe_cluster().await.map_err(|error| error.to_string())?;
        let serving = described.brokers.iter().filter(|broker| !broker.is_fenced);
        let ids: BTreeSet<_> = serving.map(|broker| broker.id.0).collect();
        if ids == [1, 2].into() { Ok(()) } else { Err(format!("{ids:?} serve")) }
    };
    wait_for("the others have had their chance to lead", 90 * SECOND, has_fenced_the_last).await.unwrap();
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    setup::until_in_sync(&cluster.admin(), "orders").await;
    assert_all_present(&cluster, writers).await;
}

async fn write_with_acks_1(cluster: &Cluster) -> Writers {
    let partitions = create(&cluster.admin(), "orders", 12).await;
    let options = ProducerOptions { acks: Acks::Leader, ..ProducerOptions::default() };
    let pause = Duration::from_millis(2);
    let writers = Writers::with_values_of(1_000, &cluster.client(), &options, &partitions, pause);
    until_written(&cluster.client(), &partitions, 200).await;
    writers
}

/// A retry without idempotence can repeat or reorder records, so only their presence is checked.
async fn assert_all_present(cluster: &Cluster, writers: Writers) {
    let ledger = writers.stop().await;
    let is_complete = async || {
        let logs = read_all(&cluster.client(), ledger.keys().cloned()).await;
        for (at, log) in logs.map_err(|error| error.to_string())? {
            let stored: BTreeSet<_> = log.iter().map(number_of).collect();
            let is_missing = |(number, fate): &(u64, &Fate)| {
                matches!(fate, Fate::Acknowledged { .. }) && !stored.contains(number)
            };
            if let Some((number, _)) = (0..).zip(&ledger[&at]).find(is_missing) {
                return Err(format!("{at} lacks number {number}"));
            }
        }
        Ok(())
    };
    wait_for("all acknowledged records are committed", 60 * SECOND, is_complete).await.unwrap();
}

async fn stop_and_start(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.node(id).send_terminate().unwrap();
    }
    for id in cluster.ids() {
        cluster.node(id).ended(60 * SECOND).await.unwrap();
        let log = cluster.node(id).log_end(1_000);
        assert!(log.contains("to=Released") && log.contains("logs closed"), "{log}");
    }
    for id in cluster.ids() {
        cluster.node(id).restart().unwrap();
    }
    cluster.wait_ready().await.unwrap();
    setup::until_in_sync(&cluster.admin(), "orders").await;
}

async fn wait_for_records(cluster: &Cluster, partitions: &[TopicPartition]) {
    let written = wait_for("records in every partition", 60 * SECOND, async || {
        let logs = read_all(&cluster.client(), partitions.iter().cloned())
            .await
            .map_err(|error| error.to_string())?;
        if logs.values().any(Vec::is_empty) { Err("a partition is empty".to_owned()) } else { Ok(()) }
    });
    written.await.unwrap();
}

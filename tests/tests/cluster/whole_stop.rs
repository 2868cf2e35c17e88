//! A whole cluster that is stopped at once shuts down in order.

use std::time::Duration;

use klamm_client::ProducerOptions;
use klamm_tests::cluster::{Cluster, NodeRoles, wait_for};
use klamm_tests::setup;
use klamm_tests::workload::{Writers, assert_nothing_lost, read_all};
use klamm_types::TopicPartition;

use crate::cluster::{SECOND, create, three};

#[tokio::test]
async fn all_brokers_are_released_and_return_with_their_records() {
    let spec = three().without_pings();
    let mut cluster = Cluster::start(&spec).await.unwrap();
    cluster.add_node(&spec, 4, NodeRoles::Broker).unwrap();
    cluster.wait_ready().await.unwrap();
    let partitions = create(&cluster.admin(), "orders", 4).await;
    let pause = Duration::from_millis(20);
    let writers = Writers::start(&cluster.client(), &ProducerOptions::default(), &partitions, pause);
    wait_for_records(&cluster, &partitions).await;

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
    assert_nothing_lost(&cluster.client(), &writers.stop().await).await;
    for id in cluster.ids() {
        // After a crash, the controller compares the logs of the replicas.
        let log = cluster.node(id).log_end(1_000);
        assert!(!log.contains("longest log") && !log.contains("after a crash"), "{log}");
    }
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

//! Rolling restarts need no other gate than `/readyz`.

use std::time::Duration;

use klamm_client::ProducerOptions;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::workload::Writers;
use klamm_tests::workload::assert_nothing_lost;

use super::{eager, total, until_readyz};
use crate::cluster::admin::verbs::Verbs;
use crate::cluster::{SECOND, create};

#[tokio::test]
async fn a_node_is_ready_once_it_is_in_sync_and_the_next_one_waits_for_that() {
    let mut cluster =
        Cluster::start(&eager().with_long_timeouts().with("klamm.shutdown.timeout.ms", "300000"))
            .await
            .unwrap();
    let verbs = Verbs::at(&cluster, 3);
    create(&cluster.admin(), "orders", 1).await;
    verbs.rows("config set brokers follower.replication.throttled.rate=1").await;
    verbs.rows("topic alter orders -c follower.replication.throttled.replicas=*").await;
    verbs.rows("node can-stop 1 --wait 60").await;
    cluster.node(1).terminate(60 * SECOND).await.unwrap();
    verbs.rows("perf produce --topic orders --records 4000 --record-size 1000").await;
    cluster.node(1).restart().unwrap();
    until_readyz(&cluster, 1, 503, "1 replicas are not in sync yet").await;
    assert_eq!(verbs.run(&["node", "can-stop", "2"]).await.status.code(), Some(1));
    super::why::expect(&verbs, "", "replica-behind").await;

    cluster.node(2).send_terminate().unwrap();
    let waiting = wait_for("its warning", 60 * SECOND, async || {
        let log = cluster.node(2).log_end(50);
        if log.contains("waiting until this node may stop") { Ok(()) } else { Err(log) }
    });
    waiting.await.unwrap();
    verbs.rows("topic produce orders --value meanwhile").await;
    verbs.rows("config unset brokers follower.replication.throttled.rate").await;
    until_readyz(&cluster, 1, 200, "").await;
    cluster.node(2).ended(60 * SECOND).await.unwrap();
    verbs.rows("topic produce orders --value afterwards").await;
}

#[ignore = "a long campaign"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_rolling_restarts_refuse_no_record() {
    let mut cluster = Cluster::start(&eager()).await.unwrap();
    let partitions = create(&cluster.admin(), "orders", 12).await;
    // A batch that overtakes another at a change of leader gets the same code, for another reason (decision 10).
    let options = ProducerOptions { in_flight_max: 1, ..ProducerOptions::default() };
    let writers =
        Writers::with_values_of(1_000, &cluster.client(), &options, &partitions, Duration::from_millis(10));
    for id in (1..=3).cycle().take(30) {
        // Each node's counters begin again with it.
        for other in 1..=3 {
            assert!(total(&cluster, other, "NOT_ENOUGH_REPLICAS").await < 1.0, "node {other}");
        }
        cluster.node(id).terminate(60 * SECOND).await.unwrap();
        cluster.node(id).restart().unwrap();
        until_readyz(&cluster, id, 200, "").await;
    }
    assert_nothing_lost(&cluster.client(), &writers.stop().await).await;
}

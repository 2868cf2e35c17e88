//! A node whose threads are stuck is replaced, and one behind a restarting proxy is not.

use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::{disk, skip, stalls};

use super::broker_kill::all_in_sync;
use crate::cluster::views::agreed;
use crate::cluster::{SECOND, create, create_with, three};

async fn until_logged(cluster: &mut Cluster, id: u16, line: &str, count: usize) {
    let logged = wait_for(line, 120 * SECOND, async || {
        let log = cluster.node(id).log_end(10_000);
        if log.matches(line).count() >= count { Ok(()) } else { Err(log) }
    });
    logged.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stuck_controller_hands_over_and_then_exits() {
    let Some(()) = skip::unless("a_stuck_controller_hands_over_and_then_exits", disk::available()) else {
        return;
    };
    let mut cluster = Cluster::start(&three().combined()).await.unwrap();
    let stuck = cluster.active_controller().await.unwrap();
    let _stopped = stalls::stop_threads(cluster.node(stuck).pid().unwrap(), "klamm-control").unwrap();
    let end = cluster.node(stuck).ended(120 * SECOND).await.unwrap_err().to_string();
    assert!(end.contains("exit status: 1") && end.contains("threads klamm-control"), "{end}");
    let logs: String = cluster.ids().map(|id| cluster.node(id).log_end(10_000) + "\n").collect();
    // Lines begin with their time. A stall of the successor may cause another election after the exit.
    let own_log = cluster.node(stuck).log_end(10_000);
    let is_election = |line: &&str| line.contains("became the active controller");
    let elected = own_log.lines().filter(is_election).max();
    let exited = own_log.lines().find(|line| line.contains("this node is still stuck")).unwrap();
    assert!(logs.lines().filter(is_election).any(|line| elected < Some(line) && line < exited), "{logs}");
    create_with(&klamm_client::Admin::new(cluster.client_at(stuck % 3 + 1)), "after", 1, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_that_refuses_connections_fences_no_broker() {
    let spec = three().with_network().with("broker.session.timeout.ms", "3600000");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    create(&cluster.admin(), "orders", 3).await;
    for id in cluster.ids() {
        until_logged(&mut cluster, id, "node is behind a proxy", 3).await;
    }
    let epochs = async |cluster: &Cluster| -> Vec<_> {
        agreed(cluster).await.topics["orders"].1.values().map(|partition| partition.leader_epoch).collect()
    };
    let before = epochs(&cluster).await;
    cluster.network().restart_proxies(SECOND / 2).await;
    for id in cluster.ids() {
        until_logged(&mut cluster, id, "session with the controller started", 2).await;
    }
    all_in_sync(&cluster).await;
    assert_eq!(epochs(&cluster).await, before);
}

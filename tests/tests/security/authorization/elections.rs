//! An unclean election that no client has requested is in the audit log of the controllers.

use std::fs;

use klamm_client::NewTopic;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_types::BrokerId;
use serde_json::{Value, json};

use crate::security::PATIENCE;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unclean_election_by_the_controller_is_audited() {
    // A stall must not fence broker 1. With long timeouts, the restarted quorum would wait for its election and a session.
    let spec = ClusterSpec::default().with_session_timeout();
    let mut cluster = Cluster::start(&spec.with("klamm.audit.log.file", "audit")).await.unwrap();
    let configs = [("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")];
    let topic = NewTopic {
        assignment: vec![vec![BrokerId(1), BrokerId(2)]],
        configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        ..NewTopic::named("orders")
    };
    for (_, result) in cluster.admin().create_topics(&[topic], false).await.unwrap() {
        result.unwrap();
    }
    // The follower leaves the in-sync set, and then is the only replica.
    cluster.node(2).terminate(PATIENCE).await.unwrap();
    cluster.node(1).kill().unwrap();
    cluster.node(2).restart().unwrap();

    let path = cluster.home(3).join("audit");
    let found = wait_for("the event", PATIENCE, async || {
        let log = fs::read_to_string(&path).unwrap();
        let mut events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        events.find(|event| event["event"] == "unclean_election").ok_or_else(|| log.clone())
    });
    let event = found.await.unwrap();
    let time = event["time_ms"].as_i64().filter(|time| *time > 0).unwrap();
    assert_eq!(
        event,
        json!({"event": "unclean_election", "time_ms": time, "topic": "orders", "partition": 0, "leader": 2})
    );
}

//! What operators ask of the planner, and what it refuses.

use klamm_client::{Admin, PlannerAdmin};
use klamm_tests::cluster::{Cluster, ClusterSpec, NodeRoles, wait_for};
use klamm_tests::steps;
use serde_json::json;

use super::{column, status, until_readyz, until_status};
use crate::cluster::admin::verbs::Verbs;
use crate::cluster::{SECOND, create, create_with, three};

async fn assert_refused(verbs: &Verbs, line: &str, reason: &str) {
    let before = status(verbs).await;
    let output = verbs.run(&line.split(' ').collect::<Vec<_>>()).await;
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason),
        "{line}: {output:?}"
    );
    let after = status(verbs).await;
    assert_eq!(
        ["state", "final_replicas", "voter"].map(|field| column(&after, field)),
        ["state", "final_replicas", "voter"].map(|field| column(&before, field))
    );
}

/// The steps count the replicas of whole nodes, so each leaves none for the next.
async fn delete(verbs: &Verbs, topic: &str) {
    verbs.rows(&format!("topic delete {topic} --yes")).await;
    until_status(verbs, "the deletion", |status| column(status, "replicas") == [0; 3]).await;
}

#[tokio::test]
async fn replicas_are_placed_as_operators_ask() {
    let cluster = Cluster::start(&three().with_long_timeouts().combined()).await.unwrap();
    steps!(&cluster;
        an_impossible_goal_is_refused_and_a_possible_one_changes_the_factor,
        a_cordoned_broker_gets_no_replicas,
        a_new_replica_that_the_minimum_needs_is_missing,
    );
}

async fn an_impossible_goal_is_refused_and_a_possible_one_changes_the_factor(cluster: &Cluster) {
    let verbs = Verbs::at(cluster, 1);
    create(&cluster.admin(), "orders", 3).await;
    for line in ["node drain 3 --yes", "cluster drain 3 --yes", "node remove 3 --yes"] {
        assert_refused(&verbs, line, "it needs 3 brokers, and only 2 can have replicas").await;
    }
    assert_refused(&verbs, "topic alter orders -r 4", "it needs 4 brokers, and only 3").await;
    for line in
        ["node drain 9 --yes", "node cancel 9", "node can-stop 9", "node replace 9 1 --yes", "why node/9"]
    {
        assert_refused(&verbs, line, "there is no node 9").await;
    }
    assert_refused(&verbs, "node add 9 --timeout 1", "no broker 9 is active").await;

    assert_eq!(verbs.rows("topic alter orders -r 2 --dry-run").await.len(), 3);
    assert_eq!(column(&status(&verbs).await, "final_replicas"), [3; 3]);
    for factor in [2, 3] {
        verbs.rows(&format!("topic alter orders -r {factor}")).await;
        assert_eq!(column(&status(&verbs).await, "replicas"), [factor; 3]);
    }
    delete(&verbs, "orders").await;
}

pub(crate) async fn the_last_voter_stays(cluster: &Cluster) {
    assert_refused(&Verbs::at(cluster, 1), "node remove 1 --yes", "node 1 is the last voter").await;
}

#[tokio::test]
async fn a_throttled_drain_is_healthy_and_can_be_repeated_and_cancelled() {
    let spec = three().with_long_timeouts().with("klamm.planner.enable", "false");
    let cluster = Cluster::start(&spec.combined()).await.unwrap();
    let verbs = Verbs::at(&cluster, 1);
    create_with(&cluster.admin(), "orders", 1, 2).await;
    verbs.rows("partition move orders-0=1,2 --wait").await;
    verbs.rows("perf produce --topic orders --records 4000 --record-size 1000").await;
    verbs.rows("config set brokers follower.replication.throttled.rate=1").await;
    verbs.rows("topic alter orders -c follower.replication.throttled.replicas=*").await;
    for _ in 0..2 {
        assert_eq!(verbs.rows("cluster drain 2 --yes --no-wait").await[0]["to"], json!([1, 3]));
        until_status(&verbs, "the move", |status| status["moves_under_way"] == 1).await;
    }
    verbs.rows("cluster health --wait 10").await;
    assert!(verbs.rows("why").await.is_empty());
    assert_eq!(verbs.rows("node cancel 2").await[0]["moves"], 1);
    until_status(&verbs, "its end", |status| column(status, "replicas") == [1, 1, 0]).await;
}

async fn a_cordoned_broker_gets_no_replicas(cluster: &Cluster) {
    let verbs = Verbs::at(cluster, 1);
    assert_refused(&verbs, "config set broker/3 cordoned.log.dirs=/other", "is not in log.dirs").await;
    // Nodes run in their homes, so this relative path names the directory (KAFKA-20901).
    verbs.rows("config set broker/3 cordoned.log.dirs=data").await;
    assert_eq!(column(&status(&verbs).await, "state")[2], "up, cordoned");
    assert_refused(&verbs, "node replace 2 3 --yes", "broker 3 is cordoned").await;
    create_with(&cluster.admin(), "payments", 4, 2).await;
    assert_eq!(column(&status(&verbs).await, "final_replicas"), [4, 4, 0]);
    verbs.rows("config unset broker/3 cordoned.log.dirs").await;
    assert_eq!(column(&status(&verbs).await, "state")[2], "up");
    delete(&verbs, "payments").await;
}

/// In the end, the settings of broker 3 name no controller that exists.
#[tokio::test]
async fn the_only_voter_is_replaced_without_a_change_of_any_file() {
    // A stall must not fence the broker that takes over, and the restarts wait for the old sessions to expire.
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }.with_session_timeout().combined();
    let mut cluster = Cluster::start(&spec).await.unwrap();
    create_with(&cluster.admin(), "orders", 2, 1).await;
    Verbs::at(&cluster, 1).rows("topic produce orders --value kept").await;
    cluster.add_node(&spec, 2, NodeRoles::Combined).unwrap();
    cluster.add_node(&spec, 3, NodeRoles::Broker).unwrap();
    cluster.wait_ready().await.unwrap();
    let verbs = Verbs::at(&cluster, 3);
    assert_refused(&verbs, "node replace 1 2 --yes", "give --voter").await;
    assert_eq!(
        verbs.rows(&format!("node replace 1 2 --yes --voter {}", cluster.controller_endpoint(2))).await.len(),
        2
    );
    cluster.node(1).terminate(60 * SECOND).await.unwrap();
    until_status(&verbs, "the end of node 1", |status| column(status, "node") == [2, 3]).await;
    let file = cluster.home(3).join("data/known-controllers");
    wait_for("the stored voters", 60 * SECOND, async || {
        std::fs::metadata(&file).map_err(|error| error.to_string())
    })
    .await
    .unwrap();
    for id in [2, 3] {
        cluster.node(id).kill().unwrap();
        cluster.node(id).restart().unwrap();
    }
    cluster.wait_ready().await.unwrap();
    verbs.rows("cluster health --wait 60 --brokers 2").await;
    assert_eq!(
        (column(&status(&verbs).await, "voter"), &verbs.rows("topic consume orders").await[0]["value"]),
        (vec![json!(true), json!(false)], &json!("kept"))
    );
}

#[tokio::test]
async fn a_vote_stays_while_a_voter_that_has_just_died_would_be_needed() {
    let mut cluster = Cluster::start(&three().combined()).await.unwrap();
    let active = cluster.active_controller().await.unwrap();
    let dead = cluster.ids().find(|id| *id != active).unwrap();
    let verbs = Verbs::at(&cluster, active);
    let leaving = 6 - active - dead;
    cluster.node(dead).kill().unwrap();
    // The command refuses once the death shows; the goal itself is always taken.
    let goal = [(format!("node/{leaving}"), Some("remove".to_owned()))];
    PlannerAdmin::new(Admin::new(cluster.client_at(active))).change_goals(&goal).await.unwrap();
    let kept = wait_for("the obstacle", 60 * SECOND, async || {
        let output = verbs.run(&["node", "status"]).await;
        let text = String::from_utf8_lossy(&output.stdout);
        if text.contains("keeps its vote") { Ok(()) } else { Err(format!("{output:?}")) }
    });
    kept.await.unwrap();
    assert_eq!(column(&status(&verbs).await, "voter"), [true; 3]);

    cluster.node(dead).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    until_status(&verbs, "the removal", |status| column(status, "voter").contains(&json!(false))).await;
    verbs.rows(&format!("node cancel {leaving}")).await;
    cluster.node(leaving).kill().unwrap();
    cluster.node(leaving).restart().unwrap();
    until_readyz(&cluster, leaving, 200, "").await;
}

async fn a_new_replica_that_the_minimum_needs_is_missing(cluster: &Cluster) {
    let verbs = Verbs::at(cluster, 1);
    create_with(&cluster.admin(), "refunds", 1, 1).await;
    verbs.rows("perf produce --topic refunds --records 4000 --record-size 1000").await;
    verbs.rows("config set brokers follower.replication.throttled.rate=1").await;
    verbs.rows("topic alter refunds -c follower.replication.throttled.replicas=* -r 2 --no-wait").await;
    let finding = super::why::expect(&verbs, "", "replica-behind").await;
    assert_eq!(finding["command"], "klamm node status");
    assert_eq!(verbs.run(&["cluster", "health"]).await.status.code(), Some(1));
    verbs.rows("config unset brokers follower.replication.throttled.rate").await;
    verbs.rows("cluster health --wait 60").await;
}

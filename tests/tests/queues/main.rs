//! Share groups on live nodes.

mod bad_input;
mod clients;
mod dead_letters;
mod faults;
mod java;
mod replay;
mod session;

use std::time::Duration;

use klamm_client::{ConfigOperation, ConfigResource, NewTopic};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::setup;
use klamm_tests::steps;

const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster that keeps everything on all of its nodes, with small internal topics.
fn nodes(count: u16) -> ClusterSpec {
    let replicas = count.to_string();
    let min_in_sync = count.min(2).to_string();
    ClusterSpec { nodes: count, ..ClusterSpec::default() }
        .with("default.replication.factor", &replicas)
        .with("min.insync.replicas", &min_in_sync)
        .with("offsets.topic.num.partitions", "3")
        .with("offsets.topic.replication.factor", &replicas)
        .with("share.coordinator.state.topic.num.partitions", "3")
        .with("share.coordinator.state.topic.replication.factor", &replicas)
        .with("share.coordinator.state.topic.min.isr", &min_in_sync)
}

/// Creates a topic, and lets the group of the same name begin at its first record.
async fn create_queue(cluster: &Cluster, name: &str, partitions: i32) {
    let admin = cluster.admin();
    let topic = NewTopic { partitions: Some(partitions), ..NewTopic::named(name) };
    setup::create_topic(&admin, topic).await;
    let earliest = ("share.auto.offset.reset".to_owned(), ConfigOperation::Set("earliest".to_owned()));
    admin.alter_configs(&ConfigResource::Group(name.to_owned()), &[earliest]).await.unwrap();
}

#[tokio::test]
async fn a_single_node_keeps_the_rules_of_queues() {
    let spec = nodes(1)
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("allow.everyone.if.no.acl.found", "true");
    let cluster = Cluster::start(&spec).await.unwrap();
    // The first step counts the sessions of the whole node, and the last one changes a setting of the broker.
    steps!(&cluster;
        bad_input::invalid_requests_and_lost_connections_harm_no_other_member,
        bad_input::the_session_of_a_former_member_cannot_undo_a_reset,
        replay::records_come_back_as_they_were_or_as_their_copies,
        replay::only_committed_records_are_sent_unless_more_is_allowed,
        replay::no_record_is_sent_twice_by_runs_that_are_killed_or_race,
        replay::a_missing_permission_is_named,
        replay::a_dead_letter_topic_that_cannot_work_is_accepted_with_a_warning,
        dead_letters::letters_fit_their_topic_and_lose_only_a_copy_that_is_too_large,
    );
}

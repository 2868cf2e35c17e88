//! Clusters in which nothing fails, and whose clients are too many or too short-lived. The rows `overload-*` of the
//! benchmarks measure the times and rates.

mod backfill;
mod churn;
mod crowds;
mod large_messages;

use klamm_client::{Admin, NewTopic};
use klamm_tests::setup;
use klamm_types::TopicPartition;

/// Creates a topic with three replicas, and waits for its leaders.
async fn create(admin: &Admin, name: &str, partitions: i32) -> Vec<TopicPartition> {
    let topic =
        NewTopic { partitions: Some(partitions), replication_factor: Some(3), ..NewTopic::named(name) };
    setup::create_topic(admin, topic).await
}

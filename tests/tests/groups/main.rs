//! Consumer groups, as unmodified clients use them, on live nodes.

mod compaction;
mod coordinator_kill;
mod first_exercise;
mod matrix;
mod offsets;
mod program;
mod rebalance_kill;
mod storm;

use klamm_client::NewTopic;
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::setup;

/// Three nodes that keep everything three times.
fn three() -> ClusterSpec {
    ClusterSpec::default()
        .with("default.replication.factor", "3")
        .with("min.insync.replicas", "2")
        .with("offsets.topic.num.partitions", "6")
}

/// Creates a topic, and waits for its leaders.
async fn create(cluster: &Cluster, name: &str, partitions: i32, replication_factor: i16) {
    let admin = cluster.admin();
    let topic = NewTopic {
        partitions: Some(partitions),
        replication_factor: Some(replication_factor),
        ..NewTopic::named(name)
    };
    setup::create_topic(&admin, topic).await;
}

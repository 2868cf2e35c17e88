//! Tests with three real nodes and real faults.
//!
//! Each case runs in a short form; the long forms are ignored by default:
//! `cargo test --release -p klamm-tests --test system -- --ignored --nocapture cluster::`.

mod admin;
mod changes;
mod dev;
mod digests;
mod disks;
mod failover;
mod first_start;
mod ipv6;
mod networks;
mod planner;
mod reference;
mod replication;
mod secured;
mod views;
mod whole_stop;

use std::time::Duration;

use klamm_client::{Admin, NewTopic};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::setup;
use klamm_types::{BrokerId, TopicPartition};

/// Three nodes that replicate everything three times.
fn three() -> ClusterSpec {
    ClusterSpec::default().with("default.replication.factor", "3").with("min.insync.replicas", "2")
}

/// Creates a topic with three replicas, and waits for its leaders.
async fn create(admin: &Admin, name: &str, partitions: i32) -> Vec<TopicPartition> {
    create_with(admin, name, partitions, 3).await
}

/// Creates a topic, and waits for its leaders.
async fn create_with(admin: &Admin, name: &str, partitions: i32, replicas: i16) -> Vec<TopicPartition> {
    let topic = NewTopic {
        partitions: Some(partitions),
        replication_factor: Some(replicas),
        ..NewTopic::named(name)
    };
    setup::create_topic(admin, topic).await
}

fn broker(id: u16) -> BrokerId {
    BrokerId(i32::from(id))
}

/// A running node that is not the active controller.
async fn follower(cluster: &Cluster) -> u16 {
    let active = cluster.active_controller().await.unwrap();
    cluster.ids().find(|id| *id != active).unwrap()
}

const SECOND: Duration = Duration::from_secs(1);

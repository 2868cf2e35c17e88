//! Tiered storage on live nodes, with a directory and with MinIO as their store.

mod access;
mod backups;
mod compaction;
mod copies;
mod erasing;
mod faults;
mod histories;
mod kafka;
mod missing_store;
mod mistakes;
mod questions;
mod reads;
mod recovery;
mod replicas;
mod restore;
mod retention;
mod schemas;
mod settings;
mod stores;
mod topic;
mod trash;
mod undo;
mod uploads;

use std::time::Duration;

use klamm_tests::cluster::ClusterSpec;
use klamm_tests::stores::TestStore;

const PATIENCE: Duration = Duration::from_secs(90);

/// A cluster with this store that keeps everything on all of its nodes, with small internal topics.
fn nodes(count: u16, store: &TestStore) -> ClusterSpec {
    let replicas = count.to_string();
    let spec = ClusterSpec { nodes: count, ..ClusterSpec::default() }
        .with("default.replication.factor", &replicas)
        .with("offsets.topic.num.partitions", "2")
        .with("offsets.topic.replication.factor", &replicas)
        .with("transaction.state.log.num.partitions", "1")
        .with("transaction.state.log.replication.factor", &replicas)
        .with("transaction.state.log.min.isr", "1");
    store.configure(spec)
}

//! Kafka clients as their makers publish them, against a live cluster: what one writes, all read back byte for byte.
//!
//! The drivers, one for each client, are in `tests/clients`, with a description of their protocol. The test
//! cases and the checks are here, for all of them.

mod admin;
mod batches;
mod client;
mod compacted;
mod data_set;
mod every_client;
mod old_java;
mod rack;
mod records;
mod secured;
mod tail;
mod telemetry;
mod tiered;
mod too_large;
mod transactions;
mod verify;
mod work;

use std::time::Duration;

use klamm_tests::cluster::ClusterSpec;

/// Three nodes that replicate everything three times; a topic that is created by its name gets as many partitions as
/// every client's topic.
fn three() -> ClusterSpec {
    ClusterSpec::default()
        .with_long_timeouts()
        .with("default.replication.factor", "3")
        .with("min.insync.replicas", "2")
        .with("num.partitions", &work::PARTITIONS.to_string())
}

/// How long one run of a driver may take.
const DRIVER_TIME_MAX: Duration = Duration::from_secs(300);

//! Tests of brokers in one process: real replica managers, partitions and logs, on in-memory disks.

#![allow(clippy::unwrap_used, reason = "what fails here fails the test")]

mod chaos;
mod cluster;
mod replication;
mod storage;
mod trash;
mod wire_replication;

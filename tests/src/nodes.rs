//! Starts and stops nodes: those of Klamm, alone or as a cluster, and those of Apache Kafka.

pub mod cluster;
mod dedicated;
pub mod kafka;
pub mod node_process;
pub mod ports;
pub mod process;
pub mod single_node;
mod timeouts;

//! A deterministic simulation that runs the real replica, control and log code under a seed.
//!
//! **For:** finding, in virtual time, orders of events in which replication loses, duplicates or reorders
//! acknowledged records, or never recovers: brokers that crash, pause, lose disks or links, controllers that
//! fail over, partitions that move.
//!
//! **Not for:** sockets, Raft and async runtimes, which have their own tests.
//!
//! **Called by:** its own binary and the test command. **Calls:** `replica`, `control`, `metadata`, `log`,
//! `record`, `schedule`, `tier`.
//!
//! A run depends only on its seed: the same seed gives the same trace, byte for byte. In the first phase
//! faults happen (safety). In the second there are none, and within two minutes of virtual time all replicas
//! must be in sync and equal (liveness).
//!
//! [`run_mistakes`] runs a second, smaller world, in which an operator makes mistakes, and [`run_mirrors`] a
//! third, in which a partition mirrors another cluster. In that of [`run_detection`], slow nodes watch each other,
//! and in that of [`run_volumes`], brokers get more than their volumes can write.

mod broker;
mod bucket;
mod chance;
mod detection;
mod disk;
mod hosted;
mod message;
mod mirror;
mod mistakes;
mod network;
mod oracle;
mod outcome;
mod producer;
mod quorum;
mod runner;
mod scenario;
mod scheduler;
mod transactions;
mod volumes;
mod world;

pub use detection::rack_loss::run_rack_loss;
pub use outcome::Outcome;
pub use runner::{
    Totals, Violation, run_detection, run_mirrors, run_mistakes, run_seed, run_seeds, run_volumes, trace_of,
};

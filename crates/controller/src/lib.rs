//! The controller: the quorum that owns the cluster's metadata.
//!
//! **For:** running Raft between the controllers on our own log, so that a change of metadata is acknowledged
//! only when a quorum has it on disk; appending what `klamm-control` decides; detecting dead nodes; streaming
//! committed metadata to brokers.
//!
//! **Not for:** deciding what a request changes (`klamm-control`), what a record means (`klamm-metadata`), or
//! the file format of a log (`klamm-log`).
//!
//! ```text
//!   gRPC -> service -> mailbox -> active controller: decide on `latest`, append in its term
//!                                      |
//!            other controllers <- transport <- Raft -> log store (disk)
//!                                      | committed
//!                                      v
//!                               state machine -> committed image -> answers, metadata feed, snapshots
//! ```
//!
//! **Called by:** nodes with the role `controller`. **Calls:** `klamm-control`, `klamm-metadata`,
//! `klamm-rpc`, `klamm-log`, `klamm-record`, `klamm-pb`, `klamm-types`, openraft. This is the only crate that
//! names openraft, and none of openraft's types is written to disk.
//!
//! # Invariants
//! - `raft-flush-before-ack`: an entry is acknowledged only when the log has flushed it, a vote only when its
//!   file has been replaced and both the file and its directory have been synced.
//! - `raft-survives-crash`: everything acknowledged survives a crash; the term of the vote and the last
//!   purged entry never decrease.
//! - `raft-log-has-no-gaps`: the log has no hole: it starts after the last purged entry and every entry has
//!   the next index.
//! - `no-contradicting-vote`, `founders-are-empty`: a voter that may have lost state gives no vote that it
//!   could not have given with that state (`voter_recovery`).

mod active;
mod addresses;
mod auto_join;
mod clock;
mod controller;
mod detection;
mod discovery;
mod error;
mod last_contact;
mod metrics;
mod older_nodes;
mod options;
pub mod raft;
mod service;
mod status;
pub mod stopped;
mod store;
mod voter_recovery;

pub use controller::{Controller, ControllerSupervision};
pub use error::{ControllerError, StartError};
pub use metrics::{ClusterGauges, ControllerMetrics, ElectionObserver, Elections};
pub use options::{BootstrapServers, ControllerOptions, OptionsError, RaftTiming, Voter};
pub use status::{ControllerStatus, QuorumRole};

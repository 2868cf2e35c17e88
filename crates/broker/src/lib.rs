//! The broker: hosts replicas of partitions, follows the metadata, replicates.
//!
//! **For:** running the `replica` state machines on the logs of this node. **Not for:** decisions about
//! replication, the coordinators, or the Kafka protocol.
//!
//! **Called by:** `broker-coordinators`, `kafka-api`, `node`. **Calls:** `replica`, `log`, `metadata`, `rpc`.
//!
//! # Picture
//! ```text
//!   metadata feed ──▶ MetadataCache ──▶ ReplicaManager::apply ──▶ Partition ──▶ Log
//!   handlers ──▶ PartitionHandle::{append, read, ...} ──────────────▲   │ Effect
//!                     FollowerFetches, IsrProposals (ports) ◀───────────┘
//! ```
//!
//! No module uses one in a row above its own:
//!
//! | modules | job |
//! | --- | --- |
//! | `broker` | starts and stops all parts, and hands each task what it uses |
//! | `replication::service`, the reporters in `controller`, the tasks in `storage` | work on all replicas |
//! | `replica_manager` | creates and removes replicas as the metadata says |
//! | `tier`, `replication::fetcher`, `storage::moves`, `peers`, `controller::lifecycle` | serve replicas |
//! | `partition`, `metadata`, `controller::client` | one replica; the cluster's metadata |
//! | `storage::{log_dirs, disks, cleaner}`, `clock`, `metrics` | logs, disks and shared types |
//!
//! A [`PartitionHandle`] is one replica of one partition: its state machine, its log, and its pending
//! requests. Callers run it inline under its lock. No call waits for a disk's sync or for another node.

pub mod backup;
mod blocking;
pub mod broker;
pub mod clock;
pub mod config;
pub mod controller;
mod deletion_log;
pub mod metadata;
pub mod metrics;
pub mod partition;
mod partition_unavailable;
pub mod peers;
pub mod replica_manager;
pub mod replication;
mod scan_pause;
pub mod storage;
pub mod supervision;
pub mod tier;

pub use blocking::block_in_place;
pub use broker::{Broker, BrokerFailure, BrokerOptions, BrokerStartError, ShutdownError, StartingBroker};
pub use clock::Clock;
pub use config::BrokerConfig;
pub use klamm_rpc::{Deadline, RpcError};
pub use klamm_schedule::Rating;
pub use metrics::BrokerMetrics;
pub use partition::PartitionHandle;
pub use peers::silence::Isolation;
pub use replica_manager::{PartitionUnavailable, ReplicaManager};
pub use replication::fetcher::{FetcherConfig, MetadataPeers, Peers, ReplicaFetchers};
pub use replication::service::{HostedPartitions, ReplicaService};
pub use storage::cleaner::{CleanerConfig, CleanerGauges, LogCleaner};
pub use storage::disks::{Disk, DiskTurn};
pub use storage::log_dirs::{LogDirStatus, LogDirs, RecoveryVerdict};
pub use storage::moves::{DirMoves, FutureReplica, MoveGauges, MoveRefused};

//! The broker: hosts replicas of partitions, follows the metadata, replicates.
//!
//! **For:** running the `replica` state machines on the logs of this node. **Not for:** decisions about replication,
//! the coordinators, or the Kafka protocol.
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
//! A [`PartitionHandle`] is one replica of one partition: its state machine, its log, and its pending requests.
//! Callers run it inline under its lock. No call waits for a disk's sync or for another node.

pub mod alarms;
pub mod broker;
pub mod cleaner;
pub mod clock;
pub mod config;
pub mod controller_client;
mod disks;
pub mod fetcher;
pub mod isr_proposer;
pub mod lifecycle;
pub mod log_dirs;
mod log_reporter;
pub mod metadata;
pub mod metrics;
mod offline_reporter;
pub mod partition;
mod peer_links;
pub mod peers;
pub mod producer_ids;
mod repair;
pub mod replica_manager;
pub mod replica_service;
mod silence;
pub mod supervision;

pub use broker::{Broker, BrokerFailure, BrokerOptions, BrokerStartError, ShutdownError, StartingBroker};
pub use cleaner::{CleanerConfig, CleanerGauges, LogCleaner};
pub use clock::Clock;
pub use config::BrokerConfig;
pub use disks::Disk;
pub use fetcher::{FetcherConfig, MetadataPeers, Peers, ReplicaFetchers};
pub use klamm_rpc::{Deadline, RpcError};
pub use log_dirs::{LogDirStatus, LogDirs, RecoveryVerdict};
pub use metrics::BrokerMetrics;
pub use partition::PartitionHandle;
pub use replica_manager::{PartitionUnavailable, ReplicaManager};
pub use replica_service::{HostedPartitions, ReplicaService};
pub use silence::Isolation;

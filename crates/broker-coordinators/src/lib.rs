//! Runs the coordinators of groups, transactions and share state on a broker's replicas.
//!
//! **For:** feeding the state machines of `coordinator` from their internal topics, appending their records,
//! finding the coordinator of a key, and the calls between brokers that transactions and share groups need.
//! **Not for:** the coordinators' decisions, or parsing Kafka's requests.
//!
//! **Called by:** `kafka-api`, `node`. **Calls:** `broker`, `coordinator`, `rpc`.
//!
//! A [`CoordinatorRuntime`] runs the shards of any one coordinator. [`Coordinators`] starts and stops all of
//! them.
//!
//! Levels of loggers apply by prefix, so the level of `klamm_broker` also applies to this crate.

mod confirmation_service;
mod coordinators;
mod error;
mod finding;
mod forwarding;
mod groups;
mod internal_topic;
mod metrics;
mod runtime;
mod share;
mod tasks;
mod transactions;

pub use coordinators::{Coordinators, CoordinatorsConfig};
pub use error::CoordinatorError;
pub use groups::{
    GroupCoordinator, GroupCoordinatorConfig, Groups, PartitionLag, ReadPauses, ShareOffset, ShareOffsets,
    TopicLag, VerificationGuard, Verifications,
};
pub use internal_topic::InternalTopicConfig;
pub use metrics::{CoordinatorCounts, CoordinatorMetrics};
pub use runtime::{CoordinatorConfig, CoordinatorRuntime, PendingReply, RequestGuard, TransactionEnd};
pub use share::leader::{
    FetchLimits, FetchedBatches, FetchedPartition, FetchedRecords, PendingAcknowledgement, ShareError,
    ShareFetch, ShareMember, ShareMetrics, ShareOverview, SharePartitionView, SharePartitions, ShareStore,
    TopicIdPartition,
};
pub use share::{
    DeadLetterConfig, DeadLetters, ShareCoordinator, ShareCoordinatorConfig, ShareStateApi, ShareStateClient,
    dead_letter_topic,
};
pub use transactions::{
    Enrolment, EnrolmentKind, Marker, MarkerOutcome, MarkerWriter, TransactionApi, TransactionCoordinator,
    TransactionCoordinatorConfig, Transactions,
};

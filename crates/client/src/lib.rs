//! A small asynchronous Kafka client for our own tools and tests.
//!
//! **For:** administration, producing and consuming over the public protocol, with any Kafka-compatible broker.
//! **Not for:** applications, since it lacks transactions and interceptors.
//!
//! **Called by:** `cli`, `console`, tests. **Calls:** `protocol`, `record`.
//!
//! - [`Connection`]: one TCP connection. It negotiates versions, pipelines requests, matches responses by correlation
//!   id, and applies a timeout to every request.
//! - [`Cluster`]: the known brokers and partition leaders, and one connection to each broker in use.
//! - [`Admin`], [`Producer`], [`Consumer`], [`GroupConsumer`], [`ShareConsumer`]: the operations on a cluster.
//! - [`status`]: the state of partitions and disks, the lag of a commit, and the offsets of a reset or a trim.
//! - [`access`]: how ACLs and quotas are written, and what a user may do.
//! - [`activity`]: the counters and sizes of topics and brokers.
//! - [`loss`]: how many records a change would delete.
//! - [`mirror`]: the appends, the states and the lag of topics that mirror another cluster.
//! - [`replay`]: sends the dead letters of a share group back to their topic.
//! - [`undelete`]: brings a deleted topic back while its applications run.
//! - [`why`]: what is wrong with a cluster, by its causes.
//!
//! Every queue is bounded. [`ClientError::is_retryable`] returns whether a retry makes sense. If the connection was
//! closed before the response arrived, the request may or may not have been carried out.
//!
//! An `async fn` is compiled again in each crate that awaits it, at that crate's level of optimisation. So the few
//! functions that all operations pass through, and those that work on every record, return a boxed future.

pub mod access;
pub mod activity;
mod admin;
pub mod batch;
mod cluster;
mod connection;
mod consumer;
pub mod duration;
mod error;
mod group_consumer;
pub mod loss;
pub mod mirror;
mod offsets;
mod options;
mod partitioner;
mod producer;
pub mod replay;
mod retries;
mod selection;
mod share_consumer;
pub mod shell;
pub mod status;
pub mod time;
pub mod undelete;
mod view;
pub mod why;

pub use admin::{
    Admin, BrokerAlarm, BrokerAlarms, BrokerDescription, ClusterDescription, CommittedOffset, ConfigEntry,
    ConfigOperation, ConfigResource, ConfigSource, ConfigSynonym, CreatedTopic, FollowerLag, FollowerLags,
    GroupDescription, GroupMember, GroupSummary, LogDirDescription, LogDirReplica, LogDirs, NewTopic,
    PartitionDescription, PartitionLag, PartitionProducer, QuorumDescription, QuorumNode, QuorumReplica,
    Reassignment, SecurityAdmin, TopicDescription, TopicSummary, TransactionDescription, TransactionSummary,
    UserDescription,
};
pub use admin::{ClaimPreview, ClaimedTopic, PartitionTiers, TierAdmin, TierStatus, VerifiedPart};
pub use admin::{ClusterVersions, FeatureDescription, GoalChange, LifecycleAdmin, PlannerAdmin};
pub use admin::{DeadLetterProblem, DeadLetterTopic, ShareGroup, ShareRecords, StreamsMember, StreamsStatus};
pub use admin::{DeletedTopic, Trash, TrashAdmin, UndeleteRequest, UndoFacts};
pub use admin::{Recovery, RecoveryPlan, RecoveryStep};
pub use admin::{StrayLog, TrashOutlook};
pub use cluster::Cluster;
pub use connection::{Connection, PendingResponse};
pub use consumer::{ConsumedRecord, Consumer, ConsumerOptions, Position, Reset, Stall};
pub use error::{ApiError, ClientError};
pub use group_consumer::{GroupConsumer, MemberOptions, Subscription};
pub use klamm_config::units;
pub use klamm_pb::controller::v1::{BlockedPartition, NodePlan, Plan, PlannedMove};
pub use klamm_security::audit;
pub use klamm_security::quota::{EntityType, QuotaEntity, QuotaKind, QuotaWindow, TokenBucket};
pub use klamm_security::sasl::SaslMechanism;
pub use klamm_security::tls::{
    HttpsTrust, NameRules, ServerTls, Store, TlsError, describe as describe_tls_error, subject_of,
};
pub use klamm_security::{
    AclBinding, AclEntry, ClientSecurity, Decision, EVERYONE, Login, Operation, PatternType, Permission,
    ResourcePattern, ResourceType, Secret,
};
pub use klamm_types::{NodeAddress, ParseAddressError};
pub use klamm_types::{Rebalance, RebalanceHistory};
pub use offsets::{Isolation, OffsetSpec, PartitionOffset};
pub use options::ClientOptions;
pub use partitioner::partition_of_key;
pub use producer::{Acks, Delivered, Delivery, OwnedRecord, ProduceError, Producer, ProducerOptions};
pub use selection::TopicSelection;
pub use share_consumer::ShareConsumer;
pub use view::{Leader, PartitionView, TopicView};

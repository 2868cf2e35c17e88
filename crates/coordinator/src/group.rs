//! The group coordinator: one shard of `__consumer_offsets`.
//!
//! | module | content |
//! | --- | --- |
//! | `shard`, `timer` | [`GroupShard`]: the groups of one partition, and their timers |
//! | `request`, `caller`, `error` | requests and responses, who sent them, and errors |
//! | `dispatch` | passes requests, queries and timers to the modules that handle them |
//! | `replay` | applies records |
//! | `classic` | the protocol in which one member assigns partitions (JoinGroup, SyncGroup, Heartbeat, LeaveGroup) |
//! | `modern` | what consumer, share and Streams groups have in common: epochs, targets and timers |
//! | `consumer` | the protocol in which the coordinator assigns partitions (KIP-848) |
//! | `share` | share groups, whose members share partitions (KIP-932) |
//! | `streams` | Streams groups, whose members run the tasks of Kafka Streams (KIP-1071) |
//! | `assignor` | the server-side assignors `uniform` and `range` |
//! | `offsets` | committed offsets: commit, fetch, deletion, expiry |
//! | `fencing` | removes members whose positions belong to a deleted topic or its namesake |
//! | `administration` | describes, lists and deletes groups |
//! | `rebalances`, `summary` | why groups rebalance, and what the metrics need of them |
//! | `record`, `ids` | the stored records, and the ids in them |
//! | `codec` | their encoding |

mod administration;
mod assignor;
mod caller;
mod classic;
mod codec;
mod config;
mod consumer;
mod dispatch;
mod error;
mod fencing;
mod ids;
mod modern;
mod offsets;
mod rebalances;
mod record;
mod replay;
mod request;
mod shard;
mod share;
mod streams;
mod summary;
#[cfg(test)]
mod test_shard;
mod timer;

pub use caller::{Caller, VisibleTopics};
pub use classic::ClassicGroup;
pub use config::GroupConfig;
pub use consumer::{ConsumerGroup, TopicRegex};
pub use error::ApiError;
pub use ids::{GroupId, MemberId, PartitionsByTopic};
pub use modern::{ConsumerGroupValue, ModernGroup, TargetEpochValue};
pub use rebalances::Rebalances;
pub use record::{
    ClassicGroupValue, ClassicMemberValue, ClassicProtocol, CommittedOffset, ConsumerMemberValue,
    CurrentAssignmentValue, GroupRecord, ResolvedRegexValue,
};
pub use request::{GroupQuery, GroupRequest, GroupResponse, StreamsHeartbeatOutcome};
pub use shard::{Group, GroupShard, Membership, Step};
pub use share::{
    NamedPartitions, ShareAssignmentValue, ShareGroup, ShareGroupConfig, ShareMemberValue, ShareQuery,
    ShareRecord, ShareRequest, ShareResponse, ShareTopicsValue, StartOffsets, StateChange, StateOutcome,
};
pub use streams::{MISSING_INTERNAL_TOPICS, StreamsConfig, StreamsGroup, StreamsRecord, StreamsSettings};
pub use summary::GroupSummary;

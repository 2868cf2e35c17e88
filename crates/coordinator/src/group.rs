//! The group coordinator: one shard of `__consumer_offsets`.
//!
//! | module | content |
//! | --- | --- |
//! | `shard`, `timer` | [`GroupShard`]: the groups of one partition, and their timers |
//! | `dispatch` | passes requests, queries and timers to the modules that handle them |
//! | `replay` | applies records |
//! | `classic` | the protocol in which one member assigns partitions (JoinGroup, SyncGroup, Heartbeat, LeaveGroup) |
//! | `consumer` | the protocol in which the coordinator assigns partitions (KIP-848) |
//! | `share` | share groups, whose members share partitions (KIP-932) |
//! | `streams` | Streams groups, whose members run the tasks of Kafka Streams (KIP-1071) |
//! | `assignor` | the server-side assignors `uniform` and `range` |
//! | `offsets` | committed offsets: commit, fetch, deletion, expiry |
//! | `administration` | describes, lists and deletes groups |
//! | `record` | the stored records |
//! | `codec` | their encoding |

mod administration;
mod assignor;
mod classic;
mod codec;
mod config;
mod consumer;
mod dispatch;
mod offsets;
mod record;
mod replay;
mod request;
mod shard;
mod share;
mod streams;
#[cfg(test)]
mod test_shard;
mod timer;

pub use classic::ClassicGroup;
pub use config::GroupConfig;
pub use consumer::{ConsumerGroup, TopicRegex};
pub use record::{
    ClassicGroupValue, ClassicMemberValue, ClassicProtocol, CommittedOffset, ConsumerGroupValue,
    ConsumerMemberValue, CurrentAssignmentValue, GroupId, GroupRecord, MemberId, PartitionsByTopic,
    ResolvedRegexValue, TargetEpochValue,
};
pub use request::{ApiError, Caller, GroupQuery, GroupRequest, GroupResponse, VisibleTopics};
pub use shard::{Group, GroupShard, Membership, Step};
pub use share::{
    NamedPartitions, ShareAssignmentValue, ShareGroup, ShareGroupConfig, ShareMemberValue, ShareQuery,
    ShareRecord, ShareRequest, ShareResponse, ShareTopicsValue, StartOffsets, StateChange, StateOutcome,
};
pub use streams::{
    MISSING_INTERNAL_TOPICS, StreamsConfig, StreamsGroup, StreamsHeartbeatOutcome, StreamsRecord,
    StreamsSettings,
};

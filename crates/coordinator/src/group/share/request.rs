//! Requests to a share group and its responses. Handlers have checked authorization, and that the topics
//! exist.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::share_group_describe_response::DescribedGroup;
use klamm_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use klamm_types::{Offset, PartitionId, Timestamp, TopicId};

use crate::group::{ApiError, Caller, PartitionsByTopic};

/// The start offset of each partition. With `None`, the partition's leader chooses one by
/// `share.auto.offset.reset`.
pub type StartOffsets = BTreeMap<TopicId, BTreeMap<PartitionId, Option<Offset>>>;

/// A request that may change a share group.
#[derive(Clone, PartialEq, Debug)]
pub enum ShareRequest {
    Heartbeat(Caller, ShareGroupHeartbeatRequest),
    /// Begins AlterShareGroupOffsets.
    AlterOffsets(StartOffsets),
    /// Begins DeleteShareGroupOffsets. The change has only those topics for which the group has state.
    DeleteOffsets(BTreeSet<TopicId>),
    /// Finishes a [`StateChange`].
    StateChanged(StateOutcome),
}

/// A read of a share group's committed state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ShareQuery {
    /// One group of a ShareGroupDescribe.
    Describe,
    /// The initialized partitions. A group that does not exist has none.
    Partitions,
}

/// The response to a [`ShareRequest`] or a [`ShareQuery`], or to the deletion of a share group that has
/// state.
#[derive(Clone, PartialEq, Debug)]
pub enum ShareResponse {
    /// The response for the member, and a change if the group has partitions to initialize.
    Heartbeat(ShareGroupHeartbeatResponse, Option<Arc<StateChange>>),
    /// The change with which an administrator's request has begun, or the reason why the request is rejected.
    Begun(Result<Arc<StateChange>, ApiError>),
    /// The result for each topic of a change, once the group has stored the outcome.
    Finished(Result<BTreeMap<TopicId, ErrorCode>, ApiError>),
    Describe(DescribedGroup),
    Partitions(PartitionsByTopic),
}

/// What the broker must do in the share coordinator for a group, before it sends
/// [`ShareRequest::StateChanged`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateChange {
    /// A random number, so that no coordinator mistakes the outcome of another change for the outcome of this
    /// one.
    pub id: u128,
    /// The state epoch with which partitions are initialized. It is the group epoch.
    pub state_epoch: i32,
    /// The wall time at which the change began. The share coordinator compares these times to recognize late
    /// operations of earlier changes.
    pub issued_at: Timestamp,
    /// How long the group waits for the outcome.
    pub timeout_ms: i32,
    pub delete: PartitionsByTopic,
    /// A topic that is also in `delete` is initialized only after its deletion has succeeded.
    pub initialize: StartOffsets,
}

/// The result of a [`StateChange`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StateOutcome {
    pub id: u128,
    /// The topics in which the change has failed for at least one partition.
    pub failed: BTreeMap<TopicId, ErrorCode>,
    /// The highest stored state epoch that has fenced the change. A deleted group with the same name may have
    /// left such a state behind.
    pub fenced_by: Option<i32>,
}

//! Requests to the group coordinator and its responses, as messages of the wire protocol.
//!
//! The handlers in `kafka-api` check authorization and topics, and split requests that concern several
//! groups. They also convert errors of the coordinator as a whole (not coordinator, still loading) into the
//! response of each API.

use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::create_topics_request::CreatableTopic;
use klamm_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, SyncGroupRequest, SyncGroupResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};
use klamm_protocol::messages::{
    consumer_group_describe_response, describe_groups_response, list_groups_response, offset_fetch_request,
    offset_fetch_response, streams_group_describe_response,
};
use klamm_types::{RebalanceHistory, Timestamp, TopicId};

use super::share::{ShareQuery, ShareRequest, ShareResponse};
use super::{Caller, GroupId, MemberId};

/// A request that may change a group.
#[derive(Clone, PartialEq, Debug)]
pub enum GroupRequest {
    Join(Caller, JoinGroupRequest),
    Sync(Caller, SyncGroupRequest),
    Heartbeat(Caller, HeartbeatRequest),
    Leave(Caller, LeaveGroupRequest),
    /// An OffsetCommit. All its topics exist, and have both a name and an id.
    CommitOffsets(Caller, OffsetCommitRequest),
    /// A TxnOffsetCommit, with the same conditions.
    CommitTransactionalOffsets(Caller, TxnOffsetCommitRequest),
    /// One group of an OffsetFetch with `require_stable`. Topics have both a name and an id.
    FetchStableOffsets(Caller, offset_fetch_request::OffsetFetchRequestGroup),
    DeleteOffsets(Caller, OffsetDeleteRequest),
    DeleteGroup(GroupId),
    ConsumerHeartbeat(Caller, ConsumerGroupHeartbeatRequest),
    Share(GroupId, ShareRequest),
    StreamsHeartbeat(Caller, Box<StreamsGroupHeartbeatRequest>),
}

/// A read of committed state.
#[derive(Clone, PartialEq, Debug)]
pub enum GroupQuery {
    /// One group of an OffsetFetch. Topics have both a name and an id.
    FetchOffsets(Caller, offset_fetch_request::OffsetFetchRequestGroup),
    /// One group of a DescribeGroups.
    Describe(Caller, GroupId),
    /// One group of a ConsumerGroupDescribe.
    DescribeConsumer(GroupId),
    Share(GroupId, ShareQuery),
    /// One group of a StreamsGroupDescribe.
    DescribeStreams(GroupId),
    Rebalances(GroupId),
    /// Whether a group that commits offsets has this member.
    HasMember(GroupId, MemberId),
    /// Whether the groups of this shard have rejoined since the topic was undeleted at this time.
    HasRejoined(TopicId, Timestamp),
    /// The groups of this shard with offsets or share state in a topic, which may be in the trash.
    ListWithPositions(TopicId),
    /// The groups of this shard, filtered by state and type in lower case. An empty list matches all groups.
    List {
        states: Vec<String>,
        /// For example `classic` or `consumer`.
        types: Vec<String>,
    },
}

/// The response to a request or a query.
#[derive(Clone, PartialEq, Debug)]
pub enum GroupResponse {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    Leave(LeaveGroupResponse),
    CommitOffsets(OffsetCommitResponse),
    CommitTransactionalOffsets(TxnOffsetCommitResponse),
    FetchOffsets(offset_fetch_response::OffsetFetchResponseGroup),
    DeleteOffsets(OffsetDeleteResponse),
    DeleteGroup(ErrorCode),
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    Describe(describe_groups_response::DescribedGroup),
    DescribeConsumer(consumer_group_describe_response::DescribedGroup),
    List(Vec<list_groups_response::ListedGroup>),
    Rebalances(RebalanceHistory),
    HasMember(bool),
    HasRejoined(bool),
    Share(ShareResponse),
    StreamsHeartbeat(Box<StreamsHeartbeatOutcome>),
    DescribeStreams(Box<streams_group_describe_response::DescribedGroup>),
}

/// The response to a heartbeat, and the internal topics that the broker has to create for the group.
#[derive(Clone, PartialEq, Debug)]
pub struct StreamsHeartbeatOutcome {
    pub response: StreamsGroupHeartbeatResponse,
    pub missing_topics: Arc<[CreatableTopic]>,
}

impl From<StreamsGroupHeartbeatResponse> for StreamsHeartbeatOutcome {
    fn from(response: StreamsGroupHeartbeatResponse) -> Self {
        Self { response, missing_topics: Arc::default() }
    }
}

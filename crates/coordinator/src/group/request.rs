//! Requests to the group coordinator and its responses, as messages of the wire protocol.
//!
//! The handlers in `kafka-api` check authorization and topics, and split requests that concern several groups. They
//! also convert errors of the coordinator as a whole (not coordinator, still loading) into the response of each API.

use std::fmt;
use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, StreamsGroupHeartbeatRequest,
    SyncGroupRequest, SyncGroupResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use klamm_protocol::messages::{
    consumer_group_describe_response, describe_groups_response, list_groups_response, offset_fetch_request,
    offset_fetch_response, streams_group_describe_response,
};

use super::GroupId;
use super::share::{ShareQuery, ShareRequest, ShareResponse};
use super::streams::StreamsHeartbeatOutcome;

/// The client that sends a request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Caller {
    /// The version of the request, since some responses differ by version.
    pub version: i16,
    /// `client.id`.
    pub client_id: String,
    /// The client's address, as `/10.0.0.1`.
    pub client_host: String,
    pub visible_topics: VisibleTopics,
}

type TopicPredicate = dyn Fn(&str) -> bool + Send + Sync;

/// The topics that a client may describe; by default all. Regular expressions match no others.
#[derive(Clone, Default)]
pub struct VisibleTopics(Option<Arc<TopicPredicate>>);

impl VisibleTopics {
    /// `is_visible` must be a pure function of the name.
    pub fn only(is_visible: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(is_visible)))
    }

    pub(super) fn contains(&self, topic: &str) -> bool {
        self.0.as_ref().is_none_or(|is_visible| is_visible(topic))
    }
}

impl PartialEq for VisibleTopics {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (one, other) => one.is_none() && other.is_none(),
        }
    }
}

impl Eq for VisibleTopics {}

impl fmt::Debug for VisibleTopics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Some" } else { "All" })
    }
}

/// A request that may change a group.
#[derive(Clone, PartialEq, Debug)]
pub enum GroupRequest {
    Join(Caller, JoinGroupRequest),
    Sync(Caller, SyncGroupRequest),
    Heartbeat(Caller, HeartbeatRequest),
    Leave(Caller, LeaveGroupRequest),
    /// All topics exist, and have both a name and an id.
    CommitOffsets(Caller, OffsetCommitRequest),
    /// The same, within a transaction.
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
    Share(ShareResponse),
    StreamsHeartbeat(Box<StreamsHeartbeatOutcome>),
    DescribeStreams(Box<streams_group_describe_response::DescribedGroup>),
}

/// An error code with a message for the user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ApiError {
    pub code: ErrorCode,
    pub message: String,
}

/// The maximum length of an error message. Messages quote names and expressions of the request, which may be as long as
/// a string of the protocol can be.
const MESSAGE_LEN_MAX: usize = 1_000;

impl ApiError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_LEN_MAX));
        Self { code, message }
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.message())
    }
}

/// The sender of an OffsetCommit or TxnOffsetCommit, by the fields of the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Committer<'a> {
    pub(super) version: i16,
    /// The member id, or an empty string.
    pub(super) member: &'a str,
    pub(super) instance: Option<&'a str>,
    /// The generation or member epoch; -1 if the client is not a member.
    pub(super) epoch: i32,
    pub(super) transactional: bool,
}

impl Committer<'_> {
    /// Whether the client knows STALE_MEMBER_EPOCH and GROUP_ID_NOT_FOUND: from OffsetCommit 9 (KIP-848) and
    /// TxnOffsetCommit 6 (KIP-1319) on. Older versions get ILLEGAL_GENERATION for both.
    pub(super) fn knows_group_errors(&self) -> bool {
        self.version >= if self.transactional { 6 } else { 9 }
    }
}

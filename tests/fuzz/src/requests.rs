//! The requests that a broker serves, for the target `request`.

use klamm_protocol::{ApiKey, ApiMessage, messages};

use crate::decoding;

/// Checks the decoder of one type of request: the first argument selects the version, the second is the body.
pub type Check = fn(u8, &[u8]);

macro_rules! requests {
    ($($request:ident)*) => {
        /// The check for each type of request.
        pub const REQUESTS: &[(ApiKey, Check)] =
            &[$((<messages::$request as ApiMessage>::KEY, decoding::request::<messages::$request>)),*];
    };
}

// The test `every_request_that_is_served_is_fuzzed` of `crates/kafka-api` compares these with the table of handlers.
requests! {
    AddOffsetsToTxnRequest
    AddPartitionsToTxnRequest
    AddRaftVoterRequest
    AlterClientQuotasRequest
    AlterConfigsRequest
    AlterPartitionReassignmentsRequest
    AlterReplicaLogDirsRequest
    AlterShareGroupOffsetsRequest
    AlterUserScramCredentialsRequest
    ApiVersionsRequest
    ConsumerGroupDescribeRequest
    ConsumerGroupHeartbeatRequest
    CreateAclsRequest
    CreateDelegationTokenRequest
    CreatePartitionsRequest
    CreateTopicsRequest
    DeleteAclsRequest
    DeleteGroupsRequest
    DeleteRecordsRequest
    DeleteShareGroupOffsetsRequest
    DeleteShareGroupStateRequest
    DeleteTopicsRequest
    DescribeAclsRequest
    DescribeClientQuotasRequest
    DescribeClusterRequest
    DescribeConfigsRequest
    DescribeDelegationTokenRequest
    DescribeGroupsRequest
    DescribeLogDirsRequest
    DescribeProducersRequest
    DescribeQuorumRequest
    DescribeShareGroupOffsetsRequest
    DescribeTopicPartitionsRequest
    DescribeTransactionsRequest
    DescribeUserScramCredentialsRequest
    ElectLeadersRequest
    EndTxnRequest
    ExpireDelegationTokenRequest
    FetchRequest
    FindCoordinatorRequest
    GetTelemetrySubscriptionsRequest
    HeartbeatRequest
    IncrementalAlterConfigsRequest
    InitProducerIdRequest
    InitializeShareGroupStateRequest
    JoinGroupRequest
    LeaveGroupRequest
    ListConfigResourcesRequest
    ListGroupsRequest
    ListOffsetsRequest
    ListPartitionReassignmentsRequest
    ListTransactionsRequest
    MetadataRequest
    OffsetCommitRequest
    OffsetDeleteRequest
    OffsetFetchRequest
    OffsetForLeaderEpochRequest
    ProduceRequest
    PushTelemetryRequest
    ReadShareGroupStateRequest
    ReadShareGroupStateSummaryRequest
    RemoveRaftVoterRequest
    RenewDelegationTokenRequest
    SaslAuthenticateRequest
    SaslHandshakeRequest
    ShareAcknowledgeRequest
    ShareFetchRequest
    ShareGroupDescribeRequest
    ShareGroupHeartbeatRequest
    StreamsGroupDescribeRequest
    StreamsGroupHeartbeatRequest
    StreamsGroupTopologyDescriptionUpdateRequest
    SyncGroupRequest
    TxnOffsetCommitRequest
    UnregisterBrokerRequest
    UnregisterControllerRequest
    UpdateFeaturesRequest
    WriteShareGroupStateRequest
    WriteTxnMarkersRequest
}

/// The check for the requests with this name, such as `create_topics`.
pub fn find(name: &str) -> Option<Check> {
    REQUESTS.iter().find(|(key, _)| snake_case(key.name()) == name).map(|(_, check)| *check)
}

/// A name as files have it.
pub fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for c in name.chars() {
        if c.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(c.to_ascii_lowercase());
    }
    snake
}

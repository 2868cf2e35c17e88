//! The field `throttle_time_ms` of responses.

use klamm_protocol::messages::*;

/// A response that reports how long its client is throttled.
pub trait ThrottleTime {
    /// Does nothing for the few responses without the field.
    fn set_throttle_time_ms(&mut self, _millis: i32) {}
}

impl ThrottleTime for DeleteShareGroupStateResponse {}
impl ThrottleTime for DescribeQuorumResponse {}
impl ThrottleTime for InitializeShareGroupStateResponse {}
impl ThrottleTime for ReadShareGroupStateResponse {}
impl ThrottleTime for ReadShareGroupStateSummaryResponse {}
impl ThrottleTime for SaslAuthenticateResponse {}
impl ThrottleTime for SaslHandshakeResponse {}
impl ThrottleTime for WriteShareGroupStateResponse {}
impl ThrottleTime for WriteTxnMarkersResponse {}

macro_rules! with_throttle_time {
    ($($response:ident)*) => {
        $(impl ThrottleTime for $response {
            fn set_throttle_time_ms(&mut self, millis: i32) {
                self.throttle_time_ms = millis;
            }
        })*
    };
}

with_throttle_time! {
    AddOffsetsToTxnResponse AddPartitionsToTxnResponse AddRaftVoterResponse AlterClientQuotasResponse
    AlterConfigsResponse AlterPartitionReassignmentsResponse AlterReplicaLogDirsResponse
    AlterUserScramCredentialsResponse
    ApiVersionsResponse ConsumerGroupDescribeResponse ConsumerGroupHeartbeatResponse CreateAclsResponse
    CreateDelegationTokenResponse CreatePartitionsResponse CreateTopicsResponse DeleteAclsResponse
    DeleteGroupsResponse DeleteRecordsResponse DeleteTopicsResponse DescribeAclsResponse
    DescribeClientQuotasResponse DescribeClusterResponse DescribeConfigsResponse
    DescribeDelegationTokenResponse DescribeGroupsResponse DescribeLogDirsResponse DescribeProducersResponse
    DescribeTopicPartitionsResponse DescribeTransactionsResponse DescribeUserScramCredentialsResponse
    ElectLeadersResponse EndTxnResponse ExpireDelegationTokenResponse FetchResponse FindCoordinatorResponse
    HeartbeatResponse IncrementalAlterConfigsResponse InitProducerIdResponse JoinGroupResponse
    LeaveGroupResponse ListConfigResourcesResponse ListGroupsResponse ListOffsetsResponse
    ListPartitionReassignmentsResponse ListTransactionsResponse MetadataResponse OffsetCommitResponse
    OffsetDeleteResponse OffsetFetchResponse OffsetForLeaderEpochResponse ProduceResponse
    RemoveRaftVoterResponse RenewDelegationTokenResponse SyncGroupResponse TxnOffsetCommitResponse
    ShareAcknowledgeResponse ShareFetchResponse
    UnregisterBrokerResponse UnregisterControllerResponse UpdateFeaturesResponse
    StreamsGroupDescribeResponse StreamsGroupHeartbeatResponse StreamsGroupTopologyDescriptionUpdateResponse
}

with_throttle_time! { GetTelemetrySubscriptionsResponse PushTelemetryResponse }

with_throttle_time! {
    AlterShareGroupOffsetsResponse DeleteShareGroupOffsetsResponse DescribeShareGroupOffsetsResponse
    ShareGroupDescribeResponse ShareGroupHeartbeatResponse
}

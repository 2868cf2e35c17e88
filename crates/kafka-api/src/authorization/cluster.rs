//! Requests that concern the cluster as a whole, and those that need no permission.

use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use klamm_protocol::messages::create_acls_response::AclCreationResult;
use klamm_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use klamm_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use klamm_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use klamm_protocol::messages::*;
use klamm_security::{Operation, ResourcePattern, ResourceType};

use super::{AccessCheck, Authorize, CLUSTER_DENIED, Decision, message};
use crate::handlers::cluster::controller_request::ApiError;
use crate::handlers::security::alter_client_quotas;
use crate::handlers::share_state::StateRequest as _;
use crate::handlers::topics::alter_replica_log_dirs;

/// Rules for requests that need one permission on the cluster, each with the response to a client without it.
macro_rules! need_cluster {
    ($($request:ident: $operation:ident => |$asked:ident| $denial:expr;)*) => {
        $(impl Authorize for $request {
            fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<Self::Response> {
                if access.cluster(Operation::$operation) {
                    return Decision::Allowed;
                }
                let $asked = self;
                Decision::denied($denial)
            }
        })*
    };
}

/// The same if the response has an error code and a message for the whole request.
macro_rules! need_cluster_with_message {
    ($($request:ident: $operation:ident => $response:ident;)*) => {
        need_cluster! {
            $($request: $operation => |_request| $response {
                error_code: CLUSTER_DENIED,
                error_message: message(CLUSTER_DENIED),
                ..$response::default()
            };)*
        }
    };
}

need_cluster_with_message! {
    AddRaftVoterRequest: Alter => AddRaftVoterResponse;
    AlterPartitionReassignmentsRequest: Alter => AlterPartitionReassignmentsResponse;
    DescribeAclsRequest: Describe => DescribeAclsResponse;
    DescribeClientQuotasRequest: DescribeConfigs => DescribeClientQuotasResponse;
    DescribeQuorumRequest: Describe => DescribeQuorumResponse;
    DescribeUserScramCredentialsRequest: Describe => DescribeUserScramCredentialsResponse;
    ListPartitionReassignmentsRequest: Describe => ListPartitionReassignmentsResponse;
    RemoveRaftVoterRequest: Alter => RemoveRaftVoterResponse;
    UnregisterBrokerRequest: Alter => UnregisterBrokerResponse;
    UnregisterControllerRequest: Alter => UnregisterControllerResponse;
    UpdateFeaturesRequest: Alter => UpdateFeaturesResponse;
}

need_cluster! {
    DeleteShareGroupStateRequest: ClusterAction => |request| request.refusal(ErrorCode::ClusterAuthorizationFailed);
    InitializeShareGroupStateRequest: ClusterAction => |request| request.refusal(ErrorCode::ClusterAuthorizationFailed);
    ReadShareGroupStateRequest: ClusterAction => |request| request.refusal(ErrorCode::ClusterAuthorizationFailed);
    ReadShareGroupStateSummaryRequest: ClusterAction => |request| request.refusal(ErrorCode::ClusterAuthorizationFailed);
    WriteShareGroupStateRequest: ClusterAction => |request| request.refusal(ErrorCode::ClusterAuthorizationFailed);
    AlterReplicaLogDirsRequest: Alter => |request| {
        alter_replica_log_dirs::respond(request, |_, _, _| ErrorCode::ClusterAuthorizationFailed)
    };
    DescribeLogDirsRequest: Describe => |_request| DescribeLogDirsResponse {
        error_code: CLUSTER_DENIED,
        ..DescribeLogDirsResponse::default()
    };
    ListConfigResourcesRequest: DescribeConfigs => |_request| ListConfigResourcesResponse {
        error_code: CLUSTER_DENIED,
        ..ListConfigResourcesResponse::default()
    };
    AlterClientQuotasRequest: AlterConfigs => |request| AlterClientQuotasResponse {
        entries: request.entries.iter().map(|entry| {
            alter_client_quotas::result(entry, Err(ApiError::plain(ErrorCode::ClusterAuthorizationFailed)))
        }).collect(),
        ..AlterClientQuotasResponse::default()
    };
    CreateAclsRequest: Alter => |request| CreateAclsResponse {
        results: request.creations.iter().map(|_| AclCreationResult {
            error_code: CLUSTER_DENIED,
            error_message: message(CLUSTER_DENIED),
        }).collect(),
        ..CreateAclsResponse::default()
    };
    DeleteAclsRequest: Alter => |request| DeleteAclsResponse {
        filter_results: request.filters.iter().map(|_| DeleteAclsFilterResult {
            error_code: CLUSTER_DENIED,
            error_message: message(CLUSTER_DENIED),
            ..DeleteAclsFilterResult::default()
        }).collect(),
        ..DeleteAclsResponse::default()
    };
    AlterUserScramCredentialsRequest: Alter => |request| AlterUserScramCredentialsResponse {
        results: users(request),
        ..AlterUserScramCredentialsResponse::default()
    };
}

/// One error for each user in the request.
fn users(request: &AlterUserScramCredentialsRequest) -> Vec<AlterUserScramCredentialsResult> {
    let deleted = request.deletions.iter().map(|change| &change.name);
    let mut users: Vec<_> = deleted.chain(request.upsertions.iter().map(|change| &change.name)).collect();
    users.sort_unstable();
    users.dedup();
    let denied = users.into_iter().map(|user| AlterUserScramCredentialsResult {
        user: user.clone(),
        error_code: CLUSTER_DENIED,
        error_message: message(CLUSTER_DENIED),
    });
    denied.collect()
}

impl Authorize for ElectLeadersRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<ElectLeadersResponse> {
        if access.cluster(Operation::Alter) {
            return Decision::Allowed;
        }
        // Version 0 has no error code for the whole request.
        let topics = self.topic_partitions.iter().flatten().map(|topic| ReplicaElectionResult {
            topic: topic.topic.clone(),
            partition_result: topic
                .partitions
                .iter()
                .map(|partition_id| PartitionResult {
                    partition_id: *partition_id,
                    error_code: CLUSTER_DENIED,
                    error_message: message(CLUSTER_DENIED),
                })
                .collect(),
        });
        Decision::denied(ElectLeadersResponse {
            error_code: if access.version < 1 { 0 } else { CLUSTER_DENIED },
            replica_election_results: topics.collect(),
            ..ElectLeadersResponse::default()
        })
    }
}

impl Authorize for WriteTxnMarkersRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<WriteTxnMarkersResponse> {
        let (kind, name) = (ResourceType::Cluster, ResourcePattern::CLUSTER);
        if access.sees(Operation::Alter, kind, name) || access.cluster(Operation::ClusterAction) {
            return Decision::Allowed;
        }
        let partition = |index: &i32| WritableTxnMarkerPartitionResult {
            partition_index: *index,
            error_code: CLUSTER_DENIED,
        };
        let markers = self.markers.iter().map(|marker| WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: marker
                .topics
                .iter()
                .map(|topic| WritableTxnMarkerTopicResult {
                    name: topic.name.clone(),
                    partitions: topic.partition_indexes.iter().map(partition).collect(),
                })
                .collect(),
        });
        Decision::denied(WriteTxnMarkersResponse { markers: markers.collect() })
    }
}

impl Authorize for DescribeClusterRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DescribeClusterResponse> {
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut DescribeClusterResponse| {
            access.limit_cluster_operations(&mut response.cluster_authorized_operations);
        })
    }
}

/// Requests that are not denied here.
macro_rules! need_nothing {
    ($($request:ident)*) => {
        $(impl Authorize for $request {
            fn authorize(&mut self, _: &Arc<AccessCheck>) -> Decision<Self::Response> {
                Decision::Allowed
            }
        })*
    };
}

need_nothing! { ApiVersionsRequest SaslHandshakeRequest SaslAuthenticateRequest }
need_nothing! { GetTelemetrySubscriptionsRequest PushTelemetryRequest }

// Their handlers check the ACLs, for each partition of a session and for each group.
need_nothing! { FetchRequest OffsetFetchRequest }

// Their handlers check the ACLs, since the rule depends on the users of each token.
need_nothing! { CreateDelegationTokenRequest DescribeDelegationTokenRequest }

// No ACL applies: only the owner, the requester and the renewers of a token may change it.
need_nothing! { RenewDelegationTokenRequest ExpireDelegationTokenRequest }

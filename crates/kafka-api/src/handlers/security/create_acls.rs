//! CreateAcls (30): adds ACLs. One that exists already is a success.

use std::sync::Arc;

use klamm_protocol::messages::create_acls_request::AclCreation;
use klamm_protocol::messages::create_acls_response::AclCreationResult;
use klamm_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_security::{
    AclBinding, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::{ApiError, code_and_message};
use crate::handlers::security::change::change_acls;

pub(crate) struct CreateAclsHandler {
    cluster: Arc<Cluster>,
}

impl CreateAclsHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

fn binding(creation: AclCreation) -> Result<AclBinding, ApiError> {
    let invalid = |reason: &str| ApiError::new(ErrorCode::InvalidRequest, reason);
    let resource = ResourceType::from_code(creation.resource_type);
    let pattern = PatternType::from_code(creation.resource_pattern_type);
    let operation = Operation::from_code(creation.operation);
    let permission = Permission::from_code(creation.permission_type);
    let (Some(resource), Some(pattern), Some(operation), Some(permission)) =
        (resource, pattern, operation, permission)
    else {
        return Err(invalid("an ACL needs one resource type, pattern type, operation and permission"));
    };
    let AclCreation { resource_name: name, principal, host, .. } = creation;
    let pattern = ResourcePattern { resource, pattern, name };
    let acl = AclBinding { pattern, entry: AclEntry { principal, host, operation, permission } };
    acl.check().map_err(invalid)?;
    Ok(acl)
}

async fn create(cluster: &Arc<Cluster>, creations: Vec<AclCreation>) -> Vec<Result<(), ApiError>> {
    let acls: Vec<_> = creations.into_iter().map(binding).collect();
    let outcome_of = change_acls(cluster, acls.iter().flatten().collect(), Some("")).await;
    acls.into_iter().map(|acl| outcome_of(&acl?)).collect()
}

impl Handler for CreateAclsHandler {
    type Request = CreateAclsRequest;

    const VERSIONS: VersionRange = CreateAclsRequest::VERSIONS;

    fn handle(&self, _: RequestContext, request: CreateAclsRequest) -> PendingResponse<CreateAclsResponse> {
        let cluster = self.cluster.clone();
        PendingResponse::later(async move {
            let results = if cluster.authorizer.is_some() {
                create(&cluster, request.creations).await
            } else {
                vec![Err(ApiError::plain(ErrorCode::SecurityDisabled)); request.creations.len()]
            };
            let results = results.into_iter().map(|result| {
                let (error_code, error_message) = code_and_message(result);
                AclCreationResult { error_code, error_message }
            });
            Response::Message(CreateAclsResponse { throttle_time_ms: 0, results: results.collect() })
        })
    }
}

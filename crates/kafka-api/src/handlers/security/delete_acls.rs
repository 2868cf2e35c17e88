//! DeleteAcls (31): removes the ACLs that filters select, and returns them.

use std::sync::Arc;

use klamm_protocol::messages::delete_acls_request::DeleteAclsFilter;
use klamm_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use klamm_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_security::{AclBinding, Operation, Permission, ResourceType};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::{ApiError, code_and_message};
use crate::handlers::security::acl_filter::{AclFilter, PatternFilter, any_or};
use crate::handlers::security::change::change_acls;
use crate::server::blocking::spawn_for_client;

pub(crate) struct DeleteAclsHandler {
    cluster: Arc<Cluster>,
}

impl DeleteAclsHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

fn filter(filter: DeleteAclsFilter) -> Option<AclFilter> {
    Some(AclFilter {
        resource: any_or(filter.resource_type_filter, ResourceType::from_code)?,
        name: filter.resource_name_filter,
        pattern: PatternFilter::from_code(filter.pattern_type_filter)?,
        principal: filter.principal_filter,
        host: filter.host_filter,
        operation: any_or(filter.operation, Operation::from_code)?,
        permission: any_or(filter.permission_type, Permission::from_code)?,
    })
}

async fn delete(cluster: &Arc<Cluster>, filters: Vec<DeleteAclsFilter>) -> Vec<DeleteAclsFilterResult> {
    let image = cluster.metadata.image();
    let filters: Vec<_> = filters.into_iter().map(filter).collect();
    let count = filters.len();
    let select = move || filters.into_iter().map(|filter| Some(filter?.select(&image))).collect::<Vec<_>>();
    let Ok(selected) = spawn_for_client(select).await else {
        return vec![failed(ErrorCode::UnknownServerError); count];
    };
    let outcome_of = change_acls(cluster, selected.iter().flatten().flatten().collect(), None).await;
    let result = |selected: Option<Vec<AclBinding>>| match selected {
        Some(acls) => DeleteAclsFilterResult {
            matching_acls: acls.into_iter().map(|acl| deleted(outcome_of(&acl), acl)).collect(),
            ..DeleteAclsFilterResult::default()
        },
        None => failed(ErrorCode::InvalidRequest),
    };
    selected.into_iter().map(result).collect()
}

fn failed(error: ErrorCode) -> DeleteAclsFilterResult {
    let (error_code, error_message) = code_and_message(Err(ApiError::plain(error)));
    DeleteAclsFilterResult { error_code, error_message, matching_acls: Vec::new() }
}

fn deleted(outcome: Result<(), ApiError>, acl: AclBinding) -> DeleteAclsMatchingAcl {
    let (error_code, error_message) = code_and_message(outcome);
    let AclBinding { pattern, entry } = acl;
    DeleteAclsMatchingAcl {
        error_code,
        error_message,
        resource_type: pattern.resource.code(),
        resource_name: pattern.name,
        pattern_type: pattern.pattern.code(),
        principal: entry.principal,
        host: entry.host,
        operation: entry.operation.code(),
        permission_type: entry.permission.code(),
    }
}

impl Handler for DeleteAclsHandler {
    type Request = DeleteAclsRequest;

    const VERSIONS: VersionRange = DeleteAclsRequest::VERSIONS;

    fn handle(&self, _: RequestContext, request: DeleteAclsRequest) -> PendingResponse<DeleteAclsResponse> {
        let cluster = self.cluster.clone();
        PendingResponse::later(async move {
            let filter_results = if cluster.authorizer.is_some() {
                delete(&cluster, request.filters).await
            } else {
                request.filters.iter().map(|_| failed(ErrorCode::SecurityDisabled)).collect()
            };
            Response::Message(DeleteAclsResponse { throttle_time_ms: 0, filter_results })
        })
    }
}

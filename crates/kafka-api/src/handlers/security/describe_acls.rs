//! DescribeAcls (29): the ACLs that a filter selects.

use std::sync::Arc;

use klamm_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use klamm_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_security::{AclBinding, Operation, Permission, ResourceType};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::security::acl_filter::{AclFilter, PatternFilter, any_or};
use crate::server::blocking::spawn_for_client;

#[derive(Clone)]
pub(crate) struct DescribeAclsHandler {
    cluster: Arc<Cluster>,
}

impl DescribeAclsHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }

    fn describe(&self, request: DescribeAclsRequest) -> DescribeAclsResponse {
        let rejected = |error: ErrorCode| DescribeAclsResponse {
            error_code: error.code(),
            error_message: Some(error.message().to_owned()),
            ..DescribeAclsResponse::default()
        };
        if self.cluster.authorizer.is_none() {
            return rejected(ErrorCode::SecurityDisabled);
        }
        let Some(filter) = filter(request) else { return rejected(ErrorCode::InvalidRequest) };
        let selected = filter.select(&self.cluster.metadata.image());
        let mut resources: Vec<DescribeAclsResource> = Vec::new();
        for AclBinding { pattern, entry } in selected {
            let description = AclDescription {
                principal: entry.principal,
                host: entry.host,
                operation: entry.operation.code(),
                permission_type: entry.permission.code(),
            };
            let (kind, pattern_type) = (pattern.resource.code(), pattern.pattern.code());
            match resources.last_mut() {
                Some(last)
                    if (last.resource_type, last.pattern_type) == (kind, pattern_type)
                        && last.resource_name == pattern.name =>
                {
                    last.acls.push(description);
                }
                _ => resources.push(DescribeAclsResource {
                    resource_type: kind,
                    resource_name: pattern.name,
                    pattern_type,
                    acls: vec![description],
                }),
            }
        }
        DescribeAclsResponse { resources, ..DescribeAclsResponse::default() }
    }
}

fn filter(request: DescribeAclsRequest) -> Option<AclFilter> {
    Some(AclFilter {
        resource: any_or(request.resource_type_filter, ResourceType::from_code)?,
        name: request.resource_name_filter,
        pattern: PatternFilter::from_code(request.pattern_type_filter)?,
        principal: request.principal_filter,
        host: request.host_filter,
        operation: any_or(request.operation, Operation::from_code)?,
        permission: any_or(request.permission_type, Permission::from_code)?,
    })
}

impl Handler for DescribeAclsHandler {
    type Request = DescribeAclsRequest;

    const VERSIONS: VersionRange = DescribeAclsRequest::VERSIONS;

    fn handle(
        &self,
        _: RequestContext,
        request: DescribeAclsRequest,
    ) -> PendingResponse<DescribeAclsResponse> {
        let handler = self.clone();
        let described = spawn_for_client(move || handler.describe(request));
        PendingResponse::later(async { described.await.map_or(Response::CloseConnection, Response::Message) })
    }
}

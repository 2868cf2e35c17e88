//! AlterConfigs (33): replaces all settings of a resource with the given ones. Newer clients use
//! IncrementalAlterConfigs, since this API resets every setting that the request does not list.

use std::sync::Arc;

use klamm_protocol::VersionRange;
use klamm_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use klamm_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::controller_request::code_and_message;
use crate::handlers::configs::change::{ConfigChanges, Operation as Change, ResourceChange};

pub(crate) struct AlterConfigsHandler {
    changes: Arc<ConfigChanges>,
}

impl AlterConfigsHandler {
    pub(crate) fn new(changes: Arc<ConfigChanges>) -> Self {
        Self { changes }
    }
}

impl Handler for AlterConfigsHandler {
    type Request = AlterConfigsRequest;

    const VERSIONS: VersionRange = AlterConfigsRequest::VERSIONS;

    fn handle(
        &self,
        _: RequestContext,
        request: AlterConfigsRequest,
    ) -> PendingResponse<AlterConfigsResponse> {
        let changes = self.changes.clone();
        let wanted = request.resources.into_iter().map(|resource| {
            let operations =
                resource.configs.into_iter().map(|config| Change::set(config.name, config.value));
            ResourceChange {
                kind: resource.resource_type,
                name: resource.resource_name,
                operations: operations.collect(),
                replace_all: true,
            }
        });
        let wanted: Vec<_> = wanted.collect();
        PendingResponse::later(async move {
            let outcomes = changes.apply(wanted, request.validate_only).await.into_iter();
            let responses = outcomes.map(|(resource_type, resource_name, result)| {
                let (error_code, error_message) = code_and_message(result);
                AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
            });
            let responses = responses.collect();
            Response::Message(AlterConfigsResponse { throttle_time_ms: 0, responses })
        })
    }
}

//! The last rebalances of a group, for `klamm why` and the console.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::{GroupQuery, GroupResponse};
use klamm_pb::controller::v1::GroupRebalance;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::DescribeConfigsResponse;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use klamm_types::Rebalance;
use prost::Message as _;

use crate::dispatch::table::{PendingResponse, Response};
use crate::handlers::groups::requests::coordinator_code;

pub(super) fn describe(
    groups: &dyn Groups,
    resource: DescribeConfigsResource,
) -> PendingResponse<DescribeConfigsResponse> {
    let DescribeConfigsResource { resource_type, resource_name, .. } = resource;
    let asked = groups.query(&resource_name, GroupQuery::Rebalances(resource_name.as_str().into()));
    PendingResponse::later(async move {
        let mut result =
            DescribeConfigsResult { resource_type, resource_name, ..DescribeConfigsResult::default() };
        match asked.await {
            Ok(GroupResponse::Rebalances(history)) => {
                result.configs = history.recent.iter().map(|rebalance| entry(rebalance)).collect();
            }
            Ok(_) => result.error_code = ErrorCode::UnknownServerError.code(),
            Err(error) => result.error_code = coordinator_code(error).code(),
        }
        Response::Message(DescribeConfigsResponse { throttle_time_ms: 0, results: vec![result] })
    })
}

fn entry(rebalance: &Rebalance) -> DescribeConfigsResourceResult {
    let mut message = GroupRebalance {
        timestamp_ms: rebalance.at.0,
        cause: rebalance.cause.name().to_owned(),
        reason: rebalance.reason.clone(),
        ..GroupRebalance::default()
    };
    if let Some(member) = rebalance.member.clone() {
        (message.member_id, message.client_id, message.host) = (member.id, member.client_id, member.host);
    }
    DescribeConfigsResourceResult {
        value: Some(STANDARD.encode(message.encode_to_vec())),
        read_only: true,
        documentation: None,
        ..DescribeConfigsResourceResult::default()
    }
}

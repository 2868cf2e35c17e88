//! The planner as a resource with settings. This works like the [alarms](super::alarms).
//!
//! IncrementalAlterConfigs changes its [goals](klamm_metadata::Goal). DescribeConfigs returns its plan.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use klamm_pb::controller::v1::config_operation::Kind;
use klamm_pb::controller::v1::{ConfigOperation, DescribePlanRequest};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use prost::Message as _;

use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::{ApiError, code_and_message};

/// The time limit for the controller; the request does not have one.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The bytes of the plan in one entry. As text they fit into a string of the protocol.
const PART_BYTES: usize = 24_000;

/// The values of the entries are the parts of an encoded `Plan`, each in base64.
pub(crate) async fn describe(cluster: &Cluster, resource: DescribeConfigsResource) -> DescribeConfigsResult {
    let DescribeConfigsResource { resource_type, resource_name, configuration_keys } = resource;
    let mut result = DescribeConfigsResult { resource_type, ..DescribeConfigsResult::default() };
    match entries(cluster, &resource_name, configuration_keys.unwrap_or_default()).await {
        Ok(entries) => result.configs = entries,
        Err(error) => (result.error_code, result.error_message) = code_and_message(Err(error)),
    }
    DescribeConfigsResult { resource_name, ..result }
}

async fn entries(
    cluster: &Cluster,
    name: &str,
    assumed: Vec<String>,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let invalid = |_| ApiError::new(ErrorCode::InvalidRequest, "the name must be a number of moves");
    let operation = |text: String| match text.split_once('=') {
        Some((key, value)) => {
            ConfigOperation { kind: Kind::Set.into(), key: key.to_owned(), value: Some(value.to_owned()) }
        }
        None => ConfigOperation { kind: Kind::Delete.into(), key: text, value: None },
    };
    let assumed = assumed.into_iter().map(operation).collect();
    let request = DescribePlanRequest { caller: None, assumed, moves_max: name.parse().map_err(invalid)? };
    let plan = cluster.controller.describe_plan(request, TIMEOUT).await?.encode_to_vec();
    let entry = |part| DescribeConfigsResourceResult {
        name: "plan".to_owned(),
        value: Some(STANDARD.encode(part)),
        read_only: true,
        documentation: None,
        ..DescribeConfigsResourceResult::default()
    };
    Ok(plan.chunks(PART_BYTES).map(entry).collect())
}

//! Asks the brokers for the facts that their cluster keeps about registries: which topics hold schemas, and
//! the highest ids. This is Klamm's own use of DescribeConfigs, which `kafka-api` describes in
//! `registry_facts.rs`.

use std::collections::BTreeSet;

use klamm_client::{ApiError, ClientError, Cluster};
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use klamm_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use klamm_protocol::{ErrorCode, PrivateResource};

/// The topic that Confluent's registry and Karapace use by default.
pub(crate) const DEFAULT_TOPIC: &str = "_schemas";

/// What the loss of a topic with schemas means. The text follows the name of the topic.
pub const SCHEMA_TOPIC_WARNING: &str =
    "is the only copy of the schemas: without it, records that have a schema cannot be decoded";

/// Returns the names of the topics that hold schemas, as far as the user may see them. With Apache Kafka, the
/// result has only the default name.
///
/// # Errors
/// If no broker responds.
pub async fn schema_topics(cluster: &Cluster) -> Result<BTreeSet<String>, ClientError> {
    let response = cluster.ask_any(&request(""), cluster.options().request_timeout).await?;
    let names = entries(response)?.into_iter().map(|entry| entry.name);
    Ok(names.chain([DEFAULT_TOPIC.to_owned()]).collect())
}

pub(crate) fn request(topic: &str) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource {
        resource_type: PrivateResource::RegistryFacts.code(),
        resource_name: topic.to_owned(),
        configuration_keys: None,
    };
    DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() }
}

/// Returns the entries of a response. There are none if the broker does not know the resource type.
pub(crate) fn entries(
    mut response: DescribeConfigsResponse,
) -> Result<Vec<DescribeConfigsResourceResult>, ClientError> {
    let Some(result) = response.results.pop() else { return Ok(Vec::new()) };
    match ApiError::check(result.error_code, result.error_message.as_deref()).map_err(ClientError::from) {
        Ok(()) => Ok(result.configs),
        Err(error) if is_unavailable(&error) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Whether `error` means that the cluster shows this user no facts. Brokers that do not know the resource
/// type may also deny the request.
pub(crate) fn is_unavailable(error: &ClientError) -> bool {
    let is_unknown = |code| matches!(code, ErrorCode::InvalidRequest | ErrorCode::UnsupportedVersion);
    error.is_denied() || matches!(error, ClientError::Api(error) if is_unknown(error.code))
}

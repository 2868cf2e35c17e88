//! Asks a group's coordinator why the group has rebalanced.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use klamm_pb::controller::v1::GroupRebalance;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use klamm_protocol::{ErrorCode, PrivateResource};
use klamm_types::{Rebalance, RebalanceCause, RebalanceHistory, RebalanceMember, Timestamp};
use prost::Message as _;

use super::Admin;
use crate::admin::lifecycle::api_versions;
use crate::error::{ApiError, ClientError};

impl Admin {
    /// The last rebalances of a group. Returns `None` from Apache Kafka, and from Klamm before 0.6.0.
    pub async fn rebalances(&self, group: &str) -> Result<Option<RebalanceHistory>, ClientError> {
        // Apache Kafka would log an error.
        let features = api_versions(self, self.group_coordinator(group).await?).await?.supported_features;
        if !features.iter().any(|feature| feature.name.starts_with("klamm.")) {
            return Ok(None);
        }
        let resource = DescribeConfigsResource {
            resource_type: PrivateResource::Rebalances.code(),
            resource_name: group.to_owned(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        self.ask_coordinator(group, i16::MAX, |_| request.clone(), history).await
    }
}

fn history(mut response: DescribeConfigsResponse) -> Result<Option<RebalanceHistory>, ClientError> {
    // An unknown type of resource needs a permission on the cluster.
    let unknown = [ErrorCode::InvalidRequest.code(), ErrorCode::ClusterAuthorizationFailed.code()];
    let Some(result) = response.results.pop().filter(|result| !unknown.contains(&result.error_code)) else {
        return Ok(None);
    };
    ApiError::check(result.error_code, result.error_message.as_deref())?;
    let recent = result.configs.iter().filter_map(|entry| rebalance(entry.value.as_ref()?));
    Ok(Some(RebalanceHistory { recent: recent.map(Arc::new).collect() }))
}

fn rebalance(value: &str) -> Option<Rebalance> {
    let GroupRebalance { timestamp_ms, cause, member_id, client_id, host, reason } =
        GroupRebalance::decode(STANDARD.decode(value).ok()?.as_slice()).ok()?;
    let member = (!member_id.is_empty()).then_some(RebalanceMember { id: member_id, client_id, host });
    Some(Rebalance { at: Timestamp(timestamp_ms), cause: RebalanceCause::from_name(&cause), member, reason })
}

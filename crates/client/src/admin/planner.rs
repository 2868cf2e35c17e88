//! Reads the plan of Klamm's planner, changes its goals, and changes the voters of the quorum. Apache Kafka
//! supports only the changes of voters.
//!
//! The planner is the part of the controller that moves replicas. Plans and goals travel in DescribeConfigs
//! and IncrementalAlterConfigs, under a resource type of their own.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use klamm_pb::controller::v1::Plan;
use klamm_protocol::messages::add_raft_voter_request::Listener;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::messages::{
    AddRaftVoterRequest, DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
};
use klamm_protocol::{ErrorCode, PrivateResource, Uuid};
use klamm_types::{BrokerId, NodeAddress};
use prost::Message as _;

use super::Admin;
use crate::error::{ApiError, ClientError};

/// A goal by its key, with its new value, or `None` to withdraw it. `klamm_metadata::Goal` has the keys and values.
pub type GoalChange = (String, Option<String>);

#[derive(Clone, Debug)]
pub struct PlannerAdmin(Admin);

impl PlannerAdmin {
    pub fn new(admin: Admin) -> Self {
        Self(admin)
    }

    /// What the planner does and will do, with up to `moves_max` moves, if the goals changed as `assumed`. `None` if
    /// the cluster is Apache Kafka, which has no planner.
    pub async fn plan(&self, assumed: &[GoalChange], moves_max: u32) -> Result<Option<Plan>, ClientError> {
        let keys = assumed
            .iter()
            .map(|(key, value)| value.as_ref().map_or_else(|| key.clone(), |value| format!("{key}={value}")));
        let resource = DescribeConfigsResource {
            resource_type: PrivateResource::Plan.code(),
            resource_name: moves_max.to_string(),
            configuration_keys: Some(keys.collect()),
        };
        let request =
            DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
        self.0.look_up(&request, |response| Ok(decode(&response)?)).await
    }

    /// Changes goals, all or none. It is repeated after a failure, which does no harm.
    pub async fn change_goals(&self, changes: &[GoalChange]) -> Result<(), ClientError> {
        let config = |(key, value): &GoalChange| AlterableConfig {
            name: key.clone(),
            config_operation: i8::from(value.is_none()),
            value: value.clone(),
        };
        let configs = changes.iter().map(config).collect();
        let resource = AlterConfigsResource {
            resource_type: PrivateResource::Plan.code(),
            resource_name: String::new(),
            configs,
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        self.0
            .look_up(&request, |response| {
                let mut results = response.responses.iter();
                Ok(results.try_for_each(|result| {
                    ApiError::check(result.error_code, result.error_message.as_deref())
                })?)
            })
            .await
    }

    /// Makes the controller at `address` a voter, unless it is one. Like the initial voters of a quorum, it
    /// gets no directory id.
    pub async fn add_voter(&self, id: BrokerId, address: &NodeAddress) -> Result<(), ClientError> {
        let quorum = self.0.describe_quorum().await?;
        if quorum.voters.iter().any(|voter| voter.id == id) {
            return Ok(());
        }
        let known = quorum.nodes.into_iter().flat_map(|node| node.listeners).next();
        let name = known.map_or_else(|| "CONTROLLER".to_owned(), |(name, _, _)| name);
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: self.0.timeout_ms(),
            voter_id: id.0,
            voter_directory_id: Uuid([0; 16]),
            listeners: vec![Listener { name, host: address.host.clone(), port: address.port }],
            ack_when_committed: true,
        };
        let response = self.0.change(&request).await?;
        Ok(ApiError::check(response.error_code, response.error_message.as_deref())?)
    }
}

fn decode(response: &DescribeConfigsResponse) -> Result<Option<Plan>, ApiError> {
    let malformed = || ApiError {
        code: ErrorCode::UnknownServerError,
        message: Some("the plan cannot be decoded".to_owned()),
    };
    let result = response.results.first().ok_or_else(malformed)?;
    if [ErrorCode::InvalidRequest, ErrorCode::UnsupportedVersion]
        .iter()
        .any(|code| code.code() == result.error_code)
    {
        return Ok(None);
    }
    ApiError::check(result.error_code, result.error_message.as_deref())?;
    let mut bytes = Vec::new();
    for part in result.configs.iter().filter_map(|entry| entry.value.as_ref()) {
        STANDARD.decode_vec(part, &mut bytes).map_err(|_| malformed())?;
    }
    Plan::decode(bytes.as_slice()).map(Some).map_err(|_| malformed())
}

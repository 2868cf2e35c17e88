//! Lists and removes the logs that a broker has set aside. This is Klamm's own use of the requests about
//! settings.

use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use klamm_protocol::{ErrorCode, PrivateResource};
use klamm_types::{BrokerId, PartitionId};

use super::{Admin, pair_value};
use crate::error::{ApiError, ClientError};

/// Kafka's number of the operation that deletes a setting.
const DELETE: i8 = 1;

/// A directory that ends with `-stray`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrayLog {
    pub broker: BrokerId,
    /// The path on the broker's machine.
    pub path: String,
    pub topic: Option<String>,
    pub partition: Option<PartitionId>,
    /// What the metadata says of the topic with the log's id: `exists`, `deleted` or `unknown`.
    pub topic_state: String,
    pub bytes: u64,
}

impl StrayLog {
    pub async fn list(admin: &Admin, broker: BrokerId) -> Result<Vec<Self>, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: PrivateResource::StrayLogs.code(),
            resource_name: broker.to_string(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let response = admin.cluster.broker(broker).await?.call(&request).await?;
        let result = response.results.first().ok_or_else(malformed)?;
        if result.error_code == ErrorCode::InvalidRequest.code() {
            let message = Some("only brokers of Klamm list their stray logs".to_owned());
            return Err(ApiError { code: ErrorCode::UnsupportedVersion, message }.into());
        }
        ApiError::check(result.error_code, result.error_message.as_deref())?;
        let logs = result.configs.iter().map(|entry| {
            Some(Self {
                broker,
                path: entry.name.clone(),
                topic: pair_value(entry, "topic"),
                partition: pair_value(entry, "partition").map(PartitionId),
                topic_state: pair_value(entry, "state")?,
                bytes: pair_value(entry, "bytes")?,
            })
        });
        Ok(logs.collect::<Option<_>>().ok_or_else(malformed)?)
    }

    /// Erases this log. The broker removes its files within seconds.
    pub async fn remove(&self, admin: &Admin) -> Result<(), ClientError> {
        let resource = AlterConfigsResource {
            resource_type: PrivateResource::StrayLogs.code(),
            resource_name: self.broker.to_string(),
            configs: vec![AlterableConfig { name: self.path.clone(), config_operation: DELETE, value: None }],
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        let response = admin.cluster.broker(self.broker).await?.call(&request).await?;
        let result = response.responses.first().ok_or_else(malformed)?;
        Ok(ApiError::check(result.error_code, result.error_message.as_deref())?)
    }
}

fn malformed() -> ApiError {
    let message = Some("the response about stray logs cannot be decoded".to_owned());
    ApiError { code: ErrorCode::UnknownServerError, message }
}

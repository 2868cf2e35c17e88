//! Describes the active alarms of brokers. This is Klamm's own use of DescribeConfigs.

use futures_util::future::join_all;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use klamm_types::{BrokerId, Timestamp};

use super::Admin;
use crate::error::{ApiError, ClientError};

/// The resource type under which a broker lists its alarms.
const BROKER_ALARMS_RESOURCE: i8 = 107;

/// A lasting fault that a broker sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerAlarm {
    /// The stable name of its kind, such as `replica-offline`.
    pub code: String,
    pub message: String,
    /// Since when the broker has had alarms of this kind, at least.
    pub since: Option<Timestamp>,
}

/// The result for each broker.
pub type BrokerAlarms = Vec<(BrokerId, Result<Vec<BrokerAlarm>, ClientError>)>;

impl BrokerAlarm {
    /// Requests the alarms of `brokers`, in parallel. Apache Kafka's brokers and older ones of Klamm have none.
    pub async fn of_brokers(admin: &Admin, brokers: &[BrokerId]) -> BrokerAlarms {
        join_all(brokers.iter().map(|id| async { (*id, request_alarms(admin, *id).await) })).await
    }
}

async fn request_alarms(admin: &Admin, broker: BrokerId) -> Result<Vec<BrokerAlarm>, ClientError> {
    let resource = DescribeConfigsResource {
        resource_type: BROKER_ALARMS_RESOURCE,
        resource_name: broker.to_string(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    Ok(alarms(admin.cluster.broker(broker).await?.call(&request).await?)?)
}

fn alarms(response: DescribeConfigsResponse) -> Result<Vec<BrokerAlarm>, ApiError> {
    let mut alarms = Vec::new();
    for result in response.results {
        // The response of a broker that does not know the resource type.
        if result.error_code == ErrorCode::InvalidRequest.code() {
            continue;
        }
        ApiError::check(result.error_code, result.error_message.as_deref())?;
        let entries = result.configs.into_iter();
        alarms.extend(entries.map(|entry| BrokerAlarm {
            code: entry.name,
            message: entry.value.unwrap_or_default(),
            since: entry.documentation.and_then(|text| text.parse().ok()).map(Timestamp),
        }));
    }
    Ok(alarms)
}

#[cfg(test)]
mod tests {
    use klamm_protocol::messages::describe_configs_response::DescribeConfigsResult;

    use super::*;

    fn refusal(code: ErrorCode) -> DescribeConfigsResponse {
        let result = DescribeConfigsResult { error_code: code.code(), ..Default::default() };
        DescribeConfigsResponse { throttle_time_ms: 0, results: vec![result] }
    }

    #[test]
    fn only_an_unknown_resource_type_counts_as_no_alarms() {
        assert_eq!(alarms(refusal(ErrorCode::InvalidRequest)), Ok(Vec::new()));
        assert!(alarms(refusal(ErrorCode::ClusterAuthorizationFailed)).is_err());
    }
}

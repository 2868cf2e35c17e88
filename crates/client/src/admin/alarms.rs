//! Describes the active alarms of brokers. This is Klamm's own use of DescribeConfigs.

use futures_util::future::join_all;
use klamm_protocol::alarms::{decode_fields, encode_filter};
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use klamm_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use klamm_protocol::{ErrorCode, PrivateResource};
use klamm_types::{Alarm, AlarmCode, AlarmFields, AlarmFilter, AlarmSeverity, BrokerId, Timestamp};

use super::Admin;
use crate::error::{ApiError, ClientError};

/// A lasting fault that a broker sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerAlarm {
    /// The stable name of its kind, such as `replica-offline`.
    pub code: String,
    pub message: String,
    /// Since when the broker has had alarms of this kind, at least.
    pub since: Option<Timestamp>,
    pub severity: AlarmSeverity,
    pub fields: AlarmFields,
}

/// The result for each broker.
pub type BrokerAlarms = Vec<(BrokerId, Result<Vec<BrokerAlarm>, ClientError>)>;

impl BrokerAlarm {
    /// Requests the alarms of `brokers`, in parallel. Apache Kafka's brokers have none.
    pub async fn of_brokers(admin: &Admin, brokers: &[BrokerId]) -> BrokerAlarms {
        Self::matching(admin, brokers, None).await
    }

    /// Like [`of_brokers`](Self::of_brokers), without the alarms that `filter` rules out. A broker lists a
    /// limited number with each code, and counts the others in one alarm without fields.
    pub async fn matching(admin: &Admin, brokers: &[BrokerId], filter: Option<&AlarmFilter>) -> BrokerAlarms {
        join_all(brokers.iter().map(|id| async move { (*id, request_alarms(admin, *id, filter).await) }))
            .await
    }

    /// Returns `None` for a code of a later release.
    pub fn known_code(&self) -> Option<AlarmCode> {
        AlarmCode::from_name(&self.code)
    }

    pub(crate) fn from_entry(entry: DescribeConfigsResourceResult) -> Self {
        let message = entry.value.unwrap_or_default();
        let (severity, fields) = decode_fields(&entry.synonyms);
        let since = entry.documentation.and_then(|text| text.parse().ok()).map(Timestamp);
        Self { code: entry.name, message, since, severity, fields }
    }
}

impl From<Alarm> for BrokerAlarm {
    fn from(Alarm { code, message, fields }: Alarm) -> Self {
        Self { code: code.name().to_owned(), message, since: None, severity: code.severity(), fields }
    }
}

async fn request_alarms(
    admin: &Admin,
    broker: BrokerId,
    filter: Option<&AlarmFilter>,
) -> Result<Vec<BrokerAlarm>, ClientError> {
    let resource = DescribeConfigsResource {
        resource_type: PrivateResource::Alarms.code(),
        resource_name: broker.to_string(),
        configuration_keys: filter.map(encode_filter),
    };
    let request =
        DescribeConfigsRequest { resources: vec![resource], include_synonyms: true, ..Default::default() };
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
        alarms.extend(result.configs.into_iter().map(BrokerAlarm::from_entry));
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

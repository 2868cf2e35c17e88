//! Parses names of resources with settings.

use std::str::FromStr;

use klamm_client::{Admin, ClientError, ConfigEntry, ConfigResource, ConfigSource};
use klamm_protocol::ErrorCode;
use klamm_types::BrokerId;

use crate::exit::Failure;

/// A resource, as `KIND/NAME`.
#[derive(Clone, Debug, derive_more::Display)]
#[display("{text}")]
pub(crate) struct ResourceArg {
    text: String,
    pub(crate) resource: ConfigResource,
}

impl FromStr for ResourceArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORMS: &str =
            "one of topic/NAME, broker/ID, brokers, loggers/ID, group/NAME and client-metrics/NAME";
        let resource = match text.split_once('/') {
            None if text == "brokers" => ConfigResource::AllBrokers,
            None => return Err(FORMS),
            Some((kind, name)) => {
                let broker = || name.parse().map(BrokerId).map_err(|_| "a broker is named by its number");
                match kind {
                    _ if name.is_empty() => return Err(FORMS),
                    "topic" => ConfigResource::Topic(name.to_owned()),
                    "broker" => ConfigResource::Broker(broker()?),
                    "loggers" => ConfigResource::BrokerLoggers(broker()?),
                    "group" => ConfigResource::Group(name.to_owned()),
                    "client-metrics" => ConfigResource::ClientMetrics(name.to_owned()),
                    _ => return Err(FORMS),
                }
            }
        };
        Ok(Self { text: text.to_owned(), resource })
    }
}

impl ResourceArg {
    /// All of its settings, by name.
    pub(crate) async fn describe(&self, admin: &Admin) -> Result<Vec<ConfigEntry>, Failure> {
        describe_at_once(admin, &self.resource).await.map_err(|error| rejected(&self.text, error))
    }
}

/// Like [`Admin::describe_configs`], but fails at once for an unknown topic instead of waiting for it to
/// appear.
pub(crate) async fn describe_at_once(
    admin: &Admin,
    resource: &ConfigResource,
) -> Result<Vec<ConfigEntry>, ClientError> {
    // Other errors do not count, since a user may see the settings of a topic without the right to describe it.
    if let ConfigResource::Topic(name) = resource
        && let Err(ClientError::Api(error)) = admin.cluster().topic(name).await
        && error.code == ErrorCode::UnknownTopicOrPartition
    {
        return Err(error.into());
    }
    admin.describe_configs(resource).await
}

/// An error of the cluster, with the resource.
pub(crate) fn rejected(subject: &str, error: ClientError) -> Failure {
    match error {
        ClientError::Api(error) => Failure::Rejected { subject: subject.to_owned(), error },
        error => error.into(),
    }
}

/// A value for people; `None` is secret or unset.
pub(crate) fn shown(value: Option<&str>, is_sensitive: bool) -> String {
    value.map_or_else(|| if is_sensitive { "(secret)" } else { "-" }.to_owned(), str::to_owned)
}

/// The source of a value, in text and JSON output.
pub(crate) fn source_name(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::Topic => "topic",
        ConfigSource::DynamicBroker => "broker",
        ConfigSource::DynamicDefaultBroker => "brokers",
        ConfigSource::StaticBroker => "properties",
        ConfigSource::Default => "default",
        ConfigSource::BrokerLogger => "logger",
        ConfigSource::ClientMetrics => "client-metrics",
        ConfigSource::Group => "group",
        ConfigSource::Other(_) => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_read() {
        let read = |text: &str| text.parse::<ResourceArg>().map(|arg| arg.resource);
        assert_eq!(read("topic/orders"), Ok(ConfigResource::Topic("orders".to_owned())));
        assert_eq!(read("broker/3"), Ok(ConfigResource::Broker(BrokerId(3))));
        assert_eq!(read("brokers"), Ok(ConfigResource::AllBrokers));
        assert_eq!(read("group/a/b"), Ok(ConfigResource::Group("a/b".to_owned())));
        for bad in ["", "orders", "topic/", "broker/x", "user/ann"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}

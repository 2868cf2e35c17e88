//! Describes and changes the settings of topics, brokers and other resources.

use std::collections::BTreeMap;

use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsSynonym,
};
use klamm_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use klamm_types::BrokerId;

use super::Admin;
use crate::error::{ApiError, ClientError};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigResource {
    Topic(String),
    Broker(BrokerId),
    /// The dynamic defaults for all brokers.
    AllBrokers,
    /// The log levels of a broker.
    BrokerLoggers(BrokerId),
    Group(String),
    /// A subscription to client metrics.
    ClientMetrics(String),
}

/// Where a value was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    Topic,
    /// Dynamically, for this broker.
    DynamicBroker,
    /// Dynamically, for all brokers.
    DynamicDefaultBroker,
    /// In the broker's properties file.
    StaticBroker,
    Default,
    /// The log level of one of the broker's loggers.
    BrokerLogger,
    /// For the client metrics subscription.
    ClientMetrics,
    Group,
    /// An unknown source, by its number in the protocol.
    Other(i8),
}

/// A setting with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// The value, or `None` if it is sensitive or not set.
    pub value: Option<String>,
    pub source: ConfigSource,
    /// Whether it can only be set in the broker's properties file.
    pub is_read_only: bool,
    pub is_sensitive: bool,
    /// All sources that define a value, in order of precedence.
    pub synonyms: Vec<ConfigSynonym>,
}

/// A value of a setting in one of its sources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The name of the setting in this source.
    pub name: String,
    /// The value, or `None` if it is sensitive or not set.
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// A change of a setting (KIP-339).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigOperation {
    Set(String),
    /// Removes the value, so that the default applies again.
    Delete,
    /// Adds a value to a list.
    Append(String),
    /// Removes a value from a list.
    Subtract(String),
}

impl ConfigResource {
    /// The broker that must handle requests for this resource, or `None` if any broker can.
    fn broker(&self) -> Option<BrokerId> {
        match self {
            Self::Broker(id) | Self::BrokerLoggers(id) => Some(*id),
            Self::Topic(_) | Self::AllBrokers | Self::Group(_) | Self::ClientMetrics(_) => None,
        }
    }

    fn to_wire(&self) -> (i8, String) {
        match self {
            Self::Topic(name) => (2, name.clone()),
            Self::Broker(id) => (4, id.to_string()),
            Self::AllBrokers => (4, String::new()),
            Self::BrokerLoggers(id) => (8, id.to_string()),
            Self::ClientMetrics(name) => (16, name.clone()),
            Self::Group(name) => (32, name.clone()),
        }
    }
}

impl ConfigSource {
    fn from_wire(source: i8) -> Self {
        match source {
            1 => Self::Topic,
            2 => Self::DynamicBroker,
            3 => Self::DynamicDefaultBroker,
            4 => Self::StaticBroker,
            5 => Self::Default,
            6 => Self::BrokerLogger,
            7 => Self::ClientMetrics,
            8 => Self::Group,
            other => Self::Other(other),
        }
    }
}

impl ConfigSource {
    pub fn name(self) -> &'static str {
        match self {
            Self::Topic => "DYNAMIC_TOPIC_CONFIG",
            Self::DynamicBroker => "DYNAMIC_BROKER_CONFIG",
            Self::DynamicDefaultBroker => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            Self::StaticBroker => "STATIC_BROKER_CONFIG",
            Self::Default => "DEFAULT_CONFIG",
            Self::BrokerLogger => "DYNAMIC_BROKER_LOGGER_CONFIG",
            Self::ClientMetrics => "DYNAMIC_CLIENT_METRICS_CONFIG",
            Self::Group => "DYNAMIC_GROUP_CONFIG",
            Self::Other(_) => "UNKNOWN",
        }
    }
}

impl ConfigOperation {
    fn to_wire(&self) -> (i8, Option<String>) {
        match self {
            Self::Set(value) => (0, Some(value.clone())),
            Self::Delete => (1, None),
            Self::Append(value) => (2, Some(value.clone())),
            Self::Subtract(value) => (3, Some(value.clone())),
        }
    }
}

impl ConfigEntry {
    /// Returns the named settings of several topics. Topics that do not exist or may not be seen are left out.
    pub async fn of_topics(
        admin: &Admin,
        topics: &[String],
        names: &[&str],
    ) -> Result<BTreeMap<String, Vec<ConfigEntry>>, ClientError> {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let resource = |name: &String| {
            let (resource_type, resource_name) = ConfigResource::Topic(name.clone()).to_wire();
            DescribeConfigsResource { resource_type, resource_name, configuration_keys: Some(names.clone()) }
        };
        let request = DescribeConfigsRequest {
            resources: topics.iter().map(resource).collect(),
            include_synonyms: false,
            include_documentation: false,
        };
        let answer = admin.look_up(&request, Ok).await?;
        let found = answer.results.into_iter().filter(|result| result.error_code == 0);
        let entries = found.map(|result| {
            let entries = result.configs.into_iter().map(ConfigEntry::from_wire).collect();
            (result.resource_name, entries)
        });
        Ok(entries.collect())
    }

    /// Returns one setting of a broker, if the broker knows it.
    pub async fn of_broker(admin: &Admin, id: BrokerId, name: &str) -> Result<Option<Self>, ClientError> {
        let (resource_type, resource_name) = ConfigResource::Broker(id).to_wire();
        let configuration_keys = Some(vec![name.to_owned()]);
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource { resource_type, resource_name, configuration_keys }],
            include_synonyms: false,
            include_documentation: false,
        };
        let entries = entries(admin.cluster.broker(id).await?.call(&request).await?)?;
        Ok(entries.into_iter().map(|(entry, _)| entry).find(|entry| entry.name == name))
    }

    /// Returns all settings of a resource as [`Admin::describe_configs`] does, each with the broker's explanation.
    pub async fn explained(
        admin: &Admin,
        resource: &ConfigResource,
    ) -> Result<Vec<(Self, String)>, ClientError> {
        admin.describe_all(resource, true).await
    }

    fn from_wire(config: DescribeConfigsResourceResult) -> Self {
        Self {
            name: config.name,
            value: config.value,
            source: ConfigSource::from_wire(config.config_source),
            is_read_only: config.read_only,
            is_sensitive: config.is_sensitive,
            synonyms: config.synonyms.into_iter().map(ConfigSynonym::from_wire).collect(),
        }
    }
}

impl ConfigSynonym {
    fn from_wire(synonym: DescribeConfigsSynonym) -> Self {
        let source = ConfigSource::from_wire(synonym.source);
        Self { name: synonym.name, value: synonym.value, source }
    }
}

impl Admin {
    /// Returns all settings of a resource. For a broker, the request goes to that broker, since no other one knows
    /// its properties.
    pub async fn describe_configs(&self, resource: &ConfigResource) -> Result<Vec<ConfigEntry>, ClientError> {
        Ok(self.describe_all(resource, false).await?.into_iter().map(|(entry, _)| entry).collect())
    }

    async fn describe_all(
        &self,
        resource: &ConfigResource,
        include_documentation: bool,
    ) -> Result<Vec<(ConfigEntry, String)>, ClientError> {
        let (resource_type, resource_name) = resource.to_wire();
        let resources =
            vec![DescribeConfigsResource { resource_type, resource_name, configuration_keys: None }];
        let request = DescribeConfigsRequest { resources, include_synonyms: true, include_documentation };
        if let Some(id) = resource.broker() {
            return entries(self.cluster.broker(id).await?.call(&request).await?);
        }
        self.look_up(&request, entries).await
    }

    /// Changes settings of a resource. Applies either all changes or none.
    pub async fn alter_configs(
        &self,
        resource: &ConfigResource,
        changes: &[(String, ConfigOperation)],
    ) -> Result<(), ClientError> {
        self.change_configs(resource, changes, false).await
    }

    /// Checks whether [`alter_configs`](Self::alter_configs) would succeed.
    pub async fn check_configs(
        &self,
        resource: &ConfigResource,
        changes: &[(String, ConfigOperation)],
    ) -> Result<(), ClientError> {
        self.change_configs(resource, changes, true).await
    }

    async fn change_configs(
        &self,
        resource: &ConfigResource,
        changes: &[(String, ConfigOperation)],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let (resource_type, resource_name) = resource.to_wire();
        let change = |(name, operation): &(String, ConfigOperation)| {
            let (config_operation, value) = operation.to_wire();
            AlterableConfig { name: name.clone(), config_operation, value }
        };
        let configs = changes.iter().map(change).collect();
        let resources = vec![AlterConfigsResource { resource_type, resource_name, configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only };
        let answer = match resource.broker() {
            Some(id) => self.cluster.broker(id).await?.call(&request).await?,
            None => self.change(&request).await?,
        };
        for result in answer.responses {
            ApiError::check(result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }
}

/// The settings by name, each with its documentation if that was requested.
fn entries(
    answer: klamm_protocol::messages::DescribeConfigsResponse,
) -> Result<Vec<(ConfigEntry, String)>, ClientError> {
    let mut found = Vec::new();
    for result in answer.results {
        ApiError::check(result.error_code, result.error_message.as_deref())?;
        for mut config in result.configs {
            let documentation = config.documentation.take().unwrap_or_default();
            found.push((ConfigEntry::from_wire(config), documentation));
        }
    }
    found.sort_unstable_by(|(a, _), (b, _)| a.name.cmp(&b.name));
    Ok(found)
}

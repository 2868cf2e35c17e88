//! The table of settings, as the controller checks changes against it.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_config::{
    BrokerLayers, ConnectionLimits, DynamicError, Kind, ServerSettings, Table, ValueError,
    check_dynamic_server, check_group, check_group_settings, check_topic, keys,
};
use klamm_control::{ConfigSchema, ConfigValueError};
use klamm_kafka_api::is_internal;
use klamm_log::{LogConfig, RemoteConflict};
use klamm_metadata::{ConfigResource, MetadataImage, REMOTE_STORAGE_ENABLE, TopicImage, validation_switch};
use klamm_registry::RegistryOptions;

/// The dynamic settings that the controller reads only for the cluster as a whole.
const ONLY_FOR_ALL_BROKERS: [&str; 3] = [
    keys::KLAMM_PLANNER_ENABLE.name(),
    keys::KLAMM_PLANNER_REBUILD_AFTER_MS.name(),
    keys::KLAMM_PLANNER_SETTLE_MS.name(),
];

/// Checks changes of settings against the table of [`klamm_config`].
#[derive(Clone, Debug)]
pub struct TableSchema {
    started_with: Arc<ServerSettings>,
}

impl TableSchema {
    /// `started_with` are the settings of this controller. They stand in for those of the brokers as
    /// defaults.
    pub fn new(started_with: Arc<ServerSettings>) -> Self {
        Self { started_with }
    }

    /// The defaults of topics from this node's settings and, above them, the cluster's and the dynamic `layers`.
    fn topic_defaults<'a>(
        &self,
        image: &MetadataImage,
        layers: impl IntoIterator<Item = &'a BTreeMap<String, String>>,
    ) -> LogConfig {
        let own = self.started_with.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        let stored =
            image.stored_defaults().unwrap_or_default().iter().map(|(name, value)| (name.to_owned(), value));
        let dynamic = layers.into_iter().flatten().map(|(name, value)| (name.clone(), value.clone()));
        LogConfig::from_kept_broker_properties(&own.chain(stored).chain(dynamic).collect()).0
    }

    /// Schema validation needs a topic that serializers write.
    fn check_validation(
        &self,
        topic: &str,
        settings: &BTreeMap<String, String>,
    ) -> Result<(), ConfigValueError> {
        let Some(key) = validation_switch(settings) else { return Ok(()) };
        let has_schemas =
            topic == RegistryOptions::TOPIC || topic == self.started_with.get(keys::KLAMM_REGISTRY_TOPIC);
        if !has_schemas && !is_internal(topic) {
            return Ok(());
        }
        let allowed = format!("{topic} is an internal topic, whose records have no schema ids");
        Err(ConfigValueError::BadValue { key: key.to_owned(), value: "true".to_owned(), allowed })
    }

    /// No change may lock out all clients of a broker. This node's settings stand in for those of the brokers.
    fn check_connection_limits(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        settings: &BTreeMap<String, String>,
    ) -> Result<(), ConfigValueError> {
        let is_changed =
            |key: &str| settings.get(key).map(String::as_str) != image.configs.value(resource, key);
        if !ConnectionLimits::SETTINGS.into_iter().any(is_changed) {
            return Ok(());
        }
        let stored =
            |resource: &ConfigResource| image.configs.resource(resource).cloned().unwrap_or_default();
        let check = |own: &BTreeMap<String, String>, all: &BTreeMap<String, String>| {
            let layers = BrokerLayers { own, all, started_with: &self.started_with };
            ConnectionLimits::of(layers).map(drop).map_err(bad_value)
        };
        if *resource != ConfigResource::BrokerDefault {
            return check(settings, &stored(&ConfigResource::BrokerDefault));
        }
        check(&BTreeMap::new(), settings)?;
        image
            .cluster
            .brokers()
            .try_for_each(|broker| check(&stored(&ConfigResource::Broker(broker.id)), settings))
    }
}

fn topic_config(defaults: &LogConfig, settings: &BTreeMap<String, String>) -> LogConfig {
    LogConfig::from_overrides(defaults, settings.iter().map(|(name, value)| (name.as_str(), value.as_str())))
        .0
}

/// A default must not make a topic compacted whose older records may be only in the object store.
fn check_defaults(image: &MetadataImage, defaults: &LogConfig) -> Result<(), RemoteConflict> {
    defaults.check_local_retention()?;
    if !defaults.cleanup_policy.compact {
        return Ok(());
    }
    let is_affected = |topic: &&Arc<TopicImage>| {
        let policy = image.configs.value(&ConfigResource::Topic(topic.name.clone()), "cleanup.policy");
        let mut pointers =
            topic.partitions().filter_map(|(partition, _)| image.tiers.pointer(topic.id, partition));
        policy.is_none() && pointers.any(|pointer| !pointer.is_copy && !pointer.is_empty())
    };
    let Some(topic) = image.topics.topics().find(is_affected) else { return Ok(()) };
    let rule =
        format!("the topic {} has remote records; set its own cleanup.policy=delete first", topic.name);
    Err(RemoteConflict { name: "log.cleanup.policy", value: defaults.cleanup_policy.to_string(), rule })
}

fn table_of(resource: &ConfigResource) -> Table {
    match resource {
        ConfigResource::Topic(_) => Table::Topic,
        ConfigResource::Broker(_) | ConfigResource::BrokerDefault => Table::Server,
        ConfigResource::Group(_) => Table::Group,
        ConfigResource::ClientMetrics(_) => Table::ClientMetrics,
        // Not settings of the table; brokers and the controller check them.
        ConfigResource::User(_)
        | ConfigResource::Acls(_)
        | ConfigResource::Quota(_)
        | ConfigResource::DelegationToken(_)
        | ConfigResource::Planner => Table::ClientMetrics,
    }
}

impl ConfigSchema for TableSchema {
    fn validate(&self, resource: &ConfigResource, key: &str, value: &str) -> Result<(), ConfigValueError> {
        if resource.is_about_security() {
            return Ok(());
        }
        if matches!(resource, ConfigResource::Broker(_)) && ONLY_FOR_ALL_BROKERS.contains(&key) {
            let allowed =
                "it has no value for a single broker; set it with `klamm config set brokers`".to_owned();
            return Err(ConfigValueError::BadValue { key: key.to_owned(), value: value.to_owned(), allowed });
        }
        let checked = match resource {
            ConfigResource::Topic(_) => check_topic(key, value),
            ConfigResource::Broker(_) => check_dynamic_server(key, value, false),
            ConfigResource::BrokerDefault => check_dynamic_server(key, value, true),
            _ => check_group(table_of(resource), key, value),
        };
        checked.map_err(|error| match error {
            DynamicError::Unknown { .. } => ConfigValueError::Unknown { key: key.to_owned() },
            DynamicError::NotDynamic { name, .. } => ConfigValueError::NotDynamic { key: name.to_owned() },
            DynamicError::CapitalLetters { name } => ConfigValueError::CapitalLetters { key: name },
            DynamicError::BadValue(bad) => bad_value(bad),
        })
    }

    /// The minimum compaction lag must not exceed the maximum; each is the topic's value or else the node's
    /// default. Settings of a group must be within what brokers allow.
    fn validate_together(
        &self,
        resource: &ConfigResource,
        settings: &BTreeMap<String, String>,
    ) -> Result<(), ConfigValueError> {
        let (min, max) = match resource {
            ConfigResource::Topic(_) => ("min.compaction.lag.ms", "max.compaction.lag.ms"),
            ConfigResource::Broker(_) | ConfigResource::BrokerDefault => {
                ("log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms")
            }
            ConfigResource::Group(_) => {
                let layers = BrokerLayers { own: &(), all: &(), started_with: &self.started_with };
                return check_group_settings(settings, layers).map_err(bad_value);
            }
            _ => return Ok(()),
        };
        if !settings.contains_key(min) && !settings.contains_key(max) {
            return Ok(());
        }
        let value = |key: &str| settings.get(key).cloned().or_else(|| self.default_value(resource, key));
        let number = |text: &String| text.trim().parse::<i64>().ok();
        match (value(min), value(max)) {
            (Some(least), Some(most)) if number(&least) > number(&most) => {
                let allowed = format!("it must be at most {max} ({most})");
                Err(ConfigValueError::BadValue { key: min.to_owned(), value: least, allowed })
            }
            _ => Ok(()),
        }
    }

    /// The rules of schema validation, of connection limits, and those of tiered storage with the
    /// defaults that all brokers have now.
    fn validate_change(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        settings: &BTreeMap<String, String>,
    ) -> Result<(), ConfigValueError> {
        match resource {
            ConfigResource::Topic(topic) => self.check_validation(topic.as_str(), settings)?,
            ConfigResource::Broker(_) | ConfigResource::BrokerDefault => {
                self.check_connection_limits(image, resource, settings)?;
            }
            _ => {}
        }
        let has_store = self.started_with.get(keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE);
        let of_all = image.configs.resource(&ConfigResource::BrokerDefault).map(AsRef::as_ref);
        let checked = match resource {
            ConfigResource::Topic(_) if settings.contains_key(REMOTE_STORAGE_ENABLE) => {
                let config = topic_config(&self.topic_defaults(image, of_all), settings);
                if config.remote.storage_enable && !has_store {
                    let rule =
                        "this cluster has no object store; set klamm.remote.url on all nodes".to_owned();
                    Err(RemoteConflict { name: REMOTE_STORAGE_ENABLE, value: "true".to_owned(), rule })
                } else {
                    config.check_remote()
                }
            }
            ConfigResource::BrokerDefault if has_store => {
                check_defaults(image, &self.topic_defaults(image, [settings]))
            }
            ConfigResource::Broker(_) if has_store => {
                check_defaults(image, &self.topic_defaults(image, of_all.into_iter().chain([settings])))
            }
            _ => Ok(()),
        };
        checked.map_err(|RemoteConflict { name, value, rule }| ConfigValueError::BadValue {
            key: name.to_owned(),
            value,
            allowed: rule,
        })
    }

    fn is_list(&self, resource: &ConfigResource, key: &str) -> bool {
        !resource.is_about_security()
            && table_of(resource).find(key).is_some_and(|setting| setting.kind == Kind::List)
    }

    fn default_value(&self, resource: &ConfigResource, key: &str) -> Option<String> {
        let table = table_of(resource);
        let setting = table.find(key)?;
        let layers = BrokerLayers { own: &(), all: &(), started_with: &self.started_with };
        match table {
            Table::Server => layers.resolve(setting).value,
            Table::Topic => klamm_config::resolve_topic(setting, &(), layers).value,
            Table::Group | Table::ClientMetrics => setting.default.map(str::to_owned),
        }
    }
}

fn bad_value(error: ValueError) -> ConfigValueError {
    let ValueError { name, value, allowed } = error;
    ConfigValueError::BadValue { key: name.to_owned(), value, allowed: format!("it must be {allowed}") }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use klamm_types::TopicName;

    use super::*;

    fn topic() -> ConfigResource {
        ConfigResource::Topic(TopicName::new("orders").unwrap())
    }

    #[test]
    fn changes_are_checked_by_the_table_of_the_resource() {
        let schema = TableSchema::new(Arc::default());
        assert_eq!(schema.validate(&topic(), "retention.ms", "1000"), Ok(()));
        let unknown = ConfigValueError::Unknown { key: "log.retention.ms".to_owned() };
        assert_eq!(schema.validate(&topic(), "log.retention.ms", "1000"), Err(unknown));
        let all = ConfigResource::BrokerDefault;
        assert_eq!(schema.validate(&all, "log.retention.ms", "1000"), Ok(()));
        assert!(matches!(schema.validate(&all, "node.id", "1"), Err(ConfigValueError::NotDynamic { .. })));
        assert!(matches!(
            schema.validate(&topic(), "retention.ms", "x"),
            Err(ConfigValueError::BadValue { .. })
        ));
        assert!(schema.is_list(&topic(), "cleanup.policy") && !schema.is_list(&topic(), "retention.ms"));
    }

    #[test]
    fn of_the_planners_settings_only_the_rate_can_be_set_for_one_broker() {
        let schema = TableSchema::new(Arc::default());
        let broker = ConfigResource::Broker(klamm_types::BrokerId(1));
        for setting in Table::Server.settings().iter().filter(|one| one.name.starts_with("klamm.planner.")) {
            let value = setting.default.unwrap();
            assert_eq!(schema.validate(&ConfigResource::BrokerDefault, setting.name, value), Ok(()));
            let is_rate = setting.name == keys::KLAMM_PLANNER_MOVE_BYTES_PER_SECOND.name();
            assert_eq!(schema.validate(&broker, setting.name, value).is_ok(), is_rate, "{}", setting.name);
        }
    }

    #[test]
    fn only_a_cleanup_policy_may_not_have_empty_items() {
        let schema = TableSchema::new(Arc::default());
        for value in [",", "compact,", "delete,,compact"] {
            let rejected = schema.validate(&topic(), "cleanup.policy", value);
            assert!(matches!(rejected, Err(ConfigValueError::BadValue { .. })), "{value:?}");
            let rejected = schema.validate(&ConfigResource::BrokerDefault, "log.cleanup.policy", value);
            assert!(matches!(rejected, Err(ConfigValueError::BadValue { .. })), "{value:?} for all");
        }
        for value in ["", ",", "0:1,", "*"] {
            assert_eq!(schema.validate(&topic(), "leader.replication.throttled.replicas", value), Ok(()));
        }
        assert_eq!(schema.validate(&topic(), "internal.segment.bytes", "1000"), Ok(()));
    }

    #[test]
    fn compaction_lags_must_not_contradict_one_another() {
        let mut settings = ServerSettings::default();
        settings.set("log.cleaner.max.compaction.lag.ms", "100").unwrap();
        let schema = TableSchema::new(Arc::new(settings));
        let check = |resource: &ConfigResource, given: &[(&str, &str)]| {
            let given = given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            schema.validate_together(resource, &given.collect())
        };
        let (min, max) = ("min.compaction.lag.ms", "max.compaction.lag.ms");
        assert_eq!(check(&topic(), &[(min, "5"), (max, "5"), ("retention.ms", "1")]), Ok(()));
        let rejected = check(&topic(), &[(min, "10"), (max, "5")]);
        let allowed = "it must be at most max.compaction.lag.ms (5)".to_owned();
        let bad = ConfigValueError::BadValue { key: min.to_owned(), value: "10".to_owned(), allowed };
        assert_eq!(rejected, Err(bad));
        assert!(check(&topic(), &[(min, "101")]).is_err(), "past the default of the node");
        assert_eq!(check(&topic(), &[(min, "100")]), Ok(()));
        let of_broker = "log.cleaner.min.compaction.lag.ms";
        assert!(check(&ConfigResource::BrokerDefault, &[(of_broker, "101")]).is_err());
    }

    #[test]
    fn settings_of_groups_stay_within_the_brokers_limits() {
        let schema = TableSchema::new(Arc::default());
        let group = ConfigResource::Group("g".to_owned());
        let name = "consumer.session.timeout.ms";
        let check = |value: &str| {
            assert_eq!(schema.validate(&group, name, value), Ok(()), "legal by itself");
            schema.validate_together(&group, &BTreeMap::from([(name.to_owned(), value.to_owned())]))
        };
        assert_eq!(check("50000"), Ok(()));
        let allowed = "it must be from 45000 to 60000".to_owned();
        let bad = ConfigValueError::BadValue { key: name.to_owned(), value: "44999".to_owned(), allowed };
        assert_eq!(check("44999"), Err(bad));
    }

    #[test]
    fn lists_start_from_what_the_node_was_started_with() {
        let mut settings = ServerSettings::default();
        settings.set("log.cleanup.policy", "compact").unwrap();
        let schema = TableSchema::new(Arc::new(settings));
        assert_eq!(schema.default_value(&topic(), "cleanup.policy").as_deref(), Some("compact"));
    }
}

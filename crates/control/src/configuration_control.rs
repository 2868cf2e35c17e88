//! Settings of topics, brokers, groups and metrics subscriptions.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{ConfigResource, Goal, MetadataRecord, RegistryFact, is_used_store_entry};
use klamm_types::{ErrorCode, MIRROR_SOURCE, mutant};

use crate::decision::draft::Draft;
use crate::partitions::partition_change::Election;
use crate::partitions::replication_control::{LeaderEligibility, is_unfenced};
use crate::partitions::settings::{MIN_INSYNC_REPLICAS, min_insync_replicas};
use crate::{
    ControlConfig, ControlResult, HasErrorCode, ReplicationControl, cluster_defaults, mirror_record, mirrors,
    registry_facts, tier_control,
};

/// The longest value, as in Kafka.
const VALUE_BYTES_MAX: usize = 32_767;

/// Which settings exist and which values are valid. Implemented by the caller, since this crate does not know
/// the settings.
pub trait ConfigSchema {
    /// Checks a value of a setting of `resource`.
    fn validate(&self, resource: &ConfigResource, key: &str, value: &str) -> Result<(), ConfigValueError>;

    /// Checks rules between the settings of a resource, each of which is valid by itself. By default there
    /// are none.
    fn validate_together(
        &self,
        _resource: &ConfigResource,
        _settings: &BTreeMap<String, String>,
    ) -> Result<(), ConfigValueError> {
        Ok(())
    }

    /// Checks the rules that depend on the cluster, or on the values that the resource has in `image`, which
    /// it may not be in yet. By default there are none.
    fn validate_change(
        &self,
        _image: &klamm_metadata::MetadataImage,
        _resource: &ConfigResource,
        _settings: &BTreeMap<String, String>,
    ) -> Result<(), ConfigValueError> {
        Ok(())
    }

    /// Whether the setting is a comma-separated list to which values can be added and from which they can be
    /// removed.
    fn is_list(&self, resource: &ConfigResource, key: &str) -> bool;

    /// The default of a list setting. Additions and removals start from it if the setting has no value yet.
    fn default_value(&self, resource: &ConfigResource, key: &str) -> Option<String>;
}

/// Why a setting is rejected. Each variant is `INVALID_CONFIG` unless it says otherwise.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigValueError {
    /// The setting does not exist.
    #[error("unknown setting {key}")]
    Unknown { key: String },
    /// The setting exists only with the listener's name in small letters.
    #[error("unknown setting {key}; write it in lowercase, including the listener name")]
    CapitalLetters { key: String },
    /// The value is invalid.
    #[error("{key} cannot be {value:?}: {allowed}")]
    BadValue { key: String, value: String, allowed: String },
    /// The setting is not dynamic, or not for this kind of resource.
    #[error("{key} cannot be set here")]
    NotDynamic { key: String },
    /// Append or subtract on a setting that is not a list.
    #[error("{key} is not a list")]
    NotAList { key: String },
    /// The value is longer than 32,767 bytes.
    #[error("the value of {key} has {bytes} bytes, more than {VALUE_BYTES_MAX}")]
    TooLong {
        key: String,
        /// The length of the value.
        bytes: usize,
    },
    /// `INVALID_REQUEST` for incremental changes; `INVALID_CONFIG` when a topic is created.
    #[error("{key} is named twice")]
    NamedTwice { key: String },
}

/// Why the settings of a resource were not changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    /// `UNKNOWN_TOPIC_OR_PARTITION`.
    #[error("the topic does not exist")]
    UnknownTopic,
    /// `BROKER_ID_NOT_REGISTERED`.
    #[error("the broker is not registered")]
    UnknownBroker,
    /// `INVALID_REQUEST`: the resource, or one of its settings, is named twice.
    #[error("a resource or a setting is named twice")]
    NamedTwice,
    /// `INVALID_REQUEST`: a group or a subscription without a name.
    #[error("the resource has no name")]
    NoName,
    /// `INVALID_UPDATE_VERSION`: a registry has reserved a schema id that is not above all earlier ones.
    #[error("schema ids up to {highest} may already be assigned")]
    SchemaIdTaken { highest: u32 },
    /// `INVALID_UPDATE_VERSION`: the client must read the record again.
    #[error("another client has changed the mirror's record")]
    MirrorRecordChanged,
    /// `POLICY_VIOLATION`.
    #[error("{reason}")]
    MirrorRecordRefused { reason: String },
    /// `INVALID_CONFIG`.
    #[error("invalid setting")]
    Rejected(#[source] ConfigValueError),
}

impl HasErrorCode for ConfigError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::UnknownTopic => ErrorCode::UnknownTopicOrPartition,
            Self::UnknownBroker => ErrorCode::BrokerIdNotRegistered,
            Self::NamedTwice | Self::NoName => ErrorCode::InvalidRequest,
            Self::SchemaIdTaken { .. } | Self::MirrorRecordChanged => ErrorCode::InvalidUpdateVersion,
            Self::MirrorRecordRefused { .. } => ErrorCode::PolicyViolation,
            Self::Rejected(_) => ErrorCode::InvalidConfig,
        }
    }
}

/// The change of one setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConfigOperation {
    Set(String),
    /// Removes the value, so that the default applies.
    Delete,
    /// Adds comma-separated items to a list. Items already in the list stay where they are.
    Append(String),
    /// Removes comma-separated items from a list.
    Subtract(String),
}

/// The changes of one resource's settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterResource {
    pub resource: ConfigResource,
    /// The changes by setting; each setting at most once.
    pub operations: Vec<(String, ConfigOperation)>,
    /// Whether settings that are not listed lose their values (the older `AlterConfigs`).
    pub replace_all: bool,
}

type NewValues = BTreeMap<String, Option<String>>;

/// Decisions about settings, on one image.
#[derive(Clone, Copy)]
pub struct ConfigurationControl<'a> {
    control: ReplicationControl<'a>,
    schema: &'a dyn ConfigSchema,
}

impl<'a> ConfigurationControl<'a> {
    /// Decisions on the image of `control`, with the settings that `schema` defines.
    pub fn new(control: ReplicationControl<'a>, schema: &'a dyn ConfigSchema) -> Self {
        Self { control, schema }
    }

    /// Changes settings. Resources are independent; of each, all changes are applied or none. When the
    /// effective `min.insync.replicas` of a partition changes, its ELR is cleared, since it was chosen under
    /// the old minimum (KIP-966).
    ///
    /// If the ISR is empty, the ELR stays: without a leader no high watermark moves, and only the ELR can
    /// still provide a leader without data loss.
    pub fn alter_configs(&self, wanted: &[AlterResource]) -> ControlResult<Vec<Result<(), ConfigError>>> {
        let mut draft = Draft::new(self.control.image);
        let mut named = BTreeSet::new();
        let twice: BTreeSet<_> = wanted.iter().map(|w| &w.resource).filter(|r| !named.insert(*r)).collect();
        let mut outcomes = Vec::with_capacity(wanted.len());
        for alter in wanted {
            if twice.contains(&alter.resource) {
                outcomes.push(Err(ConfigError::NamedTwice));
                continue;
            }
            if mirror_record::is_change(alter) {
                let available = self.check_exists(&alter.resource);
                let records = available.and_then(|()| mirror_record::change(draft.image(), alter));
                outcomes
                    .push(records.map(|records| records.into_iter().for_each(|record| draft.push(record))));
                continue;
            }
            let values = self.new_values(alter);
            outcomes
                .push(values.map(|values| apply(&mut draft, &alter.resource, values, self.control.config)));
        }
        let before = self.control.image;
        let config = self.control.config;
        let is_of_brokers = |alter: &AlterResource| {
            matches!(alter.resource, ConfigResource::Broker(_) | ConfigResource::BrokerDefault)
        };
        if wanted.iter().any(is_of_brokers) && before.stored_defaults().is_some() {
            let values = cluster_defaults::after_step(before, draft.image(), config);
            apply(&mut draft, &ConfigResource::Planner, values, config);
        }
        crate::trash::note_acl_changes(&mut draft, self.control.image);
        crate::trash::release_retention(&mut draft, self.control.image);
        ControlResult::atomic(draft.records, outcomes)
    }

    fn new_values(&self, alter: &AlterResource) -> Result<NewValues, ConfigError> {
        let resource = &alter.resource;
        self.check_exists(resource)?;
        let mut values = NewValues::new();
        for (key, operation) in &alter.operations {
            let value = self.new_value(resource, key, operation).map_err(ConfigError::Rejected)?;
            if let Some(value) = &value {
                match RegistryFact::parse(key, value).filter(|_| *resource == ConfigResource::Planner) {
                    Some(fact) => registry_facts::check(self.control.image, fact)?,
                    None => self.validate(resource, key, value).map_err(ConfigError::Rejected)?,
                }
            }
            if values.insert(key.clone(), value).is_some() {
                return Err(ConfigError::NamedTwice);
            }
        }
        if alter.replace_all
            && let Some(current) = self.control.image.configs.resource(resource)
        {
            for key in current.keys().filter(|key| !mirrors::is_mirror_setting(key)) {
                values.entry(key.clone()).or_insert(None);
            }
        }
        let mut together: BTreeMap<String, String> =
            self.control.image.configs.resource(resource).map(|kept| (**kept).clone()).unwrap_or_default();
        for (key, value) in &values {
            match value {
                Some(value) => together.insert(key.clone(), value.clone()),
                None => together.remove(key),
            };
        }
        self.schema.validate_together(resource, &together).map_err(ConfigError::Rejected)?;
        self.schema
            .validate_change(self.control.image, resource, &together)
            .map_err(ConfigError::Rejected)?;
        if let ConfigResource::Topic(name) = resource {
            tier_control::check_settings(self.control.image, name, &together)
                .map_err(ConfigError::Rejected)?;
            mirrors::check_policy(
                self.control.image,
                name,
                &together,
                values.contains_key(MIRROR_SOURCE) && !alter.replace_all,
            )
            .map_err(ConfigError::Rejected)?;
            mirrors::check_change(self.control.image, name, &together).map_err(ConfigError::Rejected)?;
        }
        Ok(values)
    }

    fn check_exists(&self, resource: &ConfigResource) -> Result<(), ConfigError> {
        let image = self.control.image;
        let (exists, error) = match resource {
            ConfigResource::Topic(name) => {
                (image.topics.topic_by_name(name).is_some(), ConfigError::UnknownTopic)
            }
            ConfigResource::Broker(id) => (image.cluster.broker(*id).is_some(), ConfigError::UnknownBroker),
            ConfigResource::BrokerDefault | ConfigResource::Planner => return Ok(()),
            ConfigResource::Group(name)
            | ConfigResource::ClientMetrics(name)
            | ConfigResource::User(name)
            | ConfigResource::Acls(name)
            | ConfigResource::Quota(name)
            | ConfigResource::DelegationToken(name) => (!name.is_empty(), ConfigError::NoName),
        };
        if exists { Ok(()) } else { Err(error) }
    }

    fn validate(&self, resource: &ConfigResource, key: &str, value: &str) -> Result<(), ConfigValueError> {
        let key = || key.to_owned();
        if value.len() > VALUE_BYTES_MAX {
            return Err(ConfigValueError::TooLong { key: key(), bytes: value.len() });
        }
        // With a minimum per broker, the effective value would depend on which broker leads.
        if matches!(resource, ConfigResource::Broker(_)) && key() == MIN_INSYNC_REPLICAS {
            return Err(ConfigValueError::NotDynamic { key: key() });
        }
        if *resource == ConfigResource::Planner {
            if is_used_store_entry(&key(), value) {
                return Ok(());
            }
            let allowed = "that is no goal for the planner".to_owned();
            let goal = Goal::parse(&key(), value).map(drop);
            return goal.ok_or_else(|| ConfigValueError::BadValue {
                key: key(),
                value: value.to_owned(),
                allowed,
            });
        }
        self.schema.validate(resource, &key(), value)
    }

    fn new_value(
        &self,
        resource: &ConfigResource,
        key: &str,
        operation: &ConfigOperation,
    ) -> Result<Option<String>, ConfigValueError> {
        let (items, append) = match operation {
            ConfigOperation::Set(value) => return Ok(Some(value.clone())),
            ConfigOperation::Delete => return Ok(None),
            ConfigOperation::Append(items) => (items, true),
            ConfigOperation::Subtract(items) => (items, false),
        };
        if !self.schema.is_list(resource, key) {
            return Err(ConfigValueError::NotAList { key: key.to_owned() });
        }
        let image = self.control.image;
        // The controller's own file must not add `delete` to a policy.
        let of_cluster = || image.cluster_defaults().get(&format!("log.{}", key.trim_start_matches("log.")));
        let current = image.configs.value(resource, key).map(str::to_owned).or_else(of_cluster);
        let current = current.or_else(|| self.schema.default_value(resource, key)).unwrap_or_default();
        let mut list: Vec<&str> = split(&current).collect();
        for item in split(items) {
            if !append {
                list.retain(|other| *other != item);
            } else if !list.contains(&item) {
                list.push(item);
            }
        }
        Ok(Some(list.join(",")))
    }
}

fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Writes the changed settings. ELRs that were kept under another minimum are cleared first, so that no image
/// has the new minimum with an old ELR.
pub(crate) fn apply(draft: &mut Draft, resource: &ConfigResource, values: NewValues, config: &ControlConfig) {
    let before = draft.image().clone();
    let mut after = Draft::new(&before);
    for (key, value) in values {
        if before.configs.value(resource, &key) != value.as_deref() {
            after.push(MetadataRecord::ConfigChanged { resource: resource.clone(), key, value });
        }
    }
    let may_lead = |broker| before.cluster.is_active(broker);
    let may_stay = |broker| is_unfenced(&before, broker);
    let eligibility = LeaderEligibility { may_lead: &may_lead, may_stay: &may_stay };
    let control = ReplicationControl::new(&before, config);
    // The partitions are visited only if a minimum may have changed. Other changes are frequent: each new
    // schema changes a setting of the planner, and `klamm mirror stop` changes thousands of topics.
    let may_change_minimum = match resource {
        ConfigResource::Planner => {
            before.lowest_min_isr() != after.image().lowest_min_isr()
                || before.stored_min_isr() != after.image().stored_min_isr()
        }
        ConfigResource::Topic(name) => {
            min_insync_replicas(&before, config, name) != min_insync_replicas(after.image(), config, name)
        }
        _ => true,
    };
    let partitions = may_change_minimum.then(|| control.partitions());
    for located in partitions.into_iter().flatten() {
        let min_isr = min_insync_replicas(after.image(), config, &located.topic.name);
        if min_isr == located.min_isr {
            continue;
        }
        let mut builder = control.builder(located, &eligibility);
        builder.election = Election::Clean;
        builder.min_isr = min_isr;
        builder.forget_elr = true;
        if !mutant!("elr-survives-new-minimum") {
            builder.build().into_iter().for_each(|record| draft.push(record));
        }
    }
    after.records.into_iter().for_each(|record| draft.push(record));
    if let ConfigResource::Topic(name) = resource {
        tier_control::empty_if_turned_off(draft, &before, name);
    }
}

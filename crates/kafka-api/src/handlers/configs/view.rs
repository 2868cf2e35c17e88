//! Settings as clients see them: the effective value and its source (KIP-226).

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_config::{
    BrokerLayers, CLUSTER_DEFAULT, Candidate, DynamicValues, Kind, Resolved, Scope, ServerSettings, Setting,
    Source, Table, resolve_group, resolve_own, resolve_topic, store_setting, topic_synonyms,
};
use klamm_metadata::{BrokerFile, ConfigResource, DefaultsOwner, DeletionDefaults, MetadataImage, MinIsr};
use klamm_pb::controller::v1::ConfigEntry;
use klamm_protocol::messages::create_topics_response::CreatableTopicConfigs;
use klamm_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsSynonym,
};
use klamm_types::{BrokerId, MIRROR_SOURCE, MIRROR_STATE, PartitionId, TopicName};

use crate::handlers::cluster::Cluster;

/// The protocol's number for `DYNAMIC_BROKER_LOGGER_CONFIG`.
const BROKER_LOGGER_SOURCE: i8 = 6;

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The type of the resource whose settings are described.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Topic,
    Broker,
    ClientMetrics,
    Group,
}

impl Owner {
    /// The protocol's number for the source of a value.
    fn source(self, source: Source) -> i8 {
        match (source, self) {
            (Source::Resource, Self::Topic) => 1,
            (Source::Resource, Self::ClientMetrics) => 7,
            (Source::Resource, Self::Group) => 8,
            // The values of a single broker are always dynamic.
            (Source::DynamicBroker, _) | (Source::Resource, Self::Broker) => 2,
            (Source::DynamicDefaultBroker, _) => 3,
            (Source::StaticBroker, _) => 4,
            (Source::Default, _) => 5,
        }
    }
}

/// The optional fields that a client requests for each setting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Detail {
    pub(crate) synonyms: bool,
    pub(crate) documentation: bool,
}

/// The settings in one metadata image, as this broker applies them.
pub(crate) struct ConfigView {
    image: Arc<MetadataImage>,
    settings: Arc<ServerSettings>,
    broker: BrokerId,
    /// The cluster's defaults that replace those of this broker's file.
    of_cluster: DeletionDefaults,
    /// The defaults that apply although this broker's file and the dynamic settings give others.
    applied: DeletionDefaults,
    /// `min.insync.replicas` of the topics that have none of their own.
    min_isr: MinIsr,
}

/// The values that are set for one resource, if any.
struct Own<'a>(Option<&'a Arc<BTreeMap<String, String>>>);

impl DynamicValues for Own<'_> {
    fn value(&self, name: &str) -> Option<&str> {
        self.0?.get(name).map(String::as_str)
    }
}

impl ConfigView {
    pub(crate) fn of(cluster: &Cluster) -> Self {
        let image = cluster.metadata.image();
        let broker = cluster.broker;
        let file = BrokerFile::new(|name| cluster.settings.given_by_name(name));
        let values = image.interpret(file).values;
        let of_cluster = image.static_defaults().without(values);
        let own = image.with_dynamic(DefaultsOwner::Broker(broker), values);
        let in_force = image.defaults_for(broker, file);
        let min_isr = in_force.min_isr().unwrap_or(MinIsr::Unset);
        let applied = in_force.without(own);
        Self { image, settings: cluster.settings.clone(), broker, of_cluster, applied, min_isr }
    }

    /// Shows the number that applies with so many `replicas`, for the settings whose default depends on them.
    fn with_replicas(&self, name: &str, mut resolved: Resolved, replicas: usize) -> Resolved {
        if name == MIN_INSYNC_REPLICAS {
            let is_finalized = self.image.features.is_finalized_for_0_7();
            let built_in = if is_finalized { MinIsr::Unset.for_factor(replicas) } else { 1 };
            for default in resolved.candidates.iter_mut().filter(|one| one.source == Source::Default) {
                default.value = Some(built_in.to_string());
            }
        }
        let number = match name {
            MIN_INSYNC_REPLICAS if resolved.source != Source::Resource => self.min_isr.for_factor(replicas),
            "default.replication.factor" if resolved.source == Source::Default => replicas,
            _ => return resolved,
        };
        resolved.value = Some(number.to_string());
        if let Some(first) = resolved.candidates.first_mut() {
            first.value.clone_from(&resolved.value);
        }
        resolved
    }

    /// Shows the cluster's value of the broker setting `name`. A value from the source `kept` stays, since
    /// tools find the settings that were given to a resource by their source.
    fn with_cluster_default(&self, name: &str, mut resolved: Resolved, kept: Source) -> Resolved {
        let candidates = &mut resolved.candidates;
        let is_set = self.settings.given_by_name(name).is_some();
        let get = |values: DeletionDefaults| {
            values.get(name).or_else(|| retention_in_unit(values, name).filter(|_| is_set))
        };
        if let Some(value) = get(self.of_cluster) {
            let source = Source::StaticBroker;
            let index = candidates.partition_point(|candidate| candidate.source < source);
            candidates.insert(index, Candidate { name: CLUSTER_DEFAULT, value: Some(value), source });
        }
        if let Some(value) = get(self.applied).filter(|_| resolved.source != kept) {
            candidates.retain(|candidate| candidate.source != Source::DynamicBroker);
            resolved.value = Some(value);
            resolved.source = candidates.first().map_or(Source::Default, |candidate| candidate.source);
        }
        resolved
    }

    pub(crate) fn image(&self) -> &MetadataImage {
        &self.image
    }

    fn own(&self, resource: &ConfigResource) -> Own<'_> {
        Own(self.image.configs.resource(resource))
    }

    pub(crate) fn topic(&self, topic: &TopicName, detail: Detail) -> Vec<DescribeConfigsResourceResult> {
        let own = self.own(&ConfigResource::Topic(topic.clone()));
        let first = self.image.topics.topic_by_name(topic).and_then(|topic| topic.partition(PartitionId(0)));
        self.topic_settings(&own, first.map_or(1, |first| first.replication_factor()))
            .map(|(setting, resolved)| self.describe(setting, resolved, Owner::Topic, detail))
            .collect()
    }

    /// The settings of a topic that was created with the values `own`, for the response to CreateTopics.
    pub(crate) fn created_topic(&self, own: &[ConfigEntry], replicas: usize) -> Vec<CreatableTopicConfigs> {
        let own: BTreeMap<_, _> = own.iter().map(|entry| (entry.key.clone(), entry.value.clone())).collect();
        let configs = self.topic_settings(&own, replicas).map(|(setting, mut resolved)| {
            let is_sensitive = resolved.redact(setting, &self.settings);
            CreatableTopicConfigs {
                name: setting.name.to_owned(),
                value: resolved.value,
                read_only: false,
                config_source: Owner::Topic.source(resolved.source),
                is_sensitive,
            }
        });
        configs.collect()
    }

    fn topic_settings(
        &self,
        own: &dyn DynamicValues,
        replicas: usize,
    ) -> impl Iterator<Item = (&'static Setting, Resolved)> {
        let broker = self.own(&ConfigResource::Broker(self.broker));
        let all = self.own(&ConfigResource::BrokerDefault);
        let layers = BrokerLayers { own: &broker, all: &all, started_with: &self.settings };
        let is_of_mirror = |setting: &Setting| {
            matches!(setting.name, MIRROR_SOURCE | MIRROR_STATE) && own.value(setting.name).is_some()
        };
        let shown =
            Table::Topic.settings().iter().filter(|setting| !setting.internal || is_of_mirror(setting));
        let resolve = |setting: &'static Setting| {
            let of_broker = topic_synonyms(setting.name).first().map_or(setting.name, |synonym| synonym.name);
            let resolved =
                self.with_cluster_default(of_broker, resolve_topic(setting, own, layers), Source::Resource);
            (setting, self.with_replicas(setting.name, resolved, replicas))
        };
        let resolved: Vec<_> = shown.map(resolve).collect();
        resolved.into_iter()
    }

    /// The settings of this broker.
    pub(crate) fn broker(&self, detail: Detail) -> Vec<DescribeConfigsResourceResult> {
        let own = self.own(&ConfigResource::Broker(self.broker));
        let all = self.own(&ConfigResource::BrokerDefault);
        let layers = BrokerLayers { own: &own, all: &all, started_with: &self.settings };
        let given = |setting: &Setting| self.settings.given_by_name(setting.name).is_some();
        let shown = Table::Server.settings().iter().filter(|setting| !setting.internal || given(setting));
        let replicas = self.image.safe_replication_factor();
        let shown = shown.map(|setting| {
            let resolved =
                self.with_cluster_default(setting.name, layers.resolve(setting), Source::DynamicBroker);
            let resolved = self.with_replicas(setting.name, resolved, replicas);
            self.describe(setting, resolved, Owner::Broker, detail)
        });
        let dynamic = own.0.into_iter().flat_map(|own| own.iter());
        shown.chain(dynamic.filter_map(|(name, value)| self.store_of_listener(name, value, detail))).collect()
    }

    /// A setting of a listener's stores that was changed while this broker ran.
    fn store_of_listener(
        &self,
        name: &str,
        value: &str,
        detail: Detail,
    ) -> Option<DescribeConfigsResourceResult> {
        let (_, setting) = store_setting(name)?;
        let value = Some(value.to_owned());
        let source = Source::DynamicBroker;
        let candidates = vec![Candidate { name: setting.name, value: value.clone(), source }];
        let mut entry = self.describe(setting, Resolved { value, source, candidates }, Owner::Broker, detail);
        entry.synonyms.iter_mut().for_each(|synonym| name.clone_into(&mut synonym.name));
        Some(DescribeConfigsResourceResult { name: name.to_owned(), read_only: false, ..entry })
    }

    /// Only the values that are set for all brokers.
    pub(crate) fn broker_default(&self, detail: Detail) -> Vec<DescribeConfigsResourceResult> {
        let all = self.own(&ConfigResource::BrokerDefault);
        let own = all.0.into_iter().flat_map(|own| own.iter());
        let entries = own.filter_map(|(name, value)| {
            let setting = Table::Server.find(name)?;
            let value = Some(setting.canonical(value));
            let source = Source::DynamicDefaultBroker;
            let candidate = Candidate { name: setting.name, value: value.clone(), source };
            let resolved = Resolved { value, source, candidates: vec![candidate] };
            Some(self.describe(setting, resolved, Owner::Broker, detail))
        });
        entries.collect()
    }

    /// The settings of a group. It need not exist, since the brokers' settings are the defaults of every group.
    pub(crate) fn group(&self, group: &str, detail: Detail) -> Vec<DescribeConfigsResourceResult> {
        let own = self.own(&ConfigResource::Group(group.to_owned()));
        let broker = self.own(&ConfigResource::Broker(self.broker));
        let all = self.own(&ConfigResource::BrokerDefault);
        let layers = BrokerLayers { own: &broker, all: &all, started_with: &self.settings };
        let shown = Table::Group
            .settings()
            .iter()
            .filter(|setting| !setting.internal || own.value(setting.name).is_some());
        shown
            .map(|setting| self.describe(setting, resolve_group(setting, &own, layers), Owner::Group, detail))
            .collect()
    }

    /// The settings of a subscription to client metrics; empty if there is no such subscription.
    pub(crate) fn client_metrics(&self, name: &str, detail: Detail) -> Vec<DescribeConfigsResourceResult> {
        let own = self.own(&ConfigResource::ClientMetrics(name.to_owned()));
        if own.0.is_none() {
            return Vec::new();
        }
        let shown = Table::ClientMetrics.settings().iter().filter(|setting| !setting.internal);
        let resolved = shown.map(|setting| {
            let mut resolved = resolve_own(setting, &own);
            resolved.candidates.retain(|candidate| candidate.source == Source::Resource);
            self.describe(setting, resolved, Owner::ClientMetrics, detail)
        });
        resolved.collect()
    }

    fn describe(
        &self,
        setting: &'static Setting,
        mut resolved: Resolved,
        owner: Owner,
        detail: Detail,
    ) -> DescribeConfigsResourceResult {
        let is_sensitive = resolved.redact(setting, &self.settings);
        let synonyms = resolved.candidates.into_iter().filter(|_| detail.synonyms);
        let synonyms = synonyms.map(|candidate| DescribeConfigsSynonym {
            name: candidate.name.to_owned(),
            value: candidate.value,
            source: owner.source(candidate.source),
        });
        DescribeConfigsResourceResult {
            name: setting.name.to_owned(),
            value: resolved.value,
            read_only: owner == Owner::Broker && setting.scope == Scope::ReadOnly,
            config_source: owner.source(resolved.source),
            is_sensitive,
            synonyms: synonyms.collect(),
            config_type: kind(setting.kind),
            documentation: detail.documentation.then(|| setting.doc.to_owned()),
        }
    }
}

/// The retention in `values` as `log.retention.hours` or `log.retention.minutes`, rounded down. Unlimited stays -1.
fn retention_in_unit(values: DeletionDefaults, name: &str) -> Option<String> {
    let unit_ms = match name {
        "log.retention.hours" => 3_600_000,
        "log.retention.minutes" => 60_000,
        _ => return None,
    };
    let millis: i64 = values.get("log.retention.ms")?.parse().ok()?;
    Some(millis.div_euclid(unit_ms).min(i32::MAX.into()).to_string())
}

/// A logger's level in the form of a setting.
pub(crate) fn log_level(logger: String, level: String) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult {
        name: logger,
        value: Some(level),
        config_source: BROKER_LOGGER_SOURCE,
        config_type: kind(Kind::String),
        documentation: None,
        ..DescribeConfigsResourceResult::default()
    }
}

fn kind(kind: Kind) -> i8 {
    match kind {
        Kind::Boolean => 1,
        Kind::String => 2,
        Kind::Int => 3,
        Kind::Short => 4,
        Kind::Long => 5,
        Kind::Double => 6,
        Kind::List => 7,
        Kind::Class => 8,
        Kind::Password => 9,
    }
}

//! Decides from a topic's settings, before and after a change, which of its records the change deletes. This
//! file sends no request.

use std::collections::BTreeMap;

use klamm_config::{CLUSTER_DEFAULT, topic_synonyms};
use klamm_types::{BrokerId, Timestamp};

use crate::admin::{ConfigEntry, ConfigOperation, ConfigResource, ConfigSource};

const CLEANUP_POLICY: &str = "cleanup.policy";
const RETENTION_MS: &str = "retention.ms";
const RETENTION_BYTES: &str = "retention.bytes";
const REMOTE_STORAGE: &str = "remote.storage.enable";
const GRACE: &str = "klamm.trash.retention.ms";

/// The settings of a topic whose change can delete records.
pub(super) const SETTINGS: [&str; 4] = [CLEANUP_POLICY, RETENTION_MS, RETENTION_BYTES, REMOTE_STORAGE];

/// Brokers apply retention every five minutes by default, so the first retention check after a change may
/// also delete the records that expire until then.
const FIRST_PASS_MS: i64 = 300_000;

/// The time before which records have expired at that first check. It is not negative, since such times have
/// other meanings in ListOffsets.
pub(super) fn expired_before(now: Timestamp, retention_ms: u64) -> Timestamp {
    Timestamp(now.plus_millis(FIRST_PASS_MS).0.saturating_sub_unsigned(retention_ms).max(0))
}

/// Why a topic loses records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cause {
    TopicDeleted,
    /// The records before this time expire.
    TooOld(Timestamp),
    /// Each partition shrinks to this many bytes.
    TooLarge(u64),
    Compacted,
    TieringOff,
}

impl Cause {
    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::TopicDeleted => "all that it has",
            Self::TooOld(_) => "those that exceed retention.ms",
            Self::TooLarge(_) => "those that exceed retention.bytes",
            Self::Compacted => "all but the newest of each key",
            Self::TieringOff => "those that only the object store has",
        }
    }
}

/// What the settings of a topic keep. A limit of `u64::MAX` keeps everything.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Policy {
    retention_ms: u64,
    retention_bytes: u64,
    compacts: bool,
    is_tiered: bool,
}

impl Policy {
    pub(super) fn current(topic: &[ConfigEntry]) -> Self {
        Self::read(|name| find(topic, name)?.value.clone())
    }

    /// A value that cannot be parsed keeps everything, since the cluster will refuse it.
    fn read(value_of: impl Fn(&str) -> Option<String>) -> Self {
        let cleanup = value_of(CLEANUP_POLICY).unwrap_or_default();
        let has = |policy| items(&cleanup).any(|item| item == policy);
        let limit = |name| value_of(name).filter(|_| has("delete")).and_then(|text| text.trim().parse().ok());
        Self {
            retention_ms: limit(RETENTION_MS).unwrap_or(u64::MAX),
            retention_bytes: limit(RETENTION_BYTES).unwrap_or(u64::MAX),
            compacts: has("compact"),
            is_tiered: value_of(REMOTE_STORAGE).is_some_and(|text| text.trim().eq_ignore_ascii_case("true")),
        }
    }

    /// What both policies delete. The value of one broker holds only if the others have it too.
    fn longest(self, other: Self) -> Self {
        Self {
            retention_ms: self.retention_ms.max(other.retention_ms),
            retention_bytes: self.retention_bytes.max(other.retention_bytes),
            compacts: self.compacts && other.compacts,
            is_tiered: self.is_tiered || other.is_tiered,
        }
    }

    /// The same, but with the lower of each limit.
    fn shortest(self, other: Self) -> Self {
        Self {
            retention_ms: self.retention_ms.min(other.retention_ms),
            retention_bytes: self.retention_bytes.min(other.retention_bytes),
            ..self.longest(other)
        }
    }

    /// The ways in which `after` keeps less than this policy.
    pub(super) fn causes(self, after: Self, now: Timestamp) -> Vec<Cause> {
        let causes = [
            (after.retention_ms < self.retention_ms, Cause::TooOld(expired_before(now, after.retention_ms))),
            (after.retention_bytes < self.retention_bytes, Cause::TooLarge(after.retention_bytes)),
            (after.compacts && !self.compacts, Cause::Compacted),
            (self.is_tiered && !after.is_tiered, Cause::TieringOff),
        ];
        causes.into_iter().filter_map(|(applies, cause)| applies.then_some(cause)).collect()
    }
}

/// The values that one broker gives to topics without their own, by the names of the topics' settings.
pub(super) type Defaults = BTreeMap<&'static str, String>;

/// A request to change the settings of a resource.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    pub(super) resource: &'a ConfigResource,
    pub(super) operations: &'a [(String, ConfigOperation)],
}

impl<'a> Change<'a> {
    fn operation(self, name: &str) -> Option<&'a ConfigOperation> {
        self.operations.iter().find(|(changed, _)| changed == name).map(|(_, operation)| operation)
    }

    fn is_of_topic(self) -> bool {
        matches!(self.resource, ConfigResource::Topic(_))
    }

    pub(super) fn may_delete(self) -> bool {
        match self.resource {
            ConfigResource::Topic(_) => SETTINGS.iter().any(|name| self.operation(name).is_some()),
            ConfigResource::Broker(_) | ConfigResource::AllBrokers => {
                let mut synonyms = SETTINGS.into_iter().flat_map(topic_synonyms);
                synonyms.any(|synonym| self.operation(synonym.name).is_some())
            }
            ConfigResource::BrokerLoggers(_)
            | ConfigResource::Group(_)
            | ConfigResource::ClientMetrics(_) => false,
        }
    }

    /// Whether the result depends on the settings of the brokers. The description of a topic does not show
    /// them all: as in Kafka, it leaves out `log.retention.hours`.
    pub(super) fn needs_defaults(self) -> bool {
        let falls_back = |name: &&str| {
            self.operation(name) == Some(&ConfigOperation::Delete) && !topic_synonyms(name).is_empty()
        };
        !self.is_of_topic() || SETTINGS.iter().any(falls_back)
    }

    /// The defaults of a broker after the change, from all its settings before it.
    pub(super) fn defaults(self, id: BrokerId, broker: &[ConfigEntry]) -> Defaults {
        let default_of = |name: &'static str| {
            let value = topic_synonyms(name).iter().find_map(|synonym| {
                let text = self.broker_value(id, find(broker, synonym.name)?)?;
                let scaled = text.trim().parse::<i64>().map(|number| number.saturating_mul(synonym.factor));
                Some(scaled.map_or(text, |number| number.to_string()))
            });
            Some((name, value?))
        };
        SETTINGS.into_iter().filter_map(default_of).collect()
    }

    pub(super) fn has_grace(self) -> bool {
        !self.is_of_topic() && self.operation(GRACE).is_some()
    }

    /// The longest `klamm.trash.retention.ms` of the brokers after the change.
    pub(super) fn grace_ms(self, brokers: &[(BrokerId, Vec<ConfigEntry>)]) -> Option<u64> {
        let values = brokers.iter().filter_map(|(id, broker)| self.broker_value(*id, find(broker, GRACE)?));
        values.filter_map(|text| text.trim().parse().ok()).max()
    }

    fn broker_value(self, id: BrokerId, entry: &ConfigEntry) -> Option<String> {
        let changed = match self.resource {
            ConfigResource::Broker(changed) if *changed == id => Some(ConfigSource::DynamicBroker),
            ConfigResource::AllBrokers => Some(ConfigSource::DynamicDefaultBroker),
            _ => None,
        };
        // A change of one broker can make the brokers' own values the cluster's. After any other change the
        // cluster's value holds.
        let is_of_one = matches!(self.resource, ConfigResource::Broker(_));
        let counts = |name: &str| name == entry.name || (name == CLUSTER_DEFAULT && !is_of_one);
        let in_source = |source| match self.operation(&entry.name).filter(|_| changed == Some(source)) {
            Some(operation) => apply(operation, entry.value.as_deref()),
            None => {
                let mut given = entry.synonyms.iter().filter(|synonym| counts(&synonym.name));
                given.find(|synonym| synonym.source == source)?.value.clone()
            }
        };
        let sources = [
            ConfigSource::DynamicBroker,
            ConfigSource::DynamicDefaultBroker,
            ConfigSource::StaticBroker,
            ConfigSource::Default,
        ];
        sources
            .into_iter()
            .filter(|source| is_of_one || *source != ConfigSource::DynamicBroker)
            .find_map(in_source)
    }

    /// The policy of a topic after the change. `brokers` is empty unless the change needs their defaults.
    pub(super) fn policy(self, topic: &[ConfigEntry], brokers: &[(BrokerId, Defaults)]) -> Policy {
        let with = |defaults: &Defaults| {
            Policy::read(|name| {
                let entry = find(topic, name)?;
                let default = || defaults.get(name).cloned();
                match self.operation(name).filter(|_| self.is_of_topic()) {
                    Some(operation) => apply(operation, entry.value.as_deref()).or_else(default),
                    None if self.is_of_topic() || entry.source == ConfigSource::Topic => entry.value.clone(),
                    None => default().or_else(|| entry.value.clone()),
                }
            })
        };
        let policy_of = |(_, defaults): &(BrokerId, Defaults)| with(defaults);
        let combined = if let ConfigResource::Broker(changed) = self.resource {
            // A longer retention on one broker applies only as a dynamic value, and not from its file.
            let is_set = self.operations.iter().all(|(_, operation)| *operation != ConfigOperation::Delete);
            let (dynamic, others): (Vec<_>, Vec<_>) =
                brokers.iter().partition(|(id, _)| is_set && id == changed);
            let shortest = others.into_iter().map(policy_of).reduce(Policy::shortest);
            dynamic.into_iter().map(policy_of).chain(shortest).reduce(Policy::longest)
        } else {
            brokers.iter().map(policy_of).reduce(Policy::longest)
        };
        combined.unwrap_or_else(|| with(&Defaults::new()))
    }
}

fn find<'a>(entries: &'a [ConfigEntry], name: &str) -> Option<&'a ConfigEntry> {
    entries.iter().find(|entry| entry.name == name)
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

/// Returns the value that an operation leaves in its source.
fn apply(operation: &ConfigOperation, current: Option<&str>) -> Option<String> {
    let current = current.unwrap_or_default();
    match operation {
        ConfigOperation::Set(value) => Some(value.clone()),
        ConfigOperation::Delete => None,
        ConfigOperation::Append(added) => Some(format!("{current},{added}")),
        ConfigOperation::Subtract(removed) => {
            let kept = items(current).filter(|item| items(removed).all(|other| other != *item));
            Some(kept.collect::<Vec<_>>().join(","))
        }
    }
}

#[cfg(test)]
mod tests {
    use ConfigOperation::{Append, Delete, Set, Subtract};
    use ConfigSource::{DynamicBroker, DynamicDefaultBroker, StaticBroker, Topic};

    use super::*;
    use crate::admin::ConfigSynonym;

    const HOUR_MS: i64 = 3_600_000;
    const NOW: Timestamp = Timestamp(1_000 * HOUR_MS);

    fn entry(name: &str, values: &[(ConfigSource, &str)]) -> ConfigEntry {
        let synonym = |(source, value): &(ConfigSource, &str)| ConfigSynonym {
            name: name.to_owned(),
            value: Some((*value).to_owned()),
            source: *source,
        };
        let synonyms: Vec<_> = values.iter().map(synonym).collect();
        ConfigEntry {
            name: name.to_owned(),
            value: synonyms.first().and_then(|first| first.value.clone()),
            source: synonyms.first().map_or(ConfigSource::Default, |first| first.source),
            is_read_only: false,
            is_sensitive: false,
            synonyms,
        }
    }

    /// A topic that keeps everything, and has these settings of its own.
    fn topic(own: &[(&str, &str)]) -> Vec<ConfigEntry> {
        let own = own.iter().map(|(name, value)| entry(name, &[(Topic, value)]));
        let inherited = SETTINGS.into_iter().zip(["delete", "-1", "-1", "false"]);
        own.chain(inherited.map(|(name, value)| entry(name, &[(StaticBroker, value)]))).collect()
    }

    fn broker(hours: &str, dynamic_ms: &[(ConfigSource, &str)]) -> Vec<ConfigEntry> {
        vec![entry("log.retention.hours", &[(StaticBroker, hours)]), entry("log.retention.ms", dynamic_ms)]
    }

    fn causes(
        resource: &ConfigResource,
        (name, operation): (&str, ConfigOperation),
        topic: &[ConfigEntry],
        brokers: &[Vec<ConfigEntry>],
    ) -> Vec<Cause> {
        let change = Change { resource, operations: &[(name.to_owned(), operation)] };
        assert!(change.may_delete());
        assert_eq!(change.needs_defaults(), !brokers.is_empty());
        let defaults = (1..).map(BrokerId).zip(brokers).map(|(id, broker)| (id, change.defaults(id, broker)));
        Policy::current(topic).causes(change.policy(topic, &defaults.collect::<Vec<_>>()), NOW)
    }

    fn older_than(hours: i64) -> Vec<Cause> {
        vec![Cause::TooOld(NOW.plus_millis(FIRST_PASS_MS - hours * HOUR_MS))]
    }

    fn set(value: &str) -> ConfigOperation {
        Set(value.to_owned())
    }

    #[test]
    fn only_a_change_that_keeps_less_has_a_cause() {
        let compacted = [(CLEANUP_POLICY, "compact"), (RETENTION_MS, "3600000")];
        for (own, change, expected) in [
            (&[][..], (RETENTION_MS, set("3600000")), older_than(1)),
            (&[], (RETENTION_MS, set("9223372036854775807")), vec![Cause::TooOld(Timestamp(0))]),
            (&[], (RETENTION_MS, set("soon")), vec![]),
            (&[(RETENTION_MS, "5")], (RETENTION_MS, set("6")), vec![]),
            (&[(RETENTION_MS, "5")], (RETENTION_MS, set("-1")), vec![]),
            (&[], (RETENTION_BYTES, set("0")), vec![Cause::TooLarge(0)]),
            (&[], (CLEANUP_POLICY, Append("compact".to_owned())), vec![Cause::Compacted]),
            (&compacted, (RETENTION_MS, set("1")), vec![]),
            (&compacted, (CLEANUP_POLICY, set("compact, delete")), older_than(1)),
            (&compacted, (CLEANUP_POLICY, Subtract("compact".to_owned())), vec![]),
            (&[(REMOTE_STORAGE, "true")], (REMOTE_STORAGE, Delete), vec![Cause::TieringOff]),
            (&[(REMOTE_STORAGE, "true")], (REMOTE_STORAGE, set("True")), vec![]),
        ] {
            let resource = ConfigResource::Topic("t".to_owned());
            assert_eq!(causes(&resource, change.clone(), &topic(own), &[]), expected, "{own:?}, {change:?}");
        }
    }

    #[test]
    fn an_unset_falls_back_to_the_clusters_default() {
        let resource = ConfigResource::Topic("t".to_owned());
        let unset =
            |brokers| causes(&resource, (RETENTION_MS, Delete), &topic(&[(RETENTION_MS, "-1")]), brokers);
        let limited = [broker("2", &[]), broker("2", &[(DynamicBroker, "-1")])];
        assert_eq!(unset(&limited), older_than(2));
        let mut differing = [broker("-1", &[(StaticBroker, "7200000")])];
        differing[0][1].synonyms[0].name = CLUSTER_DEFAULT.to_owned();
        assert_eq!(unset(&differing), older_than(2));
    }

    #[test]
    fn a_default_of_brokers_reaches_the_topics_without_their_own_value() {
        let all = ConfigResource::AllBrokers;
        let lowered = || ("log.retention.ms", set("3600000"));
        let brokers = [broker("-1", &[]), broker("-1", &[])];
        assert_eq!(causes(&all, lowered(), &topic(&[]), &brokers), older_than(1));
        assert_eq!(causes(&all, lowered(), &topic(&[(RETENTION_MS, "-1")]), &brokers), []);
        let one = ConfigResource::Broker(BrokerId(1));
        assert_eq!(causes(&one, lowered(), &topic(&[]), &brokers), []);
        assert_eq!(causes(&one, lowered(), &topic(&[]), &brokers[..1]), older_than(1));
        let extended = [broker("-1", &[(DynamicBroker, "-1")]), broker("2", &[])];
        assert_eq!(causes(&one, ("log.retention.ms", Delete), &topic(&[]), &extended), older_than(2));
        let unapplied = [extended[0].clone(), broker("-1", &[]), broker("2", &[])];
        assert_eq!(causes(&one, lowered(), &topic(&[]), &unapplied), older_than(2));
        let overridden = [broker("3", &[(DynamicDefaultBroker, "-1")])];
        assert_eq!(causes(&all, ("log.retention.ms", Delete), &topic(&[]), &overridden), older_than(3));
    }
}

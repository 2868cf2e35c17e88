//! The defaults that decide when data is deleted or lost. Each has one value for the whole cluster
//! (`one-default-holds`), which a dynamic setting for all brokers overrides. A dynamic setting of one broker can
//! only extend retention.
//!
//! The controller stores these values, and those that each broker reports from its file, under
//! [cluster state](ClusterStateKey). So backups have them, and nodes that do not know the keys keep them.
//!
//! Migrated metadata has no values of its own until every broker has reported. The longest reported ones apply then.

use std::collections::BTreeMap;
use std::fmt;

use klamm_types::{BrokerId, mutant};

use crate::{BrokerFile, ClusterStateKey, ConfigResource, MetadataImage, MinIsr};

const RESTORED: &str = "restored";
const DAY_MS: i64 = 86_400_000;

const RETENTION_MS: &str = "log.retention.ms";
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
const OFFSETS_RETENTION_MINUTES: &str = "offsets.retention.minutes";
const PRODUCER_EXPIRATION_MS: &str = "producer.id.expiration.ms";
const TRANSACTIONAL_ID_EXPIRATION_MS: &str = "transactional.id.expiration.ms";
const TRASH_RETENTION_MS: &str = "klamm.trash.retention.ms";
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// In the stored form, the key of the list of settings that no one has written.
const UNSET: &str = "unset";
/// The number for [`MinIsr::Unset`].
const UNSET_MINIMUM: i64 = 0;

/// The bits of a cleanup policy.
const POLICIES: [(&str, i64); 2] = [("compact", 1), ("delete", 2)];

/// How the values of a setting are compared.
#[derive(Clone, Copy)]
enum Kind {
    /// A greater value keeps more, and a negative one keeps everything.
    Limit,
    /// Like `Limit`, but -2 means the topic's whole retention, which no local limit exceeds.
    LocalLimit,
    /// A greater value is safer, and [`UNSET_MINIMUM`] lies between 1 and 2.
    Minimum,
    /// A kind of cleanup happens only if both values name it.
    Policy,
    /// Something is allowed only if both values are true.
    Permission,
}

/// The name, the kind and the built-in value of each setting.
const SETTINGS: [(&str, Kind, i64); 14] = [
    (RETENTION_MS, Kind::Limit, 7 * DAY_MS),
    ("log.retention.bytes", Kind::Limit, -1),
    ("log.cleanup.policy", Kind::Policy, 2),
    ("log.local.retention.ms", Kind::LocalLimit, -2),
    ("log.local.retention.bytes", Kind::LocalLimit, -2),
    ("log.cleaner.delete.retention.ms", Kind::Limit, DAY_MS),
    ("log.cleaner.min.compaction.lag.ms", Kind::Limit, 0),
    ("log.cleaner.max.compaction.lag.ms", Kind::Limit, i64::MAX),
    (OFFSETS_RETENTION_MINUTES, Kind::Limit, 10_080),
    (TRANSACTIONAL_ID_EXPIRATION_MS, Kind::Limit, 7 * DAY_MS),
    (PRODUCER_EXPIRATION_MS, Kind::Limit, DAY_MS),
    (TRASH_RETENTION_MS, Kind::Limit, DAY_MS),
    (MIN_INSYNC_REPLICAS, Kind::Minimum, UNSET_MINIMUM),
    (UNCLEAN_ELECTION, Kind::Permission, 0),
];

impl Kind {
    fn parse(self, text: &str) -> Option<i64> {
        match self {
            Self::Limit => text.trim().parse().ok().map(|value: i64| value.max(-1)),
            Self::LocalLimit => text.trim().parse().ok().filter(|value| *value >= -2),
            Self::Minimum => text.trim().parse().ok().filter(|value| *value >= 1),
            Self::Permission => Some(text.trim().eq_ignore_ascii_case("true").into()),
            Self::Policy => {
                let mut parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
                parts
                    .try_fold(0, |bits, part| Some(bits | POLICIES.iter().find(|(name, _)| *name == part)?.1))
            }
        }
    }

    fn text(self, value: i64) -> String {
        match self {
            Self::Minimum if value == UNSET_MINIMUM => "2".to_owned(),
            Self::Limit | Self::LocalLimit | Self::Minimum => value.to_string(),
            Self::Permission => (value != 0).to_string(),
            Self::Policy => {
                let named = POLICIES.iter().filter(|(_, bit)| value & bit != 0);
                named.map(|(name, _)| *name).collect::<Vec<_>>().join(",")
            }
        }
    }

    /// The value that deletes only what both values delete.
    fn longest(self, one: i64, other: i64) -> i64 {
        match self {
            Self::Policy | Self::Permission => one & other,
            Self::Limit | Self::LocalLimit if one < 0 || other < 0 => one.min(other),
            Self::Minimum if one.max(other) == 1 => one.min(other),
            Self::Limit | Self::LocalLimit | Self::Minimum => one.max(other),
        }
    }
}

/// Values of the settings that delete. A setting without a value does not count in a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DeletionDefaults([Option<i64>; SETTINGS.len()]);

/// The names in the list of unset settings of a stored text, if it has that list.
pub(super) fn unset_names(text: &str) -> Option<Vec<&str>> {
    Some(stored_value(text, UNSET)?.split(',').collect())
}

fn stored_value<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.rsplit(';').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

impl DeletionDefaults {
    /// The values of a broker whose file sets none.
    pub const BUILT_IN: Self = {
        let mut values = [None; SETTINGS.len()];
        let mut index = 0;
        while index < SETTINGS.len() {
            values[index] = Some(SETTINGS[index].2);
            index += 1;
        }
        Self(values)
    };

    /// Only the values that `given` returns for the settings of a broker's file.
    pub(super) fn written<'a>(given: impl Fn(&str) -> Option<&'a str>) -> Self {
        let in_unit = |name, unit_ms: i64| {
            Kind::Limit.parse(given(name)?).map(|value| value.saturating_mul(unit_ms).max(-1))
        };
        let in_other_unit =
            in_unit("log.retention.minutes", 60_000).or_else(|| in_unit("log.retention.hours", 3_600_000));
        let value = |(name, _, _)| in_other_unit.filter(|_| name == RETENTION_MS);
        Self(SETTINGS.map(value)).overridden(given)
    }

    /// Parses the form that `Display` writes. Unknown settings are left out.
    pub fn parse(text: &str) -> Self {
        let values: BTreeMap<_, _> = text.split(';').filter_map(|pair| pair.split_once('=')).collect();
        let names = unset_names(text).unwrap_or_default();
        let unset = Self::BUILT_IN.named(|name| name == MIN_INSYNC_REPLICAS && names.contains(&name));
        unset.or(Self::default().overridden(|name| values.get(name).copied()))
    }

    /// Writes the stored form. A node of 0.6.0 ignores the list of the `unset` settings, and reads such a minimum as 1.
    pub(super) fn write_stored(&self, f: &mut fmt::Formatter<'_>, unset: Option<Self>) -> fmt::Result {
        let values = self.with_unset_minimum_as_one();
        let mut pairs: Vec<_> = values.iter().map(|(name, value)| format!("{name}={value}")).collect();
        if let Some(unset) = unset {
            let names: Vec<_> = unset.iter().map(|(name, _)| name).collect();
            pairs.push(format!("{UNSET}={}", names.join(",")));
        }
        f.write_str(&pairs.join(";"))
    }

    pub(super) fn with_unset_minimum_as_one(self) -> Self {
        let is_unset = self.min_isr() == Some(MinIsr::Unset);
        self.overridden(|name| (is_unset && name == MIN_INSYNC_REPLICAS).then_some("1"))
    }

    /// Replaces the values for which `given` returns a valid one.
    #[must_use]
    pub fn overridden<'a>(mut self, given: impl Fn(&str) -> Option<&'a str>) -> Self {
        for (value, (name, kind, _)) in self.0.iter_mut().zip(SETTINGS) {
            *value = given(name).and_then(|text| kind.parse(text)).or(*value);
        }
        self
    }

    /// The values that delete only what both `self` and `other` delete.
    #[must_use]
    pub fn longest(mut self, other: Self) -> Self {
        for ((value, other), (_, kind, _)) in self.0.iter_mut().zip(other.0).zip(SETTINGS) {
            *value = value.zip(other).map(|(one, other)| kind.longest(one, other)).or(*value).or(other);
        }
        self
    }

    /// For each setting, the value that most of `all` have. A tie goes to the value that keeps more, and
    /// then to one that is not built in.
    pub fn commonest(all: &[Self]) -> Self {
        Self(std::array::from_fn(|index| {
            let (_, kind, built_in) = SETTINGS[index];
            let values = || all.iter().filter_map(|one| one.0[index]);
            values().max_by_key(|value| {
                let equal = values().filter(|other| other == value).count();
                let covered = values().filter(|other| kind.longest(*value, *other) == *value).count();
                (equal, covered, *value != built_in)
            })
        }))
    }

    fn zip_with(self, other: Self, choose: impl Fn(Option<i64>, Option<i64>) -> Option<i64>) -> Self {
        Self(std::array::from_fn(|index| choose(self.0[index], other.0[index])))
    }

    /// Only the values that `other` has too.
    #[must_use]
    pub fn shared_with(self, other: Self) -> Self {
        self.zip_with(other, |own, other| own.filter(|_| own == other))
    }

    /// Only the values that `other` does not have.
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        self.zip_with(other, |own, other| own.filter(|_| own != other))
    }

    /// Takes the missing values from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        self.zip_with(other, Option::or)
    }

    /// Only the values that keep something which `other` deletes.
    #[must_use]
    pub fn beyond(self, other: Self) -> Self {
        self.only_those_of(self.longest(other).without(other))
    }

    /// Only the values that keep everything which `other` keeps.
    #[must_use]
    pub fn at_least(self, other: Self) -> Self {
        self.shared_with(self.longest(other))
    }

    /// For each setting, the value that keeps less; none if each keeps something that the other deletes.
    #[must_use]
    pub fn shortest(self, other: Self) -> Self {
        self.only_those_of(other.at_least(self)).or(other.only_those_of(self.at_least(other)))
    }

    /// Only the settings that have a value in `other`.
    #[must_use]
    pub fn only_those_of(self, other: Self) -> Self {
        self.zip_with(other, |own, other| other.and(own))
    }

    /// Only the settings that decide how long something is kept.
    #[must_use]
    pub fn of_retention(self) -> Self {
        self.named(|name| name != MIN_INSYNC_REPLICAS && name != UNCLEAN_ELECTION)
    }

    /// Only the settings whose names are `wanted`.
    pub(super) fn named(self, wanted: impl Fn(&'static str) -> bool) -> Self {
        Self(std::array::from_fn(|index| self.0[index].filter(|_| wanted(SETTINGS[index].0))))
    }

    /// Only the values that someone must have written, at any feature level.
    #[must_use]
    pub fn without_built_in(self) -> Self {
        self.without(Self::BUILT_IN).without(Self::BUILT_IN.with_unset_minimum_as_one())
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The settings that have a value, as a broker's file would have them. An unset minimum is given as 2.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, String)> + use<> {
        self.0
            .into_iter()
            .zip(SETTINGS)
            .filter_map(|(value, (name, kind, _))| Some((name, kind.text(value?))))
    }

    /// The value of the setting `name`, if it has one.
    pub fn get(&self, name: &str) -> Option<String> {
        let (value, (_, kind, _)) = self.0.into_iter().zip(SETTINGS).find(|(_, row)| row.0 == name)?;
        Some(kind.text(value?))
    }

    fn number(&self, name: &str) -> Option<i64> {
        self.0.into_iter().zip(SETTINGS).find(|(_, row)| row.0 == name)?.0
    }

    pub fn min_isr(&self) -> Option<MinIsr> {
        match self.number(MIN_INSYNC_REPLICAS)? {
            UNSET_MINIMUM => Some(MinIsr::Unset),
            minimum => minimum.try_into().ok().map(MinIsr::Set),
        }
    }

    pub fn unclean_leader_election(&self) -> Option<bool> {
        self.number(UNCLEAN_ELECTION).map(|value| value != 0)
    }

    pub fn producer_id_expiration_ms(&self) -> Option<i64> {
        self.number(PRODUCER_EXPIRATION_MS)
    }
}

impl fmt::Display for DeletionDefaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_unset = self.min_isr() == Some(MinIsr::Unset);
        self.write_stored(f, is_unset.then(|| self.named(|name| name == MIN_INSYNC_REPLICAS)))
    }
}

/// The origin of reported defaults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DefaultsOwner {
    Broker(BrokerId),
    /// The cluster from whose backup this one was restored. Beside the cluster's own values, these only say
    /// which of them come from the backup.
    Restored,
}

impl DefaultsOwner {
    /// Returns `None` for the other settings of [`ConfigResource::Planner`].
    pub fn parse(key: &str) -> Option<Self> {
        match ClusterStateKey::Defaults.name_in(key)? {
            RESTORED => Some(Self::Restored),
            id => id.parse().ok().map(|id| Self::Broker(BrokerId(id))),
        }
    }

    pub(crate) fn key(self) -> String {
        match self {
            Self::Broker(id) => ClusterStateKey::Defaults.with(id),
            Self::Restored => ClusterStateKey::Defaults.with(RESTORED),
        }
    }
}

/// What the nodes' files say about `unclean.leader.election.enable`, if one of them has `true`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UncleanDefault {
    /// The active controller and all reported defaults have `true`.
    Allowed,
    DeniedByController,
    /// The active controller has `true`, and some reported defaults do not.
    DeniedByBrokers,
}

impl UncleanDefault {
    /// The stored form.
    pub fn text(self) -> &'static str {
        match self {
            Self::Allowed => "allowed",
            Self::DeniedByController => "denied-by-controller",
            Self::DeniedByBrokers => "denied-by-brokers",
        }
    }
}

impl MetadataImage {
    /// The values in the file of each owner.
    pub fn reported_defaults(&self) -> impl Iterator<Item = (DefaultsOwner, DeletionDefaults)> {
        let own = self.configs.of_planner(ClusterStateKey::Defaults.text());
        own.filter_map(|(key, value)| Some((DefaultsOwner::parse(key)?, DeletionDefaults::parse(value))))
    }

    /// The cluster's own values, without dynamic settings.
    pub fn stored_defaults(&self) -> Option<DeletionDefaults> {
        self.stored_defaults_text().map(DeletionDefaults::parse)
    }

    /// One of the [stored values](Self::stored_defaults). This is fast enough to call for each partition.
    pub fn stored_default(&self, name: &str) -> Option<&str> {
        stored_value(self.stored_defaults_text()?, name)
    }

    /// The stored `min.insync.replicas`, as fast as [`stored_default`](Self::stored_default).
    pub fn stored_min_isr(&self) -> Option<MinIsr> {
        match self.stored_default(UNSET) {
            Some(MIN_INSYNC_REPLICAS) => Some(MinIsr::Unset),
            _ => self.stored_default(MIN_INSYNC_REPLICAS)?.parse().ok().map(MinIsr::Set),
        }
    }

    fn stored_defaults_text(&self) -> Option<&str> {
        self.configs.value(&ConfigResource::Planner, ClusterStateKey::ClusterDefaults.text())
    }

    /// The values among the dynamic settings of `resource`.
    pub fn dynamic_defaults(&self, resource: &ConfigResource) -> DeletionDefaults {
        DeletionDefaults::default().overridden(|name| self.configs.value(resource, name))
    }

    /// Overrides the values of `owner` with its own dynamic settings, which count as lines of its file.
    pub fn with_own_dynamic(&self, owner: DefaultsOwner, values: DeletionDefaults) -> DeletionDefaults {
        match owner {
            DefaultsOwner::Broker(id) => self.dynamic_defaults(&ConfigResource::Broker(id)).or(values),
            DefaultsOwner::Restored => values,
        }
    }

    /// Overrides the values of `owner` with the dynamic settings for all brokers, and then with its own.
    pub fn with_dynamic(&self, owner: DefaultsOwner, values: DeletionDefaults) -> DeletionDefaults {
        self.with_own_dynamic(owner, self.dynamic_defaults(&ConfigResource::BrokerDefault).or(values))
    }

    /// Extends the retention in `values` to the dynamic settings of each broker. That broker displays them,
    /// and its replicas follow the log start offsets of other leaders, so no broker may delete earlier.
    fn extended_by_brokers(&self, values: DeletionDefaults) -> DeletionDefaults {
        // A removed broker counts until the controller has taken over its values and dropped its report.
        let reports = self.configs.of_planner(ClusterStateKey::Defaults.text());
        let resources = reports.filter_map(|(key, _)| match DefaultsOwner::parse(key)? {
            DefaultsOwner::Broker(id) => Some(ConfigResource::Broker(id)),
            DefaultsOwner::Restored => None,
        });
        let configured = resources.filter(|resource| self.configs.resource(resource).is_some());
        configured
            .fold(values, |values, resource| values.longest(self.dynamic_defaults(&resource).of_retention()))
    }

    /// The values that would hold without the dynamic settings for all brokers.
    pub fn static_defaults(&self) -> DeletionDefaults {
        self.stored_defaults().map(|stored| self.extended_by_brokers(stored)).unwrap_or_else(|| {
            let all = self.reported_defaults().map(|(owner, values)| self.with_own_dynamic(owner, values));
            all.fold(DeletionDefaults::default(), DeletionDefaults::longest)
        })
    }

    /// The values that hold in the cluster. A setting has none until a broker has reported its file or a
    /// dynamic setting gives one.
    pub fn cluster_defaults(&self) -> DeletionDefaults {
        let dynamic = self.dynamic_defaults(&ConfigResource::BrokerDefault);
        if let Some(stored) = self.stored_defaults() {
            return self.extended_by_brokers(dynamic.or(stored));
        }
        let all = self.reported_defaults().map(|(owner, values)| self.with_dynamic(owner, values));
        let longest = all.reduce(DeletionDefaults::longest).unwrap_or(dynamic);
        let is_denied = self.unclean_default() == Some(UncleanDefault::DeniedByController)
            && dynamic.unclean_leader_election().is_none();
        longest.overridden(|name| (is_denied && name == UNCLEAN_ELECTION).then_some("false"))
    }

    /// The values that hold only because a dynamic setting of one broker extends the stored retention.
    pub fn extended_defaults(&self) -> DeletionDefaults {
        let Some(stored) = self.stored_defaults() else { return DeletionDefaults::default() };
        self.cluster_defaults().without(self.dynamic_defaults(&ConfigResource::BrokerDefault).or(stored))
    }

    /// The values that `broker` applies. If this image lacks its `file`, the cluster may be about to adopt
    /// that. The broker then deletes only what both would delete.
    pub fn defaults_for(&self, broker: BrokerId, file: BrokerFile) -> DeletionDefaults {
        let own = self.with_dynamic(DefaultsOwner::Broker(broker), self.interpret(file).values);
        if mutant!("own-retention-deletes") {
            return own;
        }
        match self.has_file(broker, file) {
            true => self.cluster_defaults().or(own),
            false => self.cluster_defaults().longest(own),
        }
    }

    /// The cluster's `offsets.retention.minutes` in milliseconds, for a broker whose file has `own_ms`.
    pub fn offsets_retention_ms(&self, own_ms: i64) -> i64 {
        self.expiration_ms(OFFSETS_RETENTION_MINUTES, 60_000, own_ms)
    }

    /// The cluster's `transactional.id.expiration.ms`, for a broker whose file has `own_ms`.
    pub fn transactional_id_expiration_ms(&self, own_ms: i64) -> i64 {
        self.expiration_ms(TRANSACTIONAL_ID_EXPIRATION_MS, 1, own_ms)
    }

    fn expiration_ms(&self, name: &str, unit_ms: i64, own_ms: i64) -> i64 {
        let of_cluster =
            self.cluster_defaults().number(name).map_or(own_ms, |value| value.saturating_mul(unit_ms));
        if self.stored_defaults_text().is_some() { of_cluster } else { of_cluster.max(own_ms) }
    }

    /// The lowest `min.insync.replicas` in a broker's file, if that is below the controller's. Until the cluster stores
    /// a default, a leader may apply it, and commit records without replicas that the controller would keep eligible.
    pub fn lowest_min_isr(&self) -> Option<u16> {
        self.configs.value(&ConfigResource::Planner, ClusterStateKey::LowestMinIsr.text())?.parse().ok()
    }

    /// What the nodes' files say about unclean elections; `None` if none allows them. The controller stores
    /// this, so that brokers can show it and an election need not compare all files.
    pub fn unclean_default(&self) -> Option<UncleanDefault> {
        let stored = self.configs.value(&ConfigResource::Planner, ClusterStateKey::UncleanDefault.text())?;
        let all =
            [UncleanDefault::Allowed, UncleanDefault::DeniedByController, UncleanDefault::DeniedByBrokers];
        all.into_iter().find(|one| one.text() == stored)
    }

    /// The cluster's `klamm.trash.retention.ms`.
    pub fn trash_retention_ms(&self) -> i64 {
        self.cluster_defaults().number(TRASH_RETENTION_MS).unwrap_or(DAY_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(settings: &[(&str, &'static str)]) -> DeletionDefaults {
        BrokerFile::new(|name| settings.iter().find(|pair| pair.0 == name).map(|pair| pair.1)).values
    }

    #[test]
    fn the_longest_value_deletes_only_what_both_delete() {
        for (name, one, other, longest) in [
            (RETENTION_MS, "5", "7", "7"),
            (RETENTION_MS, "-1", "7", "-1"),
            ("log.retention.bytes", "-5", "7", "-1"),
            ("log.local.retention.ms", "-2", "7", "-2"),
            ("log.local.retention.ms", "-2", "-1", "-2"),
            ("log.cleanup.policy", "compact", "delete", ""),
            ("log.cleanup.policy", "delete, compact", "compact", "compact"),
            (TRASH_RETENTION_MS, "0", "1", "1"),
            (UNCLEAN_ELECTION, "TRUE", "false", "false"),
            (UNCLEAN_ELECTION, "TRUE", "true", "true"),
        ] {
            let [one, other] = [one, other].map(|value| file(&[(name, value)]));
            assert_eq!(one.longest(other), other.longest(one));
            assert_eq!(one.longest(other).get(name).as_deref(), Some(longest), "{name}");
            assert_eq!(DeletionDefaults::parse(&one.longest(other).to_string()), one.longest(other));
        }
    }

    #[test]
    fn the_commonest_value_is_one_that_a_file_has() {
        for (name, values, commonest) in [
            (RETENTION_MS, &["-1", "5", "5"][..], "5"),
            (RETENTION_MS, &["-1", "5"], "-1"),
            (MIN_INSYNC_REPLICAS, &["2", "1"], "2"),
            (UNCLEAN_ELECTION, &["false", "true"], "false"),
            ("log.cleanup.policy", &["compact", "delete"], "compact"),
        ] {
            let files: Vec<_> = values.iter().map(|value| file(&[(name, *value)])).collect();
            assert_eq!(DeletionDefaults::commonest(&files), file(&[(name, commonest)]));
        }
    }

    #[test]
    fn the_finest_unit_of_retention_counts() {
        let hours = ("log.retention.hours", "-1");
        let minutes = ("log.retention.minutes", "2");
        assert_eq!(file(&[hours]).number(RETENTION_MS), Some(-1));
        assert_eq!(file(&[hours, minutes]).number(RETENTION_MS), Some(120_000));
        assert_eq!(file(&[hours, minutes, (RETENTION_MS, "9")]).number(RETENTION_MS), Some(9));
    }
}

//! Stores the [defaults](DeletionDefaults) in each broker's properties file, such as `log.retention.ms`, and
//! what follows from them for the cluster.

use klamm_metadata::{
    BrokerFile, ClusterStateKey, ConfigResource, DefaultsOwner, DeletionDefaults, MetadataImage,
    MetadataRecord, UncleanDefault,
};
use klamm_types::{BrokerEpoch, BrokerId};

use crate::decision::draft::Draft;
use crate::partitions::settings::UNCLEAN_LEADER_ELECTION_ENABLE;
use crate::{ControlConfig, ControlResult, cluster_defaults, configuration_control};

/// Decisions about the brokers' defaults, on one image.
#[derive(Clone, Copy, Debug)]
pub struct DefaultsControl<'a> {
    image: &'a MetadataImage,
}

impl<'a> DefaultsControl<'a> {
    pub fn new(image: &'a MetadataImage) -> Self {
        Self { image }
    }

    /// Stores the values of a broker's properties file, unless the report is from an earlier registration.
    pub fn report(
        &self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        file: BrokerFile,
        config: &ControlConfig,
    ) -> ControlResult<()> {
        let is_current = self.image.cluster.broker(broker).is_some_and(|known| known.epoch == epoch);
        let is_stored = self.image.has_file(broker, file);
        let mut draft = Draft::new(self.image);
        if is_current && !is_stored && !file.values.is_empty() {
            let record = self.image.interpret(file).record(broker);
            let mut reported = Draft::new(self.image);
            reported.push(record.clone());
            follow_files(&mut draft, reported.image(), config);
            // The file comes last, so the broker repeats its report if the decision is interrupted.
            draft.push(record);
        }
        ControlResult::stepwise(draft.records, ())
    }

    /// Follows all other changes, such as an upgrade, the first topic or the removal of a broker.
    pub fn reconcile(&self, config: &ControlConfig) -> ControlResult<()> {
        let mut draft = Draft::new(self.image);
        follow_files(&mut draft, self.image, config);
        forget_removed(&mut draft);
        ControlResult::stepwise(draft.records, ())
    }

    /// Carries the values of this image, a backup, into the `draft` of a restored cluster.
    pub(crate) fn restore(&self, draft: &mut Draft) {
        keep_extension(draft, self.image.extended_defaults());
        let values = match draft.image().stored_defaults() {
            Some(stored) => Some(stored.of_retention()),
            None => self.image.reported_defaults().next().map(|_| self.image.cluster_defaults()),
        };
        values.into_iter().for_each(|values| draft.push(values.record(DefaultsOwner::Restored)));
    }
}

/// Makes the `extended` retention the cluster's own, before the dynamic setting of one broker ceases to count.
fn keep_extension(draft: &mut Draft, extended: DeletionDefaults) {
    let Some(stored) = draft.image().stored_defaults().filter(|_| !extended.is_empty()) else { return };
    let overridden = extended.only_those_of(draft.image().dynamic_defaults(&ConfigResource::BrokerDefault));
    set_for_all_brokers(draft, overridden);
    draft.push(MetadataRecord::ConfigChanged {
        resource: ConfigResource::Planner,
        key: ClusterStateKey::ClusterDefaults.text().to_owned(),
        value: Some(stored.longest(extended).to_string()),
    });
}

/// Stores the cluster's values for the files in `image`, and where the controller's `config` differs from them.
fn follow_files(draft: &mut Draft, image: &MetadataImage, config: &ControlConfig) {
    let mut values = cluster_defaults::after_step(draft.image(), image, config);
    if !values.is_empty() && image.stored_defaults().is_none() {
        keep_dynamic_values(draft, image);
    }
    let differences = [
        (ClusterStateKey::LowestMinIsr, lowest_min_isr(image, config).map(|lowest| lowest.to_string())),
        (
            ClusterStateKey::UncleanDefault,
            unclean_default(image, config).map(|unclean| unclean.text().to_owned()),
        ),
    ];
    values.extend(differences.map(|(key, value)| (key.text().to_owned(), value)));
    configuration_control::apply(draft, &ConfigResource::Planner, values, config);
}

/// Until the cluster stores its values, a dynamic setting of one broker can outlast that for all brokers. The
/// latter takes such a value over, so that the migration deletes nothing. Elections never followed one broker.
fn keep_dynamic_values(draft: &mut Draft, image: &MetadataImage) {
    let dynamic = image.dynamic_defaults(&ConfigResource::BrokerDefault);
    set_for_all_brokers(draft, image.cluster_defaults().only_those_of(dynamic).without(dynamic));
}

fn set_for_all_brokers(draft: &mut Draft, values: DeletionDefaults) {
    for (name, value) in values.iter().filter(|(name, _)| *name != UNCLEAN_LEADER_ELECTION_ENABLE) {
        let resource = ConfigResource::BrokerDefault;
        draft.push(MetadataRecord::ConfigChanged { resource, key: name.to_owned(), value: Some(value) });
    }
}

/// Drops the files of removed brokers, and the values of a restored backup that were replaced. Until the cluster
/// stores its values, each value stays until the registered brokers keep as much without it.
fn forget_removed(draft: &mut Draft) {
    let image = draft.image().clone();
    let is_registered =
        |owner| matches!(owner, DefaultsOwner::Broker(id) if image.cluster.broker(id).is_some());
    let (present, gone): (Vec<_>, Vec<_>) =
        image.reported_defaults().partition(|(owner, _)| is_registered(*owner));
    let present = present.into_iter().map(|(owner, values)| image.with_dynamic(owner, values));
    let kept = present.fold(DeletionDefaults::default(), DeletionDefaults::longest);
    let mut forgotten = Draft::new(&image);
    for (owner, values) in gone {
        let left = match image.stored_defaults() {
            Some(stored) if owner == DefaultsOwner::Restored => values.of_retention().shared_with(stored),
            Some(_) => DeletionDefaults::default(),
            None => values.only_those_of(image.with_dynamic(owner, values).beyond(kept)),
        };
        if left != values {
            forgotten.push(left.record(owner));
        }
    }
    keep_extension(draft, image.extended_defaults().without(forgotten.image().extended_defaults()));
    forgotten.records.into_iter().for_each(|record| draft.push(record));
}

fn lowest_min_isr(image: &MetadataImage, config: &ControlConfig) -> Option<u16> {
    let of_brokers = image.cluster.brokers().filter_map(|broker| {
        let minimum = image.reported_file(broker.id)?.values.min_isr()?;
        u16::try_from(minimum.for_factor(1)).ok()
    });
    let of_controller = config.min_insync_replicas?;
    of_brokers.min().filter(|lowest| *lowest < of_controller)
}

fn unclean_default(image: &MetadataImage, config: &ControlConfig) -> Option<UncleanDefault> {
    let mut reported = image.reported_defaults().filter_map(|(_, values)| values.unclean_leader_election());
    match config.unclean_leader_election_enable {
        true if reported.all(|allows| allows) => Some(UncleanDefault::Allowed),
        true => Some(UncleanDefault::DeniedByBrokers),
        false => reported.any(|allows| allows).then_some(UncleanDefault::DeniedByController),
    }
}

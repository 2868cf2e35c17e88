//! Stores the [defaults](DeletionDefaults) in each broker's properties file that decide when data is deleted,
//! such as `log.retention.ms`. The values that keep the most hold for the whole cluster. Those of a removed
//! broker or of a restored backup are dropped once they make no difference.

use klamm_metadata::{
    ConfigResource, DefaultsOwner, DeletionDefaults, MetadataImage, MetadataRecord, PlannerKey,
    UncleanDefault,
};
use klamm_types::{BrokerEpoch, BrokerId};

use crate::decision::draft::Draft;
use crate::{ControlConfig, ControlResult, configuration_control, goals};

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
    pub fn report(&self, broker: BrokerId, epoch: BrokerEpoch, file: DeletionDefaults) -> ControlResult<()> {
        let is_current = self.image.cluster.broker(broker).is_some_and(|known| known.epoch == epoch);
        let is_stored = self.image.stored_defaults_of(broker).map(DeletionDefaults::parse) == Some(file);
        let is_new = is_current && !is_stored && !file.is_empty() && goals::is_available(self.image);
        ControlResult::stepwise(
            Vec::from_iter(is_new.then(|| file.record(DefaultsOwner::Broker(broker)))),
            (),
        )
    }

    /// Removes each value of a removed broker or of a restored backup, if the registered brokers keep as much
    /// data without it. So neither the removal of a broker nor a restore shortens a retention.
    pub fn release_matched(&self) -> ControlResult<()> {
        let image = self.image;
        let is_registered =
            |owner| matches!(owner, DefaultsOwner::Broker(id) if image.cluster.broker(id).is_some());
        let (present, gone): (Vec<_>, Vec<_>) =
            image.stored_defaults().partition(|(owner, _)| is_registered(*owner));
        let present = present.into_iter().map(|(owner, values)| image.with_dynamic(owner, values));
        let kept = present.fold(DeletionDefaults::default(), DeletionDefaults::longest);
        let changed = |(owner, values): (DefaultsOwner, DeletionDefaults)| -> Option<MetadataRecord> {
            let left = values.only_those_of(image.with_dynamic(owner, values).beyond(kept));
            (left != values).then(|| left.record(owner))
        };
        ControlResult::stepwise(gone.into_iter().filter_map(changed).collect(), ())
    }

    /// Stores what the brokers' properties files say about `min.insync.replicas` and unclean elections, so
    /// that elections follow them where they differ from the controller's `config`.
    pub fn follow_files(&self, config: &ControlConfig) -> ControlResult<()> {
        let image = self.image;
        let lowest = self.lowest_min_isr(config);
        let unclean = self.unclean_default(config);
        let mut draft = Draft::new(image);
        if (lowest, unclean) != (image.lowest_min_isr(), image.unclean_default())
            && goals::is_available(image)
        {
            let values = [
                (PlannerKey::LowestMinIsr.text().to_owned(), lowest.map(|lowest| lowest.to_string())),
                (
                    PlannerKey::UncleanDefault.text().to_owned(),
                    unclean.map(|unclean| unclean.text().to_owned()),
                ),
            ];
            configuration_control::apply(&mut draft, &ConfigResource::Planner, values.into(), config);
        }
        ControlResult::stepwise(draft.records, ())
    }

    fn lowest_min_isr(&self, config: &ControlConfig) -> Option<u16> {
        let of_brokers = self.image.cluster.brokers().filter_map(|broker| {
            DeletionDefaults::parse(self.image.stored_defaults_of(broker.id)?).min_insync_replicas()
        });
        of_brokers.min().filter(|lowest| *lowest < config.min_insync_replicas)
    }

    fn unclean_default(&self, config: &ControlConfig) -> Option<UncleanDefault> {
        let mut stored =
            self.image.stored_defaults().filter_map(|(_, values)| values.unclean_leader_election());
        match config.unclean_leader_election_enable {
            true if stored.all(|allows| allows) => Some(UncleanDefault::Allowed),
            true => Some(UncleanDefault::DeniedByBrokers),
            false => stored.any(|allows| allows).then_some(UncleanDefault::DeniedByController),
        }
    }

    /// Returns the record that carries the values of this image, a backup, into a restored cluster. The new
    /// brokers may have the ids of the lost ones, so the values get an owner of their own.
    pub(crate) fn restored(&self) -> Option<MetadataRecord> {
        self.image.stored_defaults().next()?;
        Some(self.image.cluster_defaults().record(DefaultsOwner::Restored))
    }
}

//! The metadata of one history: a real image, and the real controller's decisions about deletions and restores.
//! Every record is committed and applied everywhere at once.

use std::collections::BTreeSet;

use klamm_control::{
    AlterResource, ConfigOperation, ConfigurationControl, ControlConfig, ControlResult, DefaultsControl,
    FeatureControl, ReplicationControl, RestoreControl,
};
use klamm_metadata::{
    BrokerFile, BrokerRegistration, ConfigResource, DirectoryId, IncarnationId, MetadataDelta, MetadataImage,
    MetadataProvenance, MetadataRecord, PartitionRegistration,
};
use klamm_types::{
    BrokerEpoch, BrokerId, Offset, PartitionId, ProducerId, QuorumId, TierPointer, TopicId, TopicName,
};

use crate::chance::Chance;
use crate::quorum::{AnySetting, TOPIC};

pub(super) const PARTITION: PartitionId = PartitionId(0);
/// The names of topics that an undelete has put aside begin with this. No client uses them.
pub(super) const ASIDE_PREFIX: &str = "aside-";

#[derive(Clone)]
pub(crate) struct Metadata {
    pub(crate) image: MetadataImage,
    config: ControlConfig,
}

pub(super) fn topic_name() -> TopicName {
    TopicName::new(TOPIC).expect("a legal name")
}

fn random_id(chance: &mut Chance) -> [u8; 16] {
    (u128::from(chance.bits()) << 64 | u128::from(chance.bits())).to_be_bytes()
}

impl Metadata {
    pub(crate) fn found(chance: &mut Chance) -> Self {
        let mut metadata = Self { image: MetadataImage::empty(), config: ControlConfig::default() };
        let quorum = QuorumId(random_id(chance));
        metadata.commit(FeatureControl::new(&metadata.image, &metadata.config).bootstrap(quorum));
        metadata
    }

    /// What `klamm quorum recover --from` makes of a backup.
    pub(super) fn recovered(backup: &MetadataImage, chance: &mut Chance) -> Self {
        let control = RestoreControl::new(backup, backup.provenance.last_offset.next());
        Self::continuing(backup, control.recover(chance.source()))
    }

    /// What `klamm restore` makes of a backup.
    pub(super) fn restored(backup: &MetadataImage, chance: &mut Chance) -> Self {
        let control = RestoreControl::new(backup, backup.provenance.last_offset.next());
        let quorum = QuorumId(random_id(chance));
        Self::continuing(backup, control.found_from_backup(quorum, &BTreeSet::new(), chance.source()))
    }

    fn continuing(backup: &MetadataImage, image: MetadataImage) -> Self {
        let provenance =
            MetadataProvenance { last_offset: backup.provenance.last_offset.next(), last_epoch: 1 };
        Self { image: MetadataImage { provenance, ..image }, config: ControlConfig::default() }
    }

    pub(super) fn offset(&self) -> Offset {
        self.image.provenance.last_offset
    }

    pub(super) fn append(&mut self, records: &[MetadataRecord]) {
        let provenance = MetadataProvenance { last_offset: self.offset().next(), last_epoch: 1 };
        let mut delta = MetadataDelta::new(self.image.clone());
        for record in records {
            delta.replay(record).expect("what was decided on an image can be replayed on it");
        }
        self.image = delta.apply(provenance);
    }

    pub(crate) fn commit<T>(&mut self, result: ControlResult<T>) -> T {
        let (entries, response) = result.into_entries();
        for records in entries {
            self.append(&records);
        }
        response
    }

    pub(crate) fn control(&self) -> ReplicationControl<'_> {
        ReplicationControl::new(&self.image, &self.config)
    }

    pub(super) fn start_timeline(&mut self, chance: &mut Chance) {
        let started = RestoreControl::new(&self.image, self.offset().next()).start_timeline(chance.source());
        self.commit(started);
    }

    /// Registers a broker that has started, and stores the defaults of its file.
    pub(crate) fn register(&mut self, id: BrokerId, file: BrokerFile) -> BrokerEpoch {
        let epoch = BrokerEpoch(self.offset().next().0);
        self.append(&[MetadataRecord::BrokerRegistered(BrokerRegistration {
            id,
            epoch,
            incarnation: IncarnationId(i128::from(epoch.0).to_be_bytes()),
            directory: DirectoryId(i128::from(id.0).to_be_bytes()),
            endpoints: Vec::new(),
            rack: None,
            features: self.config.features.clone(),
            fenced: false,
            shutting_down: false,
            cordoned: false,
            heard_in: None,
        })]);
        self.commit(DefaultsControl::new(&self.image).report(id, epoch, file, &self.config));
        epoch
    }

    /// Commits a record that changes nothing of interest, as a broker does before it leaves a mark.
    pub(super) fn advance(&mut self, broker: BrokerId, epoch: BrokerEpoch) {
        let end = ProducerId(self.image.producer_ids.end().0 + 1_000);
        self.append(&[MetadataRecord::ProducerIdsAllocated { broker, epoch, end }]);
    }

    /// The partition keeps this registration, since leaders and in-sync sets are modelled outside the image.
    pub(super) fn create_topic(&mut self, replicas: Vec<BrokerId>, chance: &mut Chance) {
        let id = TopicId(random_id(chance));
        let registration = PartitionRegistration::new(replicas.clone(), replicas);
        self.append(&[
            MetadataRecord::TopicCreated { id, name: topic_name() },
            MetadataRecord::PartitionCreated { topic: id, partition: PARTITION, registration },
        ]);
        self.commit(DefaultsControl::new(&self.image).reconcile(&self.config));
    }

    pub(crate) fn topic(&self) -> Option<TopicId> {
        self.image
            .topics
            .topics()
            .find(|topic| !topic.name.as_str().starts_with(ASIDE_PREFIX))
            .map(|topic| topic.id)
    }

    pub(super) fn pointer(&self) -> Option<TierPointer> {
        self.image.tiers.pointer(self.topic()?, PARTITION).copied()
    }

    /// Sets or unsets settings of the topic.
    pub(crate) fn alter(&mut self, settings: &[(&str, Option<String>)]) {
        let operation = |(key, value): &(&str, Option<String>)| {
            ((*key).to_owned(), value.clone().map_or(ConfigOperation::Delete, ConfigOperation::Set))
        };
        let wanted = AlterResource {
            resource: ConfigResource::Topic(topic_name()),
            operations: settings.iter().map(operation).collect(),
            replace_all: false,
        };
        let result = ConfigurationControl::new(self.control(), &AnySetting).alter_configs(&[wanted]);
        assert_eq!(self.commit(result), [Ok(())], "the controller accepts {settings:?}");
    }
}

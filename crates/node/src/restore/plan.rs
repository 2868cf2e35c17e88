//! Works out what a backup and the objects in the store can bring back. `klamm restore` shows this plan
//! before it changes anything.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_broker::backup::OmittedSecrets;
use klamm_broker::metadata::ImageFile;
use klamm_metadata::{
    ConfigResource, MetadataDelta, MetadataImage, MetadataRecord, ReplayError, TopicImage, is_always_copied,
    is_tiered,
};
use klamm_tier::segment::{PartitionKey, Selection};
use klamm_tier::{Remote, RemoteError, with_retries};
use klamm_types::{BrokerId, PartitionId, TierPointer, Timestamp, TopicId, TopicName};

use super::choice::Choice;
use super::erased;
use super::retention::LiftedLimit;

const PARTITIONS_AT_ONCE: usize = 32;

/// What a plan is made from.
pub(super) struct Backups {
    pub(super) choice: Choice,
    /// The time and the content of the chosen backup.
    pub(super) made_at: Timestamp,
    pub(super) file: ImageFile,
    /// The metadata in the newest backup, if that is another one and can be read.
    pub(super) newest: Option<MetadataImage>,
}

/// The content of a restored cluster.
#[derive(Clone, Debug)]
pub struct RestorePlan {
    pub choice: Choice,
    pub made_at: Timestamp,
    /// The id of the lost cluster.
    pub cluster_id: String,
    /// The brokers that get replicas.
    pub brokers: BTreeSet<BrokerId>,
    /// The partitions of all topics that have records in the store, sorted by name and number.
    pub partitions: Vec<RestoredPartition>,
    /// The other topics, which come back empty.
    pub untiered_topics: Vec<TopicName>,
    /// The topics that get fewer replicas than they had, because the new cluster has too few brokers.
    pub narrowed_topics: Vec<TopicName>,
    pub users: usize,
    pub acls: usize,
    pub omitted_secrets: OmittedSecrets,
    pub lifted_limits: Vec<LiftedLimit>,
    pub(super) image: MetadataImage,
    /// See [`Backups::newest`].
    pub(super) newest: Option<MetadataImage>,
}

/// What has happened to a topic between an older backup and the newest. The numbers count offsets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TopicChange {
    /// The records that were deleted since, and come back.
    pub regained: u64,
    /// The records that were deleted since, and whose objects are gone.
    pub erased: u64,
    /// The records that were uploaded since, which the restored cluster lacks.
    pub lost: u64,
    /// Whether a topic of this name was created since, which the restored cluster lacks.
    pub is_created: bool,
    /// Whether a topic of this name was in the trash, and has been undeleted since.
    pub is_undeleted: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoredPartition {
    pub topic: TopicName,
    pub key: PartitionKey,
    /// The partition's tier pointer. The records from its `start` to its `end` come back.
    pub pointer: TierPointer,
    /// How many offsets before that start the backup has, whose objects the cluster has deleted since.
    pub erased: u64,
    /// Why the records cannot be read, if they cannot.
    pub damage: Option<String>,
}

impl RestorePlan {
    pub(super) async fn new(
        backups: Backups,
        new_brokers: &BTreeSet<BrokerId>,
        remote: &Remote,
    ) -> Result<Self, RemoteError> {
        let Backups { choice, made_at, file: ImageFile { cluster_id, image }, newest } = backups;
        // A topic keeps its pointers when tiering is turned off.
        let is_stored = |topic: &TopicImage| {
            let is_on = is_tiered(&image, &topic.name) || is_always_copied(&image, &topic.name);
            image.tiers.of_topic(topic.id).any(|(_, pointer)| is_on || !pointer.is_empty())
        };
        let (tiered, untiered): (Vec<_>, Vec<_>) =
            image.topics.topics_by_name().partition(|topic| is_stored(topic));
        let all =
            tiered.iter().flat_map(|topic| topic.partitions().map(move |(partition, _)| (topic, partition)));
        let checks = stream::iter(all)
            .map(|(topic, partition)| check((&image, newest.as_ref()), topic, partition, remote));
        let partitions = checks.buffered(PARTITIONS_AT_ONCE).try_collect().await?;
        let mut brokers = new_brokers.clone();
        if brokers.is_empty() {
            brokers.extend(image.topics.partitions().flat_map(|(.., state)| state.target_replicas()));
        }
        let is_narrowed = |topic: &TopicImage| {
            topic.partitions().any(|(_, state)| state.target_replicas().len() > brokers.len())
        };
        let narrowed = image.topics.topics_by_name().filter(|topic| is_narrowed(topic));
        Ok(Self {
            choice,
            made_at,
            cluster_id,
            partitions,
            untiered_topics: untiered.iter().map(|topic| topic.name.clone()).collect(),
            narrowed_topics: narrowed.map(|topic| topic.name.clone()).collect(),
            brokers,
            users: image
                .configs
                .resources()
                .filter(|(resource, _)| matches!(resource, ConfigResource::User(_)))
                .count(),
            acls: image.configs.acls_from("").count(),
            omitted_secrets: OmittedSecrets::of(&image),
            lifted_limits: Vec::new(),
            image,
            newest,
        })
    }

    pub fn has_damage(&self) -> bool {
        self.partitions.iter().any(|partition| partition.damage.is_some())
    }

    /// Records damage that was found after the plan was made.
    pub(super) fn note_damage(&mut self, damage: Vec<(PartitionKey, String)>) {
        let mut damage: BTreeMap<_, _> = damage.into_iter().collect();
        for partition in &mut self.partitions {
            partition.damage = partition.damage.take().or(damage.remove(&partition.key));
        }
    }

    /// How the topics of the newest backup differ, if the plan is for an older one.
    pub fn changes(&self) -> Option<BTreeMap<TopicName, TopicChange>> {
        let newest = self.newest.as_ref()?;
        let mut changes: BTreeMap<_, TopicChange> = BTreeMap::new();
        for RestoredPartition { topic, key, pointer, erased, damage } in &self.partitions {
            let later = newest.tiers.pointer(key.topic, key.partition);
            let is_kept =
                |later: &&TierPointer| !later.is_empty() && newest.topics.topic(key.topic).is_some();
            let later_start = later.filter(is_kept).map_or(pointer.end, |later| later.start);
            let change = changes.entry(topic.clone()).or_default();
            if damage.is_none() {
                change.regained += pointer.start.distance_to(later_start.clamp(pointer.start, pointer.end));
            }
            change.erased += erased;
            change.lost += later.map_or(0, |later| pointer.end.distance_to(later.end.max(pointer.end)));
        }
        for topic in newest.topics.topics().filter(|topic| self.image.topics.topic(topic.id).is_none()) {
            match self.image.live_or_trashed_topic(topic.id) {
                Some(trashed) => changes.entry(trashed.name.clone()).or_default().is_undeleted = true,
                None => changes.entry(topic.name.clone()).or_default().is_created = true,
            }
        }
        Some(changes)
    }

    /// The backup without the records that cannot be restored, and without the lifted limits.
    pub(super) fn changed_image(&self) -> Result<MetadataImage, ReplayError> {
        let changed = |partition: &RestoredPartition| match partition.damage {
            Some(_) => Some((partition.key, partition.pointer.emptied_at(partition.pointer.end))),
            None => (partition.erased > 0).then_some((partition.key, partition.pointer)),
        };
        let image = with_pointers(self.image.clone(), self.partitions.iter().filter_map(changed))?;
        // A topic that has left the trash since this backup has no objects left, so it is purged here too.
        let trashed = self.image.trash.topics().map(|trashed| trashed.topic.id);
        let is_erased = |id: &TopicId| {
            self.newest.as_ref().is_some_and(|newest| newest.live_or_trashed_topic(*id).is_none())
        };
        let purges = trashed.filter(is_erased).map(|id| MetadataRecord::TopicPurged { id });
        with_records(image, self.lifted_limits.iter().flat_map(LiftedLimit::records).chain(purges).collect())
    }
}

/// Finds out what the store has of one partition of the backup `image`.
async fn check(
    (image, newest): (&MetadataImage, Option<&MetadataImage>),
    topic: &TopicImage,
    partition: PartitionId,
    remote: &Remote,
) -> Result<RestoredPartition, RemoteError> {
    let key = PartitionKey { topic: topic.id, partition };
    let backed_up = image.tiers.pointer(topic.id, partition).copied().unwrap_or(TierPointer::EMPTY);
    let mut pointer = backed_up;
    let read = async {
        if let Some(newest) = newest {
            let later = newest.tiers.pointer(topic.id, partition).copied();
            pointer = erased::remaining(key, backed_up, later, remote).await?;
        }
        read_needed(key, &pointer, remote).await
    };
    let damage = match read.await {
        Ok(()) => None,
        Err(error) if error.is_damage() => Some(error.to_string()),
        Err(error) => return Err(error),
    };
    let erased = backed_up.start.distance_to(pointer.start);
    Ok(RestoredPartition { topic: topic.name.clone(), key, pointer, erased, damage })
}

/// Reads what the partition's first leader will need, to find damage now: the trailer of the newest segment,
/// and all records if the store holds a copy of a compacted topic.
async fn read_needed(key: PartitionKey, pointer: &TierPointer, remote: &Remote) -> Result<(), RemoteError> {
    let Some(newest) = pointer.newest else { return Ok(()) };
    with_retries(|| remote.trailer(key, newest)).await?;
    let mut next = pointer.start;
    while pointer.is_copy && next < pointer.end {
        let read = || remote.read(key, pointer, Selection::all(next..pointer.end, super::READ_BYTES));
        next = with_retries(read).await?.end;
    }
    Ok(())
}

pub(super) fn with_pointers(
    image: MetadataImage,
    pointers: impl IntoIterator<Item = (PartitionKey, TierPointer)>,
) -> Result<MetadataImage, ReplayError> {
    let record = |(PartitionKey { topic, partition }, pointer)| MetadataRecord::PartitionTiered {
        topic,
        partition,
        pointer,
    };
    with_records(image, pointers.into_iter().map(record).collect())
}

pub(super) fn with_records(
    image: MetadataImage,
    records: Vec<MetadataRecord>,
) -> Result<MetadataImage, ReplayError> {
    let provenance = image.provenance;
    let mut delta = MetadataDelta::new(image);
    for record in &records {
        delta.replay(record)?;
    }
    Ok(delta.apply(provenance))
}

#[cfg(test)]
mod tests {
    use klamm_tier::backup::{BackupName, Owner};
    use klamm_tier::{Call, Fault, MemoryStore, TierLimits};
    use klamm_types::{Offset, QuorumId};

    use super::super::choice::DatedBackup;
    use super::erased::tests::{KEY, upload};
    use super::*;

    #[tokio::test]
    async fn a_topic_that_was_in_the_trash_is_not_one_that_was_created_later() {
        let name = |text: &str| TopicName::new(text).unwrap();
        let created = |id, text| MetadataRecord::TopicCreated { id: TopicId([id; 16]), name: name(text) };
        let trashed = MetadataRecord::TopicTrashed { id: TopicId([1; 16]), sequence: 1, deleted_at: None };
        let image = with_records(MetadataImage::empty(), vec![created(1, "orders"), trashed]).unwrap();
        let undeleted = MetadataRecord::TopicUndeleted { id: TopicId([1; 16]), name: name("orders-old") };
        let newest = with_records(image.clone(), vec![undeleted, created(2, "later")]).unwrap();
        let owner = Owner::after(None, QuorumId([1; 16]));
        let backup = BackupName { owner, offset: Offset(1), position: None, made_at: None };
        let chosen = DatedBackup { name: backup, made_at: None };
        let backups = Backups {
            choice: Choice { chosen, history: vec![chosen], others: Vec::new() },
            made_at: Timestamp(1),
            file: ImageFile { cluster_id: String::new(), image },
            newest: Some(newest),
        };
        let remote = Remote::new(MemoryStore::new().store(), &TierLimits::default());
        let plan = RestorePlan::new(backups, &BTreeSet::new(), &remote).await.unwrap();
        let expected = [
            (name("later"), TopicChange { is_created: true, ..TopicChange::default() }),
            (name("orders"), TopicChange { is_undeleted: true, ..TopicChange::default() }),
        ];
        assert_eq!(plan.changes(), Some(expected.into()));
    }

    #[tokio::test]
    async fn a_failed_call_does_not_end_the_plan_and_a_missing_object_is_damage() {
        let pointer = TierPointer { is_copy: true, ..upload(&MemoryStore::new(), 1).0 };
        let memory = MemoryStore::new();
        let remote = Remote::new(memory.store(), &TierLimits::default());
        assert!(read_needed(KEY, &pointer, &remote).await.unwrap_err().is_damage());
        upload(&memory, 1);
        memory.fail_next(Call::Get, Fault::Refused);
        assert_eq!(read_needed(KEY, &pointer, &remote).await, Ok(()));
    }
}

//! Merges the quorum's metadata image with a broker's, when the quorum has lost part of its history. The
//! result replaces the quorum's image in one record.

use std::collections::BTreeMap;

use klamm_metadata::{
    BrokerRegistration, ConfigResource, LeaderRecovery, MetadataDelta, MetadataImage, MetadataRecord,
    PartitionRegistration, Timeline, TopicImage, snapshot_records,
};
use klamm_types::{BrokerId, LeaderEpoch, PartitionEpoch, PartitionId, TopicId};

use super::skip_producer_ids;
use crate::decision::draft::Draft;
use crate::partitions::settings::min_insync_replicas;
use crate::{ControlConfig, Randomness};

/// How far the epochs of a partition jump. The jump must exceed all changes that a broker may have acted on
/// without storing them.
const EPOCH_JUMP: i32 = 1_000;

pub(super) struct Merge<'a> {
    /// The quorum's image.
    ours: &'a MetadataImage,
    /// The broker's image.
    theirs: &'a MetadataImage,
    is_repeated: bool,
    /// The broker that has offered its image, and the defaults of the controller.
    offerer: Option<(BrokerId, &'a ControlConfig)>,
}

impl<'a> Merge<'a> {
    pub(super) fn new(ours: &'a MetadataImage, theirs: &'a MetadataImage) -> Self {
        let mut restores = ours.history.timelines().filter(|timeline| timeline.restored_at.is_some());
        let is_repeated = restores.any(|timeline| theirs.history.timeline(timeline.id).is_none());
        Self { ours, theirs, is_repeated, offerer: None }
    }

    pub(super) fn offered_by(self, broker: BrokerId, config: &'a ControlConfig) -> Self {
        Self { offerer: Some((broker, config)), ..self }
    }

    /// Whether the quorum has already recovered from this loss, with an image that was a little older.
    /// Brokers and partitions that serve again are then left undisturbed.
    pub(super) fn is_repeated(&self) -> bool {
        self.is_repeated
    }

    /// Returns the merged image, with `timeline` as its newest timeline.
    pub(super) fn image(&self, timeline: Timeline, randomness: &mut dyn Randomness) -> MetadataImage {
        let mut draft = Draft::new(&MetadataImage::empty());
        let mut levels: BTreeMap<&str, u16> = BTreeMap::new();
        for (name, level) in self.ours.features.levels().chain(self.theirs.features.levels()) {
            levels.entry(name).and_modify(|known| *known = level.max(*known)).or_insert(level);
        }
        for (name, level) in levels {
            draft.push(MetadataRecord::FeatureLevelSet { name: name.to_owned(), level });
        }
        if let Some(id) = self.ours.quorum_id {
            draft.push(MetadataRecord::QuorumFounded { id });
        }
        let newer = if self.is_repeated { self.ours } else { self.theirs };
        for broker in newer.cluster.brokers() {
            let fenced = broker.fenced || !self.is_repeated;
            draft.push(MetadataRecord::BrokerRegistered(BrokerRegistration {
                fenced,
                ..broker.as_ref().clone()
            }));
        }
        self.add_topics_and_settings(&mut draft);
        self.add_tiers(&mut draft);
        let end = self.ours.producer_ids.end().max(self.theirs.producer_ids.end());
        skip_producer_ids(end, randomness).into_iter().for_each(|record| draft.push(record));
        let mut draft = Draft::new(&with_remaining_records(draft.image(), newer));
        for timeline in self.timelines().into_iter().chain([timeline]) {
            draft.push(MetadataRecord::TimelineStarted(timeline));
        }
        draft.image().clone()
    }

    /// Adds the topics and settings. Usually only one history has edits that the other lacks, and that
    /// history decides. If both have, the second adds its topics, partitions and replicas, so that no log is
    /// left out.
    fn add_topics_and_settings(&self, draft: &mut Draft) {
        let are_ours_first = self.is_repeated && has_own_edits(self.ours, self.theirs);
        let (first, second) =
            if are_ours_first { (self.ours, self.theirs) } else { (self.theirs, self.ours) };
        let second = has_own_edits(second, first).then_some(second);
        self.add_trash(draft, first, second);
        for topic in first.topics.topics() {
            self.add_topic(
                draft,
                topic,
                second.and_then(|second| second.topics.topic(topic.id)).map(AsRef::as_ref),
            );
        }
        for (resource, _) in first.configs.resources() {
            add_settings(draft, first, resource);
        }
        let Some(second) = second else { return };
        for topic in second.topics.topics().filter(|topic| first.topics.topic_like(&topic.name).is_none()) {
            self.add_topic(draft, topic, None);
            add_settings(draft, second, &ConfigResource::Topic(topic.name.clone()));
        }
    }

    /// Adds the topics of the trash, except those that exist in the merged image. The lost history may have
    /// brought one back, so its partitions are treated like all others, and its grace begins anew.
    fn add_trash(&self, draft: &mut Draft, first: &MetadataImage, second: Option<&MetadataImage>) {
        let exists = |id| {
            let added = second.and_then(|second| second.topics.topic(id));
            first.topics.topic(id).is_some()
                || added.is_some_and(|topic| first.topics.topic_like(&topic.name).is_none())
        };
        for trashed in first.trash.topics().chain(second.into_iter().flat_map(|second| second.trash.topics()))
        {
            if exists(trashed.topic.id) || draft.image().trash.topic(trashed.topic.id).is_some() {
                continue;
            }
            for mut record in trashed.records() {
                match &mut record {
                    MetadataRecord::TopicTrashed { deleted_at, .. } => *deleted_at = None,
                    MetadataRecord::PartitionCreated { topic, partition, registration } => {
                        *registration = self.partition(*topic, *partition, registration.clone());
                    }
                    _ => {}
                }
                draft.push(record);
            }
        }
    }

    /// Adds the newer tier pointer of each partition, because replicas may have deleted the records below its
    /// end. A topic that the merge leaves out gets no pending sweep, since no record has said that it was
    /// deleted.
    fn add_tiers(&self, draft: &mut Draft) {
        let mut newest = BTreeMap::new();
        for (topic, partition, pointer) in self.ours.tiers.pointers().chain(self.theirs.tiers.pointers()) {
            let known = newest.entry((topic, partition)).or_insert(*pointer);
            if pointer.sequence > known.sequence {
                *known = *pointer;
            }
        }
        for ((topic, partition), pointer) in newest {
            if known_partition(draft.image(), topic, partition).is_some() {
                draft.push(MetadataRecord::PartitionTiered { topic, partition, pointer });
            }
        }
        for topic in self.ours.tiers.pending_sweeps().chain(self.theirs.tiers.pending_sweeps()) {
            if draft.image().live_or_trashed_topic(topic).is_none() {
                draft.push(MetadataRecord::PendingSweep { topic, exists: true });
            }
        }
    }

    fn add_topic(&self, draft: &mut Draft, topic: &TopicImage, other: Option<&TopicImage>) {
        draft.push(MetadataRecord::TopicCreated { id: topic.id, name: topic.name.clone() });
        let further = other.into_iter().flat_map(|other| other.partitions().skip(topic.partition_count()));
        for (partition, assignment) in topic.partitions().chain(further) {
            let mut assignment = assignment.as_ref().clone();
            let others = other.and_then(|other| other.partition(partition)).into_iter();
            for replica in others.flat_map(|other| &other.replicas) {
                if !assignment.replicas.contains(replica) {
                    assignment.replicas.push(*replica);
                }
            }
            let registration = self.partition(topic.id, partition, assignment);
            draft.push(MetadataRecord::PartitionCreated { topic: topic.id, partition, registration });
        }
    }

    /// Returns the merged state of a partition, with the replicas of `assignment`. Unless the partition
    /// already serves again, it has no leader, and its last known ELR holds the replicas whose logs the
    /// election compares.
    fn partition(
        &self,
        topic: TopicId,
        id: PartitionId,
        assignment: PartitionRegistration,
    ) -> PartitionRegistration {
        let ours = known_partition(self.ours, topic, id);
        let theirs = known_partition(self.theirs, topic, id);
        let serves_again = |ours: &PartitionRegistration| {
            theirs.is_none_or(|theirs| {
                ours.leader_epoch > theirs.leader_epoch && !ours.is_restored_without_leader()
            })
        };
        let live = self.ours.topics.partition(topic, id);
        if let Some(ours) = live.filter(|ours| self.is_repeated && serves_again(ours)) {
            return ours.as_ref().clone();
        }
        let newest = theirs.unwrap_or(&assignment);
        let mut complete = [&newest.isr[..], &newest.elr[..]].concat();
        complete.extend(self.further_member(topic, newest));
        let known = if complete.is_empty() { &newest.last_known_elr } else { &complete };
        let members: Vec<_> =
            assignment.replicas.iter().copied().filter(|replica| known.contains(replica)).collect();
        let both = || ours.into_iter().chain(theirs);
        let jump = |highest: Option<i32>| highest.unwrap_or(0).saturating_add(EPOCH_JUMP);
        let leader_epoch = LeaderEpoch(jump(both().map(|known| known.leader_epoch.0).max()));
        PartitionRegistration {
            leader: None,
            isr: Vec::new(),
            elr: Vec::new(),
            unverified_elr: Vec::new(),
            last_known_elr: if members.is_empty() { assignment.replicas.clone() } else { members },
            leader_epoch,
            partition_epoch: PartitionEpoch(jump(both().map(|known| known.partition_epoch.0).max())),
            recovery: LeaderRecovery::Recovered,
            last_unclean_epoch: Some(leader_epoch),
            transfer: None,
            ..assignment
        }
    }

    /// Returns the broker that has offered the image, if its log is to be compared in the election too. It
    /// may have become in sync after it had stored the image. If the other replicas were rolled back with the
    /// quorum, only its log has the newest records.
    ///
    /// With fewer complete replicas than `min.insync.replicas` this returns `None`, because the election then
    /// relies on every compared log being complete. Otherwise the election waits for enough logs to include a
    /// complete one, so a further log does no harm.
    fn further_member(&self, topic: TopicId, partition: &PartitionRegistration) -> Option<BrokerId> {
        let (broker, config) = self.offerer?;
        let min_isr = min_insync_replicas(self.theirs, config, &self.theirs.topics.topic(topic)?.name);
        (partition.isr.len() + partition.elr.len() >= partition.effective_min_isr(min_isr)).then_some(broker)
    }

    /// Returns the timelines of both images. Of a timeline that both have, it takes the longer version.
    fn timelines(&self) -> Vec<Timeline> {
        let mut all: BTreeMap<_, Timeline> = BTreeMap::new();
        for timeline in self.ours.history.timelines().chain(self.theirs.history.timelines()) {
            let known = all.entry((timeline.sequence, timeline.id)).or_insert(*timeline);
            if timeline.records > known.records {
                *known = *timeline;
            }
        }
        all.into_values().collect()
    }
}

/// The partition, whether its topic exists or is in the trash.
fn known_partition(image: &MetadataImage, topic: TopicId, id: PartitionId) -> Option<&PartitionRegistration> {
    image.live_or_trashed_topic(topic)?.partition(id).map(AsRef::as_ref)
}

/// Whether `image` has edits that `other` lacks.
fn has_own_edits(image: &MetadataImage, other: &MetadataImage) -> bool {
    let edits_of_other = |id| other.history.timeline(id).map_or(0, |known| known.edits);
    image.history.timelines().any(|timeline| timeline.edits > edits_of_other(timeline.id))
}

fn add_settings(draft: &mut Draft, source: &MetadataImage, resource: &ConfigResource) {
    for (key, value) in source.configs.resource(resource).into_iter().flat_map(|settings| settings.iter()) {
        let key = key.clone();
        let value = Some(value.clone());
        draft.push(MetadataRecord::ConfigChanged { resource: resource.clone(), key, value });
    }
}

/// Returns `image` with the remaining records of `source`, such as the replicas that brokers have reported as
/// offline.
fn with_remaining_records(image: &MetadataImage, source: &MetadataImage) -> MetadataImage {
    use MetadataRecord as R;
    let mut delta = MetadataDelta::new(image.clone());
    for record in snapshot_records(source) {
        match record {
            R::FeatureLevelSet { .. }
            | R::QuorumFounded { .. }
            | R::BrokerRegistered(_)
            | R::TopicCreated { .. }
            | R::TopicTrashed { .. }
            | R::TrashedLogsLost { .. }
            | R::PartitionCreated { .. }
            | R::ConfigChanged { .. }
            | R::ProducerIdsAllocated { .. }
            | R::PartitionTiered { .. }
            | R::PendingSweep { .. }
            | R::TimelineStarted(_) => {}
            // Replay fails if a replica no longer exists. The broker then reports the other replicas again.
            other => _ = delta.replay(&other),
        }
    }
    delta.image().clone()
}

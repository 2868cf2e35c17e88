//! Decides under which name an offset belongs.
//!
//! An offset belongs to a topic id, but Kafka's record has the topic's name in its key, and a new topic may
//! take that name. So the offsets of a topic in the trash are *suspended*: they are stored under a name that
//! is made of its id. Other readers of the log see Kafka's tombstones, and ordinary offsets of an unknown topic.
//!
//! The place follows from the metadata alone, so a coordinator need not have seen the deletion or the undelete.

use klamm_metadata::MetadataImage;
use klamm_types::{PartitionId, ProducerId, Timestamp, TopicId, TopicName};

use super::store::{GroupOffsets, StoredOffset};
use crate::Context;
use crate::group::{CommittedOffset, Group};

pub(in crate::group) const SUSPENDED_PREFIX: &str = "__deleted.";
/// How long a consumer may hold records of a topic that has lost its name: the default `max.poll.interval.ms`.
pub(super) const STALE_POSITION_MS_MAX: i64 = 300_000;

/// The name under which the offsets of `topic` are suspended.
pub(super) fn suspended_name(topic: TopicId) -> TopicName {
    TopicName::new(&format!("{SUSPENDED_PREFIX}{topic}")).expect("a topic id has only legal characters")
}

/// Whether `offset`, which is stored under `name`, is suspended.
pub(super) fn is_suspended(name: &TopicName, offset: &StoredOffset) -> bool {
    name.as_str().strip_prefix(SUSPENDED_PREFIX).is_some_and(|id| id.parse() == Ok(offset.value.topic_id))
}

/// The deleted topic from which `offset` is, although it is committed for a new topic of that name. The partition or
/// the leader epoch shows that, since the new topic begins above the deleted one's.
pub(super) fn deleted_origin(
    image: &MetadataImage,
    partition: PartitionId,
    offset: &CommittedOffset,
) -> Option<TopicId> {
    let new = image.topics.topic(offset.topic_id)?;
    let old = image.deleted_namesake(new)?;
    let last_epoch = old.partition(partition)?.leader_epoch;
    let is_older = |than| offset.leader_epoch.is_some_and(|epoch| epoch <= last_epoch && epoch < than);
    new.partition(partition).is_none_or(|current| is_older(current.leader_epoch)).then_some(old.id)
}

/// Where the offsets of a topic belong.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) name: TopicName,
    /// When the topic last came back. An older offset shows that its group has not yet been fenced for that.
    pub(super) undeleted_at: Option<Timestamp>,
}

impl Place {
    /// Returns `None` for an unknown topic.
    pub(super) fn of(image: &MetadataImage, topic: TopicId) -> Option<Self> {
        let Some(live) = image.topics.topic(topic) else {
            return image
                .trash
                .topic(topic)
                .map(|_| Self { name: suspended_name(topic), undeleted_at: None });
        };
        let undeleted_at = image.undeletion(topic).map(|undeletion| undeletion.at);
        Some(Self { name: live.name.clone(), undeleted_at })
    }

    /// The time of an offset that is written at `wall`. This broker's clock may be behind the controller's.
    pub(super) fn commit_time(&self, wall: Timestamp) -> Timestamp {
        self.undeleted_at.map_or(wall, |at| at.max(wall))
    }

    fn holds(&self, name: &TopicName, offset: &StoredOffset) -> bool {
        self.name == *name && self.undeleted_at.is_none_or(|at| offset.value.commit_time >= at)
    }
}

/// An offset that has to be moved.
pub(in crate::group) struct Misplaced<'a> {
    pub(super) name: &'a TopicName,
    pub(super) partition: PartitionId,
    pub(super) offset: &'a StoredOffset,
    /// The producer in whose transaction the offset is pending.
    pub(super) producer: Option<ProducerId>,
    pub(super) place: Place,
}

impl Group {
    /// Whether `offset` continues the suspended one of `old`, soon after the deletion, and `member` has not joined since.
    /// A topic that 0.5.0 has created begins at the epoch of the deleted one, so the epoch alone is no proof.
    pub(super) fn is_late(
        &self,
        context: &Context,
        member: &str,
        (old, partition): (TopicId, PartitionId),
        offset: &CommittedOffset,
    ) -> bool {
        let deleted_at = context.image.trash.topic(old).and_then(|old| old.deleted_at);
        let suspended = self.offsets.get(&suspended_name(old), partition).map(|stored| &stored.value);
        deleted_at.is_none_or(|at| {
            context.wall < at.plus_millis(STALE_POSITION_MS_MAX) && !self.has_joined_since(member, at)
        }) && suspended
            .is_some_and(|old| offset.leader_epoch >= old.leader_epoch && offset.offset >= old.offset)
    }
}

impl GroupOffsets {
    /// The committed and the pending offsets that are not in their places.
    pub(in crate::group) fn misplaced<'a>(
        &'a self,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = Misplaced<'a>> {
        let committed = self.iter().map(|(name, partition, offset)| (name, partition, offset, None));
        let pending = self.pending.iter().flat_map(|((name, partition), by_producer)| {
            by_producer.iter().map(move |(producer, offset)| (name, *partition, offset, Some(*producer)))
        });
        let mut last: (TopicId, Option<Place>) = (TopicId::ZERO, None);
        committed.chain(pending).filter_map(move |(name, partition, offset, producer)| {
            let topic = offset.value.topic_id;
            if last.0 != topic {
                last = (topic, Place::of(image, topic));
            }
            let place = last.1.as_ref().filter(|place| !place.holds(name, offset))?.clone();
            Some(Misplaced { name, partition, offset, producer, place })
        })
    }

    /// The offsets as they will be after all moves. Reads use this, so they never wait for a move.
    pub(super) fn placed(&self, image: &MetadataImage) -> Self {
        let mut placed = self.clone();
        let misplaced: Vec<Misplaced<'_>> = self.misplaced(image).collect();
        for from in &misplaced {
            if let Some(producer) = from.producer {
                placed.take_pending(&(from.name.clone(), from.partition), producer);
            } else {
                placed.remove(from.name, from.partition);
            }
        }
        for Misplaced { partition, offset, producer, place, .. } in misplaced {
            // A move that a failover has interrupted leaves two copies.
            let is_newer = |other: &StoredOffset| {
                other.value.topic_id == offset.value.topic_id && other.record_offset > offset.record_offset
            };
            if let Some(producer) = producer {
                placed.insert_pending((place.name, partition), producer, offset.clone());
            } else if !placed.get(&place.name, partition).is_some_and(is_newer) {
                placed.insert(&place.name, partition, offset.clone());
            }
        }
        placed
    }

    /// Whether offsets of `topic` may be under another name than that of its `place`. This searches nothing.
    pub(super) fn may_be_elsewhere(&self, topic: TopicId, place: &Place) -> bool {
        place.undeleted_at.is_some() || self.committed.contains_key(&suspended_name(topic))
    }

    /// Whether a commit for `partitions` has to wait for a move. It would overwrite the offset of another
    /// topic, or may come from a member that the move will fence.
    pub(super) fn awaits_move(
        &self,
        image: &MetadataImage,
        (name, topic): (&TopicName, TopicId),
        partitions: impl Iterator<Item = PartitionId>,
    ) -> bool {
        let place = Place::of(image, topic);
        let is_in_the_way = |offset: &StoredOffset| match offset.value.topic_id {
            other if other != topic => Place::of(image, other).is_some(),
            _ => place.as_ref().is_some_and(|place| !place.holds(name, offset)),
        };
        let mut has_all = true;
        for partition in partitions {
            let committed = self.get(name, partition);
            if committed.into_iter().chain(self.pending_of(name, partition)).any(is_in_the_way) {
                return true;
            }
            has_all &= committed.is_some_and(|offset| offset.value.topic_id == topic);
        }
        let Some(place) = place else { return false };
        let is_misplaced = || self.misplaced(image).any(|found| found.offset.value.topic_id == topic);
        place.name != *name || (!has_all && self.may_be_elsewhere(topic, &place) && is_misplaced())
    }
}

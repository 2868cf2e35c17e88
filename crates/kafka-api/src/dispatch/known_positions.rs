//! Remembers to which topics the positions of a connection's consumer belong.
//!
//! Consumers keep their positions when a name gets another topic id, so the coordinator fences their group. That
//! does not reach a consumer that assigns its partitions by hand, or kafka-python 3.0 if it is joining just then
//! (`_on_join_prepare_async`). Only the earlier requests of its connection show that its commit is stale.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_types::{Timestamp, TopicId};
use parking_lot::Mutex;

/// Limits the memory of a connection. Commits for further partitions are not checked.
const ENTRIES_MAX: usize = 1_000;
/// How often stale positions fence their group. A client may miss a fence, but an application that keeps its
/// own positions never fetches, and must be able to commit in the end.
const FENCES_MAX: u8 = 3;

/// The name and the id of a topic, and one of its partitions.
pub(crate) type NamedPartition<'a> = (&'a str, TopicId, i32);

/// What a topic's name stood for when the client got its position.
#[derive(Clone, Copy, Debug)]
struct Origin {
    /// [`TopicId::ZERO`] if no topic had the name.
    topic: TopicId,
    undeleted_at: Option<Timestamp>,
    /// How often the connection has had its group fenced since.
    fences: u8,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct KnownPositions(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// The keys are hashes of the group and of the partition, because a group id may be 32 kB long.
    origins: BTreeMap<(u64, u64), Origin>,
    /// The hash of the group from which the client was last removed, until it fetches offsets again.
    removed_from: Option<u64>,
    /// The last renaming of a topic that the connection reads as a queue, and its fetches of such topics since.
    renamed: Option<(Timestamp, u64)>,
    /// The [`last_name_change`] at the first request of a classic group's member.
    member_since: Option<Timestamp>,
}

impl KnownPositions {
    /// Notes that the client has the group's current positions in these partitions.
    pub(crate) fn note<'a>(
        &self,
        image: &MetadataImage,
        group: &str,
        partitions: impl Iterator<Item = NamedPartition<'a>>,
    ) {
        let group = hash(group);
        let mut known = self.0.lock();
        for (name, topic, partition) in partitions.take(ENTRIES_MAX) {
            let key = (group, hash((name, partition)));
            if known.origins.len() < ENTRIES_MAX || known.origins.contains_key(&key) {
                let undeleted_at = image.undeletion(topic).map(|undeletion| undeletion.at);
                known.origins.insert(key, Origin { topic, undeleted_at, fences: 0 });
            }
        }
    }

    /// Notes that the client has got `UNKNOWN_MEMBER_ID`. aiokafka then commits once more, without membership.
    pub(crate) fn on_removed(&self, group: &str) {
        self.0.lock().removed_from = Some(hash(group));
    }

    /// Notes that the client is a member of a classic group. After a reconnect it does not join again.
    pub(crate) fn on_heartbeat(&self, image: &MetadataImage) {
        self.0.lock().member_since.get_or_insert_with(|| last_name_change(image));
    }

    /// Notes that the client joins a classic group. Returns whether a name has changed hands while it was a member.
    pub(crate) fn on_join(&self, image: &MetadataImage) -> bool {
        let last = last_name_change(image);
        *self.0.lock().member_since.get_or_insert(last) < last
    }

    pub(crate) fn on_fetch(&self, group: &str) {
        self.0.lock().removed_from.take_if(|removed_from| *removed_from == hash(group));
    }

    pub(crate) fn on_fenced(&self, group: &str) {
        let group = hash(group);
        self.0.lock().origins.retain(|(known, _), origin| {
            origin.fences += u8::from(*known == group);
            origin.fences < FENCES_MAX
        });
    }

    /// Notes that the client has fetched all offsets of the group, as administrators' tools do.
    pub(crate) fn forget(&self, group: &str) {
        let group = hash(group);
        self.0.lock().origins.retain(|(known, _), _| *known != group);
    }

    /// Whether the client's position in one of the partitions may be from another topic or from a reset. In a
    /// topic that has not come back, this counts only for a present or removed member, which recovers from it.
    pub(crate) fn has_stale<'a>(
        &self,
        image: &MetadataImage,
        group: &str,
        is_member: bool,
        mut partitions: impl Iterator<Item = NamedPartition<'a>>,
    ) -> bool {
        if !image.features.is_finalized_for_0_5() {
            return false;
        }
        let group = hash(group);
        let known = self.0.lock();
        if !is_member && known.removed_from == Some(group) {
            let deleted: BTreeSet<&str> =
                image.trash.topics().map(|trashed| trashed.topic.name.as_str()).collect();
            return partitions
                .any(|(name, topic, _)| deleted.contains(name) || image.undeletion(topic).is_some());
        }
        partitions.any(|(name, topic, partition)| {
            let Some(origin) = known.origins.get(&(group, hash((name, partition)))) else { return false };
            let Some(undeletion) = image.undeletion(topic) else {
                return is_member && image.trash.topic(origin.topic).is_some();
            };
            origin.topic != topic
                || (undeletion.name_was_reused && origin.undeleted_at != Some(undeletion.at))
        })
    }

    /// Counts a ShareFetch for renamed topics, and returns whether they get `UNKNOWN_TOPIC_ID` this time.
    ///
    /// Java's share consumer keeps the id of a name until it gets that error (`shareSessionTopicIdMap` in
    /// `ShareConsumeRequestManager` of 4.4), so it would stay with a topic that was put aside. One error is not
    /// enough if its metadata is old. The gaps double, because it may read the topic by its new name.
    pub(crate) fn refuses_renamed(&self, renamed_at: Timestamp) -> bool {
        let mut known = self.0.lock();
        known.renamed.take_if(|(at, _)| *at < renamed_at);
        let (_, fetches) = known.renamed.get_or_insert((renamed_at, 0));
        *fetches += 1;
        fetches.is_power_of_two()
    }
}

/// When an undelete last gave a topic a name that another had meanwhile, or else 0.
fn last_name_change(image: &MetadataImage) -> Timestamp {
    let reuses = image.undeletions().filter(|(_, undeletion)| undeletion.name_was_reused);
    reuses.map(|(_, undeletion)| undeletion.at).max().unwrap_or(Timestamp(0))
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_id_is_refused_ever_more_rarely_until_the_next_renaming() {
        let known = KnownPositions::default();
        for renamed_at in [1, 2].map(Timestamp) {
            let refused: Vec<u32> = (1..=20).filter(|_| known.refuses_renamed(renamed_at)).collect();
            assert_eq!(refused, [1, 2, 4, 8, 16]);
        }
    }
}

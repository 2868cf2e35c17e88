//! Remembers to which topics the positions of a connection's consumer belong.
//!
//! When a topic comes back from the trash, the coordinator fences the members of its groups. A consumer that
//! assigns its partitions by hand cannot be fenced. It keeps its position when the name gets another topic id,
//! and its commits look like an administrator's. Only the earlier requests of its connection tell them apart.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_types::{Timestamp, TopicId};
use parking_lot::Mutex;

/// Limits the memory of a connection. Commits for further topics are not checked.
const ENTRIES_MAX: usize = 1_000;

/// What a topic's name stood for when the client got its position.
#[derive(Clone, Copy, Debug)]
struct Origin {
    /// [`TopicId::ZERO`] if no topic had the name.
    topic: TopicId,
    undeleted_at: Option<Timestamp>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct KnownPositions(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// The keys are hashes of the group and the topic's name, because a group id may be 32 kB long.
    origins: BTreeMap<(u64, u64), Origin>,
    /// The last renaming of a topic that the connection reads as a queue, and its fetches of such topics since.
    renamed: Option<(Timestamp, u64)>,
}

impl KnownPositions {
    /// Notes that the client has the group's current positions in the topics with these names and ids.
    pub(crate) fn note<'a>(
        &self,
        image: &MetadataImage,
        group: &str,
        topics: impl Iterator<Item = (&'a str, TopicId)>,
    ) {
        let group = hash(group);
        let known = &mut self.0.lock().origins;
        for (name, topic) in topics {
            let key = (group, hash(name));
            if known.len() < ENTRIES_MAX || known.contains_key(&key) {
                let undeleted_at = image.undeletion(topic).map(|undeletion| undeletion.at);
                known.insert(key, Origin { topic, undeleted_at });
            }
        }
    }

    /// Notes that the client has fetched all offsets of the group, as administrators' tools do.
    pub(crate) fn forget(&self, group: &str) {
        let group = hash(group);
        self.0.lock().origins.retain(|(known, _), _| *known != group);
    }

    /// Whether one of the topics has come back since the client got its position, and that position may be
    /// from another topic or from a reset.
    pub(crate) fn has_stale<'a>(
        &self,
        image: &MetadataImage,
        group: &str,
        mut topics: impl Iterator<Item = (&'a str, TopicId)>,
    ) -> bool {
        let group = hash(group);
        let known = self.0.lock();
        topics.any(|(name, topic)| {
            let Some(undeletion) = image.undeletion(topic) else { return false };
            known.origins.get(&(group, hash(name))).is_some_and(|origin| {
                origin.topic != topic
                    || (undeletion.name_was_reused && origin.undeleted_at != Some(undeletion.at))
            })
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

fn hash(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(text)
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

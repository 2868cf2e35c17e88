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

/// The origins by the hashes of group and topic name, because a group id may be 32 kB long.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownPositions(Arc<Mutex<BTreeMap<(u64, u64), Origin>>>);

impl KnownPositions {
    /// Notes that the client has the group's current positions in the topics with these names and ids.
    pub(crate) fn note<'a>(
        &self,
        image: &MetadataImage,
        group: &str,
        topics: impl Iterator<Item = (&'a str, TopicId)>,
    ) {
        let group = hash(group);
        let mut known = self.0.lock();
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
        self.0.lock().retain(|(known, _), _| *known != group);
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
            known.get(&(group, hash(name))).is_some_and(|origin| {
                origin.topic != topic
                    || (undeletion.name_was_reused && origin.undeleted_at != Some(undeletion.at))
            })
        })
    }
}

fn hash(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(text)
}

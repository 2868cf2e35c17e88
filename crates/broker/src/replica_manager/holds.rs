//! Keeps a replica in its old role during a handover, while all other metadata is applied.

use std::collections::BTreeSet;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use klamm_metadata::{DeletedReplica, MetadataDelta, MetadataImage};
use klamm_types::{BrokerId, LeaderEpoch, TopicName};

use super::apply::in_background;
use super::{Key, ReplicaManager};

/// An election that replaces a running leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Election {
    pub(crate) key: Key,
    pub(crate) topic_name: TopicName,
    pub(crate) leader: BrokerId,
    pub(crate) successor: BrokerId,
    pub(crate) epoch: LeaderEpoch,
}

#[derive(Debug)]
pub(super) struct Hold {
    election: Election,
    /// Set if a reassignment has removed the replica, which its successor still fetches from.
    removal: Option<(DeletedReplica, Arc<MetadataDelta>)>,
}

impl Hold {
    /// Whether `image` has made the handover pointless or impossible.
    fn is_overtaken(&self, image: &MetadataImage, me: BrokerId) -> bool {
        let Election { key: (topic, index), topic_name, leader, successor, .. } = &self.election;
        let Some(partition) = image.topics.partition(*topic, *index) else { return true };
        partition.leader != Some(*successor)
            || image.cluster.broker(*leader).is_none_or(|broker| broker.fenced)
            || image.topics.topic(*topic).is_none_or(|topic| topic.name != *topic_name)
            || self.removal.is_some() && partition.replicas.contains(&me)
    }
}

impl ReplicaManager {
    /// Must be called before the image with the election is applied. Returns false if there is no replica to hold, or
    /// an earlier election still holds it.
    pub(crate) fn hold(&self, election: &Election) -> bool {
        let is_online = self.partition(election.key.0, election.key.1).is_ok();
        match self.holds.lock().entry(election.key) {
            Entry::Vacant(entry) if is_online => {
                entry.insert(Hold { election: election.clone(), removal: None });
                true
            }
            _ => false,
        }
    }

    /// Applies the current metadata to the replicas that these elections still hold.
    pub(crate) async fn release(self: &Arc<Self>, elections: Vec<Election>) {
        let manager = Arc::clone(self);
        let release = move || {
            let _applying = manager.applying.lock();
            // After a registration, the first complete image ends all holds.
            if manager.has_settings.load(Ordering::Acquire) {
                let image = manager.image();
                let elections: BTreeSet<_> = elections.iter().map(|one| (one.key, one.epoch)).collect();
                let is_over = |hold: &Hold| elections.contains(&(hold.election.key, hold.election.epoch));
                manager.end_holds(is_over).into_iter().for_each(|key| manager.update_replica(key, &image));
            }
        };
        in_background(release).await;
    }

    /// Returns the replicas that need an update.
    pub(super) fn end_overtaken_holds(&self, image: &MetadataImage, is_first: bool) -> Vec<Key> {
        self.end_holds(|hold| is_first || hold.is_overtaken(image, self.node_id()))
    }

    fn end_holds(&self, is_over: impl Fn(&Hold) -> bool) -> Vec<Key> {
        let ended: Vec<_> = self.holds.lock().extract_if(.., |_, hold| is_over(hold)).collect();
        for (deleted, delta) in ended.iter().filter_map(|(_, hold)| hold.removal.as_ref()) {
            self.delete(deleted, delta, delta.image());
        }
        ended.into_iter().map(|(key, _)| key).collect()
    }

    pub(super) fn is_held(&self, key: Key) -> bool {
        self.holds.lock().contains_key(&key)
    }

    /// Deletes these replicas, or leaves that to the end of their holds.
    pub(super) fn delete_unless_held(
        &self,
        replicas: &[DeletedReplica],
        delta: &MetadataDelta,
        image: &MetadataImage,
    ) {
        let mut shared = None;
        for deleted in replicas {
            if let Some(hold) = self.holds.lock().get_mut(&(deleted.topic, deleted.partition)) {
                let delta = shared.get_or_insert_with(|| Arc::new(delta.clone()));
                hold.removal = Some((deleted.clone(), Arc::clone(delta)));
                continue;
            }
            self.delete(deleted, delta, image);
        }
    }
}

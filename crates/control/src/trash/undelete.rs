//! Brings a topic back from the trash, with its id, its settings and its replicas.
//!
//! `undelete-elects-complete`: a partition comes back without a leader. Its complete replicas form an
//! unverified ELR, because their files were closed and unwatched, so the first leader is elected by a
//! comparison of the logs. A partition without a complete replica comes back as a lost one, and only if the
//! request accepts that.

use klamm_metadata::{
    ConfigResource, LeaderRecovery, MetadataImage, MetadataRecord, PartitionRegistration, TrashedTopic,
    is_always_copied,
};
use klamm_types::{BrokerId, TopicId, TopicName};

use super::TrashError;
use crate::decision::draft::Draft;
use crate::partitions::partition_change::next_leader_epoch;
use crate::{ControlResult, ReplicationControl};

/// A request to bring a topic back.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Undelete {
    pub id: TopicId,
    /// The name that the topic had.
    pub name: TopicName,
    pub new_name: TopicName,
    /// Whether a partition may come back although no active broker has all its records.
    pub accept_loss: bool,
}

impl ReplicationControl<'_> {
    /// Brings a topic back. A reassignment that was under way goes on, and the planner rebuilds the replicas
    /// of brokers that were removed. A request for a topic that is back under this name changes nothing, so it
    /// can be repeated.
    pub fn undelete_topic(&self, wanted: &Undelete) -> Result<ControlResult<()>, TrashError> {
        let Undelete { id, new_name, .. } = wanted;
        if self.image.topics.topic(*id).is_some_and(|topic| topic.name == *new_name) {
            return Ok(ControlResult::atomic(Vec::new(), ()));
        }
        let trashed = self.find_trashed(*id, &wanted.name)?;
        if let Some(other) = self.image.topics.topic_like(new_name) {
            return Err(TrashError::NameTaken { other: other.name.clone() });
        }
        if !wanted.accept_loss {
            self.check_complete(trashed)?;
        }
        let mut draft = Draft::new(self.image);
        draft.push(MetadataRecord::TopicUndeleted { id: *id, name: new_name.clone() });
        if *new_name != wanted.name && is_reserved(draft.image(), *id, new_name) {
            return Err(TrashError::NameReserved { name: new_name.clone() });
        }
        if *new_name != wanted.name {
            self.image.records_of_renaming(*id).into_iter().for_each(|record| draft.push(record));
        }
        for (partition, old) in trashed.topic.partitions() {
            let registration = revived(draft.image(), old, trashed.complete_replicas(old));
            draft.push(MetadataRecord::PartitionCreated { topic: *id, partition, registration });
        }
        for (key, value) in trashed.settings.iter() {
            let resource = ConfigResource::Topic(new_name.clone());
            draft.push(MetadataRecord::ConfigChanged {
                resource,
                key: key.clone(),
                value: Some(value.clone()),
            });
        }
        Ok(ControlResult::atomic(draft.records, ()))
    }

    /// Fails unless each partition has a complete replica on an active broker. If that broker were down and
    /// the topic allowed unclean elections, an outdated replica would lead.
    fn check_complete(&self, trashed: &TrashedTopic) -> Result<(), TrashError> {
        if let Some(first) = trashed.incomplete_partitions().next() {
            return Err(TrashError::Incomplete { first, count: trashed.incomplete_partitions().count() });
        }
        for (partition, registration) in trashed.topic.partitions() {
            let complete = trashed.complete_replicas(registration);
            if let Some(&broker) = complete.first()
                && !complete.iter().any(|broker| self.image.cluster.is_active(*broker))
            {
                return Err(TrashError::BrokerDown { partition, broker });
            }
        }
        Ok(())
    }
}

/// Whether the topic `id` of `image` must not get `name`. Internal names are reserved, because coordinators
/// trust the records of their topics. A topic with tiered records cannot take the name of one that the store
/// keeps only as a backup copy, such as a topic with schemas.
fn is_reserved(image: &MetadataImage, id: TopicId, name: &TopicName) -> bool {
    let is_tiered = image.tiers.of_topic(id).any(|(_, pointer)| !pointer.is_empty() && !pointer.is_copy);
    name.as_str().starts_with("__") || (is_tiered && is_always_copied(image, name))
}

/// The first state of a partition that comes back. Its epochs continue those of `old`, so that nothing of the
/// time before the deletion counts as current.
fn revived(
    image: &MetadataImage,
    old: &PartitionRegistration,
    complete: Vec<BrokerId>,
) -> PartitionRegistration {
    let leader_epoch = next_leader_epoch(old.leader_epoch, None);
    let partition_epoch = old.partition_epoch.next();
    let mut new = PartitionRegistration {
        leader: None,
        isr: Vec::new(),
        elr: Vec::new(),
        unverified_elr: Vec::new(),
        last_known_elr: Vec::new(),
        leader_epoch: leader_epoch.expect("epochs-only-grow: leader epochs are used up"),
        partition_epoch: partition_epoch.expect("epochs-only-grow: partition epochs are used up"),
        ..old.clone()
    };
    if complete.is_empty() {
        make_lost(image, &mut new);
    } else if old.is_restored_without_leader() {
        new.last_known_elr = complete;
        new.last_unclean_epoch = Some(new.leader_epoch);
    } else {
        new.unverified_elr.clone_from(&complete);
        new.elr = complete;
    }
    new
}

/// Lets the partition elect the longest log that is left. If all its brokers were removed, it gets empty
/// replicas on others, which can still serve its tiered records.
fn make_lost(image: &MetadataImage, partition: &mut PartitionRegistration) {
    let is_registered = |broker: &BrokerId| image.cluster.broker(*broker).is_some();
    let brokers = image.cluster.brokers().map(|broker| broker.id);
    let mut others: Vec<_> = brokers.filter(|broker| image.takes_replicas(*broker)).collect();
    if !partition.replicas.iter().any(is_registered) && !others.is_empty() {
        others.sort_by_key(|broker| (!image.cluster.is_active(*broker), image.topics.load(*broker).replicas));
        others.truncate(partition.target_replicas().len().max(1));
        partition.replicas = others;
        partition.adding.clear();
        partition.removing.clear();
        partition.planner_flags = Default::default();
    }
    let is_active = |broker: &BrokerId| image.cluster.is_active(*broker);
    let replicas = || partition.replicas.iter().copied();
    // The election waits for the last known ELR without a limit. So that is the set of replicas most likely
    // to report: the active ones, or else the registered ones, or else all.
    let choices: [Vec<_>; 3] = [
        replicas().filter(is_active).collect(),
        replicas().filter(is_registered).collect(),
        replicas().collect(),
    ];
    partition.last_known_elr = choices.into_iter().find(|choice| !choice.is_empty()).unwrap_or_default();
    partition.recovery = LeaderRecovery::Recovered;
    // The loss is accepted, so even an empty log may lead, as after a restore.
    partition.last_unclean_epoch = Some(partition.leader_epoch);
}

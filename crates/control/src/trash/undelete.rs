//! Brings a topic back from the trash, with its id, its settings, its replicas and its ACLs.
//!
//! A topic that has taken the name is put aside in the same entry: it enters the trash, and leaves it under another
//! name. So no client can create the name in between, and brokers need no other way to rename logs.

use klamm_metadata::{
    ConfigResource, MetadataImage, MetadataRecord, TrashedTopic, Undeletion, is_always_copied,
};
use klamm_types::{LeaderEpoch, Timestamp, TopicId, TopicName};

use super::acls::{AclPolicy, note_acl_changes};
use super::revival::{IfLeaderless, Revival};
use super::{TrashError, pauses};
use crate::decision::draft::Draft;
use crate::partitions::partition_change::next_leader_epoch;
use crate::partitions::settings::min_insync_replicas;
use crate::{ControlResult, ReplicationControl};

/// A request to bring a topic back.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Undelete {
    pub id: TopicId,
    /// The name that the topic had.
    pub name: TopicName,
    pub new_name: TopicName,
    /// The name for a topic that has `new_name`; without it, such a topic is an error.
    pub aside_name: Option<TopicName>,
    /// Whether a partition may come back without the brokers that are known to have all its records.
    pub accept_loss: bool,
    pub acls: AclPolicy,
}

impl Undelete {
    /// An administrator's request to bring all of a topic back under its name, if that is free.
    pub fn of(id: TopicId, name: TopicName) -> Self {
        Self {
            id,
            new_name: name.clone(),
            name,
            aside_name: None,
            accept_loss: false,
            acls: AclPolicy::Restore,
        }
    }
}

/// A topic that leaves the trash.
struct Return<'a> {
    trashed: &'a TrashedTopic,
    name: &'a TopicName,
    if_leaderless: IfLeaderless,
    retention_pause: Option<Timestamp>,
}

impl ReplicationControl<'_> {
    /// Brings a topic back. A reassignment that was under way goes on, and the planner rebuilds the replicas
    /// of brokers that were removed. A request for a topic that is back under this name changes nothing, so it
    /// can be repeated.
    pub fn undelete_topic(&self, wanted: &Undelete, now: Timestamp) -> Result<ControlResult<()>, TrashError> {
        let name = &wanted.new_name;
        if self.image.topics.topic(wanted.id).is_some_and(|topic| topic.name == *name) {
            return Ok(ControlResult::atomic(Vec::new(), ()));
        }
        let trashed = self.find_trashed(wanted.id, &wanted.name)?;
        let acls = wanted.acls.acls_at_deletion(self.image, trashed)?;
        let mut draft = Draft::new(self.image);
        if let Some((id, aside_name)) = self.topic_to_put_aside(wanted) {
            self.put_aside(&mut draft, id, aside_name, now)?;
            wanted.acls.give(&mut draft, &self.image.acls_of_topic(name), aside_name);
        }
        let if_leaderless = if wanted.accept_loss { IfLeaderless::AcceptLoss } else { IfLeaderless::Refuse };
        let retention_pause = pauses::retention_pause(self.image, trashed, now);
        let topic = Return { trashed, name, if_leaderless, retention_pause };
        self.bring_back(&mut draft, &topic, now)?;
        wanted.acls.give(&mut draft, &acls, name);
        note_acl_changes(&mut draft, self.image);
        Ok(ControlResult::atomic(draft.records, ()))
    }

    /// Pauses the writes to the topic that `wanted` would put aside, if it would succeed. 0 ms end the pause.
    pub fn pause_for_undelete(
        &self,
        wanted: &Undelete,
        now: Timestamp,
        pause_ms: u32,
    ) -> Result<ControlResult<()>, TrashError> {
        if pause_ms > 0 {
            _ = self.undelete_topic(wanted, now)?;
        }
        let record = self.topic_to_put_aside(wanted).map(|(id, _)| pauses::write_pause(id, now, pause_ms));
        Ok(ControlResult::atomic(record.into_iter().collect(), ()))
    }

    fn topic_to_put_aside<'a>(&self, wanted: &'a Undelete) -> Option<(TopicId, &'a TopicName)> {
        let other =
            self.image.topics.topic_by_name(&wanted.new_name).filter(|other| other.id != wanted.id)?;
        Some((other.id, wanted.aside_name.as_ref()?))
    }

    fn put_aside(
        &self,
        draft: &mut Draft,
        id: TopicId,
        name: &TopicName,
        now: Timestamp,
    ) -> Result<(), TrashError> {
        let sequence = self.image.trash.next_sequence();
        draft.push(MetadataRecord::TopicTrashed { id, sequence, deleted_at: None });
        draft.push(pauses::write_pause(id, now, 0));
        let trashed = draft.image().trash.topic(id).expect("it has just entered the trash").clone();
        // Coordinators keep the state of their topics in memory.
        if trashed.topic.name.as_str().starts_with("__") {
            return Err(TrashError::NameReserved { name: trashed.topic.name.clone() });
        }
        let retention_pause = self.image.retention_pause(id);
        let topic = Return { trashed: &trashed, name, if_leaderless: IfLeaderless::Wait, retention_pause };
        self.bring_back(draft, &topic, now)
    }

    fn bring_back(&self, draft: &mut Draft, topic: &Return<'_>, now: Timestamp) -> Result<(), TrashError> {
        let Return { trashed, name, if_leaderless, retention_pause } = *topic;
        let id = trashed.topic.id;
        if let Some(other) = draft.image().topics.topic_like(name) {
            return Err(TrashError::NameTaken { other: other.name.clone() });
        }
        draft.push(MetadataRecord::TopicUndeleted { id, name: name.clone() });
        if *name != trashed.topic.name {
            if is_reserved(draft.image(), id, name) {
                return Err(TrashError::NameReserved { name: name.clone() });
            }
            let records = draft.image().records_of_renaming(&trashed.topic, name);
            records.into_iter().for_each(|record| draft.push(record));
        }
        for (key, value) in trashed.settings.iter() {
            let resource = ConfigResource::Topic(name.clone());
            draft.push(MetadataRecord::ConfigChanged {
                resource,
                key: key.clone(),
                value: Some(value.clone()),
            });
        }
        let undeletion = Undeletion { retention_pause, ..self.undeletion(trashed, name, now) };
        let min_isr = min_insync_replicas(draft.image(), self.config, name);
        let revival = Revival { trashed, leader_epoch: undeletion.leader_epoch, min_isr, if_leaderless };
        for (partition, old) in trashed.topic.partitions() {
            let registration = revival.partition(draft.image(), partition, old)?;
            draft.push(MetadataRecord::PartitionCreated { topic: id, partition, registration });
        }
        draft.push(undeletion.record(id));
        Ok(())
    }

    /// The note for a topic that comes back as `name`. Its leader epoch is also above those of the topics that have
    /// had the name meanwhile, because clients ignore metadata with a lower epoch than they have seen.
    fn undeletion(&self, trashed: &TrashedTopic, name: &TopicName, now: Timestamp) -> Undeletion {
        let later = self.image.trash.topics().filter(|other| other.sequence > trashed.sequence);
        let later = later.map(|other| &other.topic).filter(|other| other.name == *name);
        let namesakes: Vec<_> = later.chain(self.image.topics.topic_by_name(name)).collect();
        let partitions =
            namesakes.iter().copied().chain([&trashed.topic]).flat_map(|topic| topic.partitions());
        let highest = partitions.map(|(_, partition)| partition.leader_epoch).max().unwrap_or(LeaderEpoch(0));
        let previous = self.image.undeletion(trashed.topic.id);
        Undeletion {
            at: previous.map_or(now, |previous| now.max(previous.at.plus_millis(1))),
            name_was_reused: !namesakes.is_empty(),
            leader_epoch: next_leader_epoch(highest, None)
                .expect("epochs-only-grow: leader epochs are used up"),
            retention_pause: None,
        }
    }
}

/// Whether the topic `id` of `image` must not get `name`. Internal names are reserved, because coordinators
/// trust the records of their topics. A topic with tiered records cannot take the name of one that the store
/// keeps only as a backup copy, such as a topic with schemas.
fn is_reserved(image: &MetadataImage, id: TopicId, name: &TopicName) -> bool {
    let is_tiered = image.tiers.of_topic(id).any(|(_, pointer)| !pointer.is_empty() && !pointer.is_copy);
    name.as_str().starts_with("__") || (is_tiered && is_always_copied(image, name))
}

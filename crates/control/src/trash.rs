//! Decides what enters and leaves the [trash](klamm_metadata::TrashImage), in which deleted topics wait for
//! `klamm.trash.retention.ms`. `undelete` brings them back.
//!
//! `trash-keeps-its-grace`: a topic leaves before that time only on request, to make room for newer deletions
//! when the trash is full, or when it has no objects in the store and all its brokers have deleted their
//! logs.

mod acls;
mod eviction;
mod pauses;
mod revival;
mod undelete;

use klamm_metadata::{MetadataImage, MetadataRecord, TrashedTopic};
use klamm_types::{BrokerId, ErrorCode, PartitionId, Timestamp, TopicId, TopicName, mutant};

use crate::decision::draft::Draft;
use crate::{ControlResult, HasErrorCode, ReplicationControl};
pub use acls::AclPolicy;
pub(crate) use acls::{note_acl_changes, protect_recovery};
pub use eviction::{TrashReports, TrashedContent};
pub(crate) use pauses::release_retention;
pub use undelete::Undelete;

/// Why the trash was not changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TrashError {
    #[error("the trash has no topic {name} with the id {id}")]
    Unknown { name: TopicName, id: TopicId },
    #[error("delete.topic.enable is false")]
    DeletionDisabled,
    #[error("another topic named {other} exists")]
    NameTaken { other: TopicName },
    #[error("the name {name} is reserved for the cluster's own topics")]
    NameReserved { name: TopicName },
    #[error(
        "no replica is known to have all acknowledged records of partition {first}{}",
        more_partitions(*.count)
    )]
    Incomplete { first: PartitionId, count: usize },
    #[error("partition {partition} needs broker {broker}, which is down")]
    BrokerDown { partition: PartitionId, broker: BrokerId },
    #[error(
        "its ACLs have changed with or since its deletion, so only a user with Alter on the cluster may bring it back"
    )]
    AclsChanged,
}

fn more_partitions(count: usize) -> String {
    if count > 1 { format!(" and {} more", count - 1) } else { String::new() }
}

impl HasErrorCode for TrashError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Unknown { .. } => ErrorCode::UnknownTopicId,
            Self::DeletionDisabled => ErrorCode::TopicDeletionDisabled,
            Self::NameTaken { .. } => ErrorCode::TopicAlreadyExists,
            Self::NameReserved { .. } => ErrorCode::InvalidTopicException,
            Self::Incomplete { .. } => ErrorCode::EligibleLeadersNotAvailable,
            Self::AclsChanged => ErrorCode::PolicyViolation,
            Self::BrokerDown { .. } => ErrorCode::BrokerNotAvailable,
        }
    }
}

impl<'a> ReplicationControl<'a> {
    /// Purges the topics whose grace is over. `agreed` is the cluster's agreed time; without it, none is over.
    /// A topic that was deleted without such a time begins its grace here. What undeletes need or leave behind
    /// expires here too.
    pub fn expire_trash(&self, agreed: Option<Timestamp>) -> ControlResult<()> {
        let mut records = pauses::expire(self.image, agreed);
        records.extend(crate::mirror_record::expire(self.image));
        if let Some(now) = agreed {
            records.extend(acls::date_changes(self.image, now));
            records.extend(acls::expire_changes(self.image, now));
        }
        if self.image.trash.topic_count() == 0 {
            return ControlResult::stepwise(records, ());
        }
        let grace_ms = self.image.trash_retention_ms();
        let due = self.image.trash.topics().filter_map(|trashed| {
            let id = trashed.topic.id;
            match (trashed.deleted_at, agreed) {
                _ if grace_ms == 0 => Some(MetadataRecord::TopicPurged { id }),
                (Some(at), Some(now)) => {
                    (now.millis_since(at) >= grace_ms).then_some(MetadataRecord::TopicPurged { id })
                }
                (None, Some(_)) => {
                    Some(MetadataRecord::TopicTrashed { id, sequence: trashed.sequence, deleted_at: agreed })
                }
                (_, None) => None,
            }
        });
        records.extend(due);
        ControlResult::stepwise(records, ())
    }

    /// Erases a topic that exists or is in the trash.
    pub fn erase_topic(&self, id: TopicId, name: &TopicName) -> Result<ControlResult<()>, TrashError> {
        let mut records = Vec::new();
        if self.image.topics.topic(id).is_some_and(|topic| topic.name == *name) {
            // Brokers remove the files of a purged topic without `file.delete.delay.ms`.
            let sequence = self.image.trash.next_sequence();
            records.push(MetadataRecord::TopicTrashed { id, sequence, deleted_at: None });
        } else {
            self.find_trashed(id, name)?;
        }
        if !self.config.delete_topic_enable {
            return Err(TrashError::DeletionDisabled);
        }
        records.push(MetadataRecord::TopicPurged { id });
        Ok(ControlResult::atomic(records, ()))
    }

    /// Notes that `broker` does not find its logs of a topic in the trash. The topic stays, since they may
    /// return.
    pub fn trashed_logs_lost(
        &self,
        id: TopicId,
        name: &TopicName,
        broker: BrokerId,
    ) -> Result<ControlResult<()>, TrashError> {
        let is_new = !self.find_trashed(id, name)?.lost.contains(&broker);
        let record = is_new.then_some(MetadataRecord::TrashedLogsLost { id, broker, is_given_up: false });
        Ok(ControlResult::atomic(record.into_iter().collect(), ()))
    }

    /// Notes that `broker` is about to delete its logs of a topic in the trash. The topic leaves the trash if
    /// all its other brokers have done so, and it has no objects.
    pub fn trashed_logs_given_up(
        &self,
        id: TopicId,
        name: &TopicName,
        broker: BrokerId,
    ) -> Result<ControlResult<()>, TrashError> {
        let has_logs = self.find_trashed(id, name)?.holders().iter().any(|holder| *holder != broker);
        let record = match has_logs || has_objects(self.image, id) {
            true => MetadataRecord::TrashedLogsLost { id, broker, is_given_up: true },
            false => MetadataRecord::TopicPurged { id },
        };
        Ok(ControlResult::atomic(vec![record], ()))
    }

    fn find_trashed(&self, id: TopicId, name: &TopicName) -> Result<&'a TrashedTopic, TrashError> {
        let found = self.image.trash.topic(id).filter(|trashed| trashed.topic.name == *name);
        found.map(AsRef::as_ref).ok_or_else(|| TrashError::Unknown { name: name.clone(), id })
    }
}

/// Whether the object store has records of the topic.
pub(crate) fn has_objects(image: &MetadataImage, topic: TopicId) -> bool {
    image.tiers.of_topic(topic).any(|(_, pointer)| !pointer.is_empty())
}

/// Deletes the topics `ids`, into the trash unless its grace is zero.
pub(crate) fn delete(draft: &mut Draft, ids: &[TopicId], now: Option<Timestamp>) {
    if draft.image().trash_retention_ms() == 0 {
        ids.iter().for_each(|id| draft.push(MetadataRecord::TopicDeleted { id: *id }));
        return;
    }
    for record in now.map(|now| acls::date_changes(draft.image(), now.plus_millis(-1))).unwrap_or_default() {
        draft.push(record);
    }
    for id in ids {
        let sequence = draft.image().trash.next_sequence();
        draft.push(MetadataRecord::TopicTrashed { id: *id, sequence, deleted_at: now });
    }
}

/// Notes that `broker` may have lost any of its logs in the trash.
pub(crate) fn distrust(draft: &mut Draft, broker: BrokerId) {
    if mutant!("replaced-disk-stays-complete-in-trash") {
        return;
    }
    let trash = draft.image().trash.clone();
    for trashed in trash
        .topics()
        .filter(|trashed| !trashed.lost.contains(&broker) && trashed.holders().contains(&broker))
    {
        draft.push(MetadataRecord::TrashedLogsLost { id: trashed.topic.id, broker, is_given_up: false });
    }
}

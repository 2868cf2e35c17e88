//! Converts the records of the trash to and from their protobuf messages.

use klamm_pb::metadata::v1 as pb;
use klamm_types::{BrokerId, Timestamp, TopicId, TopicName};
use prost::Message as _;

use super::{RecordError, broker_id, to_bytes, topic_id};
use crate::MetadataRecord;

/// The type and the payload of a record.
type Encoded = (pb::RecordType, Vec<u8>);

pub(super) fn trashed(id: TopicId, sequence: u64, deleted_at: Option<Timestamp>) -> Encoded {
    let deleted_at = deleted_at.map(|at| at.0);
    let message = pb::TopicTrashed { topic_id: to_bytes(id.0), sequence, deleted_at };
    (pb::RecordType::TopicTrashed, message.encode_to_vec())
}

pub(super) fn from_trashed(message: &pb::TopicTrashed) -> Result<MetadataRecord, RecordError> {
    Ok(MetadataRecord::TopicTrashed {
        id: topic_id(&message.topic_id)?,
        sequence: message.sequence,
        deleted_at: message.deleted_at.map(Timestamp),
    })
}

pub(super) fn purged(id: TopicId) -> Encoded {
    (pb::RecordType::TopicPurged, pb::TopicPurged { topic_id: to_bytes(id.0) }.encode_to_vec())
}

pub(super) fn from_purged(message: &pb::TopicPurged) -> Result<MetadataRecord, RecordError> {
    Ok(MetadataRecord::TopicPurged { id: topic_id(&message.topic_id)? })
}

pub(super) fn undeleted(id: TopicId, name: &TopicName) -> Encoded {
    let message = pb::TopicUndeleted { topic_id: to_bytes(id.0), name: name.to_string() };
    (pb::RecordType::TopicUndeleted, message.encode_to_vec())
}

pub(super) fn from_undeleted(message: &pb::TopicUndeleted) -> Result<MetadataRecord, RecordError> {
    let name = TopicName::new(&message.name).map_err(RecordError::BadTopicName)?;
    Ok(MetadataRecord::TopicUndeleted { id: topic_id(&message.topic_id)?, name })
}

pub(super) fn logs_lost(id: TopicId, broker: BrokerId, is_given_up: bool) -> Encoded {
    let message = pb::TrashedLogsLost { topic_id: to_bytes(id.0), broker_id: broker.0, is_given_up };
    (pb::RecordType::TrashedLogsLost, message.encode_to_vec())
}

pub(super) fn from_logs_lost(message: &pb::TrashedLogsLost) -> Result<MetadataRecord, RecordError> {
    let broker = broker_id("broker_id", message.broker_id)?;
    Ok(MetadataRecord::TrashedLogsLost {
        id: topic_id(&message.topic_id)?,
        broker,
        is_given_up: message.is_given_up,
    })
}

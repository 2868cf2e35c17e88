//! Converts the pointers and pending sweeps of tiered storage to and from their protobuf messages. A pending
//! sweep is stored as a `TierTombstone`.

use klamm_pb::metadata::v1 as pb;
use klamm_types::{
    LeaderEpoch, Offset, PartitionId, SegmentName, SegmentRef, TierPointer, Timestamp, TopicId,
};

use super::{RecordError, partition_id, to_bytes, topic_id};
use crate::MetadataRecord;

pub(super) fn to_tiered(
    topic: TopicId,
    partition: PartitionId,
    pointer: &TierPointer,
) -> pb::PartitionTiered {
    let pointer = Some(pointer_to_pb(pointer));
    pb::PartitionTiered { topic_id: to_bytes(topic.0), partition_id: partition.0, pointer }
}

pub(super) fn from_tiered(message: &pb::PartitionTiered) -> Result<MetadataRecord, RecordError> {
    let pointer = message.pointer.ok_or(RecordError::BadField { field: "pointer", value: -1 })?;
    Ok(MetadataRecord::PartitionTiered {
        topic: topic_id(&message.topic_id)?,
        partition: partition_id(message.partition_id)?,
        pointer: pointer_from_pb(&pointer)?,
    })
}

pub(super) fn to_pending_sweep(topic: TopicId, exists: bool) -> pb::TierTombstone {
    pb::TierTombstone { topic_id: to_bytes(topic.0), exists }
}

pub(super) fn from_pending_sweep(message: &pb::TierTombstone) -> Result<MetadataRecord, RecordError> {
    Ok(MetadataRecord::PendingSweep { topic: topic_id(&message.topic_id)?, exists: message.exists })
}

/// Converts a pointer to the message that metadata records and leaders' proposals carry.
pub fn pointer_to_pb(pointer: &TierPointer) -> pb::TierPointer {
    let newest = pointer.newest.map(|segment| pb::RemoteSegment {
        sequence: segment.name.sequence,
        leader_epoch: segment.name.leader_epoch.0,
        nonce: segment.name.nonce,
        batches_len: segment.batches_len,
        trailer_len: segment.trailer_len,
    });
    pb::TierPointer {
        sequence: pointer.sequence,
        newest,
        start_offset: pointer.start.0,
        end_offset: pointer.end.0,
        last_epoch: pointer.last_epoch.0,
        bytes: pointer.bytes,
        oldest_timestamp: pointer.oldest_timestamp.0,
        max_timestamp: pointer.max_timestamp.0,
        is_copy: pointer.is_copy,
        discarded_end_offset: pointer.discarded_end.0,
    }
}

/// Converts a pointer from its message, and refuses one whose offsets contradict each other.
pub fn pointer_from_pb(message: &pb::TierPointer) -> Result<TierPointer, RecordError> {
    let newest = message.newest.map(|segment| SegmentRef {
        name: SegmentName {
            sequence: segment.sequence,
            leader_epoch: LeaderEpoch(segment.leader_epoch),
            nonce: segment.nonce,
        },
        batches_len: segment.batches_len,
        trailer_len: segment.trailer_len,
    });
    let pointer = TierPointer {
        sequence: message.sequence,
        newest,
        start: Offset(message.start_offset),
        end: Offset(message.end_offset),
        last_epoch: LeaderEpoch(message.last_epoch),
        bytes: message.bytes,
        oldest_timestamp: Timestamp(message.oldest_timestamp),
        max_timestamp: Timestamp(message.max_timestamp),
        is_copy: message.is_copy,
        discarded_end: Offset(message.discarded_end_offset),
    };
    let invalid = RecordError::BadField { field: "end_offset", value: message.end_offset };
    pointer.is_valid().then_some(pointer).ok_or(invalid)
}

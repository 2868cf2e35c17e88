//! Converts timelines, positions in the history, and restored images to and from their protobuf messages.

use klamm_pb::metadata::v1 as pb;
use klamm_types::{Offset, QuorumId};

use super::{RecordError, from_batch, identity, to_bytes, to_envelope};
use crate::{HistoryPosition, MetadataDelta, MetadataImage, MetadataRecord, Timeline, snapshot_records};

pub(super) fn to_timeline(timeline: &Timeline) -> pb::TimelineStarted {
    pb::TimelineStarted {
        id: to_bytes(timeline.id),
        sequence: timeline.sequence,
        records: timeline.records,
        edits: timeline.edits,
        started_at: timeline.started_at.map(|offset| offset.0),
        restored_at: timeline.restored_at.map(|offset| offset.0),
        replaced_quorum_id: timeline.replaced_quorum.map(|quorum| to_bytes(quorum.0)).unwrap_or_default(),
    }
}

pub(super) fn from_timeline(message: &pb::TimelineStarted) -> Result<MetadataRecord, RecordError> {
    let replaced = Some(&message.replaced_quorum_id).filter(|bytes| !bytes.is_empty());
    let replaced = replaced.map(|bytes| identity("replaced_quorum_id", bytes)).transpose()?;
    Ok(MetadataRecord::TimelineStarted(Timeline {
        id: identity("id", &message.id)?,
        sequence: message.sequence,
        records: message.records,
        edits: message.edits,
        started_at: message.started_at.map(Offset),
        restored_at: message.restored_at.map(Offset),
        replaced_quorum: replaced.map(QuorumId),
    }))
}

pub(super) fn to_image(image: &MetadataImage) -> pb::RecordBatch {
    pb::RecordBatch { records: snapshot_records(image).map(|record| to_envelope(&record)).collect() }
}

pub(super) fn from_image(batch: pb::RecordBatch) -> Result<MetadataRecord, RecordError> {
    let nested = i32::from(pb::RecordType::ImageRestored);
    if batch.records.iter().any(|envelope| envelope.r#type == nested) {
        return Err(RecordError::BadField { field: "type", value: nested.into() });
    }
    let mut delta = MetadataDelta::new(MetadataImage::empty());
    for record in from_batch(batch)? {
        delta.replay(&record).map_err(RecordError::BadImage)?;
    }
    Ok(MetadataRecord::ImageRestored(Box::new(delta.image().clone())))
}

/// Converts a position to the message that calls between nodes carry.
pub fn position_to_pb(position: HistoryPosition) -> pb::HistoryPosition {
    let HistoryPosition { timeline, sequence, records } = position;
    pb::HistoryPosition { timeline_id: to_bytes(timeline), sequence, records }
}

pub fn position_from_pb(message: &pb::HistoryPosition) -> Result<HistoryPosition, RecordError> {
    let timeline = identity("timeline_id", &message.timeline_id)?;
    Ok(HistoryPosition { timeline, sequence: message.sequence, records: message.records })
}

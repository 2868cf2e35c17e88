//! What the writer of a log knows about the segment that it appends to.

use klamm_record::BatchHeader;
use klamm_types::Timestamp;

use crate::segment::MaxTimestamp;

/// The writer's state of the active segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ActiveSegment {
    pub(crate) bytes_since_index_entry: u64,
    pub(crate) max_timestamp: MaxTimestamp,
    /// The largest timestamp of the batches that compaction has left without records.
    pub(crate) emptied: MaxTimestamp,
    /// The newest timestamp that the time index has.
    pub(crate) indexed_timestamp: Timestamp,
    /// The first timestamp of the segment, from which `segment.ms` counts.
    pub(crate) first_timestamp: Option<Timestamp>,
    /// When the segment was made, from which `segment.ms` counts without timestamps.
    pub(crate) created: Timestamp,
}

impl ActiveSegment {
    pub(crate) fn new(now: Timestamp) -> Self {
        Self {
            bytes_since_index_entry: 0,
            max_timestamp: MaxTimestamp::NONE,
            emptied: MaxTimestamp::NONE,
            indexed_timestamp: Timestamp::NONE,
            first_timestamp: None,
            created: now,
        }
    }

    /// Includes a batch of the segment in the state.
    pub(crate) fn include(&mut self, header: &BatchHeader) {
        self.max_timestamp.include(header);
        if header.record_count() == 0 && header.max_timestamp() > self.emptied.timestamp {
            self.emptied = MaxTimestamp { timestamp: header.max_timestamp(), offset: header.last_offset() };
        }
        self.bytes_since_index_entry += header.size() as u64;
        if self.first_timestamp.is_none() && header.max_timestamp().0 >= 0 {
            self.first_timestamp = Some(header.max_timestamp());
        }
    }
}

//! Checks the entries of a segment's time index against the timestamps of its batches. A node does this when
//! it examines a segment for damage, and so does `klamm log verify`.

use klamm_record::BatchHeader;
use klamm_types::{Offset, Timestamp};

use super::MaxTimestamp;

/// How an entry of the time index compares with the batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TimeVerdict {
    /// The entry has the timestamp that the node would write.
    Exact,
    /// The entry is true, but may not lead to the record with the largest timestamp: for example, Kafka also
    /// counts batches that compaction has emptied. This is no damage, but the node rewrites such an index.
    Inexact,
    /// The largest timestamp up to the entry's offset is another one.
    Wrong { found: Timestamp },
}

/// The largest timestamps of a segment's first batches.
#[derive(Clone, Copy, Debug)]
struct Largest {
    of_records: MaxTimestamp,
    /// This includes the batches that compaction has emptied.
    of_batches: Timestamp,
}

impl Largest {
    /// The timestamp that the node indexes. Emptied batches count only in a segment without records.
    fn indexed(self) -> Timestamp {
        if self.of_records == MaxTimestamp::NONE { self.of_batches } else { self.of_records.timestamp }
    }

    fn allows(self, timestamp: Timestamp) -> bool {
        timestamp == self.indexed() || timestamp == self.of_batches
    }
}

/// The largest timestamps before and with the latest batch of a walk through a segment.
#[derive(Debug)]
pub(crate) struct TimeJudge {
    before: Largest,
    current: Largest,
}

impl TimeJudge {
    pub(crate) fn new() -> Self {
        let none = Largest { of_records: MaxTimestamp::NONE, of_batches: Timestamp::NONE };
        Self { before: none, current: none }
    }

    pub(crate) fn on_batch(&mut self, header: &BatchHeader) {
        self.before = self.current;
        self.current.of_records.include(header);
        self.current.of_batches = self.current.of_batches.max(header.max_timestamp());
    }

    /// Judges an entry whose `offset` is in the latest batch, which has `header`, or in the gap before it.
    pub(crate) fn judge(&self, timestamp: Timestamp, offset: Offset, header: &BatchHeader) -> TimeVerdict {
        let largest = if offset < header.base_offset() { self.before } else { self.current };
        let is_true =
            largest.allows(timestamp) || offset < header.last_offset() && self.before.allows(timestamp);
        if !is_true {
            TimeVerdict::Wrong { found: largest.indexed() }
        } else if timestamp == self.current.indexed() {
            TimeVerdict::Exact
        } else {
            TimeVerdict::Inexact
        }
    }
}

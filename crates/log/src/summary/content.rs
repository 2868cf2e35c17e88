//! The fields of a summary, in bincode's encoding with integers of variable length.
//!
//! A change of these types needs a new version in the first line of the file `log-summaries`.

use bincode::Options as _;
use klamm_types::{EpochEntry, LeaderEpoch, LeaderEpochCache, Offset, Timestamp};
use serde::{Deserialize, Serialize};

use super::kept::LogSummary;
use crate::segment::fingerprint::Fingerprint;
use crate::segment::{MaxTimestamp, Segment};
use crate::write::active_segment::ActiveSegment;

/// A log with more state gets no summary, since a node keeps all summaries in memory and writes them together.
/// This is enough for about 15 producers or 20 segments.
const LEN_MAX: u64 = 2 << 10;

#[derive(Serialize, Deserialize, Debug)]
pub(super) struct Content<'a> {
    pub(super) stamp: u64,
    pub(super) topic_id: [u8; 16],
    pub(super) log_start: i64,
    pub(super) log_end: i64,
    pub(super) active: Active,
    pub(super) epochs: Epochs,
    /// The text of the file `segment-list`, which names the sealed segments.
    pub(super) segment_list: Option<&'a str>,
    pub(super) is_list_expected: bool,
    pub(super) stray_snapshot: Option<i64>,
    /// A producer snapshot.
    pub(super) producers: &'a [u8],
}

impl<'a> Content<'a> {
    /// `None` if the summary would be too large.
    pub(super) fn encode(&self) -> Option<LogSummary> {
        let bytes = bincode::options().with_limit(LEN_MAX).serialize(self).ok()?;
        Some(LogSummary(bytes.into()))
    }

    pub(super) fn decode(summary: &'a LogSummary) -> Option<Self> {
        bincode::options().deserialize(&summary.0).ok()
    }
}

/// The leader epochs, each with its first offset.
#[derive(Serialize, Deserialize, Debug)]
pub(super) struct Epochs(Vec<(i32, i64)>);

impl Epochs {
    pub(super) fn of(epochs: &LeaderEpochCache) -> Self {
        Self(epochs.entries().iter().map(|entry| (entry.epoch.0, entry.start_offset.0)).collect())
    }

    pub(super) fn to_cache(&self) -> Option<LeaderEpochCache> {
        let entry = |&(epoch, start)| EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(start) };
        LeaderEpochCache::from_entries(self.0.iter().map(entry).collect()).ok()
    }
}

/// The active segment, with the fields of the writer's [`ActiveSegment`].
#[derive(Serialize, Deserialize, Debug)]
pub(super) struct Active {
    pub(super) base_offset: i64,
    pub(super) size: u64,
    fingerprint: Option<(i64, u32)>,
    bytes_since_index_entry: u64,
    max_timestamp: (i64, i64),
    emptied: (i64, i64),
    indexed_timestamp: i64,
    first_timestamp: Option<i64>,
}

impl Active {
    pub(super) fn of(segment: &Segment, state: &ActiveSegment) -> Self {
        let pair = |max: MaxTimestamp| (max.timestamp.0, max.offset.0);
        Self {
            base_offset: segment.base_offset().0,
            size: segment.size(),
            fingerprint: segment.fingerprint().map(|first| (first.offset.0, first.crc)),
            bytes_since_index_entry: state.bytes_since_index_entry,
            max_timestamp: pair(state.max_timestamp),
            emptied: pair(state.emptied),
            indexed_timestamp: state.indexed_timestamp.0,
            first_timestamp: state.first_timestamp.map(|first| first.0),
        }
    }

    pub(super) fn fingerprint(&self) -> Option<Fingerprint> {
        self.fingerprint.map(|(offset, crc)| Fingerprint { offset: Offset(offset), crc })
    }

    pub(super) fn writer_state(&self, now: Timestamp) -> ActiveSegment {
        let max =
            |(timestamp, offset)| MaxTimestamp { timestamp: Timestamp(timestamp), offset: Offset(offset) };
        let first_timestamp = self.first_timestamp.map(Timestamp);
        ActiveSegment {
            bytes_since_index_entry: self.bytes_since_index_entry,
            max_timestamp: max(self.max_timestamp),
            emptied: max(self.emptied),
            indexed_timestamp: Timestamp(self.indexed_timestamp),
            first_timestamp,
            created: first_timestamp.map_or(now, |first| first.min(now)),
        }
    }
}

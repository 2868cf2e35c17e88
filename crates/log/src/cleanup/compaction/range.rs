//! Determines which part of a log can be compacted now, and how much of it is dirty.

use std::sync::Arc;

use klamm_types::{Offset, Timestamp, mutant};

use super::KeptTombstones;
use crate::cleanup::retention::into_log_error;
use crate::disk::log_dir::OffsetKind;
use crate::error::LogError;
use crate::log::Log;
use crate::read::reader::LogReader;
use crate::segment::Segment;
use crate::segment::scan::BatchScanner;

/// The cleanable part of a log.
///
/// ```text
///   log start        first dirty          first uncleanable     last stable offset, high watermark, log end
///   |  clean         |  dirty             |  not yet cleanable  |
///   +----------------+--------------------+---------------------+
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleanableRange {
    /// The first offset that no cleaning has looked at.
    pub first_dirty_offset: Offset,
    /// The end of the part that can be cleaned now: the end of a segment.
    pub first_uncleanable_offset: Offset,
    /// Bytes of the segments before the dirty ones.
    pub clean_bytes: u64,
    /// Bytes of the dirty segments that can be cleaned now.
    pub dirty_bytes: u64,
    /// The timestamp of the oldest dirty batch, if the topic limits how old it may get.
    pub oldest_dirty: Option<Timestamp>,
    /// Bytes of the dirty segments that only an open transaction keeps from being cleaned.
    pub held_bytes: u64,
    /// Expired tombstones and markers may be removed below this offset.
    pub removable_end: Offset,
    /// What the last pass has kept. `None` if there was none, or Kafka or an older version made it.
    pub kept: Option<KeptTombstones>,
}

impl CleanableRange {
    /// The dirty fraction of the cleanable part, from 0 to 1.
    pub fn dirty_ratio(&self) -> f64 {
        match self.clean_bytes + self.dirty_bytes {
            0 => 0.0,
            all => self.dirty_bytes as f64 / all as f64,
        }
    }
}

impl LogReader {
    /// The end of the last tombstone or marker that compaction has removed, here or on a leader that this log
    /// follows.
    pub fn removed_end(&self) -> Offset {
        self.compaction.removed_end()
    }

    /// How many passes the cleaner has completed since the log was opened. A read that begins after this call
    /// finds no record that these passes have removed.
    pub fn cleaner_passes(&self) -> u64 {
        self.compaction.passes()
    }

    /// Raises [`removed_end`](Self::removed_end).
    pub fn note_removed(&self, end: Offset) {
        self.compaction.raise_removed_end(end);
    }
}

impl Log {
    /// The cleanable part; `None` if the topic is not compacted.
    pub fn cleanable_range(&self, now: Timestamp) -> Result<Option<CleanableRange>, LogError> {
        let config = self.config();
        if !config.cleanup_policy.compact || self.dir.is_deleted() {
            return Ok(None);
        }
        self.dir.log_dir().check()?;
        // Read the bounds before the segments: both only grow, so the segments then cover the bounds.
        let mut high_watermark = self.high_watermark();
        let mut last_stable_offset = self.last_stable_offset();
        if mutant!("uncommitted-records-compacted") {
            high_watermark = self.log_end_offset();
            last_stable_offset = high_watermark;
        }
        // Read the exports after the bounds: an export that begins later includes everything below the
        // bounds.
        let export_end = self.tiered.first_export_end();
        let segments = self.segments();
        let first_dirty_offset = self.first_dirty_offset();
        self.compaction.set_cleaned(first_dirty_offset);
        let mut found = CleanableRange {
            first_dirty_offset,
            first_uncleanable_offset: first_dirty_offset,
            clean_bytes: 0,
            dirty_bytes: 0,
            oldest_dirty: None,
            held_bytes: 0,
            removable_end: removable_end(self),
            kept: self.compaction.kept(),
        };
        let too_young = now.plus_millis(config.min_compaction_lag_ms.saturating_neg());
        for pair in segments.windows(2) {
            let (segment, end) = (&pair[0], pair[1].base_offset());
            if end <= first_dirty_offset {
                found.clean_bytes += segment.size();
                continue;
            }
            if end > high_watermark || config.min_compaction_lag_ms > 0 && is_newer(segment, too_young)? {
                break;
            }
            // A record after the end of an export must not supersede one that the export has yet to read, or
            // the upload would have neither.
            if export_end.is_some_and(|export_end| end > export_end) {
                break;
            }
            if end > last_stable_offset {
                found.held_bytes += segment.size();
                continue;
            }
            if config.max_compaction_lag_ms < i64::MAX {
                let first = first_timestamp(segment)?;
                found.oldest_dirty = found.oldest_dirty.into_iter().chain(first).min();
            }
            found.dirty_bytes += segment.size();
            found.first_uncleanable_offset = end;
        }
        Ok(Some(found))
    }

    /// The offset up to which the log was compacted at the last call of
    /// [`cleanable_range`](Self::cleanable_range). Never waits for the disk.
    pub fn cleaned_offset(&self) -> Offset {
        self.compaction.cleaned().min(self.high_watermark())
    }

    /// Reports that all other replicas have compacted their logs up to `offset`. No tombstone or marker is
    /// removed from there on, and none at all before the first call: a replica that missed one would serve
    /// deleted or aborted records.
    pub fn set_cleaned_by_others(&self, offset: Offset) {
        self.compaction.set_cleaned_by_others(offset);
    }

    /// The first offset that no cleaning has looked at.
    pub(crate) fn first_dirty_offset(&self) -> Offset {
        let log_start = self.local_start_offset();
        match self.dir.log_dir().offset_in(OffsetKind::Cleaned, self.partition()) {
            // The checkpoint was written by an earlier log of this name.
            cleaned if cleaned > self.log_end_offset() => log_start,
            cleaned => cleaned.max(log_start),
        }
    }

    /// Makes the log start durable. A pass does not read the keys before the log start, and later passes
    /// assume that those records are compacted. If a crash lowered the log start, the records would be
    /// visible again, and a value would outlive its tombstone.
    pub(super) fn store_log_start(&self) -> Result<(), LogError> {
        self.dir.log_dir().update_offset(OffsetKind::LogStart, self.partition(), |stored| {
            // Read it under the checkpoint's lock, since a truncation may lower it.
            let start = self.log_start_offset();
            (start > stored.unwrap_or(Offset::ZERO) && !self.dir.is_deleted()).then_some(start)
        })
    }

    /// Durably resets the cleaner's checkpoint if it is past the log end, which a crash can cause while the
    /// log is emptied to begin at another offset. Otherwise the checkpoint would be valid again once the log
    /// has grown, and the records before it would count as compacted.
    pub(crate) fn reset_cleaned_offset_past_end(&self) -> Result<(), LogError> {
        let (start, end) = (self.log_start_offset(), self.log_end_offset());
        self.dir
            .log_dir()
            .update_offset(OffsetKind::Cleaned, self.partition(), |cleaned| (cleaned? > end).then_some(start))
    }

    /// Rolls the active segment if it has expired, as the next append would. Otherwise the last records of an
    /// idle log would never be cleaned.
    pub fn seal_expired_segment(&self, now: Timestamp) -> Result<(), LogError> {
        let mut writer = self.writer();
        self.dir.log_dir().check()?;
        let is_expired = now.millis_since(writer.state.active.created) > self.config().segment_ms_max();
        if is_expired && !self.dir.is_deleted() && self.active_segment().size() > 0 {
            writer.roll_at(self.log_end_offset(), now).map_err(into_log_error)?;
        }
        Ok(())
    }
}

/// The offset of the last committed record, which always stays. Consumers such as Faust wait for it.
pub(crate) fn last_offset(log: &Log) -> Offset {
    log.high_watermark().plus(-1)
}

/// The offset below which expired tombstones and markers may be removed.
pub(super) fn removable_end(log: &Log) -> Offset {
    if log.keeps_tombstones() {
        return Offset::ZERO;
    }
    let end = log.compaction.cleaned_by_others().min(last_offset(log));
    // An export may have read a value, and not yet its tombstone.
    log.tiered.first_export_start().map_or(end, |start| start.min(end))
}

/// Whether a segment has a record that is newer than `time`.
fn is_newer(segment: &Arc<Segment>, time: Timestamp) -> Result<bool, LogError> {
    if segment.newest_time()? <= Some(time) {
        segment.date()?;
    }
    Ok(segment.newest_time()? > Some(time))
}

/// The timestamp of a segment's first batch, if it has one.
pub(crate) fn first_timestamp(segment: &Segment) -> Result<Option<Timestamp>, LogError> {
    let file = segment.open_log()?;
    let mut scanner = BatchScanner::new(file.as_ref(), 0, segment.size(), BatchScanner::LOOKUP_BUFFER);
    let first = scanner.next().map_err(|error| segment.read_error(error))?;
    Ok(first.map(|batch| batch.header.max_timestamp()).filter(|timestamp| timestamp.0 >= 0))
}

//! How far the largest timestamp of a segment can be relied on. To *date* a segment is to read that timestamp from
//! all its batches.
//!
//! A time index has no checksum, and one that has lost its last entries looks complete. Its segment then seems
//! older than it is. So a segment is deleted or compacted for its age only after it has been dated
//! (`age-is-from-batches`), and a look-up by time dates a segment whose index may be incomplete.

use klamm_types::Timestamp;

use super::scan::{BatchScanner, ScanError};
use super::{MaxTimestamp, Segment};
use crate::error::StorageError;

/// How many batches are read to confirm the end of a time index. If timestamps grow, its last entry is about one
/// index interval before the end.
const CONFIRMING_BATCHES_MAX: usize = 256;

/// What is known about the largest timestamp of a segment. The file `segment-list` keeps it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Dating {
    /// The timestamp comes from the batches: the segment was written or read whole.
    Dated,
    /// The timestamp comes from a time index that gives no reason for doubt.
    #[default]
    Indexed,
    /// The time index may have lost entries.
    Doubtful,
    /// The time index contradicts the batches, which have this timestamp. A repair writes the segment again.
    Misindexed(MaxTimestamp),
}

impl Segment {
    pub(crate) fn dating(&self) -> Dating {
        *self.condition.dating.lock()
    }

    pub(crate) fn set_dating(&self, dating: Dating) {
        *self.condition.dating.lock() = dating;
    }

    /// Whether [`max_timestamp`](Self::max_timestamp) comes from the batches.
    pub(crate) fn is_dated(&self) -> bool {
        matches!(self.dating(), Dating::Dated | Dating::Misindexed(_))
    }

    /// Reads all batches, unless the segment is dated. After an error the segment is suspect.
    pub(crate) fn date(&self) -> Result<(), StorageError> {
        if self.is_dated() {
            return Ok(());
        }
        let mut found = MaxTimestamp::NONE;
        // Entries that were added after a loss are too low, even if a later record has raised the largest timestamp.
        let doubted = if self.dating() == Dating::Doubtful { self.times.entries()? } else { Vec::new() };
        let mut doubted = doubted.into_iter().peekable();
        let mut has_low_entry = false;
        let read = self.for_each_batch(0, |batch, _| {
            let base_offset = batch.header.base_offset();
            while let Some(entry) =
                doubted.next_if(|entry| self.absolute(entry.relative_offset) < base_offset)
            {
                has_low_entry |= entry.timestamp < found.timestamp;
            }
            found.include(&batch.header);
            Ok(())
        });
        read.inspect_err(|_| self.condition.suspect())?;
        // An append raises the known timestamp before it publishes its batch, so this covers all that was read.
        if has_low_entry || found.timestamp > self.max_timestamp()?.timestamp {
            self.set_dating(Dating::Misindexed(found));
            self.condition.set_needs_rewrite(true);
        } else {
            self.set_dating(Dating::Dated);
        }
        Ok(())
    }

    /// The time of the newest record. Records without timestamps, or with those before 1970, are as old as their
    /// file, as in Kafka.
    pub(crate) fn newest_time(&self) -> Result<Option<Timestamp>, StorageError> {
        let newest = self.max_timestamp()?.timestamp;
        if newest.0 >= 0 { Ok(Some(newest)) } else { self.modified() }
    }

    /// Called before the last entry of the time index is taken for the largest timestamp of the first `end` bytes.
    /// The segment becomes doubtful unless a few batches confirm that.
    pub(crate) fn confirm_time_index(&self, end: u64) -> Result<(), StorageError> {
        if matches!(self.dating(), Dating::Misindexed(_)) || !self.ends_with_last_time_entry(end)? {
            self.set_dating(Dating::Doubtful);
        }
        Ok(())
    }

    /// Whether the batches from the last entry of the time index up to `end` are few, and none is newer than it.
    fn ends_with_last_time_entry(&self, end: u64) -> Result<bool, StorageError> {
        if end == 0 {
            return Ok(true);
        }
        let last = self.times.last()?;
        let before = self
            .offsets
            .floor(|entry| last.is_some_and(|last| entry.relative_offset <= last.relative_offset))?;
        let start = before.map_or(0, |entry| u64::from(entry.position));
        let file = self.open_log()?;
        let mut batches = BatchScanner::new(file.as_ref(), start, end, BatchScanner::LOOKUP_BUFFER);
        let indexed = last.map_or(Timestamp::NONE, |last| last.timestamp);
        for _ in 0..CONFIRMING_BATCHES_MAX {
            match batches.next() {
                Ok(None) => return Ok(true),
                Ok(Some(batch))
                    if batch.header.max_timestamp() <= indexed || batch.header.record_count() == 0 => {}
                Err(ScanError::Io(source)) if !klamm_os::is_corruption(&source) => {
                    return Err(StorageError { verb: "read", path: self.log.path(), source });
                }
                Ok(Some(_)) | Err(_) => break,
            }
        }
        Ok(false)
    }
}

//! Makes the log start durable, so that deleted records stay deleted after a crash.
//!
//! The log starts of a directory are in one checkpoint, which may have 100,000 rows. So one write of that file
//! serves all logs that wait for it.

use std::sync::Arc;

use klamm_types::Offset;

use crate::disk::log_dir::{LogDir, OffsetKind};
use crate::error::LogError;
use crate::log::Log;
use crate::read::offsets::Offsets;

impl Log {
    /// Makes the log start durable, and raises [`flushed_start_offset`](crate::LogOffsets::flushed_start_offset)
    /// to it. The flush listener is not called.
    ///
    /// # Errors
    /// The disk's errors. On a full disk the directory stays in service, and the call can be repeated.
    pub fn flush_log_start(&self) -> Result<(), LogError> {
        flush_log_starts(&[self])
    }
}

/// A log start that is about to be written.
struct Pending<'a> {
    log: &'a Log,
    dir: Arc<LogDir>,
    start: Offset,
    truncations: u64,
}

impl<'a> Pending<'a> {
    /// Returns `None` if the log has nothing to write.
    fn of(log: &'a Log) -> Option<Self> {
        // The lock waits for a truncation or a move that has begun.
        let _writer = log.writer();
        let start = log.log_start_offset();
        let is_due = start > log.flushed_start_offset() && !log.dir.is_deleted();
        is_due.then(|| Self { log, dir: Arc::clone(log.log_dir()), start, truncations: log.truncations() })
    }

    /// Whether the log has not been truncated, moved or deleted since.
    fn is_current(&self) -> bool {
        self.log.truncations() == self.truncations && !self.log.dir.is_deleted()
    }
}

/// Like [`Log::flush_log_start`] for all `logs`, with one write for each of their directories.
pub(super) fn flush_log_starts(logs: &[&Log]) -> Result<(), LogError> {
    let mut pending: Vec<_> = logs.iter().copied().filter_map(Pending::of).collect();
    let mut result = Ok(());
    while let Some(dir) = pending.first().map(|first| Arc::clone(&first.dir)) {
        let mut group: Vec<_> = pending.extract_if(.., |one| Arc::ptr_eq(&one.dir, &dir)).collect();
        // Recovery lowers a log start that is past the log end, so the records below it are flushed first.
        group.retain(|one| {
            let is_flushed = one.log.flushed_end_offset() >= one.start;
            let flushed = if is_flushed { Ok(()) } else { one.log.flusher().flush().map(drop) };
            flushed.map_err(|error| result = Err(error)).is_ok()
        });
        if let Err(error) = write(&dir, &group) {
            result = Err(error);
            continue;
        }
        for one in group {
            let writer = one.log.writer();
            if one.is_current() {
                Offsets::store(&writer.offsets.flushed_start, one.start.max(writer.flushed_start_offset()));
            } else {
                drop(writer);
                pending.extend(Pending::of(one.log));
            }
        }
    }
    result
}

fn write(dir: &LogDir, group: &[Pending<'_>]) -> Result<(), LogError> {
    dir.replace_offsets(OffsetKind::LogStart, |stored| {
        let mut next = stored.clone();
        // A truncation is counted before it takes the checkpoint's lock to lower the stored start.
        for one in group.iter().filter(|one| one.is_current()) {
            next.0.entry(one.log.partition().clone()).or_insert(one.start).advance_to(one.start);
        }
        next
    })
}

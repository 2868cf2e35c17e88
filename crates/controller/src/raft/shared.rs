//! The state that openraft's log store shares with its readers and with the thread that writes to the disk:
//! the metadata log, and the content of the quorum's state file.

use std::ops::Bound;
use std::sync::Arc;

use klamm_log::{FetchIsolation, Log};
use klamm_record::{BatchHeader, HEADER_LEN, RecordBatch};
use klamm_types::{Offset, Timestamp};
use parking_lot::{Mutex, MutexGuard, RwLock};

use super::entry;
use super::error::LogStoreError;
use super::types::{Entry, LogId};
use super::vote::{QuorumState, StateFile};

/// The timestamp passed to the log. A metadata log does not use it: segments roll by size and are removed by
/// purging.
pub(super) const NO_TIME: Timestamp = Timestamp(0);
/// The size of one read from the log.
const READ_BYTES: usize = 1 << 20;

/// The state that readers and the thread share. Only the thread makes changes on disk.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) log: Arc<Log>,
    pub(super) state_file: StateFile,
    /// As on disk, except that `committed` may be newer here.
    state: Mutex<QuorumState>,
    /// Readers hold this lock shared, and it is held exclusively while entries are removed. So a read sees
    /// the log either before or after a removal.
    pub(super) cut: RwLock<()>,
}

impl Shared {
    pub(super) fn new(log: Arc<Log>, state_file: StateFile, state: QuorumState) -> Self {
        Self { log, state_file, state: Mutex::new(state), cut: RwLock::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, QuorumState> {
        self.state.lock()
    }

    /// The newest entry, or the last purged one if there is none. The caller must hold `cut`.
    pub(super) fn last_log_id(&self) -> Result<Option<LogId>, LogStoreError> {
        let last_purged = self.state().last_purged;
        let (start, end) = (self.log.log_start_offset(), self.log.log_end_offset());
        if end <= start {
            return Ok(last_purged);
        }
        let last = Offset(end.0 - 1);
        let Some(slice) = self.log.read(last, HEADER_LEN, FetchIsolation::LogEnd)?.slice else {
            return Ok(last_purged);
        };
        let bytes = slice.to_vec()?;
        let index = end.0.cast_unsigned() - 1;
        let batch = RecordBatch::parse(&bytes).map_err(|error| invalid(index, error))?;
        Ok(Some(entry::log_id_of(&batch).map_err(|source| LogStoreError::Entry { index, source })?))
    }

    /// The newest entry known to be committed that is still in this log. After a crash the state file may
    /// name a newer one that was committed by other voters but not flushed here.
    pub(super) fn committed(&self) -> Result<Option<LogId>, LogStoreError> {
        let committed = self.state().committed;
        let _cut = self.cut.read();
        let end = self.log.log_end_offset().0.cast_unsigned();
        match committed {
            Some(log_id) if log_id.index >= end => self.last_log_id(),
            committed => Ok(committed),
        }
    }

    /// The entries of `bounds` that are in the log, limited to `bytes_max` after the first one.
    pub(super) fn entries(
        &self,
        bounds: (Bound<u64>, Bound<u64>),
        bytes_max: usize,
    ) -> Result<Vec<Entry>, LogStoreError> {
        let _cut = self.cut.read();
        let (start, end) = self.clamp(bounds);
        let mut entries = Vec::new();
        let (mut next, mut bytes_left) = (start, bytes_max);
        while next < end && (entries.is_empty() || bytes_left > 0) {
            let offset = Offset(next.cast_signed());
            let limit = bytes_left.clamp(1, READ_BYTES);
            if let Some(slice) = self.log.read(offset, limit, FetchIsolation::LogEnd)?.slice {
                let bytes = slice.to_vec()?;
                bytes_left = bytes_left.saturating_sub(bytes.len());
                self.decode_into(&bytes, next..end, &mut entries)?;
            }
            next = match entries.last() {
                Some(last) if last.log_id.index >= next => last.log_id.index + 1,
                // A log that was never purged may start after the requested range.
                None if self.state().last_purged.is_none() => break,
                _ => return Err(LogStoreError::NotHeld { index: next }),
            };
        }
        Ok(entries)
    }

    /// Appends the entries of `bytes` that are in `wanted`; the last batch may be incomplete.
    fn decode_into(
        &self,
        mut bytes: &[u8],
        wanted: std::ops::Range<u64>,
        entries: &mut Vec<Entry>,
    ) -> Result<(), LogStoreError> {
        let mut next = wanted.start;
        while next < wanted.end && bytes.len() >= HEADER_LEN {
            let size = BatchHeader::parse(bytes).map_err(|error| invalid(next, error))?.size();
            let Some((batch, rest)) = bytes.split_at_checked(size) else { break };
            let batch = RecordBatch::parse(batch).map_err(|error| invalid(next, error))?;
            let entry =
                entry::decode(&batch).map_err(|source| LogStoreError::Entry { index: next, source })?;
            let index = entry.log_id.index;
            if index >= wanted.end {
                break;
            }
            // A log that was never purged may start at any index.
            let may_start = entries.is_empty() && index > next && self.state().last_purged.is_none();
            if index != next && !may_start {
                return Err(LogStoreError::Hole { index, expected: next });
            }
            entries.push(entry);
            (next, bytes) = (index + 1, rest);
        }
        Ok(())
    }

    /// The part of `bounds` that is in the log, as start and exclusive end.
    fn clamp(&self, (start, end): (Bound<u64>, Bound<u64>)) -> (u64, u64) {
        let start = match start {
            Bound::Included(start) => start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match end {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => end,
            Bound::Unbounded => u64::MAX,
        };
        let log_start = self.log.log_start_offset().0.cast_unsigned();
        let log_end = self.log.log_end_offset().0.cast_unsigned();
        (start.max(log_start), end.min(log_end))
    }
}

fn invalid(index: u64, error: klamm_record::BatchError) -> LogStoreError {
    LogStoreError::Entry { index, source: error.into() }
}

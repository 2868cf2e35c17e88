//! Reads entries and the vote. Readers never wait for a flush, only for a truncation or purge in progress.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::{OptionalSend, RaftLogReader};

use super::error::LogStoreError;
use super::shared::Shared;
use super::types::{Entry, LogId, TypeConfig, Vote};

/// The size limit of one limited read in bytes, not counting the first entry.
const LIMITED_BYTES: usize = 1 << 20;

/// Read access to the store for replication and the state machine. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogReader {
    shared: Arc<Shared>,
}

impl LogReader {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// The newest entry, flushed or not; the last purged one if the log is empty.
    pub(crate) fn last_log_id(&self) -> Result<Option<LogId>, LogStoreError> {
        let _cut = self.shared.cut.read();
        self.shared.last_log_id()
    }

    /// Reads on a blocking thread, because clients' records may have pushed the log out of the page cache.
    async fn entries(&self, bounds: (Bound<u64>, Bound<u64>), bytes_max: usize) -> io::Result<Vec<Entry>> {
        let shared = Arc::clone(&self.shared);
        Ok(tokio::task::spawn_blocking(move || shared.entries(bounds, bytes_max)).await??)
    }

    /// The index of the oldest entry in the log, or of the next one if the log is empty. `None` if it cannot
    /// be determined.
    pub fn first_index(&self) -> Option<u64> {
        u64::try_from(self.shared.log.log_start_offset().0).ok()
    }
}

impl RaftLogReader<TypeConfig> for LogReader {
    /// All entries of `range` in the log, including unflushed ones.
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
        self.entries(bounds, usize::MAX).await
    }

    /// The last saved vote, which is on disk.
    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.state().vote)
    }

    /// The entry `start`, and about one mebibyte of the following ones.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let bounds = (Bound::Included(start), Bound::Excluded(end));
        let entries = self.entries(bounds, LIMITED_BYTES).await?;
        if start < end && entries.first().is_none_or(|first| first.log_id.index != start) {
            return Err(LogStoreError::NotHeld { index: start }.into());
        }
        Ok(entries)
    }
}

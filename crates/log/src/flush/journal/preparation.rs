//! Shortens the reset of a journal that has bytes of many segments.
//!
//! A reset writes out all that these segments have in the page cache, while the journal takes no flush. So most of that
//! is written shortly before, one segment at a time. Durability does not depend on it, since the reset syncs whatever is
//! unsynced then.

use std::sync::Arc;

use super::{Journal, Preparation, SYNC_THREADS};
use crate::error::StorageError;

/// The preparation begins when the journal's free room is its capacity divided by this number.
const ROOM_PART: u64 = 8;

impl Journal {
    /// Returns whether the caller must now have [`prepare_reset`](Self::prepare_reset) run on another thread.
    pub(crate) fn begin_preparing_reset(&self) -> bool {
        let mut state = self.state.lock();
        let capacity = self.limits.capacity(state.segments.len());
        let is_due = state.preparation == Preparation::NotBegun
            && capacity > self.limits.file_bytes_max
            && state.file.as_ref().is_some_and(|file| file.end >= capacity - capacity / ROOM_PART);
        if is_due {
            state.preparation = Preparation::Running;
        }
        is_due
    }

    /// Syncs the segments, and again those that were written meanwhile as long as that halves their number. The next
    /// flush then finds the journal full. A reset that comes first ends this.
    pub(crate) fn prepare_reset(&self) -> Result<(), StorageError> {
        let mut count_max = usize::MAX;
        loop {
            let mut state = self.state.lock();
            let unsynced: Vec<_> =
                state.segments.values().filter(|file| file.is_dirty()).map(Arc::clone).collect();
            if unsynced.len() <= SYNC_THREADS || unsynced.len() > count_max {
                if state.preparation == Preparation::Running {
                    state.preparation = Preparation::Done;
                }
                return Ok(());
            }
            drop(state);
            count_max = unsynced.len() / 2;
            for file in unsynced {
                if self.state.lock().preparation != Preparation::Running {
                    return Ok(());
                }
                file.sync()?;
            }
        }
    }
}

//! Copies of the last small appends to a segment.
//!
//! Within milliseconds, each append is read by the journal, the followers and the consumers at the end of the log. For
//! a small one, the system calls that find and read it cost more than a copy. The file always has the same bytes, so a
//! copy may be dropped at any time.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use klamm_record::BatchHeader;
use klamm_types::{Offset, Timestamp};
use parking_lot::Mutex;

use crate::segment::scan::Scanned;

/// A larger append is not copied.
const APPEND_BYTES_MAX: usize = 8 << 10;
/// Enough for many producers that each wait for one append to the same partition.
const APPENDS_MAX: usize = 256;
/// A queue has room for at most this many times its entries. One with a single entry has room for four.
const ROOM_PER_APPEND: usize = 4;
/// The most memory for the copies of all logs in one log directory.
const MEMORY_MAX: usize = 4 << 20;
/// An older copy is dropped by the next append, or by the periodic work.
const KEPT_MS: i64 = 200;

/// Consecutive appends, oldest first. The last one ends where the segment does.
#[derive(Debug, Default)]
pub(crate) struct RecentAppends(Mutex<VecDeque<RecentAppend>>);

/// The copy of one append.
#[derive(Debug)]
pub(crate) struct RecentAppend {
    base_offset: Offset,
    position: u64,
    time: Timestamp,
    bytes: Vec<u8>,
    memory: Arc<AtomicUsize>,
}

impl RecentAppend {
    /// Copies the batches in `parts`, and adds their size to `memory`. `None` if that would exceed a limit.
    pub(crate) fn copy(
        parts: &[IoSlice<'_>],
        position: u64,
        time: Timestamp,
        memory: &Arc<AtomicUsize>,
    ) -> Option<Self> {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        if len > APPEND_BYTES_MAX || memory.load(Ordering::Relaxed) + memory_of(len) > MEMORY_MAX {
            return None;
        }
        let mut bytes = Vec::with_capacity(len);
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        let base_offset = BatchHeader::parse(&bytes).ok()?.base_offset();
        memory.fetch_add(memory_of(len), Ordering::Relaxed);
        Some(Self { base_offset, position, time, bytes, memory: Arc::clone(memory) })
    }

    fn end(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }

    /// The clock may have been set back.
    fn is_old(&self, now: Timestamp) -> bool {
        now.millis_since(self.time).saturating_abs() > KEPT_MS
    }
}

impl Drop for RecentAppend {
    fn drop(&mut self) {
        self.memory.fetch_sub(memory_of(self.bytes.len()), Ordering::Relaxed);
    }
}

fn memory_of(len: usize) -> usize {
    len + ROOM_PER_APPEND * size_of::<RecentAppend>()
}

impl RecentAppends {
    /// Must be called for each append, before readers can see it.
    pub(crate) fn on_appended(&self, copy: Option<RecentAppend>) {
        let Some(copy) = copy else { return self.clear() };
        let mut appends = self.0.lock();
        if appends.back().is_some_and(|last| last.end() != copy.position) {
            appends.clear();
        }
        while appends.len() >= APPENDS_MAX || appends.front().is_some_and(|first| first.is_old(copy.time)) {
            appends.pop_front();
        }
        appends.push_back(copy);
        let len = appends.len();
        if appends.capacity() > ROOM_PER_APPEND * len {
            appends.shrink_to(2 * len);
        }
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = VecDeque::new();
    }

    pub(crate) fn clear_if_old(&self, now: Timestamp) {
        let mut appends = self.0.lock();
        if appends.back().is_some_and(|last| last.is_old(now)) {
            *appends = VecDeque::new();
        }
    }

    /// The first batch of the append that begins exactly at `offset`, if it is within the first `end` bytes.
    pub(crate) fn locate(&self, offset: Offset, end: u64) -> Option<Scanned> {
        let appends = self.0.lock();
        let append = &appends[appends.binary_search_by_key(&offset, |append| append.base_offset).ok()?];
        let batch = Scanned { position: append.position, header: BatchHeader::parse(&append.bytes).ok()? };
        (batch.end() <= end).then_some(batch)
    }

    /// Fills `buffer` with the segment's bytes from `position` on, if the copies have all of them.
    pub(crate) fn read(&self, mut buffer: &mut [u8], position: u64) -> bool {
        let appends = self.0.lock();
        let end = position + buffer.len() as u64;
        let Some(first) = appends.partition_point(|append| append.position <= position).checked_sub(1) else {
            return false;
        };
        if appends.back().is_none_or(|last| last.end() < end) {
            return false;
        }
        for append in appends.range(first..).take_while(|append| append.position < end) {
            let bytes = &append.bytes[position.saturating_sub(append.position) as usize..];
            let len = bytes.len().min(buffer.len());
            buffer[..len].copy_from_slice(&bytes[..len]);
            buffer = &mut buffer[len..];
        }
        true
    }
}

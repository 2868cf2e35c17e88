//! The offsets that the writer of a log publishes to its readers, and ranges that cannot be read.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use klamm_types::{Offset, Timestamp};

/// The published offsets of a log. They only increase, except in a truncation.
///
/// Compaction, damage and tiered storage each keep their own offsets, beside these in the
/// [`LogReader`](crate::LogReader).
#[derive(Debug)]
pub struct Offsets {
    pub(crate) log_start: AtomicI64,
    /// Changes only under the writer's lock.
    pub(crate) flushed_start: AtomicI64,
    pub(crate) high_watermark: AtomicI64,
    pub(crate) log_end: AtomicI64,
    pub(crate) flushed_end: AtomicI64,
    /// Everything below is durable with its indexes, epochs and producer state, so recovery can rely on it.
    pub(crate) recovery_point: AtomicI64,
    /// The first offset of a transaction whose result is not final; `i64::MAX` if there is none.
    pub(crate) first_unstable: AtomicI64,
    /// When something was last appended, in milliseconds of wall-clock time.
    pub(crate) last_append: AtomicI64,
    /// The offset and the time of the first append after the last flush. `flush.ms` counts from then.
    pub(crate) unflushed_since: (AtomicI64, AtomicI64),
    /// The number of truncations and moves, to detect one during a longer operation. Incremented before any
    /// stored offset is lowered.
    pub(crate) truncations: AtomicU64,
}

impl Offsets {
    pub(crate) const STABLE: i64 = i64::MAX;

    /// The first offset that is still there, on the disk or in the object store.
    pub fn log_start_offset(&self) -> Offset {
        Self::load(&self.log_start)
    }

    /// The log start that survives a power cut. Acknowledge no deletion past it.
    pub fn flushed_start_offset(&self) -> Offset {
        Self::load(&self.flushed_start)
    }

    /// The high watermark as last set by [`Log::advance_high_watermark`](crate::Log::advance_high_watermark):
    /// every in-sync replica has everything below it.
    pub fn high_watermark(&self) -> Offset {
        Self::load(&self.high_watermark)
    }

    /// The end of what a `read_committed` consumer may read: the high watermark, or the start of the first
    /// transaction below it whose result is not final.
    pub fn last_stable_offset(&self) -> Offset {
        // Read the high watermark first: a transaction that begins meanwhile starts at or after it.
        let high_watermark = self.high_watermark();
        let stable = Self::load(&self.first_unstable).min(high_watermark);
        // The start of an open transaction may have been deleted.
        stable.max(self.log_start_offset().min(high_watermark))
    }

    /// The offset that the next record gets.
    pub fn log_end_offset(&self) -> Offset {
        Self::load(&self.log_end)
    }

    /// The end of what survives a power cut. Acknowledge nothing past it.
    pub fn flushed_end_offset(&self) -> Offset {
        Self::load(&self.flushed_end)
    }

    /// The offset from which a recovery would look for damage.
    pub fn recovery_point(&self) -> Offset {
        Self::load(&self.recovery_point)
    }

    /// The number of truncations so far.
    pub(crate) fn truncations(&self) -> u64 {
        self.truncations.load(Ordering::Acquire)
    }

    pub(crate) fn load(cell: &AtomicI64) -> Offset {
        Offset(cell.load(Ordering::Acquire))
    }

    /// Notes an append at the log end, before that moves.
    pub(crate) fn note_append(&self, now: Timestamp) {
        self.last_append.store(now.0, Ordering::Relaxed);
        let (offset, time) = &self.unflushed_since;
        let end = Self::load(&self.log_end);
        if !(Self::load(&self.flushed_end)..end).contains(&Self::load(offset)) {
            Self::store(offset, end);
            time.store(now.0, Ordering::Relaxed);
        }
    }

    pub(crate) fn store(cell: &AtomicI64, offset: Offset) {
        cell.store(offset.0, Ordering::Release);
    }
}

/// Offsets whose bytes are damaged although they had been flushed. Nothing is deleted because of it; the
/// range awaits repair from another replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
#[display("{start}..{end}")]
pub struct DamagedRange {
    /// The first offset that cannot be read.
    pub start: Offset,
    /// The end, exclusive.
    pub end: Offset,
}

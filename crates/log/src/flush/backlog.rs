//! Finds where a flush ends if its log has a [backlog](crate::disk::sync_step).
//!
//! Each step is a complete flush of a prefix of the log, so the flushed end offset keeps advancing during a burst.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use klamm_types::Offset;

use crate::disk::log_dir::{BURST_BYTES_MIN, LogDir};
use crate::disk::sync_step::SyncStep;
use crate::segment::Segment;

/// The backlog with which producers that wait may [pass](passes_burst) a burst on all threads: a client's default buffer.
const PASSING_BYTES_MAX: u64 = 32 << 20;

static LARGEST_STEP: SyncStep = SyncStep::largest();

/// A log's part in the backlog of its directory, until this is dropped.
#[derive(Debug)]
pub(super) struct Counted {
    bytes: u64,
    total: Arc<AtomicU64>,
}

impl Counted {
    /// Replaces the part in `counted`. The total never has both.
    pub(super) fn set(counted: &mut Option<Self>, bytes: u64, total: &Arc<AtomicU64>) {
        drop(counted.take());
        if bytes > 0 {
            total.fetch_add(bytes, Ordering::Relaxed);
            *counted = Some(Self { bytes, total: Arc::clone(total) });
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The start of the first batch that a flush leaves to the next one.
pub(super) struct Cut {
    /// The place of its segment among the unflushed ones.
    pub(super) segment: usize,
    pub(super) position: u64,
    pub(super) offset: Offset,
}

/// The backlog in the unflushed `segments` of one log.
pub(super) fn bytes_in<'a>(segments: impl Iterator<Item = &'a Arc<Segment>>, dir: &LogDir) -> u64 {
    dir.sync_step.backlog(unsynced_bytes(segments), dir.throughput.cap())
}

/// Whether the flush of `segments` is one of the few large ones that may run at a time: if it needs steps, or if it is
/// part of a burst over many logs.
pub(super) fn is_bulk<'a>(
    segments: impl Iterator<Item = &'a Arc<Segment>>,
    dir: &LogDir,
    is_awaited: bool,
) -> bool {
    if passes_burst(dir, is_awaited) {
        return dir.awaited_backlog.load(Ordering::Relaxed) > PASSING_BYTES_MAX;
    }
    !dir.sync_step.covers(unsynced_bytes(segments)) || dir.has_burst()
}

/// Whether a producer waits for a log while others have a burst. The kernel may be writing that burst back. An fsync then
/// takes long whatever its size, so small steps on few threads would leave the producer almost no throughput.
fn passes_burst(dir: &LogDir, is_awaited: bool) -> bool {
    is_awaited && dir.acknowledged_backlog.load(Ordering::Relaxed) > BURST_BYTES_MIN
}

pub(super) fn step_of(dir: &LogDir, is_awaited: bool) -> &SyncStep {
    if passes_burst(dir, is_awaited) { &LARGEST_STEP } else { &dir.sync_step }
}

fn unsynced_bytes<'a>(segments: impl Iterator<Item = &'a Arc<Segment>>) -> u64 {
    segments.map(|segment| segment.log().unsynced()).map(|bytes| bytes.end - bytes.start).sum()
}

/// Returns `None` if the flush should cover all unflushed `segments`.
pub(super) fn find_cut<'a>(
    segments: impl Iterator<Item = &'a Arc<Segment>> + Clone,
    step: &SyncStep,
) -> Option<Cut> {
    if step.covers(unsynced_bytes(segments.clone())) {
        return None;
    }
    let mut room = step.bytes();
    segments.enumerate().find_map(|(place, segment)| {
        let unsynced = segment.log().unsynced();
        let wanted = unsynced.start + room.max(1);
        room = wanted.saturating_sub(unsynced.end);
        if wanted >= unsynced.end {
            return None;
        }
        // An error only makes the flush larger.
        let entry = segment.offsets.ceiling(|entry| u64::from(entry.position) < wanted).ok()??;
        let offset = Offset(segment.base_offset().0 + i64::from(entry.relative_offset));
        // An append adds its entry before it publishes the size.
        let size = Some(segment.size()).filter(|size| u64::from(entry.position) < *size)?;
        let batch = segment.locate(offset, size).ok()??;
        Some(Cut { segment: place, position: batch.position, offset: batch.header.base_offset() })
    })
}

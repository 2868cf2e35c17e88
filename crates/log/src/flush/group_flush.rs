//! Flushes several logs with one sync of their directory's [`Journal`]. The journal is a file that takes a
//! copy of each log's new bytes, so that the segments themselves can be synced later.

use std::sync::Arc;

use klamm_types::Offset;
use parking_lot::FairMutexGuard;

use crate::error::LogError;
use crate::flush::journal::{Entry, Frame, Journal, WriteOutcome};
use crate::flush::state::FlushedTail;
use crate::log::Log;
use crate::segment::Segment;
use crate::segment::source::SegmentSource;

/// A frame, which is one write to the journal, takes further logs until its length reaches the journal's size
/// divided by this number.
const FRAME_PART: u64 = 8;

/// Flushes logs through a journal.
#[derive(Debug)]
pub struct GroupFlush {
    journal: Arc<Journal>,
    frame: Frame,
}

/// The logs that [`GroupFlush::flush`] has not flushed.
#[derive(Debug, Default)]
pub struct LeftOver {
    /// Each needs a [`Log::flush`] of its own.
    pub logs: Vec<Arc<Log>>,
    /// The journal needs a [`reset`](Journal::reset) before it takes more.
    pub is_full: bool,
}

/// The flush of a log whose bytes are in the frame.
struct PendingFlush<'a> {
    log: &'a Arc<Log>,
    _running: FairMutexGuard<'a, ()>,
    segment: Arc<Segment>,
    end: Offset,
    tail: FlushedTail,
}

impl GroupFlush {
    pub fn new(journal: Arc<Journal>) -> Self {
        Self { journal, frame: Frame::default() }
    }

    /// Like [`Log::flush`] for each of `logs` whose flush is small, except that new leader epochs are not
    /// written to their file. The logs must [use](Log::use_journal) this journal.
    ///
    /// # Errors
    /// Errors of the disk; the directory is then out of service.
    pub fn flush(&mut self, logs: &[Arc<Log>]) -> Result<LeftOver, LogError> {
        let mut left_over = LeftOver::default();
        let mut logs = logs.iter();
        while logs.len() > 0 && !left_over.is_full {
            self.frame.clear();
            let mut pending = Vec::new();
            while self.frame.len() < self.journal.limits().file_bytes_max / FRAME_PART
                && let Some(log) = logs.next()
            {
                if log.flusher().is_flushed() {
                    continue;
                }
                match self.add(log) {
                    Some(flush) => pending.push(flush),
                    None => left_over.logs.push(Arc::clone(log)),
                }
            }
            if !pending.is_empty() {
                self.complete(pending, &mut left_over)?;
            }
        }
        left_over.logs.extend(logs.cloned());
        Ok(left_over)
    }

    /// Adds the unflushed bytes of `log` to the frame. `None` if the log needs a flush of its own, which also
    /// reports any error.
    fn add<'a>(&mut self, log: &'a Arc<Log>) -> Option<PendingFlush<'a>> {
        // Do not wait for a truncation or another flush, which would delay all other logs.
        let running = log.flush.try_exclude()?;
        // The log may have moved to another directory since it was queued.
        log.flush.journal.read().as_ref().filter(|own| Arc::ptr_eq(own, &self.journal))?;
        // An append publishes the segment's size before the log end, so the size that is read later covers
        // this end.
        let end = log.log_end_offset();
        let (segment, position, tail) = log.flusher().journal_range()?;
        let len = u32::try_from(tail.flushed_bytes - position).ok()?;
        let entry = Entry { partition: log.partition().clone(), base_offset: tail.base_offset, position };
        let source = SegmentSource::open(&segment).ok()?;
        let read = |room: &mut [u8]| match source.read(room, position) {
            Ok(count) if count == room.len() => Ok(()),
            Ok(_) | Err(_) => Err(()),
        };
        self.frame.add(&entry, len, read).ok()?;
        Some(PendingFlush { log, _running: running, segment, end, tail })
    }

    fn complete(&mut self, pending: Vec<PendingFlush<'_>>, left_over: &mut LeftOver) -> Result<(), LogError> {
        let segments = pending.iter().map(|flush| flush.segment.log());
        if self.journal.write(&mut self.frame, segments)? == WriteOutcome::Full {
            left_over.is_full = true;
            left_over.logs.extend(pending.into_iter().map(|flush| Arc::clone(flush.log)));
            return Ok(());
        }
        let publish = |flush: PendingFlush<'_>| {
            flush.log.flusher().publish_flushed(flush.end, flush.tail);
            Arc::clone(flush.log)
        };
        // Release all locks before the first listener runs.
        let flushed: Vec<_> = pending.into_iter().map(publish).collect();
        flushed.iter().for_each(|log| log.notify_listener());
        Ok(())
    }
}

//! A log's part in the unwritten bytes of its [`Volume`].
//!
//! Bytes count from the request for their flush until that flush ends, also if it fails. So the volume's total
//! never has bytes that nothing would write, and that would hold up its producers forever.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::disk::volume::Volume;

#[derive(Debug, Default)]
pub(crate) struct LogBacklog {
    /// Appended since the last request.
    new_bytes: AtomicU64,
    counted: Mutex<Counted>,
}

#[derive(Debug, Default)]
struct Counted {
    volume: Option<Arc<Volume>>,
    bytes: u64,
    /// The part of `bytes` that was requested before the running flush began.
    covered_bytes: u64,
}

impl LogBacklog {
    pub(crate) fn on_appended(&self, bytes: u64) {
        self.new_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn new_bytes(&self) -> u64 {
        self.new_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn counted_bytes(&self) -> u64 {
        self.counted.lock().bytes
    }

    pub(crate) fn on_requested(&self, volume: &Arc<Volume>) {
        let bytes = self.new_bytes.swap(0, Ordering::Relaxed);
        if bytes == 0 {
            return;
        }
        let mut counted = self.counted.lock();
        // A move to another directory has written everything.
        if !counted.volume.as_ref().is_some_and(|known| Arc::ptr_eq(known, volume)) {
            *counted = Counted { volume: Some(Arc::clone(volume)), bytes: 0, covered_bytes: 0 };
        }
        counted.bytes += bytes;
        volume.on_flush_requested(bytes);
    }

    pub(crate) fn on_flush_begun(&self) {
        let mut counted = self.counted.lock();
        counted.covered_bytes = counted.bytes;
    }

    /// `left_bytes` is what the log has still to write, if the flush was only a step.
    pub(crate) fn on_flush_ended(&self, left_bytes: Option<u64>) {
        let mut counted = self.counted.lock();
        let covered = std::mem::take(&mut counted.covered_bytes);
        let written = left_bytes.map_or(covered, |left| counted.bytes.saturating_sub(left));
        counted.release(written);
    }
}

impl Counted {
    fn release(&mut self, bytes: u64) {
        self.bytes -= bytes;
        self.volume.iter().for_each(|volume| volume.on_flushed(bytes));
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

//! The writes and syncs that are in progress on one disk.

use std::io;
use std::time::Duration;

use klamm_replica::DiskSample;
use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CallKind {
    /// Any change of a file or directory.
    Write,
    Sync,
}

/// The calls in progress on one disk. The lock is never held during a call, so samples do not wait for the
/// disk.
#[derive(Debug, Default)]
pub(in crate::storage) struct DiskCalls {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    samples: u64,
    /// Each call, with the number of samples before it began.
    pending: Vec<(u64, CallKind)>,
    /// The syncs since the last sample, and their total duration.
    syncs: (u32, Duration),
}

/// Ends a call when it is dropped, also by a panic.
struct Pending<'a>(&'a DiskCalls, (u64, CallKind));

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let pending = &mut self.0.state.lock().pending;
        if let Some(index) = pending.iter().position(|call| *call == self.1) {
            pending.swap_remove(index);
        }
    }
}

impl DiskCalls {
    pub(super) fn write<T>(&self, call: impl FnOnce() -> T) -> T {
        let _pending = self.begin(CallKind::Write);
        call()
    }

    pub(super) fn sync(&self, call: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let _pending = self.begin(CallKind::Sync);
        let begun = Instant::now();
        call()?;
        let (count, total) = &mut self.state.lock().syncs;
        *count = count.saturating_add(1);
        *total += begun.elapsed();
        Ok(())
    }

    fn begin(&self, kind: CallKind) -> Pending<'_> {
        let mut state = self.state.lock();
        let call = (state.samples, kind);
        state.pending.push(call);
        Pending(self, call)
    }

    /// Takes a sample, in which the process `is_busy` or not.
    pub(in crate::storage) fn sample(&self, is_busy: bool) -> DiskSample {
        let mut state = self.state.lock();
        state.samples += 1;
        let (count, total) = std::mem::take(&mut state.syncs);
        let sync_micros = total.checked_div(count).and_then(|mean| u64::try_from(mean.as_micros()).ok());
        let oldest = |kind| {
            let calls = state.pending.iter().filter(|call| call.1 == kind);
            calls.map(|(began, _)| state.samples - began).max().unwrap_or(0)
        };
        let oldest_write = oldest(CallKind::Write);
        let oldest_call = oldest_write.max(oldest(CallKind::Sync));
        DiskSample { oldest_call, oldest_write, sync_micros, is_busy }
    }
}

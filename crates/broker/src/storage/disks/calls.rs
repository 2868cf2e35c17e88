//! The writes and syncs that are in progress on one disk.

use klamm_replica::DiskSample;
use klamm_types::DurationCounts;
use parking_lot::Mutex;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CallKind {
    /// Any change of a file or directory.
    Write,
    Sync,
}

/// The calls in progress on one disk. The lock is never held during a call, so samples do not wait for the
/// disk.
#[derive(Debug, Default)]
pub(super) struct DiskCalls {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    samples: u64,
    /// Each call, with the number of samples before it began.
    pending: Vec<(u64, CallKind)>,
    /// How many syncs had ended at the last sample, and their total duration in seconds.
    syncs: (u64, f64),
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

    pub(super) fn sync<T>(&self, call: impl FnOnce() -> T) -> T {
        let _pending = self.begin(CallKind::Sync);
        call()
    }

    fn begin(&self, kind: CallKind) -> Pending<'_> {
        let mut state = self.state.lock();
        let call = (state.samples, kind);
        state.pending.push(call);
        Pending(self, call)
    }

    /// Takes a sample, in which the process `is_busy` or not. `syncs` are those that have ended so far.
    pub(super) fn sample(&self, syncs: Option<DurationCounts>, is_busy: bool) -> DiskSample {
        let mut state = self.state.lock();
        state.samples += 1;
        let sync_micros = syncs.and_then(|DurationCounts { count, sum, .. }| {
            let (count_before, sum_before) = std::mem::replace(&mut state.syncs, (count, sum));
            (((sum - sum_before) * 1e6) as u64).checked_div(count - count_before)
        });
        let oldest = |kind| {
            let calls = state.pending.iter().filter(|call| call.1 == kind);
            calls.map(|(began, _)| state.samples - began).max().unwrap_or(0)
        };
        let oldest_write = oldest(CallKind::Write);
        let oldest_call = oldest_write.max(oldest(CallKind::Sync));
        DiskSample { oldest_call, oldest_write, sync_micros, is_busy }
    }
}

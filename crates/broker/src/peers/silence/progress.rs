//! Samples the progress of the threads that pings and heartbeats do not depend on.

use std::thread::{self, ThreadId};
use std::time::Duration;

use klamm_replica::silence::ProgressSample;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

pub(crate) struct ProgressProbe {
    runtimes: Vec<Handle>,
    /// Returns whether a write or sync may be in progress.
    waits_for_disk: Box<dyn Fn() -> bool + Send + Sync>,
    /// A task that does nothing on each runtime, to see whether the runtime gets to it.
    canaries: Vec<JoinHandle<()>>,
    process_cpu_time: Duration,
    /// The thread that took the last sample, and its CPU time. A runtime may replace its thread.
    sampler: Option<(ThreadId, Duration)>,
}

impl ProgressProbe {
    pub(crate) fn new(
        runtimes: Vec<Handle>,
        waits_for_disk: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            runtimes,
            waits_for_disk: Box::new(waits_for_disk),
            canaries: Vec::new(),
            process_cpu_time: Duration::ZERO,
            sampler: None,
        }
    }

    pub(super) fn sample(&mut self) -> ProgressSample {
        let has_progressed = self.canaries.iter().all(JoinHandle::is_finished);
        if has_progressed {
            self.canaries = self.runtimes.iter().map(|runtime| runtime.spawn(async {})).collect();
        }
        let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
        let total = read(ClockId::ProcessCPUTime);
        let mut used = total.saturating_sub(std::mem::replace(&mut self.process_cpu_time, total));
        let sampler = thread::current().id();
        let own = read(ClockId::ThreadCPUTime);
        if let Some((_, before)) = self.sampler.replace((sampler, own)).filter(|(last, _)| *last == sampler) {
            used = used.saturating_sub(own.saturating_sub(before));
        }
        ProgressSample {
            has_progressed,
            cpu_micros: u64::try_from(used.as_micros()).unwrap_or(0),
            waits_for_disk: (self.waits_for_disk)(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_runtime_has_progressed_once_it_has_run_its_tasks() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut probe = ProgressProbe::new(vec![runtime.handle().clone()], || false);
        assert_eq!([(); 3].map(|()| probe.sample().has_progressed), [true, false, false]);
        runtime.block_on(runtime.spawn(async {})).unwrap();
        assert!(probe.sample().has_progressed);
    }
}

//! The threads that write to one of several disks, so that no others are blocked when it hangs.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::blocking::block_in_place;

/// The bounds of the number of threads, which is otherwise that of the cores.
const THREADS: (usize, usize) = (2, 8);
/// A caller that waits for a disk checks this often whether the disk is hung.
const WAIT_STEP: Duration = Duration::from_millis(20);
/// A wait lasts at least this many steps: a thread that only waits for the processor is not stuck.
const WAIT_STEPS_MIN: usize = 12;

/// Runs jobs, beginning them in order, on the blocking threads of a runtime that has no other use. A job may panic: it is
/// a step of one partition, which then rejects all requests.
#[derive(Debug)]
pub(crate) struct DiskThreads(Option<Runtime>);

impl DiskThreads {
    pub(super) fn start() -> io::Result<Self> {
        let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
        let mut builder = Builder::new_current_thread();
        builder.thread_name("klamm-disk").on_thread_start(klamm_os::reset_thread_priority);
        Ok(Self(Some(builder.max_blocking_threads(cores.clamp(THREADS.0, THREADS.1)).build()?)))
    }

    pub(crate) fn spawn(&self, job: impl FnOnce() + Send + 'static) {
        self.0.as_ref().expect("only the drop takes the runtime").spawn_blocking(job);
    }
}

impl Drop for DiskThreads {
    /// The threads are not joined, since they may be stuck.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Repeats `attempt`, which blocks for the given time at most, until it succeeds or the disk `is_hung`. After
/// the first attempt, a worker of the runtime passes its other tasks to another thread.
pub(crate) fn wait_unless<T>(
    is_hung: impl Fn() -> bool,
    mut attempt: impl FnMut(Duration) -> Option<T>,
) -> Option<T> {
    if let Some(done) = attempt(WAIT_STEP) {
        return Some(done);
    }
    block_in_place(|| {
        let mut steps = (1..).take_while(|step| *step < WAIT_STEPS_MIN || !is_hung());
        steps.find_map(|_| {
            klamm_os::Operation::on_poll();
            attempt(WAIT_STEP)
        })
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn neither_a_stuck_job_nor_a_panic_stops_other_jobs_or_the_drop() {
        let threads = DiskThreads::start().unwrap();
        let (_thaw, frozen) = mpsc::channel::<()>();
        threads.spawn(move || _ = frozen.recv());
        (0..THREADS.1).for_each(|_| threads.spawn(|| std::panic::resume_unwind(Box::new(()))));
        let (sender, done) = mpsc::channel();
        threads.spawn(move || sender.send(()).unwrap());
        assert_eq!(done.recv_timeout(Duration::from_secs(60)), Ok(()));
        drop(threads);
    }
}

//! The threads that write to one of several disks, so that no others are blocked when it hangs.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use parking_lot::{Condvar, Mutex};

use crate::blocking::block_in_place;

/// The bounds of the number of threads, which is otherwise that of the cores.
const THREADS: (usize, usize) = (2, 8);
/// A caller that waits for a disk checks this often whether the disk is hung.
const WAIT_STEP: Duration = Duration::from_millis(20);
/// A wait lasts at least this many steps: a thread that only waits for the processor is not stuck.
const WAIT_STEPS_MIN: usize = 12;

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs, beginning them in order. The threads end after it is dropped. They are not joined, since they
/// may be stuck.
pub(crate) struct DiskThreads(Arc<Queue>);

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    is_closed: bool,
}

impl fmt::Debug for DiskThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DiskThreads")
    }
}

impl DiskThreads {
    pub(super) fn start() -> io::Result<Self> {
        let threads = Self(Arc::default());
        let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
        for _ in 0..cores.clamp(THREADS.0, THREADS.1) {
            let queue = Arc::clone(&threads.0);
            std::thread::Builder::new().name("klamm-disk".to_owned()).spawn(move || queue.run())?;
        }
        Ok(threads)
    }

    pub(crate) fn spawn(&self, job: impl FnOnce() + Send + 'static) {
        self.0.state.lock().jobs.push_back(Box::new(job));
        self.0.wake.notify_one();
    }
}

impl Drop for DiskThreads {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = true;
        self.0.wake.notify_all();
    }
}

impl Queue {
    fn run(&self) {
        while let Some(job) = self.next() {
            // A job is a step of one partition, which rejects all requests after a panic.
            drop(catch_unwind(AssertUnwindSafe(job)));
        }
    }

    fn next(&self) -> Option<Job> {
        let mut state = self.state.lock();
        self.wake.wait_while(&mut state, |state| state.jobs.is_empty() && !state.is_closed);
        state.jobs.pop_front()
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

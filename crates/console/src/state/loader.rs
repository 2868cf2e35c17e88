//! The thread for work that grows with the cluster, and the budget that all this work shares.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

/// The partitions in one request. A small request does not delay the other clients of a broker.
pub(crate) const SLICE_PARTITIONS: usize = 500;
/// A load does not pause for its first partitions, so a small one never queues behind large ones.
const UNPACED_PARTITIONS: usize = 2_000;
/// All loads together request at most 25,000 partitions a second.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(40);

/// Owns the thread. It has its own runtime, since decoding a large response would stall the runtime of the pages.
#[derive(Debug)]
pub(crate) struct LoaderThread(Option<Runtime>);

/// Starts loads. Cheap to clone; all users of the console share one.
#[derive(Clone, Debug)]
pub(crate) struct Loader {
    runtime: Handle,
    /// The end of the last pause that a load has reserved.
    paused_until: Arc<Mutex<Instant>>,
}

/// Counts the cost of one load, and makes it pause between its requests.
#[derive(Clone, Debug)]
pub(crate) struct Pace {
    paused_until: Arc<Mutex<Instant>>,
    partitions: Arc<AtomicUsize>,
}

impl LoaderThread {
    pub(crate) fn start() -> io::Result<(Self, Loader)> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("console-loader")
            .enable_all()
            .build()?;
        let loader = Loader::new(runtime.handle().clone());
        Ok((Self(Some(runtime)), loader))
    }
}

impl Drop for LoaderThread {
    fn drop(&mut self) {
        // A plain drop would block, which panics inside another runtime.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Loader {
    pub(crate) fn new(runtime: Handle) -> Self {
        Self { runtime, paused_until: Arc::new(Mutex::new(Instant::now())) }
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        // The type of the task is hidden, or the runtime's code would be compiled again for each kind of load.
        self.runtime.spawn(task.boxed()).abort_handle()
    }

    pub(crate) fn pace(&self) -> Pace {
        Pace { paused_until: Arc::clone(&self.paused_until), partitions: Arc::default() }
    }
}

impl Pace {
    /// Counts a request for this many partitions, and pauses. The pauses of concurrent loads follow one another.
    pub(crate) async fn pause_after(&self, partitions: usize) {
        self.count(partitions);
        if self.is_small() {
            return;
        }
        let end = {
            let mut until = self.paused_until.lock();
            *until = Instant::now().max(*until)
                + PAUSE_PER_PARTITION * u32::try_from(partitions).unwrap_or(u32::MAX);
            *until
        };
        sleep_until(end).await;
    }

    /// Counts the only request of a load.
    pub(crate) fn count(&self, partitions: usize) {
        self.partitions.fetch_add(partitions, Ordering::Relaxed);
    }

    pub(crate) fn partitions(&self) -> usize {
        self.partitions.load(Ordering::Relaxed)
    }

    pub(crate) fn is_small(&self) -> bool {
        self.partitions() <= UNPACED_PARTITIONS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn large_loads_share_the_budget_and_small_ones_do_not_wait() {
        let (loader, start) = (Loader::new(Handle::current()), Instant::now());
        let load = async |partitions: usize| {
            let pace = loader.pace();
            for _ in 0..partitions / SLICE_PARTITIONS {
                pace.pause_after(SLICE_PARTITIONS).await;
            }
            start.elapsed().as_millis()
        };
        let (first, second, small) = tokio::join!(load(27_000), load(27_000), load(2_000));
        assert!((1_950..2_050).contains(&first) && (1_950..2_050).contains(&second), "{first} {second}");
        assert_eq!(small, 0);
    }
}

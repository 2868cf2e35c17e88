//! Hands out the permits of a disk to the followers that [catch up](klamm_replica::CatchUp), in the order of their requests.

use std::sync::Arc;

use klamm_log::LogDir;
use klamm_replica::{CATCH_UP_WINDOW_BYTES, catch_up_cost};
use tokio::sync::{AcquireError, Mutex, OwnedSemaphorePermit, Semaphore};

#[derive(Debug)]
pub(crate) struct CatchUpWindow {
    /// Only the first follower in this queue computes its cost, because the cap may become known while the others wait.
    queue: Mutex<()>,
    permits: Arc<Semaphore>,
}

impl CatchUpWindow {
    pub(super) fn new() -> Self {
        Self { queue: Mutex::new(()), permits: Arc::new(Semaphore::new(CATCH_UP_WINDOW_BYTES as usize)) }
    }

    pub(crate) fn try_acquire(&self, bytes: usize, dir: &LogDir) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).try_acquire_many_owned(catch_up_cost(bytes, dir.throughput_cap())).ok()
    }

    pub(crate) async fn acquire(
        self: Arc<Self>,
        bytes: usize,
        dir: Arc<LogDir>,
    ) -> Result<OwnedSemaphorePermit, AcquireError> {
        let _first = self.queue.lock().await;
        Arc::clone(&self.permits).acquire_many_owned(catch_up_cost(bytes, dir.throughput_cap())).await
    }
}

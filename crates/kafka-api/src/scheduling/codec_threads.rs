//! Shares the threads on which large batches are decompressed and compressed.
//!
//! They are few, since each needs the memory of a codec and takes processor time from the threads that run the turns.

use std::sync::Arc;
use std::time::Duration;

use klamm_schedule::Flow;

use super::pool::{FairPool, Permit};
use crate::server::blocking::spawn_for_client;
use crate::server::config::as_u64;

/// What one thread counts as in the pool. The credit of a quiet connection then lasts for a few requests.
const COST: u64 = 16 << 10;

#[derive(Clone, Debug)]
pub(crate) struct CodecThreads {
    pool: Arc<FairPool>,
    threads: u64,
}

impl CodecThreads {
    pub(crate) fn new(threads: usize) -> Self {
        let threads = as_u64(threads);
        Self { pool: FairPool::new(COST * threads), threads }
    }

    pub(crate) fn wait_time(&self) -> Duration {
        self.pool.wait_time()
    }

    /// Runs `work` even if the result is never polled. The result is `None` after a panic.
    ///
    /// It takes the memory of this many `threads`, and runs alone if there are no more.
    pub(super) fn spawn<T: Send + 'static, W: FnOnce() -> T + Send + 'static>(
        &self,
        flow: &mut Flow,
        threads: u64,
        work: W,
    ) -> impl Future<Output = Option<T>> + use<T, W> {
        let spawn = |permit: Permit| {
            spawn_for_client(move || {
                let _permit = permit;
                Some(work())
            })
        };
        let running = match self.pool.take(COST * threads.min(self.threads), flow).try_now() {
            Ok(permit) => spawn(permit),
            Err(waiting) => tokio::spawn(async move { spawn(waiting.await).await.ok()? }),
        };
        async move { running.await.ok()? }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn another_client_passes_the_batches_of_a_crowd() {
        let threads = CodecThreads::new(1);
        let (release, released) = std::sync::mpsc::channel::<()>();
        let _first = threads.spawn(&mut Flow::default(), 1, move || released.recv());
        let done = Arc::new(AtomicUsize::new(0));
        let spawn = |path| {
            let done = done.clone();
            threads.spawn(&mut Flow::new(path), 1, move || done.fetch_add(1, Ordering::Relaxed))
        };
        let _crowd: Vec<_> = (0..50).map(|_| spawn([1, 1, 1])).collect();
        let quiet = spawn([1, 1, 2]);
        drop(release);
        assert_eq!(quiet.await, Some(2));
    }
}

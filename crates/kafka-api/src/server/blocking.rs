//! Runs the blocking work of clients on a share of the runtime's blocking threads.
//!
//! Followers truncate their logs on the same threads, and the broker opens logs and applies metadata there. Without a
//! share, that work would queue behind any number of reads from cold files and large compressed batches.

use std::panic::resume_unwind;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;

/// The most blocking threads that work for clients at a time. The runtime must allow more.
pub const CLIENT_BLOCKING_THREADS_MAX: usize = 96;

/// A process has one runtime for its clients.
static CLIENT_THREADS: Semaphore = Semaphore::const_new(CLIENT_BLOCKING_THREADS_MAX);

/// Like `spawn_blocking`: the work runs even if the result is never polled.
pub(crate) fn spawn_for_client<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    spawn_within(&CLIENT_THREADS, work)
}

/// Like [`spawn_for_client`], once each of `semaphores` has a permit for the work. The result is `None` after a panic.
///
/// A task of its own waits for the permits. A connection whose client does not read stops polling, and would
/// keep a permit from all others.
pub(crate) async fn run_with_permits<T: Send + 'static>(
    semaphores: [Arc<Semaphore>; 2],
    work: impl FnOnce([OwnedSemaphorePermit; 2]) -> T + Send + 'static,
) -> Option<T> {
    let running = Handle::current().spawn(async move {
        let [first, second] = semaphores;
        let permits = [first.acquire_owned().await.ok()?, second.acquire_owned().await.ok()?];
        spawn_for_client(move || work(permits)).await.ok()
    });
    running.await.ok()?
}

fn spawn_within<T: Send + 'static>(
    threads: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let spawn = |permit| {
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        })
    };
    if let Ok(permit) = threads.try_acquire() {
        return spawn(Some(permit));
    }
    Handle::current().spawn(async move {
        // The semaphore is never closed.
        match spawn(threads.acquire().await.ok()).await.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(result) => result,
            Err(Ok(panic)) => resume_unwind(panic),
            // The runtime is shutting down, and will drop this task as well.
            Err(Err(_)) => std::future::pending().await,
        }
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_brokers_own_work_passes_any_queue_of_clients() {
        static THREADS: Semaphore = Semaphore::const_new(2);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .max_blocking_threads(3)
            .build()
            .unwrap();
        let disk = Arc::new(parking_lot::RwLock::new(()));
        let stalled = disk.write();
        let read = |number| {
            let disk = disk.clone();
            spawn_within(&THREADS, move || {
                drop(disk.read());
                number
            })
        };
        let reads: Vec<_> = runtime.block_on(async {
            let reads = (0..20).map(read).collect();
            tokio::task::yield_now().await;
            let own = tokio::time::timeout(Duration::from_secs(60), tokio::task::spawn_blocking(|| ()));
            own.await.expect("clients hold all threads").unwrap();
            reads
        });
        assert!(reads.iter().all(|read| !read.is_finished()));
        drop(stalled);
        for (number, read) in reads.into_iter().enumerate() {
            assert_eq!(runtime.block_on(read).unwrap(), number);
        }
        assert_eq!(THREADS.available_permits(), 2);
    }
}

//! Runs background work on tokio's blocking threads, with one type of task for all callers.
//!
//! `spawn_blocking` compiles tokio's code for a task again for each closure, which is much of this crate's
//! build time. The paths of requests and fetches call it directly, and so save two allocations.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, JoinHandle};

/// Runs `work` on a blocking thread. It fails like `spawn_blocking`: after a panic, or if the runtime shuts
/// down. The work begins when the result is first polled, and goes on if the result is dropped.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let result = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&result);
    spawn_boxed(Box::new(move || *slot.lock() = Some(work()))).await?;
    let value = result.lock().take();
    Ok(value.expect("a task that ends without an error has stored its result"))
}

/// Runs `work`, which may wait for a disk, on this thread. A worker of a runtime first passes its other tasks to
/// another thread.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

fn spawn_boxed(work: Box<dyn FnOnce() + Send>) -> JoinHandle<()> {
    tokio::task::spawn_blocking(work)
}

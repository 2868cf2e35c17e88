//! Gives a store its own runtime, since TLS, signatures and copies of large bodies would delay the requests
//! on the node's workers.

use std::future::Future;
use std::io;

use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;

use super::StoreError;

/// The name of the store's threads. A panic on one of them fails only one call.
pub const THREAD_NAME: &str = "klamm-store";
const WORKERS: usize = 2;

/// The runtime is `None` only while it is dropped.
pub(super) struct Threads(Option<Runtime>);

impl Threads {
    pub(super) fn start() -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(WORKERS).thread_name(THREAD_NAME).enable_all();
        Ok(Self(Some(builder.build()?)))
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Result<T, StoreError> {
        let task = self.0.as_ref().ok_or(StoreError::Closed)?.spawn(work);
        let _abort = AbortOnDrop(task.abort_handle());
        match task.await {
            Ok(result) => result,
            // `object_store` panics on some malformed responses.
            Err(error) if error.is_panic() => {
                Err(StoreError::Failed { reason: "the call panicked".to_owned() })
            }
            Err(_) => Err(StoreError::Closed),
        }
    }
}

/// Shuts the runtime down without waiting. The last handle may be dropped in a task, and a call may hang in a
/// file system.
impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

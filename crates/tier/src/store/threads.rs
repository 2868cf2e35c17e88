//! The threads of a store. TLS, signatures and copies of large bodies would delay requests on the node's workers.

use std::future::Future;
use std::io;

use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;

use super::StoreError;

const WORKERS: usize = 2;

/// The runtime is `None` only while it is dropped.
pub(super) struct Threads(Option<Runtime>);

impl Threads {
    pub(super) fn start() -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(WORKERS).thread_name("klamm-store").enable_all();
        Ok(Self(Some(builder.build()?)))
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Result<T, StoreError> {
        let task = self.0.as_ref().ok_or(StoreError::Closed)?.spawn(work);
        let _abort = AbortOnDrop(task.abort_handle());
        task.await.unwrap_or(Err(StoreError::Closed))
    }
}

/// Does not wait: the last handle may be dropped in a task, and a call may hang in a file system.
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

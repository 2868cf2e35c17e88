//! Runs the parts of tiering that read or change logs on blocking threads. Such a piece of work is a *poll*:
//! one run of a replica's tiering state machine, with its effects on the log (`view.rs`).

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::Log;
use parking_lot::Mutex;
use tokio::sync::{RwLock, Semaphore};
use tokio::task;
use tokio_util::sync::CancellationToken;

/// How many polls may use one log directory at once. A hung disk blocks no more threads than this.
const POLLS_PER_DIR: usize = 2;
/// How long a shutdown waits for polls on a disk that may hang.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Limits the polls on each disk, and ends them before the logs are closed.
pub(super) struct DiskWork {
    dirs: Mutex<HashMap<PathBuf, Arc<Semaphore>>>,
    /// Each poll holds a read lock, so that a shutdown can wait for all. No file may change after the logs
    /// are closed.
    changing_logs: Arc<RwLock<()>>,
    stopping: CancellationToken,
}

impl DiskWork {
    /// No work begins after `stopping` is cancelled.
    pub(super) fn new(stopping: CancellationToken) -> Self {
        Self { dirs: Mutex::default(), changing_logs: Arc::default(), stopping }
    }

    /// Runs `work`, which may change `log`, on a blocking thread. Returns `None` during a shutdown.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        log: &Log,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let dir = log.log_dir().path().to_path_buf();
        let slots = Arc::clone(
            self.dirs.lock().entry(dir).or_insert_with(|| Arc::new(Semaphore::new(POLLS_PER_DIR))),
        );
        let slot = slots.acquire_owned().await.ok()?;
        let changing = Arc::clone(&self.changing_logs).read_owned().await;
        if self.stopping.is_cancelled() {
            return None;
        }
        blocking(move || {
            let _held = (slot, changing);
            work()
        })
        .await
    }

    /// Waits for the work that has begun, unless its disk hangs.
    pub(super) async fn drain(&self) {
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.changing_logs.write()).await;
    }
}

/// Runs `work` on a blocking thread, and passes on its panic. Returns `None` if the runtime is shutting down.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    match task::spawn_blocking(work).await {
        Ok(result) => Some(result),
        Err(failure) => failure.try_into_panic().ok().map(|panic| std::panic::resume_unwind(panic)),
    }
}

//! Hands out the permits of a disk to the followers that [catch up](klamm_replica::CatchUp), in the order of their requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use klamm_log::LogDir;
use klamm_replica::catch_up_window;
use tokio::sync::{Mutex, Notify};

#[derive(Debug, Default)]
pub(crate) struct CatchUpWindow {
    /// Only the first follower in this queue waits for `released`.
    queue: Mutex<()>,
    used_bytes: AtomicU64,
    released: Notify,
}

/// Occupies a part of the window until it is dropped.
#[derive(Debug)]
pub(crate) struct CatchUpPermit {
    window: Arc<CatchUpWindow>,
    bytes: u64,
}

impl Drop for CatchUpPermit {
    fn drop(&mut self) {
        self.window.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.window.released.notify_one();
    }
}

impl CatchUpWindow {
    pub(crate) fn has_room(&self, dir: &LogDir) -> bool {
        self.used_bytes.load(Ordering::Relaxed) < catch_up_window(dir.throughput_cap())
    }

    /// Takes a permit even if the window is full.
    pub(crate) fn take(self: Arc<Self>, bytes: u64) -> CatchUpPermit {
        self.used_bytes.fetch_add(bytes, Ordering::Relaxed);
        CatchUpPermit { window: self, bytes }
    }

    pub(crate) async fn acquire(self: Arc<Self>, bytes: u64, dir: Arc<LogDir>) -> CatchUpPermit {
        let _first = self.queue.lock().await;
        while !self.has_room(&dir) {
            self.released.notified().await;
        }
        Arc::clone(&self).take(bytes)
    }
}

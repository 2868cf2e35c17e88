//! Ends a call of the store when it makes no progress. A fixed deadline would end every call on a slow link,
//! and each retry would start over.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

/// The lowest speed that is assumed for bytes whose transfer cannot be observed, such as those in a socket's
/// buffer.
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;

tokio::task_local! {
    static CURRENT: Progress;
}

/// The handle by which a backend reports that a call advances. Outside of a call it has no effect.
#[derive(Clone, Default)]
pub(super) struct Progress(Option<Arc<Watched>>);

struct Watched {
    silence_max: Duration,
    deadline: Mutex<Instant>,
}

impl Progress {
    /// The handle of the call that this task runs.
    pub(super) fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    pub(super) fn note(&self) {
        self.allow(Duration::ZERO);
    }

    /// Reports progress, and that the next report may take longer than usual by `wait`.
    pub(super) fn allow(&self, wait: Duration) {
        if let Some(watched) = &self.0 {
            *watched.deadline.lock() = Instant::now() + watched.silence_max + wait;
        }
    }

    /// Reports progress, and that `bytes` have to move before the next report.
    pub(super) fn allow_for(&self, bytes: u64) {
        self.allow(Duration::from_secs(bytes.min(u32::MAX.into()) / BYTES_PER_SECOND_MIN));
    }
}

/// Runs `work`, and returns `None` once it has reported no progress for `silence_max`.
pub(super) async fn until_stalled<T>(silence_max: Duration, work: impl Future<Output = T>) -> Option<T> {
    let watched = Arc::new(Watched { silence_max, deadline: Mutex::new(Instant::now() + silence_max) });
    let mut work = Box::pin(CURRENT.scope(Progress(Some(Arc::clone(&watched))), work));
    loop {
        let now = Instant::now();
        let deadline = *watched.deadline.lock();
        if deadline <= now {
            return None;
        }
        // A report may bring the deadline nearer, by ending an allowance.
        if let Ok(result) = timeout_at(deadline.min(now + silence_max), &mut work).await {
            return Some(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn work_ends_only_after_a_silence() {
        let start = Instant::now();
        let work = async {
            for _ in 0..100 {
                sleep(9 * SECOND).await;
                Progress::current().note();
            }
            Progress::current().allow_for(1_000 * BYTES_PER_SECOND_MIN);
            sleep(100 * SECOND).await;
            Progress::current().note();
            std::future::pending::<()>().await;
        };
        assert_eq!(until_stalled(10 * SECOND, work).await, None);
        assert_eq!(start.elapsed(), 1_010 * SECOND);
    }
}

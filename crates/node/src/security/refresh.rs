//! Reads key stores and key sets again while a node runs.

use std::sync::Arc;
use std::time::Duration;

use crate::tasks;

/// How often key stores and key sets are checked for whether they must be read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Runs `refresh` on a thread that may block, at intervals, until `target` is dropped.
pub(crate) fn keep_fresh<T: Send + Sync + 'static>(
    target: &Arc<T>,
    mut refresh: impl FnMut(&T) + Send + 'static,
) {
    let target = Arc::downgrade(target);
    let repeat = async move {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            let Some(target) = target.upgrade() else { return };
            let refreshing = tokio::task::spawn_blocking(move || {
                refresh(&target);
                refresh
            });
            refresh = match refreshing.await {
                Ok(returned) => returned,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime has ended.
                Err(_) => return,
            };
        }
    };
    tasks::spawn_essential("the refresh of keys", Box::pin(repeat));
}

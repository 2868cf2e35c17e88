//! Reads key stores and key sets again while a node runs.

use std::sync::Arc;
use std::time::Duration;

/// How often key stores and key sets are checked for whether they must be read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Runs `refresh` on a thread that may block, at intervals, until `target` is dropped.
pub(crate) fn keep_fresh<T: Send + Sync + 'static>(
    target: &Arc<T>,
    mut refresh: impl FnMut(&T) + Send + 'static,
) {
    let target = Arc::downgrade(target);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            let Some(target) = target.upgrade() else { return };
            let refreshing = tokio::task::spawn_blocking(move || {
                refresh(&target);
                refresh
            });
            // An error means that the runtime has ended.
            let Ok(returned) = refreshing.await else { return };
            refresh = returned;
        }
    });
}

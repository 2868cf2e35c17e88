//! Starts the registry's background tasks.

use crate::BoxFuture;

/// Runs `task` on the current runtime. The future is boxed, so that the runtime's code for a task is compiled
/// once and not for each caller.
pub(crate) fn spawn(task: BoxFuture<'static, ()>) {
    tokio::spawn(task);
}

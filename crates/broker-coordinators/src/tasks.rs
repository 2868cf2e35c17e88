//! Starts the tasks of this crate that the broker does not supervise.

use futures_util::future::BoxFuture;

/// Runs `task` to its end. The future is boxed so that tokio's code for a task is compiled once, and not for
/// each caller.
pub(crate) fn spawn(task: BoxFuture<'static, ()>) {
    tokio::spawn(task);
}

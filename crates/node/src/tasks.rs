//! Starts the node's background tasks.
//!
//! The futures are boxed, so that the runtime's code for a task is compiled once and not for each caller.

use futures_util::future::BoxFuture;
use klamm_broker::supervision::essential;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Runs `task` on the current runtime.
pub(crate) fn spawn(task: BoxFuture<'static, ()>) -> JoinHandle<()> {
    spawn_on(&Handle::current(), task)
}

pub(crate) fn spawn_on(runtime: &Handle, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
    runtime.spawn(task)
}

/// Runs `task` on the current runtime. If it panics, the node stops and names `part` as the cause.
pub(crate) fn spawn_essential(part: &'static str, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
    spawn(Box::pin(essential(part, task)))
}

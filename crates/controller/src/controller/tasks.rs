//! Runs the tasks of a controller and reports if one of them fails.

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::status::ControllerStatus;

/// Spawns the tasks of a controller. If one panics, the controller fails as a whole: otherwise it would
/// remain a voter that does only part of its work.
pub(crate) struct ControllerTasks {
    /// Where a failure is reported.
    pub(crate) status: watch::Sender<ControllerStatus>,
}

impl ControllerTasks {
    /// Spawns `work`. If it panics, `part` names it in the failure. Must be called within a tokio runtime.
    pub(crate) fn spawn(
        &self,
        part: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        self.spawn_boxed(part, Box::pin(work))
    }

    /// Like [`spawn`](Self::spawn), on another runtime.
    pub(crate) fn spawn_on(
        &self,
        runtime: &Handle,
        part: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let _entered = runtime.enter();
        self.spawn(part, work)
    }

    /// The box lets all tasks share one copy of tokio's code for a task.
    fn spawn_boxed(&self, part: &'static str, work: BoxFuture<'static, ()>) -> JoinHandle<()> {
        let guard = FailsIfItPanics { part, status: self.status.clone() };
        tokio::spawn(async move {
            let _guard = guard;
            work.await;
        })
    }
}

struct FailsIfItPanics {
    part: &'static str,
    status: watch::Sender<ControllerStatus>,
}

impl Drop for FailsIfItPanics {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.status.send_modify(|status| {
                status.failure.get_or_insert_with(|| format!("{} has panicked", self.part));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_part_that_panics_is_a_failure_and_one_that_is_stopped_is_none() {
        let (status, mut seen) = watch::channel(ControllerStatus::NEW);
        let parts = ControllerTasks { status };
        let stopped = parts.spawn("one that is stopped", std::future::pending());
        stopped.abort();
        assert!(stopped.await.unwrap_err().is_cancelled());
        assert_eq!(seen.borrow_and_update().failure, None);
        let panicking = parts.spawn("one that panics", async { panic!("as a bug would") });
        assert!(panicking.await.unwrap_err().is_panic());
        assert_eq!(seen.borrow_and_update().failure.as_deref(), Some("one that panics has panicked"));
    }
}

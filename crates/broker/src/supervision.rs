//! Ends the process after a panic in a task that a node cannot do without.
//!
//! Tokio only drops a task that panics. The node would keep its session and its leaderships, and lack a part
//! of its work. So each task that lasts as long as the node is wrapped in [`essential`] where it is spawned.
//! A task of one request or connection is not: its peer sees the failure, and tries again.
//!
//! The state belongs to the process, like the panic hook, because it is the process that ends.

use std::sync::LazyLock;

use futures_util::future::BoxFuture;
use tokio::sync::watch;

/// The first essential part that has panicked.
static PANICKED: LazyLock<watch::Sender<Option<String>>> = LazyLock::new(watch::Sender::default);

/// Runs `work`. If it panics, the node stops with an error that names `part`.
///
/// The result is boxed, so that tokio's code for a task is compiled once and not for each kind of task.
pub fn essential<'a, T: 'a>(
    part: &'static str,
    work: impl Future<Output = T> + Send + 'a,
) -> BoxFuture<'a, T> {
    report_panic_of(part, Box::pin(work))
}

fn report_panic_of<'a, T: 'a>(part: &'static str, work: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
    Box::pin(async move {
        let _guard = ReportOnPanic(part);
        work.await
    })
}

/// Makes the node stop because `part` has panicked.
pub fn report_panic(part: &str) {
    PANICKED.send_modify(|first| _ = first.get_or_insert_with(|| part.to_owned()));
}

/// Waits until an essential part has panicked, and returns its name.
pub async fn panicked_part() -> String {
    let mut first = PANICKED.subscribe();
    // The sender is never dropped.
    first.wait_for(Option::is_some).await.ok().and_then(|part| part.clone()).unwrap_or_default()
}

/// Stops the node if it is dropped by a panic. For threads, as [`essential`] is for tasks.
pub(crate) struct ReportOnPanic(pub(crate) &'static str);

impl Drop for ReportOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            report_panic(self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use klamm_log::fs::{FaultKind, FaultRule, MemoryFs, Operation};
    use klamm_metadata::MetadataRecord;
    use klamm_types::QuorumId;

    use super::*;
    use crate::controller::client::fake::PATIENCE;
    use crate::controller::offline_reporter::tests::{controller, start};
    use crate::metadata::ImageFile;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_panic_in_a_task_of_a_broker_is_reported_and_an_end_or_an_abort_is_not() {
        assert_eq!(tokio::spawn(essential("one that ends", async { 7 })).await.unwrap(), 7);
        let aborted = tokio::spawn(essential("one that is aborted", std::future::pending::<()>()));
        tokio::task::yield_now().await;
        aborted.abort();
        assert!(aborted.await.unwrap_err().is_cancelled());
        assert_eq!(panicked_part().now_or_never(), None);

        let controller = controller(1).await;
        let disk = MemoryFs::new();
        let _broker = start(&controller, &disk).await;
        disk.add_fault(FaultRule::always(Operation::Write, FaultKind::Panic).on_paths_with(ImageFile::NAME));
        controller.update(|script| script.commit(&[MetadataRecord::QuorumFounded { id: QuorumId([1; 16]) }]));
        let part = tokio::time::timeout(PATIENCE, panicked_part()).await.unwrap();
        // The loader writes the file itself if it applies the new topic in the same step.
        assert!(["the store of the metadata", "the metadata loader"].contains(&part.as_str()), "{part}");
    }
}

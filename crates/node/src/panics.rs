//! Logs panics, and stops the node if one has ended a thread.

use klamm_broker::storage::cleaner;
use klamm_broker::supervision::report_panic;

pub(crate) const LIVENESS_THREAD: &str = "klamm-liveness";
pub(crate) const CONTROL_THREAD: &str = "klamm-control";
pub(crate) const DATA_THREAD: &str = "klamm-data";
pub(crate) const FLUSH_THREAD: &str = "klamm-flush";

/// The name prefixes of the threads on which a panic does not stop the node. On a runtime's thread, a panic
/// ends one task, see [`essential`](klamm_broker::supervision::essential). In a flush it takes the log
/// directory out of service, and in a write the partition. In the cleaner it marks the log as uncleanable. In
/// the schema registry it fails one request, and in the object store one call.
const SURVIVORS: [&str; 8] = [
    LIVENESS_THREAD,
    CONTROL_THREAD,
    DATA_THREAD,
    klamm_registry::THREAD_NAME,
    klamm_tier::store::THREAD_NAME,
    FLUSH_THREAD,
    "klamm-disk",
    cleaner::THREAD_PREFIX,
];

/// Logs panics like everything else. A panic on any thread but the [`SURVIVORS`] stops the node: such a
/// thread has one job, like the audit log, which would be left undone.
pub(crate) fn install_hook() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let thread = thread.name().unwrap_or("without a name");
        let backtrace = std::backtrace::Backtrace::capture();
        tracing::error!(thread, %panic, %backtrace, "thread panicked");
        // A panic may end the process.
        crate::monitoring::log_writer::flush();
        on_panic(thread);
    }));
}

fn on_panic(thread: &str) {
    if !SURVIVORS.iter().any(|start| thread.starts_with(start)) {
        report_panic(&format!("the thread {thread}"));
    }
}

#[cfg(test)]
mod tests {
    use klamm_broker::supervision::panicked_part;

    use super::*;

    #[tokio::test]
    async fn a_panic_of_the_audit_log_stops_the_node_and_one_of_a_request_or_a_compaction_does_not() {
        on_panic(DATA_THREAD);
        on_panic("klamm-cleaner-0");
        on_panic(klamm_registry::THREAD_NAME);
        on_panic(klamm_tier::store::THREAD_NAME);
        on_panic("klamm-audit");
        assert_eq!(panicked_part().await, "the thread klamm-audit");
    }
}

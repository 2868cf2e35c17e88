//! Counts the registry's requests and samples its sizes. The node exports these samples as metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::StatusCode;

use crate::store::Store;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleKind {
    Counter,
    Gauge,
}

/// The value of a metric.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// The metric's name, without the program's prefix and without a counter's suffix.
    pub name: &'static str,
    pub help: &'static str,
    pub kind: SampleKind,
    pub value: u64,
}

#[derive(Default)]
struct Counters {
    requests: AtomicU64,
    changes: AtomicU64,
    denied: AtomicU64,
    rejected: AtomicU64,
    failed: AtomicU64,
}

/// A handle through which monitoring reads a registry's state. Clones refer to the same registry.
#[derive(Clone, derive_more::Debug)]
#[debug("Monitor")]
pub struct Monitor {
    store: Store,
    counters: Arc<Counters>,
}

impl Monitor {
    pub(super) fn new(store: Store) -> Self {
        Self { store, counters: Arc::default() }
    }

    pub(super) const fn store(&self) -> &Store {
        &self.store
    }

    pub(super) fn count(&self, status: StatusCode, is_change: bool) {
        let Counters { requests, changes, denied, rejected, failed } = &*self.counters;
        requests.fetch_add(1, Ordering::Relaxed);
        let counter = match status.as_u16() {
            200..300 if is_change => changes,
            401 | 403 | 429 => denied,
            409 | 422 => rejected,
            500.. => failed,
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the topic is loaded, and can be read.
    pub fn is_ready(&self) -> bool {
        self.store.status().is_current
    }

    pub fn samples(&self) -> Vec<Sample> {
        let gauge = |name, help, value| Sample { name, help, kind: SampleKind::Gauge, value };
        let counter = |name, help, value| Sample { name, help, kind: SampleKind::Counter, value };
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let Counters { requests, changes, denied, rejected, failed } = &*self.counters;
        let counts = self.store.read().counts();
        let status = self.store.status();
        vec![
            gauge(
                "registry_ready",
                "1 if the schema registry has loaded its topic and can read it",
                status.is_current.into(),
            ),
            gauge(
                "registry_offset",
                "The offset up to which the registry has read its topic",
                status.offset.unsigned_abs(),
            ),
            gauge("registry_subjects", "Subjects with a version that is not deleted", counts.subjects as u64),
            gauge("registry_versions", "Versions that are not deleted", counts.versions as u64),
            gauge("registry_schemas", "Schema ids in all contexts", counts.schemas as u64),
            gauge(
                "registry_schema_bytes",
                "The size of the texts of these schemas",
                counts.schema_bytes as u64,
            ),
            gauge(
                "registry_skipped_records",
                "Records of the topic that could not be applied",
                status.skipped_records,
            ),
            counter("registry_requests", "Requests to the schema registry", load(requests)),
            counter(
                "registry_changes",
                "Successful registrations, deletions and changes of settings",
                load(changes),
            ),
            counter(
                "registry_denied_requests",
                "Requests without a valid login or without permission",
                load(denied),
            ),
            counter(
                "registry_rejected_requests",
                "Requests with an incompatible schema or invalid input",
                load(rejected),
            ),
            counter("registry_failed_requests", "Requests that ended with a server error", load(failed)),
            counter(
                "registry_write_conflicts",
                "Changes that were retried because another node wrote to the topic first",
                status.conflicts,
            ),
        ]
    }
}

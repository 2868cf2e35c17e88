//! The object store of the rows about tiered storage.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use klamm_tests::cluster::ClusterSpec;
use klamm_tests::stores::TestStore;

use crate::machine;

/// What each call takes at least, about as with Amazon's S3.
pub(crate) const CALL_DELAY: Duration = Duration::from_millis(50);

/// With the defaults, uploads and trimming would begin after a pass has ended.
const INTERVALS: [(&str, &str); 3] = [
    ("remote.log.manager.task.interval.ms", "200"),
    ("remote.log.manager.task.retry.backoff.max.ms", "1000"),
    ("log.retention.check.interval.ms", "1000"),
];

/// Starts MinIO. A real store has its own machines, so this one keeps its objects in memory and takes only idle time.
pub(super) fn start() -> anyhow::Result<TestStore> {
    let started = machine::in_idle_time(|| Ok(TestStore::minio_in("the benchmark", Path::new("/dev/shm"))?));
    let store = started?.context("MinIO cannot be installed")?;
    store.proxy().set_delay(CALL_DELAY);
    Ok(store)
}

pub(super) fn configure(spec: ClusterSpec, store: &TestStore) -> ClusterSpec {
    store.settings().into_iter().chain(INTERVALS).fold(spec, |spec, (name, value)| spec.with(name, value))
}

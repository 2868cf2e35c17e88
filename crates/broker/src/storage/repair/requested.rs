//! Scrubs a log, that is, reads all of it in search of damage, at the request of a broker that is about to
//! delete its own copy (`repair/removed.rs`).
//!
//! If a reassignment adds a replica, that replica checks every batch as it copies the log. If it only removes
//! replicas, no such check happens, and damage that no read has found yet would lose its records as soon as
//! the removed logs are gone.

use std::sync::Arc;

use klamm_log::{CleaningError, Log, LogDir};
use klamm_types::{Offset, Timestamp};

use super::Shared;
use super::scrub::Pace;
use crate::blocking::run_blocking;

/// Serves the requests for the logs in `dir`.
pub(super) async fn scrub_on_request(shared: Arc<Shared>, dir: Arc<LogDir>) {
    let requests = &shared.replicas.requested_scrubs;
    while shared.tick().await && dir.check().is_ok() {
        let image = shared.replicas.image();
        requests.retain(|key| image.topics.partition(key.0, key.1).is_some());
        for (key, request) in requests.pending() {
            let Ok(partition) = shared.replicas.partition(key.0, key.1) else { continue };
            if !Arc::ptr_eq(partition.log().log_dir(), &dir) {
                continue;
            }
            let worker = Arc::clone(&shared);
            let log = Arc::clone(partition.log());
            match run_blocking(move || scrub_whole(&worker, &log)).await {
                Ok(Err(CleaningError::Aborted)) if shared.stop.is_cancelled() => return,
                // Otherwise the scrub is aborted only because an operator has turned it off.
                Ok(Ok(()) | Err(CleaningError::Aborted)) => requests.complete(key, request),
                Ok(Err(error)) => {
                    tracing::warn!(partition = %partition.partition(), %error, "cannot scrub log");
                }
                Err(error) => tracing::error!(%error, "the scrub panicked"),
            }
        }
    }
}

/// Checks all records that the log has now, including those in its newest segments. Blocks meanwhile.
fn scrub_whole(shared: &Shared, log: &Log) -> Result<(), CleaningError> {
    let mut pace = Pace::new(shared);
    let end = log.log_end_offset();
    let mut next = Some(Offset::ZERO);
    while let Some(from) = next.filter(|from| *from < end) {
        next = log.scrub(from, Timestamp(i64::MAX), &mut pace)?;
    }
    Ok(())
}

//! Scrubs a log at the request of a broker that is about to delete its own copy.
//!
//! When a partition gets fewer replicas, no new one makes a checked copy. Damage that no read has found yet would cost
//! its records as soon as the removed logs are gone.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_log::{CleaningError, Log, LogDir};
use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};
use parking_lot::Mutex;

use super::Shared;
use super::scrub::Pace;

/// The newest request for each partition, by the leader epoch in which the other replica was removed.
#[derive(Debug, Default)]
pub(crate) struct RequestedScrubs(Mutex<BTreeMap<(TopicId, PartitionId), Request>>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Request {
    epoch: LeaderEpoch,
    is_done: bool,
}

impl RequestedScrubs {
    /// Returns whether the log has been read since the first request of `epoch` or a later one. If not, it will be.
    pub(crate) fn request(&self, key: (TopicId, PartitionId), epoch: LeaderEpoch) -> bool {
        let new = Request { epoch, is_done: false };
        let mut requests = self.0.lock();
        let request = requests.entry(key).or_insert(new);
        if request.epoch < epoch {
            *request = new;
        }
        request.is_done
    }

    fn pending(&self) -> Vec<((TopicId, PartitionId), Request)> {
        let requests = self.0.lock();
        requests
            .iter()
            .filter(|(_, request)| !request.is_done)
            .map(|(key, request)| (*key, *request))
            .collect()
    }

    /// Does nothing if a newer request has come meanwhile.
    fn complete(&self, key: (TopicId, PartitionId), served: Request) {
        if let Some(request) = self.0.lock().get_mut(&key).filter(|request| **request == served) {
            request.is_done = true;
        }
    }
}

/// Serves the requests for the logs in `dir`.
pub(super) async fn scrub_on_request(shared: Arc<Shared>, dir: Arc<LogDir>) {
    let requests = &shared.replicas.requested_scrubs;
    while shared.tick().await && dir.check().is_ok() {
        let image = shared.replicas.image();
        requests.0.lock().retain(|key, _| image.topics.partition(key.0, key.1).is_some());
        for (key, request) in requests.pending() {
            let Ok(partition) = shared.replicas.partition(key.0, key.1) else { continue };
            if !Arc::ptr_eq(partition.log().log_dir(), &dir) {
                continue;
            }
            let worker = Arc::clone(&shared);
            let log = Arc::clone(partition.log());
            match tokio::task::spawn_blocking(move || scrub_whole(&worker, &log)).await {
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

/// Reads what the log has now, including its newest segments. Blocks meanwhile.
fn scrub_whole(shared: &Shared, log: &Log) -> Result<(), CleaningError> {
    let mut pace = Pace::new(shared);
    let end = log.log_end_offset();
    let mut next = Some(Offset::ZERO);
    while let Some(from) = next.filter(|from| *from < end) {
        next = log.scrub(from, Timestamp(i64::MAX), &mut pace)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scrub_counts_only_for_removals_before_it_began() {
        let key = (TopicId([1; 16]), PartitionId(0));
        let scrubs = RequestedScrubs::default();
        assert!(!scrubs.request(key, LeaderEpoch(3)));
        let first = scrubs.pending()[0].1;
        assert!(!scrubs.request(key, LeaderEpoch(4)));
        scrubs.complete(key, first);
        assert!(!scrubs.request(key, LeaderEpoch(4)));
        let second = scrubs.pending()[0].1;
        scrubs.complete(key, second);
        assert!(scrubs.request(key, LeaderEpoch(3)) && scrubs.request(key, LeaderEpoch(4)));
        assert!(scrubs.pending().is_empty());
        assert!(!scrubs.request(key, LeaderEpoch(5)));
    }
}

//! Logs what the broker deletes from its logs, and why. Retention may act on 100,000 partitions at once, so
//! the lines beyond a limit for each minute go to the level `debug`, and one line for each reason sums them up.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use klamm_log::ForgottenProducers;
use klamm_types::{Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::time::Instant;

const PERIOD: Duration = Duration::from_secs(60);
const LINES_PER_PERIOD: usize = 200;

/// The limit belongs to the process, as its log does.
static LIMIT: Mutex<Limit> = Mutex::new(Limit { since: None, lines: 0, unlisted: BTreeMap::new() });

#[derive(Debug)]
struct Limit {
    since: Option<Instant>,
    lines: usize,
    /// For each reason: the deletions beyond the limit, and their bytes.
    unlisted: BTreeMap<&'static str, (u64, u64)>,
}

impl Limit {
    /// Returns whether a deletion gets its own line. Otherwise it is added to the sums.
    fn admit(&mut self, now: Instant, reason: &'static str, bytes: u64) -> bool {
        self.since.get_or_insert(now);
        self.lines += 1;
        if self.lines > LINES_PER_PERIOD {
            let sums = self.unlisted.entry(reason).or_default();
            *sums = (sums.0 + 1, sums.1.saturating_add(bytes));
        }
        self.lines <= LINES_PER_PERIOD
    }

    /// Returns the sums if the period has ended, and begins the next one.
    fn end_period(&mut self, now: Instant) -> BTreeMap<&'static str, (u64, u64)> {
        if self.since.take_if(|since| now.duration_since(*since) >= PERIOD).is_none() {
            return BTreeMap::new();
        }
        self.lines = 0;
        std::mem::take(&mut self.unlisted)
    }
}

/// Logs that records were deleted from `offsets`. `bytes` is absent if their files are removed later.
pub(crate) fn note(
    partition: &TopicPartition,
    reason: &'static str,
    offsets: Range<Offset>,
    bytes: Option<u64>,
) {
    log_sums();
    let Range { start, end } = offsets;
    if LIMIT.lock().admit(Instant::now(), reason, bytes.unwrap_or(0)) {
        tracing::info!(%partition, reason, %start, %end, bytes, "deleted records");
    } else {
        tracing::debug!(%partition, reason, %start, %end, bytes, "deleted records");
    }
}

/// Logs the producers that the partitions in the log directory `dir` have forgotten. A producer counts once
/// for each partition.
pub(crate) fn note_producers(dir: &Path, ForgottenProducers { expired, evicted }: ForgottenProducers) {
    let reasons = [(expired, "producer.id.expiration.ms"), (evicted, "the limit of their partition")];
    for (count, limit) in reasons.into_iter().filter(|(count, _)| *count > 0) {
        tracing::info!(dir = %dir.display(), count, "deleted unused producers beyond {limit}");
    }
}

/// Logs the sums of a period that has ended. The maintenance of the logs calls this.
pub(crate) fn log_sums() {
    let sums = LIMIT.lock().end_period(Instant::now());
    for (reason, (deletions, bytes)) in sums {
        tracing::info!(
            reason,
            deletions,
            bytes,
            "deleted records of more partitions; the level debug lists them"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_beyond_the_limit_are_summed_up() {
        let mut limit = Limit { since: None, lines: 0, unlisted: BTreeMap::new() };
        let start = Instant::now();
        assert_eq!((0..100_000).filter(|_| limit.admit(start, "retention.ms", 2)).count(), LINES_PER_PERIOD);
        assert!(limit.end_period(start).is_empty());
        assert_eq!(limit.end_period(start + PERIOD), BTreeMap::from([("retention.ms", (99_800, 199_600))]));
        assert!(limit.admit(start + PERIOD, "retention.ms", 2));
    }
}

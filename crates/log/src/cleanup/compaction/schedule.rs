//! Chooses the next log to compact, and when to retry one that failed.

use std::collections::BTreeMap;

use klamm_types::{Offset, Timestamp, TopicPartition};

use super::{CleanableRange, CleanerStats};
use crate::config::LogConfig;

/// A log that may need compaction.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    pub partition: &'a TopicPartition,
    /// The cleanable part of the log.
    pub found: CleanableRange,
    pub config: &'a LogConfig,
}

/// A log that cannot be compacted for now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Uncleanable {
    pub partition: TopicPartition,
    /// Why the log cannot be compacted.
    pub reason: String,
    pub since: Timestamp,
    /// Bytes that are not compacted for that reason.
    pub dirty_bytes: u64,
}

/// The schedule that the cleaner threads share. Each thread gets its next log here, and reports the result.
///
/// A log is due if its dirty ratio exceeds `min.cleanable.dirty.ratio`, if it has an uncompacted record older
/// than `max.compaction.lag.ms`, or if all tombstones that the last pass kept have expired or no
/// longer wait for another replica. Without the last rule an idle log would keep its tombstones. A compacted log
/// of which it is unknown what that pass kept is due at once.
#[derive(Debug, Default)]
pub struct CleanerSchedule {
    logs: BTreeMap<TopicPartition, LogState>,
}

#[derive(Debug, Default)]
struct LogState {
    is_under_way: bool,
    /// See [`CleanerStats::first_retained`].
    first_retained: Option<Offset>,
    failure: Option<Failure>,
    /// The time since which the log would be due if no transaction were open.
    held_since: Option<Timestamp>,
    dirty_bytes: u64,
}

#[derive(Debug)]
struct Failure {
    reason: String,
    since: Timestamp,
    attempts: u32,
    retry_at: Timestamp,
}

impl CleanerSchedule {
    /// The pause before a failed log is tried again, in milliseconds. It doubles with every failure.
    const BACKOFF_MS: i64 = 15_000;
    /// The maximum of that pause.
    const BACKOFF_MAX_MS: i64 = 240_000;
    /// The longest time for which a transaction with a live coordinator stays open: the default of
    /// `transaction.max.timeout.ms` plus one minute.
    const TRANSACTION_MS_MAX: i64 = 960_000;

    /// The next log to compact, if any is due. No other thread gets it until its result is reported.
    pub fn next<'a>(
        &mut self,
        candidates: impl IntoIterator<Item = Candidate<'a>>,
        now: Timestamp,
    ) -> Option<&'a TopicPartition> {
        let mut chosen: Option<(bool, f64, &TopicPartition)> = None;
        let mut known = std::mem::take(&mut self.logs);
        for candidate in candidates {
            let partition = candidate.partition;
            let mut state = known.remove(partition).unwrap_or_default();
            state.look_at(&candidate, now);
            if let Some((is_overdue, ratio)) = state.urgency(&candidate, now)
                && chosen.is_none_or(|best| (is_overdue, ratio) > (best.0, best.1))
            {
                chosen = Some((is_overdue, ratio, partition));
            }
            self.logs.insert(partition.clone(), state);
        }
        // A log that is no longer a candidate but is being compacted stays until its result is reported.
        self.logs.extend(known.into_iter().filter(|(_, state)| state.is_under_way));
        let (_, _, partition) = chosen?;
        self.logs.get_mut(partition)?.is_under_way = true;
        Some(partition)
    }

    /// Reports a completed pass.
    pub fn on_cleaned(&mut self, partition: &TopicPartition, stats: &CleanerStats) {
        if let Some(state) = self.logs.get_mut(partition) {
            *state = LogState { first_retained: stats.first_retained, ..LogState::default() };
        }
    }

    /// [`CleanerStats::first_retained`] of the last pass over a log.
    pub fn first_retained(&self, partition: &TopicPartition) -> Option<Offset> {
        self.logs.get(partition)?.first_retained
    }

    /// Reports a pass that was aborted, but not because of an error in the log.
    pub fn on_aborted(&mut self, partition: &TopicPartition) {
        if let Some(state) = self.logs.get_mut(partition) {
            state.is_under_way = false;
        }
    }

    /// Reports a failed pass. Returns when the log will be tried again.
    pub fn on_failed(&mut self, partition: &TopicPartition, reason: String, now: Timestamp) -> Timestamp {
        let state = self.logs.entry(partition.clone()).or_default();
        state.is_under_way = false;
        let (since, attempts) = state.failure.as_ref().map_or((now, 0), |last| (last.since, last.attempts));
        let backoff_ms = (Self::BACKOFF_MS << attempts.min(8)).min(Self::BACKOFF_MAX_MS);
        let retry_at = now.plus_millis(backoff_ms);
        state.failure = Some(Failure { reason, since, attempts: attempts + 1, retry_at });
        retry_at
    }

    /// The logs that cannot be compacted for now, and why.
    pub fn uncleanable(&self, now: Timestamp) -> Vec<Uncleanable> {
        let uncleanable = |(partition, state): (&TopicPartition, &LogState)| {
            let (reason, since) = match (&state.failure, state.held_since) {
                (Some(failure), _) => (failure.reason.clone(), failure.since),
                (None, Some(since)) if now.millis_since(since) > Self::TRANSACTION_MS_MAX => {
                    ("a transaction in it does not end".to_owned(), since)
                }
                _ => return None,
            };
            Some(Uncleanable { partition: partition.clone(), reason, since, dirty_bytes: state.dirty_bytes })
        };
        self.logs.iter().filter_map(uncleanable).collect()
    }
}

impl LogState {
    fn look_at(&mut self, candidate: &Candidate<'_>, now: Timestamp) {
        let Candidate { found, config, .. } = candidate;
        let with_held = CleanableRange { dirty_bytes: found.dirty_bytes + found.held_bytes, ..*found };
        let is_held = found.held_bytes > 0 && with_held.dirty_ratio() > config.min_cleanable_dirty_ratio;
        self.held_since = if is_held { self.held_since.or(Some(now)) } else { None };
        self.dirty_bytes = with_held.dirty_bytes;
        self.first_retained = found.kept.and_then(|kept| kept.first_retained);
    }

    /// How much a log needs a pass: whether it exceeds `max.compaction.lag.ms`, and then its dirty ratio.
    /// `None` if it needs none, is being compacted, or waits for its retry.
    fn urgency(&self, candidate: &Candidate<'_>, now: Timestamp) -> Option<(bool, f64)> {
        let Candidate { found, config, .. } = candidate;
        if self.is_under_way || self.failure.as_ref().is_some_and(|failure| failure.retry_at > now) {
            return None;
        }
        let is_past = |time: Option<Timestamp>, ms| time.is_some_and(|time| now.millis_since(time) >= ms);
        let is_overdue = found.dirty_bytes > 0 && is_past(found.oldest_dirty, config.max_compaction_lag_ms);
        let ratio = found.dirty_ratio();
        let has_expired = found.kept.map_or(found.clean_bytes > 0, |kept| {
            is_past(kept.last_horizon, 0)
                || kept.first_retained.is_some_and(|first| first < found.removable_end)
        });
        let is_dirty = is_overdue || ratio > config.min_cleanable_dirty_ratio;
        // A log whose last pass failed is always due, because only a successful pass clears the failure.
        let is_due = is_dirty || has_expired || self.failure.is_some();
        is_due.then_some((is_overdue, ratio))
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{PartitionId, TopicName};

    use super::*;
    use crate::KeptTombstones;

    const NOW: Timestamp = Timestamp(1_000_000_000);

    fn partition(number: i32) -> TopicPartition {
        TopicPartition::new(TopicName::new("settings").unwrap(), PartitionId(number))
    }

    fn found(clean_bytes: u64, dirty_bytes: u64) -> CleanableRange {
        let (first_dirty_offset, first_uncleanable_offset) = (Offset(10), Offset(20));
        CleanableRange {
            first_dirty_offset,
            first_uncleanable_offset,
            clean_bytes,
            dirty_bytes,
            oldest_dirty: None,
            held_bytes: 0,
            removable_end: Offset(5),
            kept: Some(KeptTombstones::default()),
        }
    }

    /// The numbers of the logs that are due, most urgent first.
    fn due(schedule: &mut CleanerSchedule, logs: &[(CleanableRange, LogConfig)], now: Timestamp) -> Vec<i32> {
        let names: Vec<_> = (0..logs.len()).map(|i| partition(i as i32)).collect();
        let candidates = || {
            let named = names.iter().zip(logs);
            named.map(|(partition, (found, config))| Candidate { partition, found: *found, config })
        };
        let mut due = Vec::new();
        while let Some(next) = schedule.next(candidates(), now) {
            due.push(next.partition.0);
        }
        due
    }

    #[test]
    fn the_dirtiest_log_comes_first_and_an_overdue_one_before_it() {
        let config = LogConfig::default();
        let lagging = LogConfig { max_compaction_lag_ms: 1_000, ..config.clone() };
        let old =
            |age_ms: i64| CleanableRange { oldest_dirty: Some(NOW.plus_millis(-age_ms)), ..found(99, 1) };
        let logs = [
            (found(50, 50), config.clone()),
            (found(40, 60), config.clone()),
            (found(0, 0), config.clone()),
            (found(10, 90), config.clone()),
            (old(999), lagging.clone()),
            (old(1_000), lagging),
        ];
        assert_eq!(due(&mut CleanerSchedule::default(), &logs, NOW), [5, 3, 1]);
    }

    #[test]
    fn a_log_is_scheduled_once_until_its_result_is_reported() {
        let mut schedule = CleanerSchedule::default();
        let logs = [(found(0, 9), LogConfig::default())];
        assert_eq!(due(&mut schedule, &logs, NOW), [0]);
        assert_eq!(due(&mut schedule, &[], NOW), [] as [i32; 0]);
        assert_eq!(due(&mut schedule, &logs, NOW), [] as [i32; 0]);
        schedule.on_aborted(&partition(0));
        assert_eq!(due(&mut schedule, &logs, NOW), [0]);
        schedule.on_cleaned(&partition(0), &CleanerStats::default());
        assert_eq!(due(&mut schedule, &logs, NOW), [0]);
    }

    #[test]
    fn a_log_that_fails_is_tried_again_within_five_minutes_for_ever() {
        let mut schedule = CleanerSchedule::default();
        let logs = [(found(0, 9), LogConfig::default())];
        let mut now = NOW;
        for attempt in 0..100 {
            assert_eq!(due(&mut schedule, &logs, now), [0], "attempt {attempt}");
            let retry_at = schedule.on_failed(&partition(0), format!("reason {attempt}"), now);
            assert!((15_000..300_000).contains(&retry_at.millis_since(now)));
            assert_eq!(due(&mut schedule, &logs, retry_at.plus_millis(-1)), [] as [i32; 0]);
            let uncleanable = schedule.uncleanable(now);
            assert_eq!(
                (uncleanable[0].reason.as_str(), uncleanable[0].since),
                (&*format!("reason {attempt}"), NOW)
            );
            now = retry_at;
        }
        assert_eq!(due(&mut schedule, &logs, now), [0]);
        schedule.on_cleaned(&partition(0), &CleanerStats::default());
        assert!(schedule.uncleanable(now).is_empty());
    }

    /// Whether a log without dirty bytes is due.
    fn is_quiet_log_due(kept: Option<KeptTombstones>, now: Timestamp) -> bool {
        let quiet = [(CleanableRange { kept, ..found(9, 0) }, LogConfig::default())];
        due(&mut CleanerSchedule::default(), &quiet, now) == [0]
    }

    #[test]
    fn a_quiet_log_gets_another_pass_for_its_tombstones() {
        let kept = KeptTombstones { last_horizon: Some(NOW.plus_millis(50)), first_retained: None };
        assert!(!is_quiet_log_due(Some(kept), NOW.plus_millis(49)));
        assert!(is_quiet_log_due(Some(kept), NOW.plus_millis(50)));
        assert!(!is_quiet_log_due(Some(KeptTombstones::default()), NOW.plus_millis(1_000)));
        assert!(is_quiet_log_due(None, NOW), "an older version may have kept some");
    }

    #[test]
    fn a_quiet_log_gets_another_pass_when_an_absent_replica_has_caught_up() {
        let retained =
            |first| Some(KeptTombstones { last_horizon: None, first_retained: Some(Offset(first)) });
        assert!(!is_quiet_log_due(retained(5), NOW));
        assert!(is_quiet_log_due(retained(4), NOW));
    }

    #[test]
    fn a_transaction_that_delays_compaction_for_long_is_reported() {
        let mut schedule = CleanerSchedule::default();
        let held = [(CleanableRange { held_bytes: 100, ..found(9, 0) }, LogConfig::default())];
        assert_eq!(due(&mut schedule, &held, NOW), [] as [i32; 0]);
        assert!(schedule.uncleanable(NOW.plus_millis(900_000)).is_empty());
        let later = NOW.plus_millis(1_000_000);
        let uncleanable = schedule.uncleanable(later);
        assert_eq!((uncleanable.len(), uncleanable[0].since, uncleanable[0].dirty_bytes), (1, NOW, 100));
        assert_eq!(due(&mut schedule, &[(found(9, 0), LogConfig::default())], later), [] as [i32; 0]);
        assert!(schedule.uncleanable(later).is_empty());
    }
}

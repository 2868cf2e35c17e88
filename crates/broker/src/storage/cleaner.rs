//! The threads that compact logs. The replica manager owns them, and `klamm-log` does the work on the files.
//!
//! Each thread repeatedly picks the dirtiest log and cleans it. If there is none, it waits for
//! `log.cleaner.backoff.ms`. The threads run at the lowest priority, so that requests are served first.
//!
//! A log that cannot be cleaned is logged with the reason, raises an alarm, and is retried every few
//! minutes. A panic is treated in the same way: the content of a log may cause it, so a restart would not
//! help.

mod config;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use klamm_log::{
    Aborted, Candidate, CleanableRange, Cleaner, CleanerSchedule, CleaningError, Log, LogConfig, LogError,
    LogManager, LogMove, Throttle, Uncleanable,
};
use klamm_types::{Alarm, AlarmCode, BrokerId, Offset, Timestamp, TopicPartition};
use parking_lot::{Condvar, Mutex, MutexGuard};

pub use config::CleanerConfig;

use crate::clock::Clock;
use crate::deletion_log;
use crate::metrics::BrokerMetrics;
use crate::scan_pause::rare_scan_pause;
use crate::supervision::ReportOnPanic;

/// The start of the names of the cleaner's threads.
pub const THREAD_PREFIX: &str = "klamm-cleaner-";
/// Why a log is uncleanable after a panic.
const PANICKED: &str = "the cleaner has panicked";
/// Why a damaged log is uncleanable. Its damage has an alarm of its own.
const AWAITS_REPAIR: &str = "it waits for its repair";

/// Metrics of this broker's compacted logs, as of the last check.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct CleanerGauges {
    /// The largest part of a log that is dirty, from 0 to 1 (`max-dirty-percent`).
    pub dirty_ratio_max: f64,
    /// Logs that cannot be cleaned for now (`uncleanable-partitions-count`).
    pub uncleanable_partitions: usize,
    /// Dirty bytes in these logs (`uncleanable-bytes`).
    pub uncleanable_bytes: u64,
}

/// Compacts the logs of a broker in the background until it is dropped.
#[derive(derive_more::Debug)]
#[debug("LogCleaner")]
pub struct LogCleaner {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

struct Shared {
    logs: Arc<LogManager>,
    clock: Clock,
    metrics: Arc<BrokerMetrics>,
    state: Mutex<State>,
    /// Notified when the settings have changed, or the threads are to end.
    wake: Condvar,
}

struct State {
    config: CleanerConfig,
    /// Whether `config` is the broker's, and not the placeholder without threads.
    is_configured: bool,
    schedule: CleanerSchedule,
    /// The partitions already reported as uncleanable.
    uncleanable: BTreeMap<TopicPartition, Uncleanable>,
    dirty_ratio_max: f64,
    /// The result of [`LogCleaner::held_back`], as last set by the compaction watch.
    held_back: BTreeMap<BrokerId, usize>,
    /// The time at which the I/O so far no longer exceeds the rate limit.
    io_free_at: Timestamp,
    /// The fraction of a millisecond that `io_free_at` does not include yet.
    io_remainder_ms: f64,
    is_stopping: bool,
}

impl LogCleaner {
    /// A cleaner without threads; they are started by the first [`set_config`](Self::set_config).
    pub fn new(logs: Arc<LogManager>, clock: Clock, metrics: Arc<BrokerMetrics>) -> Self {
        let state = State {
            config: CleanerConfig { threads: 0, ..CleanerConfig::from_properties(&BTreeMap::new()) },
            is_configured: false,
            schedule: CleanerSchedule::default(),
            uncleanable: BTreeMap::new(),
            dirty_ratio_max: 0.0,
            held_back: BTreeMap::new(),
            io_free_at: Timestamp(0),
            io_remainder_ms: 0.0,
            is_stopping: false,
        };
        let shared = Shared { logs, clock, metrics, state: Mutex::new(state), wake: Condvar::new() };
        Self { shared: Arc::new(shared), threads: Mutex::default() }
    }

    /// Applies new settings. If there are too many threads, the surplus ones end after their current log.
    pub fn set_config(&self, config: CleanerConfig) {
        let mut state = self.shared.lock();
        state.is_configured = true;
        if state.config == config || state.is_stopping {
            return;
        }
        state.config = config;
        state.io_free_at = self.shared.clock.now();
        drop(state);
        self.shared.wake.notify_all();
        let mut threads = self.threads.lock();
        for number in 0..config.threads_wanted() {
            if threads.get(number).is_some_and(|thread| !thread.is_finished()) {
                continue;
            }
            let shared = Arc::clone(&self.shared);
            let builder = std::thread::Builder::new().name(format!("{THREAD_PREFIX}{number}"));
            match builder.spawn(move || shared.run(number)) {
                Ok(thread) if number < threads.len() => threads[number] = thread,
                Ok(thread) => threads.push(thread),
                Err(error) => {
                    tracing::error!(%error, "log cleaner: cannot start a thread");
                    break;
                }
            }
        }
    }

    /// Aborts the current cleanings and joins the threads.
    pub fn stop(&self) {
        self.shared.lock().is_stopping = true;
        self.shared.wake.notify_all();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            // A panic has been logged already.
            let _ = thread.join();
        }
    }

    /// Counts, for each other broker, the logs here that keep expired tombstones or markers because that
    /// broker has not compacted its replica past them.
    pub fn held_back(&self) -> BTreeMap<BrokerId, usize> {
        self.shared.lock().held_back.clone()
    }

    pub(super) fn set_held_back(&self, held_back: BTreeMap<BrokerId, usize>) {
        self.shared.lock().held_back = held_back;
    }

    /// The offset of the first expired tombstone or marker that the last cleaning had to keep.
    pub(super) fn first_retained(&self, partition: &TopicPartition) -> Option<Offset> {
        self.shared.lock().schedule.first_retained(partition)
    }

    /// The metrics of the compacted logs.
    pub fn gauges(&self) -> CleanerGauges {
        let state = self.shared.lock();
        CleanerGauges {
            dirty_ratio_max: state.dirty_ratio_max,
            uncleanable_partitions: state.uncleanable.len(),
            uncleanable_bytes: state.uncleanable.values().map(|log| log.dirty_bytes).sum(),
        }
    }

    /// An alarm for each log that cannot be compacted, or one for all if the cleaner is turned off.
    pub(crate) fn alarms(&self) -> Vec<Alarm> {
        let state = self.shared.lock();
        if state.is_configured && state.config.threads_wanted() == 0 {
            drop(state);
            return Vec::from_iter(self.alarm_without_threads());
        }
        let alarm = |Uncleanable { partition, reason, .. }: &Uncleanable| {
            let (code, message) = match reason.as_str() {
                AWAITS_REPAIR => return None,
                PANICKED => (
                    AlarmCode::CleanerPanicked,
                    format!("{partition} is not compacted, since {PANICKED}; the log has the place"),
                ),
                _ => (
                    AlarmCode::CompactionFails,
                    format!(
                        "{partition} cannot be compacted, so it grows and keeps deleted values: {reason}"
                    ),
                ),
            };
            Some(Alarm::new(code, message).with_partition(partition.clone()))
        };
        state.uncleanable.values().filter_map(alarm).collect()
    }

    fn alarm_without_threads(&self) -> Option<Alarm> {
        let logs = self.shared.logs.logs();
        let compacted = logs.iter().filter(|log| log.config().cleanup_policy.compact);
        let partition = compacted.map(|log| log.partition()).min()?;
        let message = format!(
            "compacts neither {partition} nor any other replica; set log.cleaner.enable=true, and log.cleaner.threads \
             to 1 or more"
        );
        Some(Alarm::new(AlarmCode::CompactionFails, message))
    }
}

impl Drop for LogCleaner {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The main loop of a cleaner thread.
    fn run(&self, number: usize) {
        let _guard = ReportOnPanic("the log cleaner");
        klamm_os::lower_thread_priority();
        let mut cleaner: Option<(CleanerConfig, Cleaner)> = None;
        while let Some(config) = self.config_for(number) {
            let Some(log) = self.next_log() else {
                // The cleaner's buffers may be large, so they are freed during the wait.
                cleaner = None;
                self.back_off(config.backoff_ms);
                continue;
            };
            let (_, cleaner) = match cleaner.take().filter(|(made_with, _)| *made_with == config) {
                Some(kept) => cleaner.insert(kept),
                None => cleaner.insert((config, Cleaner::new(config.map_bytes(), config.load_factor))),
            };
            self.clean(cleaner, &log);
        }
    }

    /// Returns the current settings, or `None` if the thread with this number is to end.
    fn config_for(&self, number: usize) -> Option<CleanerConfig> {
        let state = self.lock();
        (!state.is_stopping && number < state.config.threads_wanted()).then_some(state.config)
    }

    /// Sleeps for the given time, or until the settings change.
    fn back_off(&self, backoff_ms: u64) {
        let mut state = self.lock();
        let config = state.config;
        let waits = |state: &mut State| !state.is_stopping && state.config == config;
        // Without a wait, a backoff of zero would keep a core busy.
        let backoff = Duration::from_millis(backoff_ms.max(BACKOFF_MIN_MS));
        let backoff = backoff.max(rare_scan_pause(self.logs.count()));
        self.wake.wait_while_for(&mut state, waits, backoff);
    }

    /// Returns the log that needs cleaning most, and updates the metrics of all logs. Compaction waits for
    /// an agreed time, since tombstones expire by it.
    fn next_log(&self) -> Option<Arc<Log>> {
        let now = self.clock.agreed()?;
        let mut failed = Vec::new();
        let logs = self.logs.logs().into_iter();
        let found: Vec<_> = logs.filter_map(|log| find_cleanable(log, now, &mut failed)).collect();
        let candidates = found.iter().map(|(log, found, config)| Candidate {
            partition: log.partition(),
            found: *found,
            config: config.as_ref(),
        });
        let mut state = self.lock();
        let next = state.schedule.next(candidates, now).cloned();
        state.dirty_ratio_max = found.iter().map(|(_, found, _)| found.dirty_ratio()).fold(0.0, f64::max);
        self.report_uncleanable(&mut state, failed, now);
        drop(state);
        let next = next?;
        found.into_iter().map(|(log, ..)| log).find(|log| *log.partition() == next)
    }

    /// Logs which partitions have become uncleanable, or cleanable again.
    fn report_uncleanable(&self, state: &mut State, failed: Vec<Uncleanable>, now: Timestamp) {
        let uncleanable = state.schedule.uncleanable(now).into_iter().chain(failed);
        let uncleanable: BTreeMap<_, _> = uncleanable.map(|log| (log.partition.clone(), log)).collect();
        for (partition, log) in &uncleanable {
            if state.uncleanable.get(partition).is_none_or(|known| known.reason != log.reason) {
                self.metrics.alarms.add(1);
                let Uncleanable { reason, dirty_bytes, .. } = log;
                tracing::warn!(%partition, %reason, dirty_bytes, "log cleaner: partition cannot be cleaned, will retry");
            }
        }
        for partition in state.uncleanable.keys().filter(|partition| !uncleanable.contains_key(*partition)) {
            tracing::info!(%partition, "log cleaner: partition can be cleaned again");
        }
        state.uncleanable = uncleanable;
    }

    fn clean(&self, cleaner: &mut Cleaner, log: &Log) {
        let partition = log.partition();
        let mut progress = Progress { shared: self, log };
        let time = self.clock.deletion_time();
        // A pass replaces segments only by complete ones, and the next pass starts with an empty map.
        let cleaned = catch_unwind(AssertUnwindSafe(|| cleaner.clean(log, time, &mut progress)));
        tracing::debug!(%partition, result = ?cleaned.as_ref().ok(), "log cleaner: pass ended");
        let mut state = self.lock();
        let Ok(cleaned) = cleaned else {
            state.schedule.on_failed(partition, PANICKED.to_owned(), self.clock.wall());
            return;
        };
        match cleaned {
            Ok(stats) => {
                let stats = stats.unwrap_or_default();
                state.schedule.on_cleaned(partition, &stats);
                drop(state);
                self.metrics.cleaned_bytes.add(stats.bytes_before);
                let removed = stats.bytes_before.saturating_sub(stats.bytes_after);
                self.metrics.cleaner_removed_bytes.add(removed);
                if removed > 0 {
                    deletion_log::note(
                        partition,
                        "compaction",
                        log.log_start_offset()..stats.end,
                        Some(removed),
                    );
                }
            }
            Err(CleaningError::Aborted | CleaningError::Changed) => state.schedule.on_aborted(partition),
            Err(error) => {
                state.schedule.on_failed(partition, error.to_string(), self.clock.wall());
            }
        }
    }
}

/// The minimum time between two searches for a log to clean.
pub(super) const BACKOFF_MIN_MS: u64 = 100;

/// How often a throttled cleaning checks whether its log should still be compacted.
const POLICY_CHECK: Duration = Duration::from_secs(1);

/// Returns the cleanable part of a log, if its topic is compacted. Errors are added to `failed`, and the next
/// search tries again.
fn find_cleanable(
    log: Arc<Log>,
    now: Timestamp,
    failed: &mut Vec<Uncleanable>,
) -> Option<(Arc<Log>, CleanableRange, Arc<LogConfig>)> {
    let config = log.config();
    if !config.cleanup_policy.compact || log.log_dir().is_avoided() || LogMove::is_copying(&log) {
        return None;
    }
    // The schedule forgets the failures of a log that is no candidate, so the log is due right after its repair.
    if !log.damage().is_empty() {
        let partition = log.partition().clone();
        let reason = AWAITS_REPAIR.to_owned();
        failed.push(Uncleanable { partition, reason, since: now, dirty_bytes: log.size_bytes() });
        return None;
    }
    // As in Kafka, an idle log keeps its active segment, unless the topic has a deadline for compaction. If
    // the segment cannot be rolled, as on a full disk, the others are still worth cleaning.
    let has_deadline = config.max_compaction_lag_ms < i64::MAX;
    let rolled = if has_deadline { log.seal_expired_segment(now) } else { Ok(()) };
    let (found, error) = match log.cleanable_range(now) {
        Ok(found) => (found, rolled.err()),
        Err(error) => (None, Some(error)),
    };
    tracing::trace!(partition = %log.partition(), range = ?found, "log cleaner: checked the log");
    // An offline directory is reported once, not for each of its logs.
    if let Some(error) = error.filter(|error| !matches!(error, LogError::Offline(_) | LogError::Deleted(_))) {
        let (partition, reason) = (log.partition().clone(), error.to_string());
        failed.push(Uncleanable { partition, reason, since: now, dirty_bytes: log.size_bytes() });
    }
    Some((log, found?, config))
}

/// Limits the speed of a cleaning, and aborts it when its log should no longer be compacted.
struct Progress<'a> {
    shared: &'a Shared,
    log: &'a Log,
}

impl Throttle for Progress<'_> {
    fn on_bytes(&mut self, bytes: u64) -> Result<(), Aborted> {
        let Shared { clock, wake, .. } = self.shared;
        let mut state = self.shared.lock();
        let config = state.config;
        let turn = state.io_free_at.max(clock.now());
        let takes_ms =
            state.io_remainder_ms + bytes as f64 * 1000.0 / config.io_bytes_per_second_max.max(1.0);
        state.io_free_at = turn.plus_millis(takes_ms as i64);
        state.io_remainder_ms = takes_ms.fract();
        loop {
            if state.is_stopping || !state.config.enable || !self.log.config().cleanup_policy.compact {
                return Err(Aborted);
            }
            // A new rate changes how long to wait.
            let left = turn.millis_since(clock.now());
            if left <= 0 || state.config != config {
                return Ok(());
            }
            let wait = Duration::from_millis(left.unsigned_abs()).min(POLICY_CHECK);
            wake.wait_for(&mut state, wait);
        }
    }
}

#[cfg(test)]
#[path = "cleaner/pool_test.rs"]
mod tests;

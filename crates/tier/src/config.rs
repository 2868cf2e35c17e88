//! The settings of tiered storage on a broker.

pub(crate) mod location;

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::Backoff;

use crate::backup::BackupKey;
use crate::ownership::Place;
use crate::store::Store;

/// The store and the settings of a broker with tiered storage.
#[derive(Clone, Debug)]
pub struct TierConfig {
    pub store: Store,
    /// The limits with which the broker was started.
    pub limits: TierLimits,
    /// The key that encrypts the backups of the metadata.
    pub backup_key: Option<BackupKey>,
    /// Identifies the broker's disks and controller addresses, so that a copy of the cluster does not delete
    /// the original's objects. The default matches every place.
    pub place: Place,
}

impl TierConfig {
    /// Returns a configuration with the default limits and no key.
    pub fn new(store: Store) -> Self {
        Self { store, limits: TierLimits::default(), backup_key: None, place: Place::default() }
    }
}

/// Sizes, intervals, waits and quotas. Those marked as dynamic may change while the broker runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TierLimits {
    /// `klamm.remote.cache.bytes`: the memory for remote records, and for the indexes and segment lists that
    /// locate them.
    pub cache_bytes: u64,
    /// `klamm.remote.upload.interval.ms`: after how long records are uploaded although their segment is not
    /// rolled.
    pub upload_interval_ms: i64,
    /// `klamm.remote.backup.interval.ms`: the time between two backups of the metadata, and between two
    /// copies of an internal topic.
    pub backup_interval_ms: i64,
    /// `klamm.remote.garbage.interval.ms`: the minimum time between two listings of a partition's objects in
    /// search of *garbage*, the objects that are not needed. A partition in which no garbage is expected is
    /// listed after 24 intervals. The prefix of a deleted topic must stay empty for as long.
    pub garbage_interval_ms: i64,
    /// `remote.log.manager.task.interval.ms`: how often a leader looks for work.
    pub task_interval_ms: i64,
    /// `remote.log.manager.task.retry.backoff.ms`
    pub retry_backoff_ms: u64,
    /// `remote.log.manager.task.retry.backoff.max.ms`
    pub retry_backoff_max_ms: u64,
    /// `remote.fetch.max.wait.ms`; dynamic.
    pub fetch_max_wait_ms: u64,
    /// `remote.list.offsets.request.timeout.ms`; dynamic.
    pub list_offsets_timeout_ms: u64,
    /// `remote.log.manager.copy.max.bytes.per.second`; `None` for no limit; dynamic.
    pub copy_bytes_per_second: Option<u64>,
    /// `remote.log.manager.fetch.max.bytes.per.second`; `None` for no limit; dynamic.
    pub fetch_bytes_per_second: Option<u64>,
    /// `follower.fetch.last.tiered.offset.enable`; dynamic.
    pub follower_starts_at_tiered_end: bool,
}

impl Default for TierLimits {
    fn default() -> Self {
        Self {
            cache_bytes: 256 << 20,
            upload_interval_ms: 3_600_000,
            backup_interval_ms: 300_000,
            garbage_interval_ms: 3_600_000,
            task_interval_ms: 30_000,
            retry_backoff_ms: 500,
            retry_backoff_max_ms: 30_000,
            fetch_max_wait_ms: 500,
            list_offsets_timeout_ms: 30_000,
            copy_bytes_per_second: None,
            fetch_bytes_per_second: None,
            follower_starts_at_tiered_end: false,
        }
    }
}

impl TierLimits {
    /// Returns these limits, overridden by a broker's `properties`. The values were validated when they were
    /// set.
    pub fn with_properties(&self, properties: &BTreeMap<String, String>) -> Self {
        let text = |name: &str| properties.get(name).map(|value| value.trim());
        let signed = |name| text(name)?.parse::<i64>().ok().filter(|number| *number > 0);
        let unsigned = |name| signed(name).map(i64::unsigned_abs);
        let quota = |name| signed(name).map(|rate| (rate < i64::MAX).then_some(rate.unsigned_abs()));
        let flag = |name| text(name).map(|value| value.eq_ignore_ascii_case("true"));
        Self {
            cache_bytes: unsigned("klamm.remote.cache.bytes").unwrap_or(self.cache_bytes),
            upload_interval_ms: signed("klamm.remote.upload.interval.ms").unwrap_or(self.upload_interval_ms),
            backup_interval_ms: signed("klamm.remote.backup.interval.ms").unwrap_or(self.backup_interval_ms),
            garbage_interval_ms: signed("klamm.remote.garbage.interval.ms")
                .unwrap_or(self.garbage_interval_ms),
            task_interval_ms: signed("remote.log.manager.task.interval.ms").unwrap_or(self.task_interval_ms),
            retry_backoff_ms: unsigned("remote.log.manager.task.retry.backoff.ms")
                .unwrap_or(self.retry_backoff_ms),
            retry_backoff_max_ms: unsigned("remote.log.manager.task.retry.backoff.max.ms")
                .unwrap_or(self.retry_backoff_max_ms),
            fetch_max_wait_ms: unsigned("remote.fetch.max.wait.ms").unwrap_or(self.fetch_max_wait_ms),
            list_offsets_timeout_ms: unsigned("remote.list.offsets.request.timeout.ms")
                .unwrap_or(self.list_offsets_timeout_ms),
            copy_bytes_per_second: quota("remote.log.manager.copy.max.bytes.per.second")
                .unwrap_or(self.copy_bytes_per_second),
            fetch_bytes_per_second: quota("remote.log.manager.fetch.max.bytes.per.second")
                .unwrap_or(self.fetch_bytes_per_second),
            follower_starts_at_tiered_end: flag("follower.fetch.last.tiered.offset.enable")
                .unwrap_or(self.follower_starts_at_tiered_end),
        }
    }

    /// The pauses after failed calls of the store.
    pub fn backoff(&self) -> Backoff {
        Backoff::new(
            Duration::from_millis(self.retry_backoff_ms),
            Duration::from_millis(self.retry_backoff_max_ms),
        )
    }
}

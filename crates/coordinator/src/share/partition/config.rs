//! The settings of a share group that its share partitions apply.

use klamm_types::Timestamp;

/// The header with which a producer sets the due time of a record, in milliseconds since 1970, as text.
pub const DELIVER_AT_HEADER: &str = "klamm-deliver-at";

/// The settings of a share partition. The default has Kafka's values and no delays.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionConfig {
    /// `share.record.lock.duration.ms`
    pub lock_duration_ms: i64,
    /// `share.delivery.count.limit`
    pub delivery_count_limit: i16,
    /// `share.partition.max.record.locks`. It limits the length of the window, which reaches from the start
    /// offset to the highest acquired offset. If a delay is set, it limits the number of held records
    /// instead.
    pub record_locks_max: u64,
    /// `klamm.share.member.max.record.locks`: the most records that one member may hold. The limit is exact,
    /// so it splits batches.
    pub member_locks_max: Option<u64>,
    /// Whether given-up records need dead letters.
    pub has_dead_letter_topic: bool,
    pub delays: Delays,
    /// If a delay is set, no new records are read while this many are pending. Each takes at most 24 bytes of
    /// memory.
    pub waiting_records_max: u64,
}

impl Default for PartitionConfig {
    fn default() -> Self {
        Self {
            lock_duration_ms: 30_000,
            delivery_count_limit: 5,
            record_locks_max: 2000,
            member_locks_max: None,
            has_dead_letter_topic: false,
            delays: Delays::default(),
            waiting_records_max: 2_000_000,
        }
    }
}

impl PartitionConfig {
    /// Returns how many of the `available` records with this delivery count one fetch may get. `None` means
    /// that they have not failed often, and may be delivered together with other records.
    ///
    /// Ever smaller deliveries separate a record that crashes its consumer from the rest of its batch.
    pub(super) fn throttle(&self, delivery_count: i16, available: u64) -> Option<u64> {
        let limit = self.delivery_count_limit;
        let threshold = (limit - limit / 2).max(2);
        if delivery_count < threshold {
            None
        } else if delivery_count >= limit - 1 {
            Some(1)
        } else {
            let halvings = u32::from((delivery_count - threshold + 1).unsigned_abs());
            Some(available.checked_shr(halvings).unwrap_or(0).max(1))
        }
    }
}

/// The settings that hold records back. Zero turns a delay off.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Delays {
    /// The wait after the first failed delivery of a record. It doubles with each further failure.
    pub retry_backoff_ms: i64,
    /// The upper limit of that wait. It does not shorten the first wait.
    pub retry_backoff_max_ms: i64,
    /// A batch is due this long after its highest timestamp.
    pub delivery_delay_ms: i64,
    /// [`DELIVER_AT_HEADER`] delays a record up to this long after its timestamp.
    pub delivery_delay_max_ms: i64,
}

impl Delays {
    /// The due time of a record with this timestamp and this value of [`DELIVER_AT_HEADER`]. `None` means at
    /// once.
    pub fn due_by_header(&self, timestamp: Timestamp, value: &[u8]) -> Option<Timestamp> {
        let wanted = Timestamp(str::from_utf8(value).ok()?.parse().ok()?);
        (self.delivery_delay_max_ms > 0)
            .then(|| wanted.min(timestamp.plus_millis(self.delivery_delay_max_ms)))
    }

    pub fn is_any_set(&self) -> bool {
        self.retry_backoff_ms > 0 || self.delivery_delay_ms > 0 || self.delivery_delay_max_ms > 0
    }

    pub(super) fn due_of_batch(&self, max_timestamp: Timestamp) -> Option<Timestamp> {
        (self.delivery_delay_ms > 0).then(|| max_timestamp.plus_millis(self.delivery_delay_ms))
    }

    /// The time at which a record is due again, after its delivery number `delivery_count` has failed at
    /// `wall`.
    pub(super) fn due_of_retry(&self, wall: Timestamp, delivery_count: i16) -> Option<Timestamp> {
        let factor = 1_i64 << (delivery_count - 1).clamp(0, 62);
        let longest = self.retry_backoff_max_ms.max(self.retry_backoff_ms);
        let wait = self.retry_backoff_ms.saturating_mul(factor).min(longest);
        (self.retry_backoff_ms > 0).then(|| wall.plus_millis(wait))
    }
}

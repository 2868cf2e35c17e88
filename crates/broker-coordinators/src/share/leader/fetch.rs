//! A fetch of one member from several share partitions, and its wait for records.
//!
//! Each *source* of a fetch is a partition with the member's `Lease`, which keeps the share partition loaded.
//! The lease yields records only once its ticket is confirmed (`served.rs`).

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::select_all;
use klamm_broker::partition::RecordSlice;
use klamm_coordinator::share::partition::{AcquireMode, AcquiredRange};
use klamm_types::Timestamp;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::acquire::{Budget, acquire, available_bytes};
use super::served::Lease;
use super::{ShareError, ShareMember, TopicIdPartition};

/// The longest wait of a fetch just after this broker has become the leader of a partition. A consumer can
/// add that partition only after its waiting fetch returns.
const TAKEOVER_WAIT: Duration = Duration::from_millis(50);
/// The shortest and the longest wait of a member that holds as many record locks as it may, in milliseconds.
const AT_LIMIT_WAIT_MS: RangeInclusive<i64> = 5..=500;
/// A member counts as having been away, such as to process records, if this many milliseconds lie between two
/// of its fetches.
const AWAY_MS: i64 = 10;

/// The limits of one response.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub mode: AcquireMode,
    pub records_max: u64,
    /// If fewer bytes are available, nothing is acquired before the wait ends.
    pub bytes_min: usize,
    /// The first batch is returned even if it is larger than this.
    pub bytes_max: usize,
}

/// The records that a member has acquired in one partition.
#[derive(Debug)]
pub struct FetchedRecords {
    /// The acquired ranges, in ascending order.
    pub acquired: Vec<AcquiredRange>,
    /// The batches with these records, in ascending order.
    pub batches: Vec<FetchedBatches>,
}

/// Consecutive batches of a response.
#[derive(Debug)]
pub enum FetchedBatches {
    /// Whole batches, in their file or in the cache of the object store.
    Stored(RecordSlice),
    /// Copies of batches that have only the acquired records.
    Trimmed(Vec<u8>),
}

impl FetchedBatches {
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Stored(slice) => slice.size(),
            Self::Trimmed(bytes) => bytes.len(),
        }
    }
}

/// A partition that has records or an error.
pub type FetchedPartition = (TopicIdPartition, Result<FetchedRecords, ShareError>);

/// A fetch that has acquired nothing yet.
pub struct ShareFetch {
    member: Arc<ShareMember>,
    sources: Vec<(TopicIdPartition, Result<Lease, ShareError>)>,
    limits: FetchLimits,
    /// The group's `klamm.share.member.max.record.locks`.
    locks_max: Option<u64>,
}

impl Drop for ShareFetch {
    fn drop(&mut self) {
        self.member.fetched_at.store(self.member.service.clock.now().0, Ordering::Relaxed);
    }
}

enum Attempt {
    Found(Vec<FetchedPartition>),
    Nothing,
    /// The attempt has found nothing within its limit on reads, and there are more batches to read.
    Unfinished,
}

impl ShareFetch {
    pub(super) fn new(
        member: Arc<ShareMember>,
        sources: Vec<(TopicIdPartition, Result<Lease, ShareError>)>,
        limits: FetchLimits,
        locks_max: Option<u64>,
    ) -> Self {
        Self { member, sources, limits, locks_max }
    }

    /// Acquires records, or returns `None` if the fetch should wait. The partitions are tried in their order.
    pub fn try_now(&self) -> Option<Vec<FetchedPartition>> {
        match self.attempt(0, false) {
            Attempt::Found(found) => Some(found),
            Attempt::Nothing | Attempt::Unfinished => None,
        }
    }

    /// Waits until it can acquire records, a partition has an error, or `deadline` has passed. The completion
    /// of `interrupted` ends the wait with no records.
    pub async fn wait(self, mut deadline: Instant, interrupted: impl Future) -> Vec<FetchedPartition> {
        let mut interrupted = std::pin::pin!(interrupted);
        let started = Instant::now();
        if self.locks_max.is_some() {
            deadline = deadline.min(started + self.take_wait());
        }
        let mut first = 0;
        loop {
            if self.member.service.is_taking_over() {
                deadline = deadline.min(started + TAKEOVER_WAIT);
            }
            // Register before the attempt, or a wake-up may be missed.
            let mut wake_ups = Vec::new();
            let has_room = self.room() > 0;
            for lease in self.leases() {
                let (wake_up, is_at_limit) = self.wake_up_of(lease, has_room);
                wake_ups.push(Box::pin(wake_up.notified()));
                if is_at_limit {
                    deadline = deadline.min(started + self.wait_at_limit());
                }
            }
            let is_last = Instant::now() >= deadline;
            match self.attempt(first, is_last) {
                Attempt::Found(found) => return found,
                Attempt::Nothing | Attempt::Unfinished if is_last || wake_ups.is_empty() => {
                    return Vec::new();
                }
                Attempt::Unfinished => {
                    first += 1;
                    tokio::select! {
                        biased;
                        _ = &mut interrupted => return Vec::new(),
                        () = tokio::task::yield_now() => {}
                    }
                }
                Attempt::Nothing => tokio::select! {
                    biased;
                    _ = &mut interrupted => return Vec::new(),
                    // Only this fetch was woken for the partition, and it wakes the next one only by trying
                    // that partition. So it tries that one first. A source without a lease would have ended
                    // the fetch, so `woken` is also an index of `sources`.
                    ((), woken, _) = select_all(wake_ups) => first = woken,
                    () = tokio::time::sleep_until(deadline) => {}
                },
            }
        }
    }

    fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.sources.iter().filter_map(|(_, lease)| lease.as_ref().ok())
    }

    /// The number of records that the member may still acquire. Each partition keeps the limit by itself, but
    /// a member has many partitions, and must not hold the limit in each of them.
    fn room(&self) -> u64 {
        self.locks_max.map_or(u64::MAX, |max| max.saturating_sub(self.member.locks()))
    }

    /// Returns how long this fetch may wait if the group limits each member's locks. The members of such a
    /// group are assigned many partitions, on many leaders. Some clients ask those in turn, and would wait at
    /// each idle one before they get their next record. So the wait is zero after a pause of `AWAY_MS`, and
    /// doubles with each fetch.
    fn take_wait(&self) -> Duration {
        let ShareMember { service, fetched_at, next_wait_ms, .. } = &*self.member;
        let away_ms = service.clock.now().millis_since(Timestamp(fetched_at.load(Ordering::Relaxed)));
        let wait_ms = if away_ms >= AWAY_MS { 0 } else { next_wait_ms.load(Ordering::Relaxed) };
        next_wait_ms.store(wait_ms.saturating_mul(2).max(1), Ordering::Relaxed);
        Duration::from_millis(wait_ms.into())
    }

    /// Returns what wakes the fetch for this partition, and whether the member is at its limit.
    fn wake_up_of<'a>(&self, lease: &'a Lease, has_room: bool) -> (&'a Notify, bool) {
        let served = &lease.served;
        let mut state = served.lock();
        let is_at_limit = !has_room
            || matches!(state.active(), Ok(Some(active)) if active.machine.is_at_limit(&self.member.id));
        let takes_any = self.limits.bytes_min <= 1 && lease.ticket <= state.confirmed_ticket && !is_at_limit;
        (if takes_any { &served.readiness.turn } else { &served.readiness.change }, is_at_limit)
    }

    /// How long the fetch of a member at its limit may wait. A client that fetches ahead sends its
    /// acknowledgements only after the response, and gets no record before them. The wait grows with the age
    /// of the member's records, so that fast processing is delayed little, and slow processing causes few
    /// requests.
    fn wait_at_limit(&self) -> Duration {
        let acquired_at = Timestamp(self.member.acquired_at.load(Ordering::Relaxed));
        let age_ms = self.member.service.clock.now().millis_since(acquired_at);
        let wait_ms = (age_ms / 4).clamp(*AT_LIMIT_WAIT_MS.start(), *AT_LIMIT_WAIT_MS.end());
        Duration::from_millis(wait_ms.unsigned_abs())
    }

    /// Makes one attempt to acquire records, beginning with the source at the index `first`. Only the last
    /// attempt ignores `bytes_min`.
    fn attempt(&self, first: usize, is_last: bool) -> Attempt {
        let bytes_min = if is_last { 0 } else { self.limits.bytes_min };
        if self.sources.is_empty() {
            return Attempt::Found(Vec::new());
        }
        if bytes_min > 1 && !self.has_bytes(bytes_min) {
            return Attempt::Nothing;
        }
        let FetchLimits { mode, records_max, bytes_max, .. } = self.limits;
        let mut budget = Budget::new(mode, records_max.min(self.room()), bytes_max);
        let mut found = Vec::new();
        let mut is_reset = false;
        let (before, from) = self.sources.split_at(first % self.sources.len());
        for (partition, lease) in from.iter().chain(before) {
            let outcome = match lease {
                Err(error) => Err(*error),
                Ok(_) if budget.is_full() => continue,
                Ok(lease) => acquire(lease, &self.member, &mut budget),
            };
            match outcome.transpose() {
                // The member's next fetch loads the new state.
                Some(Err(ShareError::Reset)) => is_reset = true,
                Some(Err(ShareError::Loading)) | None => {}
                Some(outcome) => found.push((*partition, outcome)),
            }
        }
        let ends_wait =
            |(_, outcome): &FetchedPartition| is_last || !matches!(outcome, Err(ShareError::Store));
        if found.iter().any(ends_wait) || is_reset || self.member.is_closed() {
            Attempt::Found(found)
        } else if budget.has_read_enough() {
            Attempt::Unfinished
        } else {
            Attempt::Nothing
        }
    }

    /// Whether the partitions together have `wanted` bytes available. An error counts as enough, so that it
    /// is reported at once.
    fn has_bytes(&self, mut wanted: usize) -> bool {
        self.sources.iter().any(|(_, lease)| {
            let available =
                lease.as_ref().ok().and_then(|lease| available_bytes(lease, &self.member, wanted).ok());
            wanted = wanted.saturating_sub(available.unwrap_or(wanted));
            wanted == 0
        })
    }
}

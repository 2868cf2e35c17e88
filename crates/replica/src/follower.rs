//! The follower role: fetches and appends records, and truncates its log where it diverges from the leader's.
//!
//! Unlike in Kafka, a fetch acknowledges only its *flushed offset*, so a follower may fetch on while it
//! flushes. In the diagram, *outdated* means that the log has missed a tombstone or marker that compaction
//! has removed, and *tiered* that the requested records are in the object store.
//!
//! ```text
//!   Ready ──Fetch──▶ Outstanding ──Records──▶ (append, start a flush) ──▶ Ready
//!     ▲                  │ Diverging, out of range, outdated, tiered ──▶ (truncate) ──▶ Ready
//!     │                  │ Unreachable, NotLeader, Unknown…, Log… ──▶ BackingOff ──time or metadata──▶ Ready
//!     │                  │ Fenced ──▶ AwaitingMetadata
//!     │                  └ would drop committed records ──▶ Halted
//!     └────────────────────── new leader epoch, from every state ─────────────────────┘
//! ```

use std::hash::{Hash, Hasher};

use klamm_types::{BrokerId, EpochEndOffset, EpochEntry, LeaderEpoch, Offset, Timestamp, mutant};

use crate::effect::Effect;
use crate::errors::{Alarm, FetchError};
use crate::event::{FetchId, FetchResponse, FetchedRecords, FollowerFetch, TieredStart};
use crate::partition::{LogOperation, Partition, Step, backoff_ms};
use crate::registration::Registration;
use crate::truncation::truncation_target;

/// A fetch without a result yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OutstandingFetch {
    pub(crate) id: FetchId,
    pub(crate) offset: Offset,
    /// The flushed offset that the leader was sent last.
    flushed_offset: Offset,
}

/// Leaves out the id, which only matches responses to requests and does not affect behaviour.
impl Hash for OutstandingFetch {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.offset, self.flushed_offset).hash(state);
    }
}

/// The state of the follower's fetching.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FetchState {
    /// The follower fetches when all written records are flushed, or earlier: see
    /// `Follower::may_fetch_ahead`.
    Ready,
    /// A fetch is in flight.
    Outstanding(OutstandingFetch),
    /// The follower retries at `until`, or when the metadata changes.
    BackingOff { until: Timestamp },
    /// The follower's leader epoch is outdated, so it waits for metadata with the next one.
    AwaitingMetadata,
    /// The leader's log would require truncating committed records. The follower waits for the next leader
    /// epoch, and for an operator.
    Halted,
}

/// A follower in one leader epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Follower {
    /// The leader, or `None` if the partition has none.
    pub(crate) leader: Option<BrokerId>,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) fetch: FetchState,
    /// The number of consecutive failed fetches.
    failures: u32,
    /// The leader's high watermark in its last response. The follower adopts it once its log is flushed up to
    /// it.
    leader_high_watermark: Offset,
    /// Whether to fetch although records wait for their flush, so that the next flush can begin when this one ends.
    /// It is false until this leader has accepted a fetch.
    may_fetch_ahead: bool,
}

/// Leaves out the retry timing.
impl Hash for Follower {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.leader, self.epoch, self.leader_high_watermark).hash(state);
        self.may_fetch_ahead.hash(state);
        std::mem::discriminant(&self.fetch).hash(state);
        if let FetchState::Outstanding(outstanding) = self.fetch {
            outstanding.hash(state);
        }
    }
}

impl Follower {
    /// Starts following in a new leader epoch, even if the leader is the same (KAFKA-7164).
    pub(crate) fn following(
        leader: Option<BrokerId>,
        registration: &Registration,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) -> Self {
        let leader_high_watermark = partition.log.high_watermark;
        let epoch = registration.leader_epoch;
        let mut follower = Self {
            leader,
            epoch,
            fetch: FetchState::Ready,
            failures: 0,
            leader_high_watermark,
            may_fetch_ahead: false,
        };
        let log = &partition.log;
        // Drop an epoch that this replica led without writing: the leader may have records of other epochs
        // there.
        if log.epochs.latest().is_some_and(|latest| latest.start_offset >= log.log_end_offset) {
            follower.truncate(log.log_end_offset, partition, step);
        } else if mutant!("truncate-to-high-watermark") && log.high_watermark < log.log_end_offset {
            follower.truncate(log.high_watermark, partition, step);
        }
        follower.maybe_fetch(partition, step);
        follower
    }

    /// Retries at once when the metadata of the same leader epoch changes.
    pub(crate) fn on_metadata(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        if let FetchState::BackingOff { .. } = self.fetch {
            self.fetch = FetchState::Ready;
        }
        // If `write.caching` was turned on, records that are written but not flushed can be acknowledged.
        self.maybe_fetch(partition, step);
    }

    /// Cancels the outstanding fetch and sends a new one, so that the leader learns of a change at once. On
    /// an idle partition the old fetch would never end.
    pub(crate) fn fetch_again(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        if let FetchState::Outstanding(outstanding) = self.fetch {
            step.push(Effect::CancelFetch(outstanding.id));
            self.fetch = FetchState::Ready;
            self.maybe_fetch(partition, step);
        }
    }

    /// Cancels the outstanding fetch, if any, because this replica no longer follows in this epoch.
    pub(crate) fn stop(self, step: &mut Step<'_>) {
        if let FetchState::Outstanding(outstanding) = self.fetch {
            step.push(Effect::CancelFetch(outstanding.id));
        }
    }

    pub(crate) fn on_tick(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        if let FetchState::BackingOff { until } = self.fetch
            && step.now >= until
        {
            self.fetch = FetchState::Ready;
        }
        self.maybe_fetch(partition, step);
    }

    pub(crate) fn next_wakeup(&self) -> Option<Timestamp> {
        match self.fetch {
            FetchState::BackingOff { until } => Some(until),
            _ => None,
        }
    }

    /// Fetches from the log end, or reports that more is flushed than the outstanding fetch said.
    pub(crate) fn maybe_fetch(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        let Some(leader) = self.leader.filter(|_| partition.operation.is_none()) else { return };
        let log = &partition.log;
        let (offset, flushed_offset) = (log.log_end_offset, log.held_end_offset(partition.config.durability));
        let fetch = FollowerFetch {
            broker: partition.broker,
            broker_epoch: partition.broker_epoch,
            leader_epoch: self.epoch,
            offset,
            flushed_offset,
            last_epoch: log.epoch_before(offset),
            log_start_offset: log.log_start_offset,
            flushed_start_offset: log.flushed_start_offset,
            high_watermark: log.high_watermark,
            lacks_until: partition.lacks_until,
        };
        match self.fetch {
            FetchState::Ready if flushed_offset == offset || self.may_fetch_ahead => {
                let id = FetchId(partition.next_id());
                self.fetch = FetchState::Outstanding(OutstandingFetch { id, offset, flushed_offset });
                step.push(Effect::Fetch { id, leader, fetch });
            }
            FetchState::Outstanding(outstanding) if outstanding.flushed_offset < flushed_offset => {
                self.fetch = FetchState::Outstanding(OutstandingFetch { flushed_offset, ..outstanding });
                step.push(Effect::ReportFlushed { leader, fetch });
            }
            _ => {}
        }
    }

    pub(crate) fn on_fetch_answered(
        &mut self,
        id: FetchId,
        answer: FetchResponse,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        // A response to a fetch of another epoch or offset is stale (KAFKA-13207, KAFKA-7786, KAFKA-8012).
        let FetchState::Outstanding(outstanding) = self.fetch else { return };
        if outstanding.id != id {
            return;
        }
        assert_eq!(
            outstanding.offset, partition.log.log_end_offset,
            "one-fetch-in-flight: the log moved under a fetch"
        );
        self.fetch = FetchState::Ready;
        match answer {
            FetchResponse::Records(records) => self.on_records(id, records, partition, step),
            FetchResponse::Outdated { log_start_offset } => {
                let offset = log_start_offset.max(partition.log.log_start_offset);
                partition.operation = Some(LogOperation::Discard(offset));
                step.push(Effect::TruncateFullyAndStartAt { offset });
            }
            FetchResponse::Tiered(start) => self.on_tiered(id, start, partition, step),
            FetchResponse::Rejected(rejection) => self.on_rejected(rejection, partition, step),
            FetchResponse::Unreachable => self.back_off(step),
        }
        self.maybe_fetch(partition, step);
    }

    fn on_records(
        &mut self,
        id: FetchId,
        records: FetchedRecords,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        if !self.is_plausible(&records, partition) {
            step.push(Effect::RaiseAlarm(Alarm::MalformedFetchResponse {
                offset: partition.log.log_end_offset,
            }));
            self.back_off(step);
            return;
        }
        if records.end_offset > partition.log.log_end_offset {
            partition.operation = Some(LogOperation::AppendAsFollower(records));
            step.push(Effect::AppendAsFollower { fetch: id });
        } else {
            self.failures = 0;
            self.adopt_bounds(&records, partition, step);
        }
    }

    /// Skips the records that are in the object store. The caller [has seen](crate::tier::Evidence::allows)
    /// that those in this log are there too.
    fn on_tiered(
        &mut self,
        id: FetchId,
        mut start: TieredStart,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        let log = &partition.log;
        let is_known = |latest: EpochEntry| latest.epoch <= self.epoch && latest.start_offset < start.offset;
        let is_plausible = start.offset > log.log_end_offset
            && start.log_start_offset <= start.offset
            && start.epochs.latest().is_none_or(is_known);
        if !is_plausible {
            return self.on_invalid_response(partition, step);
        }
        start.log_start_offset.advance_to(log.log_start_offset);
        step.push(Effect::RestartWithState { fetch: id, log_start_offset: start.log_start_offset });
        partition.operation = Some(LogOperation::RestartWithState(start));
    }

    /// Whether the records continue this log, and their epochs only increase up to the leader's.
    fn is_plausible(&self, records: &FetchedRecords, partition: &Partition) -> bool {
        let log = &partition.log;
        let starts = &records.epoch_starts;
        let inside = |offset| log.log_end_offset <= offset && offset < records.end_offset;
        let last = log.epochs.latest().map_or(LeaderEpoch(0), |latest| latest.epoch);
        records.end_offset >= log.log_end_offset
            && records.log_start_offset <= records.high_watermark
            && starts.is_empty() == (records.end_offset == log.log_end_offset)
            && starts.iter().all(|start| inside(start.start_offset) && start.epoch <= self.epoch)
            && starts.first().is_none_or(|first| first.epoch >= last)
            && starts.windows(2).all(|w| w[0].epoch < w[1].epoch && w[0].start_offset < w[1].start_offset)
    }

    pub(crate) fn on_appended(
        &mut self,
        records: &FetchedRecords,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        self.failures = 0;
        let log = &mut partition.log;
        for start in &records.epoch_starts {
            log.epochs.assign(start.epoch, start.start_offset);
        }
        log.log_end_offset.advance_to(records.end_offset);
        step.push(Effect::AdvanceLogEnd(records.end_offset));
        partition.request_flush(step);
        self.adopt_bounds(records, partition, step);
        self.maybe_fetch(partition, step);
    }

    pub(crate) fn on_flushed(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        self.advance_high_watermark(partition, step);
        self.maybe_fetch(partition, step);
    }

    /// Lets a halted follower try again, since wrong epochs may have made the leader's log look as if it
    /// lacked committed records.
    pub(crate) fn on_epochs_rebuilt(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        if self.fetch == FetchState::Halted {
            self.fetch = FetchState::Ready;
            self.maybe_fetch(partition, step);
        }
    }

    fn adopt_bounds(&mut self, records: &FetchedRecords, partition: &mut Partition, step: &mut Step<'_>) {
        self.may_fetch_ahead = true;
        self.leader_high_watermark.advance_to(records.high_watermark);
        self.advance_high_watermark(partition, step);
        let log_start_offset = records.log_start_offset.min(partition.log.high_watermark);
        if partition.log.advance_log_start(log_start_offset) {
            step.push(Effect::AdvanceLogStart(log_start_offset));
        }
    }

    /// Adopts the leader's high watermark, limited to what this replica has.
    fn advance_high_watermark(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        let held_end_offset = partition.log.held_end_offset(partition.config.durability);
        let high_watermark = self.leader_high_watermark.min(held_end_offset);
        if partition.log.high_watermark.advance_to(high_watermark) {
            step.push(Effect::AdvanceHighWatermark(high_watermark));
        }
    }

    fn on_rejected(&mut self, rejection: FetchError, partition: &mut Partition, step: &mut Step<'_>) {
        match rejection {
            FetchError::Diverging { epoch, end_offset, high_watermark } => {
                // KAFKA-14704: the leader's high watermark does not apply, because the records below it may
                // differ here.
                if mutant!("diverged-log-committed") {
                    self.leader_high_watermark.advance_to(high_watermark);
                    self.advance_high_watermark(partition, step);
                }
                let log = &partition.log;
                let leader_end = EpochEndOffset { epoch, end_offset };
                let target = truncation_target(&log.epochs, log.log_end_offset, leader_end);
                match target.filter(|&target| target < log.log_end_offset) {
                    Some(target) => self.truncate(target, partition, step),
                    None => self.on_invalid_response(partition, step),
                }
            }
            FetchError::OffsetOutOfRange { log_start_offset, log_end_offset } => {
                self.on_out_of_range(log_start_offset, log_end_offset, partition, step);
            }
            FetchError::FencedLeaderEpoch { .. } => self.fetch = FetchState::AwaitingMetadata,
            FetchError::UnknownLeaderEpoch { .. }
            | FetchError::NotLeader
            | FetchError::NotReplica
            | FetchError::StaleBrokerEpoch { .. }
            | FetchError::LogFailed => self.back_off(step),
        }
    }

    fn on_out_of_range(
        &mut self,
        leader_start: Offset,
        leader_end: Offset,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        let mine = partition.log.log_end_offset;
        // An epoch above the current one can only come from damage, since no leader has had it. No checksum
        // covers a batch's epoch, and in the last batch nothing else contradicts a wrong one.
        let unknown =
            partition.log.epochs.entries().iter().find(|entry| entry.epoch > partition.leader_epoch());
        let unknown_from = unknown.map(|entry| entry.start_offset).filter(|start| *start < mine);
        if leader_start > leader_end {
            self.on_invalid_response(partition, step);
        } else if mine <= leader_start && partition.log.log_start_offset < leader_start {
            // The leader has deleted everything that this log contains. Nothing is lost, and the logs do not
            // connect.
            partition.operation = Some(LogOperation::Restart(leader_start));
            step.push(Effect::TruncateFullyAndStartAt { offset: leader_start });
        } else if mine > leader_end {
            self.truncate(leader_end, partition, step);
        } else if let Some(start) = unknown_from {
            self.truncate(start, partition, step);
        } else {
            // The leader's log range has changed and includes the offset now.
            self.back_off(step);
        }
    }

    /// Truncates to `target`, unless that drops committed records without an unclean election that explains
    /// it (`committed-never-truncated`).
    fn truncate(&mut self, target: Offset, partition: &mut Partition, step: &mut Step<'_>) {
        let high_watermark = partition.log.high_watermark;
        if target < high_watermark && !partition.may_lose_committed() {
            step.push(Effect::RaiseAlarm(Alarm::CommittedTruncation { target, high_watermark }));
            self.fetch = FetchState::Halted;
        } else if target < partition.log.log_start_offset {
            partition.operation = Some(LogOperation::Restart(target));
            step.push(Effect::TruncateFullyAndStartAt { offset: target });
        } else {
            partition.operation = Some(LogOperation::Truncate(target));
            step.push(Effect::TruncateTo { offset: target });
        }
    }

    pub(crate) fn on_truncated(
        &mut self,
        old_high_watermark: Offset,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        let high_watermark = partition.log.high_watermark;
        if high_watermark < old_high_watermark {
            step.push(Effect::LowerHighWatermark(high_watermark));
            self.leader_high_watermark = high_watermark;
        } else if high_watermark > old_high_watermark {
            step.push(Effect::AdvanceHighWatermark(high_watermark));
        }
        partition.request_flush(step);
        self.maybe_fetch(partition, step);
    }

    fn on_invalid_response(&mut self, partition: &Partition, step: &mut Step<'_>) {
        step.push(Effect::RaiseAlarm(Alarm::MalformedFetchResponse { offset: partition.log.log_end_offset }));
        self.back_off(step);
    }

    pub(crate) fn back_off(&mut self, step: &mut Step<'_>) {
        self.failures = self.failures.saturating_add(1);
        self.fetch = FetchState::BackingOff { until: step.now.plus_millis(backoff_ms(self.failures)) };
    }
}

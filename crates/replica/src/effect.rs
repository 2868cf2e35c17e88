//! The effects that a replica asks its caller to carry out. A replica is a state machine without I/O, so its
//! caller writes the log and sends the messages, and reports the results as events (see `event`).

use klamm_types::{BrokerEpoch, BrokerId, EpochEntry, LeaderEpoch, Offset, PartitionEpoch};

use crate::errors::{Alarm, AppendError, DeletionError, FetchError};
use crate::event::{AppendId, DeletionId, FetchId, FlushToken, FollowerFetch, FollowerFetchId, ProposalId};

/// What a leader may return for a fetch. All values are of one instant: a reader that looked at the log again
/// for one of them could return an inconsistent response (KAFKA-9807, KAFKA-9835).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct FetchBounds {
    /// First offset to read.
    pub offset: Offset,
    /// Exclusive end of what may be read.
    pub log_end_offset: Offset,
    /// The high watermark to report.
    pub high_watermark: Offset,
    /// The log start to report.
    pub log_start_offset: Offset,
}

/// What a consumer may read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ReadBounds {
    /// First offset kept.
    pub log_start_offset: Offset,
    /// Exclusive end of what may be read.
    pub high_watermark: Offset,
    /// Whether `high_watermark` may be reported as the latest offset. A new leader may report it only after
    /// committing up to the start of its epoch; otherwise the latest offset could go backwards (Kafka:
    /// OFFSET_NOT_AVAILABLE).
    pub is_latest_known: bool,
}

/// An acknowledged append.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Acknowledged {
    /// The offset of the first record, as stored.
    pub base_offset: Offset,
    /// The first offset that the log keeps.
    pub log_start_offset: Offset,
}

/// A member of a proposed in-sync set.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct IsrMember {
    pub broker: BrokerId,
    /// The incarnation that holds the records (KIP-903); [`BrokerEpoch::NONE`] if the leader has not seen
    /// one.
    pub broker_epoch: BrokerEpoch,
}

/// A change of the in-sync set that the leader proposes to the controller. If the recovery of the leader's
/// log is still unconfirmed, the proposal confirms it as well.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IsrProposal {
    /// Identifies the proposal. A resent proposal is identical, including this id (KAFKA-15353).
    pub id: ProposalId,
    /// The broker epoch of the leader.
    pub broker_epoch: BrokerEpoch,
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the proposal would change.
    pub partition_epoch: PartitionEpoch,
    /// The set, in the order of broker ids.
    pub members: Vec<IsrMember>,
    /// Empty, unless the leader asks for the election of its transfer or, without one, clears the ELR. Then these
    /// replicas, the leader among them, have all records that were acknowledged with `acks=1`.
    pub drained: Vec<BrokerId>,
}

/// Something for the caller to do. Effects must be carried out in order.
#[must_use]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Append the client's records as leader of this epoch.
    Append {
        id: AppendId,
        /// The epoch to stamp the batches with.
        leader_epoch: LeaderEpoch,
    },
    /// Append the records of this fetch response.
    AppendAsFollower {
        /// The fetch that returned them.
        fetch: FetchId,
    },
    /// Drop everything from the offset on: records, epochs, producer state and transaction index together. If
    /// the offset is the log end, only epochs without records are dropped.
    TruncateTo {
        /// The new log end.
        offset: Offset,
    },
    /// Drop everything and restart the log at another offset.
    TruncateFullyAndStartAt {
        /// The new log start and end.
        offset: Offset,
    },
    /// Skip the records that are in the object store: drop the whole log, and continue with the leader epochs
    /// and producer state of this fetch response. Then report `Truncated` with the offset of the response, or
    /// with the log start if a full disk has left the log empty there. If the log is unchanged, report
    /// `FollowerAppendDropped`.
    RestartWithState {
        /// The fetch that returned the state.
        fetch: FetchId,
        /// The new log start. The records from here to the offset of the response are in the object store.
        log_start_offset: Offset,
    },
    /// Record in the log's epoch history that an epoch began, although it has no records yet (KAFKA-7415).
    RecordEpochStart(EpochEntry),
    /// Flush at least up to the token, then report `Flushed` with it. A newer token covers older ones.
    Flush(FlushToken),
    /// The log start offset moved: older segments may be deleted. Flush it, then report `LogStartFlushed`.
    AdvanceLogStart(Offset),
    /// The log end moved: waiting followers can read.
    AdvanceLogEnd(Offset),
    /// The high watermark moved: waiting consumers can read.
    AdvanceHighWatermark(Offset),
    /// The high watermark fell together with the log end: an unclean election lost records.
    LowerHighWatermark(Offset),
    /// Send the client the result of its append.
    CompleteAppend { id: AppendId, outcome: Result<Acknowledged, AppendError> },
    /// Send the client the result of its deletion.
    CompleteDeletion {
        id: DeletionId,
        /// The log start offset, once all live replicas have reached it.
        outcome: Result<Offset, DeletionError>,
    },
    /// Fetch records from the leader.
    Fetch {
        /// Identifies the fetch, which replaces any earlier one.
        id: FetchId,
        leader: BrokerId,
        fetch: FollowerFetch,
    },
    /// Send the leader the outstanding fetch again, because its flushed offset has advanced. The fetch keeps
    /// its place and still gets one response, which may already be on its way.
    ReportFlushed { leader: BrokerId, fetch: FollowerFetch },
    /// The response to this fetch is no longer needed.
    CancelFetch(FetchId),
    /// Read within the bounds and respond to the follower. If there is nothing to read, hold the response,
    /// and get new bounds from [`Replica::check_fetch`](crate::Replica::check_fetch) when that changes.
    RespondToFetch { id: FollowerFetchId, bounds: FetchBounds },
    /// Respond to the follower with an error.
    RejectFetch { id: FollowerFetchId, rejection: FetchError },
    /// Send the proposal to the controller. At most one is in flight, and each attempt is delivered at most
    /// once.
    ProposeIsr(IsrProposal),
    /// Log an error for the operator.
    RaiseAlarm(Alarm),
}

/// The effects of one or more steps, in order.
#[must_use]
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Effects {
    queue: Vec<Effect>,
}

impl Effects {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn push(&mut self, effect: Effect) {
        self.queue.push(effect);
    }

    /// Removes all effects, oldest first, and keeps the allocation.
    pub fn drain(&mut self) -> impl Iterator<Item = Effect> + '_ {
        self.queue.drain(..)
    }

    /// The effects, oldest first.
    pub fn as_slice(&self) -> &[Effect] {
        &self.queue
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

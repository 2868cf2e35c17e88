//! The events that a replica handles. The broker or a simulation passes in these events and carries out the
//! resulting effects (see `effect`).

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use klamm_types::{
    BrokerEpoch, BrokerId, EpochEntry, LeaderEpoch, LeaderEpochCache, Offset, PartitionEpoch, Timestamp,
};

use crate::errors::FetchError;
use crate::log_position::LogPosition;
use crate::registration::{BrokerStates, Registration, ReplicaConfig};

macro_rules! correlation {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub struct $name(pub u64);
    };
}

correlation!(
    /// Identifies an append that a client waits for. Chosen by the caller; unique while the append is
    /// pending.
    AppendId
);
correlation!(
    /// Identifies a request to delete records. Chosen by the caller; unique while the request is pending.
    DeletionId
);
correlation!(
    /// Identifies a follower's fetch that awaits a response. Chosen by the leader's caller.
    FollowerFetchId
);
correlation!(
    /// Identifies a fetch that this replica sent as a follower. Chosen by the replica; increases.
    FetchId
);
correlation!(
    /// Identifies a proposal of an in-sync set. Chosen by the replica; increases. A resent proposal keeps its
    /// id.
    ProposalId
);

/// How much of a log a flush covers, see [`Effect::Flush`](crate::Effect::Flush).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FlushToken {
    /// Exclusive end of what is on disk once the flush is done.
    pub end_offset: Offset,
    /// The number of truncations of the log before the flush was requested.
    pub generation: u64,
}

/// When an append is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Acks {
    /// At once (`acks=0`): the client reads no response.
    None,
    /// When the leader has written it (`acks=1`).
    Leader,
    /// When it is committed (`acks=all`).
    All,
}

/// A client's request to append.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct AppendRequest {
    pub id: AppendId,
    pub acks: Acks,
    /// Append only in this leader epoch. Coordinators and mirrors set it, and no transfer holds their appends.
    pub leader_epoch: Option<LeaderEpoch>,
    /// How long an `acks=all` append may wait for the followers. This replica's own sync may take five
    /// seconds longer.
    pub deadline: Timestamp,
    /// When the broker's session with the controller expires. Heartbeats extend it; passing it with each
    /// request avoids waking every partition for every heartbeat.
    pub lease_until: Timestamp,
}

/// A request to delete the records before an offset, by retention or by a client (KIP-107).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeletionRequest {
    /// Identifies the request; `None` if it needs no response (retention).
    pub id: Option<DeletionId>,
    /// The first offset to keep; at most the high watermark.
    pub offset: Offset,
    /// How long the request may wait for the followers.
    pub deadline: Timestamp,
}

/// A follower's fetch request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct FollowerFetch {
    pub broker: BrokerId,
    /// The follower's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// The offset to read from: the follower's log end. It acknowledges nothing.
    pub offset: Offset,
    /// Acknowledges that the follower has everything before it: on disk, or with `write.caching=true` in the
    /// page cache. At most `offset`.
    pub flushed_offset: Offset,
    /// The epoch of its last record before `offset`, or [`LeaderEpoch::NONE`].
    pub last_epoch: LeaderEpoch,
    /// The first offset of its log.
    pub log_start_offset: Offset,
    /// Acknowledges that its log starts here or later, also after a crash. At most `log_start_offset`.
    pub flushed_start_offset: Offset,
    /// Its high watermark. If the leader's is higher, the leader responds at once even without new records
    /// (KIP-1166).
    pub high_watermark: Offset,
    /// The follower cannot serve the records below this offset: see [`Event::LackChanged`].
    pub lacks_until: Offset,
}

impl FollowerFetch {
    /// Whether this is the fetch `earlier` with a higher flushed offset.
    pub fn updates(&self, earlier: &Self) -> bool {
        let identity = |fetch: &Self| (fetch.broker, fetch.broker_epoch, fetch.leader_epoch, fetch.offset);
        identity(self) == identity(earlier) && self.flushed_offset > earlier.flushed_offset
    }
}

/// What a follower needs to know about fetched records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedRecords {
    /// Exclusive end of the records; the requested offset if there are none.
    pub end_offset: Offset,
    /// The epochs of the records, each with its first offset in them.
    pub epoch_starts: Vec<EpochEntry>,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's first offset.
    pub log_start_offset: Offset,
}

impl Hash for FetchedRecords {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.end_offset, self.high_watermark, self.log_start_offset).hash(state);
        for start in &self.epoch_starts {
            (start.epoch, start.start_offset).hash(state);
        }
    }
}

/// Where a follower's log continues if it leaves the records before that to the object store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TieredStart {
    /// The leader's first offset.
    pub log_start_offset: Offset,
    /// The first offset to copy. Everything below is committed.
    pub offset: Offset,
    /// The leader's epochs below that offset.
    pub epochs: LeaderEpochCache,
}

impl Hash for TieredStart {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.log_start_offset, self.offset).hash(state);
        for start in self.epochs.entries() {
            (start.epoch, start.start_offset).hash(state);
        }
    }
}

/// The result of a follower's fetch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum FetchResponse {
    /// Records; none if there were none in time.
    Records(FetchedRecords),
    /// The leader's compaction has removed a tombstone or marker that this log has missed, so the log must be
    /// copied again: see [`CompactedLog::check`](crate::CompactedLog::check).
    Outdated {
        /// The leader's first offset.
        log_start_offset: Offset,
    },
    /// The requested records are in the object store. The leader has sent its epochs and producers at a later
    /// offset.
    Tiered(TieredStart),
    /// The leader returned an error.
    Rejected(FetchError),
    /// No response: the connection was lost, or the request timed out.
    Unreachable,
}

/// Why the controller rejected a proposal (KIP-497, KIP-841, KIP-903).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum IsrError {
    /// The sender's broker epoch is not the registered one.
    StaleBrokerEpoch,
    UnknownTopicOrPartition,
    /// The node is not the active controller, or does not know yet that it is.
    NotController,
    /// The leader epoch is outdated.
    FencedLeaderEpoch,
    /// The proposal is invalid in itself.
    InvalidRequest,
    /// The partition epoch is outdated.
    InvalidUpdateVersion,
    /// A proposed member is not eligible. The proposal was *not* applied.
    IneligibleReplica,
    /// The proposal was applied. It completed a transfer or a reassignment, which moved the leader.
    NewLeaderElected,
}

/// The result of a proposal.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum IsrResponse {
    /// The registration after the proposal was applied.
    Accepted {
        leader_epoch: LeaderEpoch,
        /// The new partition epoch. It is higher than the proposal's, since every accepted proposal increases
        /// it.
        partition_epoch: PartitionEpoch,
        /// The committed in-sync set.
        in_sync_replicas: BTreeSet<BrokerId>,
        /// The effective `min.insync.replicas` under which the controller chose the eligible replicas. The
        /// leader may not know yet that it was raised, so this value applies until the metadata of this
        /// partition epoch arrives.
        min_in_sync_replicas: usize,
    },
    Rejected(IsrError),
    /// No response: the proposal may have been applied, may still be applied, or neither.
    Lost,
}

/// The only input of a replica.
///
/// **Order.** The caller completes each log-writing effect ([`Append`](crate::Effect::Append),
/// [`AppendAsFollower`](crate::Effect::AppendAsFollower), [`TruncateTo`](crate::Effect::TruncateTo),
/// [`TruncateFullyAndStartAt`](crate::Effect::TruncateFullyAndStartAt),
/// [`RestartWithState`](crate::Effect::RestartWithState)) and reports its result (`Appended`,
/// `AppendDropped`, `AppendedAsFollower`, `FollowerAppendDropped`, `Truncated` or `LogFailed`) before any
/// other event. Flushes, fetches and proposals may complete at any time, or never.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A new metadata image in which the partition or one of its brokers changed. Images arrive in order;
    /// some may be skipped.
    RegistrationChanged {
        /// The partition's settings, if they changed since the previous image. They come with the
        /// registration because both must take effect together: the new minimum must not apply under the old
        /// leader or in-sync set, nor the old minimum under the new ones.
        config: Option<ReplicaConfig>,
        registration: Registration,
        /// The brokers of its replicas, from the same image.
        brokers: BrokerStates,
    },
    /// From now on this broker cannot reach exactly these brokers, although the metadata shows them as
    /// active.
    ReachabilityChanged { unreachable: BTreeSet<BrokerId> },
    /// A client wants to append.
    AppendRequested(AppendRequest),
    /// The log accepted the append, or already had it (recognised by its producer sequence).
    Appended {
        id: AppendId,
        /// The offset of its first record.
        base_offset: Offset,
        /// Exclusive end of its records; below the log end if the log already had them.
        end_offset: Offset,
    },
    /// The log rejected the append before writing (sequence, size, ...). The caller responds to the client.
    AppendDropped { id: AppendId },
    /// The caller has acknowledged the records before this offset, although they are not committed. It may do so only
    /// while the replica [allows that](crate::Replica::may_acknowledge_early).
    AcknowledgedEarly(Offset),
    /// The log accepted the records of a fetch response.
    AppendedAsFollower {
        /// The new log end.
        log_end_offset: Offset,
    },
    /// The log rejected the records of a fetch response and is unchanged, because the disk is full or the
    /// records do not continue the log. The follower fetches them again later.
    FollowerAppendDropped,
    /// The log was truncated.
    Truncated {
        /// The new log end: the target, or the end of the last whole batch before it.
        log_end_offset: Offset,
    },
    /// The log's stored leader epochs were wrong, and it has taken these from its batches.
    EpochsRebuilt(LeaderEpochCache),
    /// Whether the log continues the partition's records in the object store; true until the first such
    /// event. Send it before each registration that may elect this replica. An elected replica whose log does
    /// not continue them [waits](crate::Replica::awaits_tiered_records) until this is true.
    TieredCompared { continues: bool },
    /// From now on the replica cannot serve the records below `until`, because they are neither on its disk
    /// nor in a store that it can read. An offset up to the log start means that it lacks nothing.
    LackChanged { until: Offset },
    /// The caller has changed the log of a replica that waits for tiered records. It may have appended in the
    /// epoch in which the replica is elected.
    LogReplaced(LogPosition),
    /// Everything that the token covers is on disk.
    Flushed(FlushToken),
    /// The log starts at this offset or later, also after a crash. The offset must be from after the last
    /// truncation.
    LogStartFlushed(Offset),
    /// A follower sent a fetch request.
    FollowerFetched { id: FollowerFetchId, fetch: FollowerFetch },
    /// A follower repeated its fetch with a higher flushed offset. This gets no response.
    FollowerFlushed(FollowerFetch),
    /// The stream of this follower's fetches has ended.
    FollowerDisconnected(BrokerId),
    /// A fetch of this replica got a result.
    FetchCompleted { fetch: FetchId, answer: FetchResponse },
    /// A proposal of this replica got a result.
    IsrProposalCompleted { proposal: ProposalId, answer: IsrResponse },
    /// A request to delete records before an offset.
    DeletionRequested(DeletionRequest),
    /// Time passed; see [`Replica::next_wakeup`](crate::Replica::next_wakeup).
    Tick,
    /// Reading or writing the log failed. The log is out of service until the broker restarts.
    LogFailed,
}

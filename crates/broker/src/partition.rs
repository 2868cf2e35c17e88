//! Runs one replica of one partition.
//!
//! A [`PartitionHandle`] is a lock around the [`Replica`] state machine, its log and its pending requests.
//! Callers run it inline: they hold the lock during a step and its writes to the log, never while waiting for
//! a sync or another node. Syncs are requested from the log's flusher and return as events. Fetches and
//! proposals are sent through the [`ports`](FollowerFetches).
//!
//! Readers take no lock: they use the published [`Role`] and the log's published offsets.
//!
//! # Invariants
//! - Each write to the log completes and is reported to the state machine before the next event, as `replica`
//!   requires.
//! - Every accepted append gets one response, at the latest when the partition is closed.
//! - No caller waits for a hung disk: see `lock.rs`.
//! - After a panic in a step, the partition rejects all requests, since its state may be inconsistent.

mod append;
mod deletion;
mod describe;
mod disk_load;
mod disks;
mod effects;
mod errors;
mod fetch_turn;
mod follower_selection;
mod held_ack;
mod inputs;
mod isolation;
mod isr_log;
mod lag;
mod lease;
mod lock;
mod mirror;
mod offsets;
mod ports;
mod read;
mod reader;
mod remote_records;
mod replication;
mod role;
mod step_io;
mod takeover;
mod timers;
mod waiters;
mod waiting_appends;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use klamm_log::{FlushListener, FlushQueue, Log};
use klamm_replica::{
    DeletionId, Durability, Event, FetchGate, Input, LogPosition, LogPositionError, Replica, ReplicaConfig,
};
use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, Timestamp, TopicId};
use tokio::sync::Semaphore;

use crate::clock::Clock;
use crate::metrics::BrokerMetrics;
use crate::storage::disks::Disk;

pub use append::{AppendOptions, Appended, FirstSequence, PendingAppend};
pub use deletion::PendingDeletion;
pub use describe::PartitionDescription;
pub use errors::{AppendFailure, DeletionFailure, NotServing, ReadFailure};
pub use isolation::ReadIsolation;
pub use klamm_log::{AppendOrigin, TransactionGuard};
pub use klamm_replica::mirror::{MirrorError, MirrorLag};
pub use klamm_replica::{
    Acks, AppendError, DeletionError, FetchBounds, FetchError, FetchId, FollowerFetch, IsrProposal,
};
pub use lag::{FollowerView, LeaderView, ReplicaLag};
pub(crate) use lease::PeerEpochs;
pub use lease::SessionLease;
pub use mirror::{MirrorAppend, PendingMirrorAppend};
pub use offsets::{ListedOffset, OffsetQuery};
pub use ports::{FetchOutcome, FollowerFetches, IsrProposals};
pub use read::{PartitionRead, ReadRequest, RecordSlice, RemoteReader};
pub use reader::{PartitionReader, PartitionTraffic};
pub use role::{ReadFrom, Role};
pub(crate) use takeover::{Progress, Takeover};
pub(crate) use timers::PartitionTimers;
pub use waiters::{Interest, PartitionWakeUp, WakeTarget, Watch};

use disks::PartitionDisks;
use lock::{Entered, PartitionLock};
use remote_records::RemoteRecords;
use waiting_appends::WaitingAppends;

/// The environment shared by all partitions of a broker.
#[derive(Clone, Debug)]
pub struct PartitionContext {
    pub node: BrokerId,
    pub clock: Clock,
    /// The broker's session with the controller.
    pub lease: SessionLease,
    /// Sends followers' fetches.
    pub fetches: Arc<dyn FollowerFetches>,
    /// Sends proposals of in-sync sets.
    pub proposals: Arc<dyn IsrProposals>,
    pub metrics: Arc<BrokerMetrics>,
}

/// One replica of one partition on this broker. A handle is cheap to clone, and rejects requests after the
/// partition was closed. It dereferences to its [`PartitionReader`], which has the methods that need no lock.
#[derive(Clone)]
pub struct PartitionHandle {
    shared: Arc<Shared>,
}

impl Deref for PartitionHandle {
    type Target = PartitionReader;

    fn deref(&self) -> &PartitionReader {
        &self.shared.reader
    }
}

struct Shared {
    reader: PartitionReader,
    log: Arc<Log>,
    flush_queue: FlushQueue,
    timers: PartitionTimers,
    disks: PartitionDisks,
    /// Whether the disk was found full or demoted, and this is not reported yet.
    lacks_room: AtomicBool,
    /// See [`PartitionHandle::read_permits`].
    reads: OnceLock<[Arc<Semaphore>; 2]>,
    appends: WaitingAppends,
    mirror: mirror::MirrorFacts,
    lock: PartitionLock,
}

/// The state behind the partition's lock.
struct State {
    replica: Replica,
    fetch_gate: FetchGate,
    turn: Option<fetch_turn::FetchTurn>,
    /// The size of that turn. It stays until the next response.
    paid_bytes: u64,
    deletions: BTreeMap<DeletionId, deletion::Waiting>,
    /// The last id given to an append, deletion or follower fetch.
    last_id: u64,
    /// See [`PartitionHandle::hand_over`].
    successor_epoch: LeaderEpoch,
    /// The time for which the timer is set, if it is.
    wakeup: Option<Timestamp>,
    /// When the replica was last ticked.
    ticked_at: Timestamp,
    /// The settings last passed to the replica.
    config: ReplicaConfig,
    /// Whether the partition is no longer assigned to this broker.
    closed: bool,
}

/// A [`PartitionHandle`] that does not keep the partition alive.
#[derive(Clone, derive_more::Debug)]
#[debug("WeakPartition")]
pub(crate) struct WeakPartition(std::sync::Weak<Shared>);

impl WeakPartition {
    pub(crate) fn upgrade(&self) -> Option<PartitionHandle> {
        self.0.upgrade().map(|shared| PartitionHandle { shared })
    }
}

impl fmt::Debug for PartitionHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PartitionHandle({} of {})", self.partition, self.topic)
    }
}

impl PartitionHandle {
    /// Opens the replica with this log in the current broker epoch. It has no role before its first image.
    pub(crate) fn open(
        topic: TopicId,
        log: Arc<Log>,
        flush_queue: FlushQueue,
        setup: Setup,
    ) -> Result<Self, LogPositionError> {
        let position = position_of(&log)?;
        let Setup { disk, context, timers, broker_epoch, config } = setup;
        let replica = Replica::new(context.node, broker_epoch, config, position);
        let shared = Arc::new(Shared {
            reader: PartitionReader {
                topic,
                partition: log.partition().clone(),
                log: log.reader().clone(),
                role: ArcSwap::from_pointee(Role::unassigned()),
                tier_pointer: ArcSwapOption::empty(),
                remote_records: RemoteRecords::default(),
                waiters: Arc::default(),
                context,
                traffic: PartitionTraffic::default(),
            },
            lacks_room: AtomicBool::new(false),
            disks: PartitionDisks::new(disk),
            reads: OnceLock::new(),
            appends: WaitingAppends::default(),
            mirror: mirror::MirrorFacts::default(),
            lock: PartitionLock::new(State {
                replica,
                fetch_gate: FetchGate::default(),
                turn: None,
                paid_bytes: 0,
                deletions: BTreeMap::new(),
                last_id: 0,
                successor_epoch: LeaderEpoch::NONE,
                wakeup: None,
                ticked_at: Timestamp::NONE,
                config,
                closed: false,
            }),
            flush_queue,
            timers,
            log,
        });
        let weak = Arc::downgrade(&shared);
        let listener = move |_: Offset| {
            if let Some(shared) = weak.upgrade() {
                let partition = Self { shared };
                // A panic in this step must not end the thread, which also flushes other partitions.
                if catch_unwind(AssertUnwindSafe(|| partition.submit(Input::Flushed))).is_err() {
                    // This finds the lock poisoned, and fails the waiting requests.
                    drop(partition.enter());
                }
            }
        };
        shared.log.set_flush_listener(FlushListener(Arc::new(listener)));
        Ok(Self { shared })
    }

    /// Whether both handles refer to the same replica. A partition that was removed and added again has a new
    /// one.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    pub(crate) fn downgrade(&self) -> WeakPartition {
        WeakPartition(Arc::downgrade(&self.shared))
    }

    /// The replica's log. Appends and truncations must go through the partition, whose state machine tracks
    /// them.
    pub fn log(&self) -> &Arc<Log> {
        &self.shared.log
    }

    /// Does the periodic work: it resumes a suspended partition, adopts the log start after retention, and
    /// repeats a flush that may have failed because of a full disk.
    pub(crate) fn run_maintenance(&self) {
        let Ok(mut state) = self.enter() else { return };
        let log = &self.shared.log;
        let waits = log.flushed_end_offset() < log.log_end_offset();
        if waits && state.config.durability == Durability::Flushed && !state.closed {
            self.shared.flush_queue.request(log);
        }
        if log.flushed_start_offset() < log.log_start_offset() && !state.closed {
            self.shared.flush_queue.request_log_start(log);
        }
        if log.take_rebuilt_epochs() {
            self.run_event(&mut state, Event::EpochsRebuilt(log.leader_epochs()));
        }
        self.adopt_log_start(&mut state);
        self.update_lack(&mut state);
        self.leave(state);
    }

    /// Marks the replica for a report that its disk is full or demoted. Returns whether it was marked
    /// already.
    pub(crate) fn mark_disk_full(&self) -> bool {
        let was_known = self.shared.lacks_room.swap(true, Ordering::Relaxed);
        self.context.metrics.replica_faults.add(u64::from(!was_known));
        was_known
    }

    /// Whether the replica is marked for a report that its disk is full or demoted.
    pub(crate) fn lacks_room(&self) -> bool {
        self.shared.lacks_room.load(Ordering::Relaxed)
    }

    /// Returns that mark and clears it. The next failed append sets it again.
    pub(crate) fn take_lack_of_room(&self) -> bool {
        self.shared.lacks_room.swap(false, Ordering::Relaxed)
    }

    /// Sends the fetches that may go now, sets the timer, and releases the lock.
    fn leave(&self, mut state: Entered<'_>) {
        self.release_fetches(&mut state);
        if let Some(at) = state.replica.next_wakeup(state.ticked_at)
            && state.wakeup.is_none_or(|set| at < set)
            && !state.closed
        {
            state.wakeup = Some(at);
            self.shared.timers.set(at, self.downgrade());
        }
    }
}

/// The parameters of a replica other than its log.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) disk: Arc<Disk>,
    pub(crate) context: Arc<PartitionContext>,
    pub(crate) timers: PartitionTimers,
    pub(crate) broker_epoch: BrokerEpoch,
    pub(crate) config: ReplicaConfig,
}

fn position_of(log: &Log) -> Result<LogPosition, LogPositionError> {
    let (start, end) = (log.log_start_offset(), log.log_end_offset());
    LogPosition::recovered(start, log.high_watermark(), end, log.leader_epochs())?
        .with_flushed_start(log.flushed_start_offset())
        .with_flushed_end(log.flushed_end_offset())
}

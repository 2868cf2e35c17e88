//! Runs one replica of one partition.
//!
//! A [`PartitionHandle`] is a lock around the [`Replica`] state machine, its log and its pending requests. Callers
//! run it inline: they hold the lock during a step and its writes to the log, never while waiting for a sync or
//! another node. Syncs are requested from the log's flusher and return as events. Fetches and proposals are sent
//! through the [`ports`](FollowerFetches).
//!
//! Readers take no lock: they use the published [`Role`] and the log's published offsets.
//!
//! # Invariants
//! - Each write to the log completes and is reported to the state machine before the next event, as `replica`
//!   requires.
//! - Every accepted append gets one response, at the latest when the partition is closed.
//! - No caller waits for a hung disk: see [`lock`].
//! - After a panic in a step, the partition rejects all requests, since its state may be inconsistent.

mod append;
mod deletion;
mod describe;
mod disks;
mod effects;
mod errors;
mod follower_selection;
mod isr_log;
mod lag;
mod lease;
mod lock;
mod offsets;
mod ports;
mod read;
mod reader;
mod replication;
mod role;
mod takeover;
mod timers;
mod waiters;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use klamm_log::{FlushListener, FlushQueue, Log};
use klamm_replica::{
    BrokerStates, DeletionId, Durability, Event, FetchGate, LogPosition, LogPositionError, Registration,
    Replica, ReplicaConfig,
};
use klamm_types::{BrokerEpoch, BrokerId, Offset, Timestamp, TopicId};

use crate::clock::Clock;
use crate::metrics::BrokerMetrics;
use crate::storage::disks::Disk;

pub use append::{AppendOptions, Appended, FirstSequence, PendingAppend};
pub use deletion::PendingDeletion;
pub use describe::PartitionDescription;
pub(crate) use disks::switch_log;
pub use errors::{AppendFailure, DeletionFailure, NotServing, ReadFailure};
pub use klamm_log::{AppendOrigin, TransactionGuard};
pub use klamm_replica::{
    Acks, AppendError, DeletionError, FetchBounds, FetchError, FetchId, FollowerFetch, IsrProposal,
};
pub use lag::{FollowerView, LeaderView, ReplicaLag};
pub(crate) use lease::PeerEpochs;
pub use lease::SessionLease;
pub(crate) use lock::{awaits_disk, is_on};
pub use offsets::{ListedOffset, OffsetQuery};
pub use ports::{FetchOutcome, FollowerFetches, IsrProposals};
pub use read::{PartitionRead, ReadFrom, ReadIsolation, ReadRequest, RecordSlice, RemoteReader};
pub use reader::{PartitionReader, PartitionTraffic};
pub(crate) use replication::set_unreachable;
pub use role::Role;
pub(crate) use takeover::{Progress, Takeover};
pub(crate) use timers::PartitionTimers;
pub use waiters::{Interest, PartitionWakeUp, WakeTarget, Watch};

use disks::PartitionDisks;
use effects::StepIo;
use lock::{Entered, News, PartitionLock, WaitingAppends};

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

/// One replica of one partition on this broker. Cheap to clone; it stays usable, though useless, after the partition
/// was taken away. It dereferences to its [`PartitionReader`], which has everything that changes nothing.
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
    appends: WaitingAppends,
    lock: PartitionLock,
}

/// The state behind the partition's lock.
struct State {
    replica: Replica,
    fetch_gate: FetchGate,
    deletions: BTreeMap<DeletionId, deletion::Waiting>,
    /// The last id given to an append, deletion or follower fetch.
    last_id: u64,
    /// The time for which the timer is set, if it is.
    wakeup: Option<Timestamp>,
    /// When the replica was last ticked.
    ticked_at: Timestamp,
    /// The settings last passed to the replica.
    config: ReplicaConfig,
    /// The partition is no longer this broker's.
    closed: bool,
}

/// A [`PartitionHandle`] that does not keep the partition alive.
#[derive(Clone)]
pub(crate) struct WeakPartition(std::sync::Weak<Shared>);

impl WeakPartition {
    pub(crate) fn upgrade(&self) -> Option<PartitionHandle> {
        self.0.upgrade().map(|shared| PartitionHandle { shared })
    }
}

impl fmt::Debug for WeakPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WeakPartition")
    }
}

impl fmt::Debug for PartitionHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PartitionHandle({} of {})", self.partition, self.topic)
    }
}

impl PartitionHandle {
    /// The replica with this log in the current broker epoch. It has no role before its first registration.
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
                waiters: Arc::default(),
                context,
                traffic: PartitionTraffic::default(),
            },
            lacks_room: AtomicBool::new(false),
            disks: PartitionDisks::new(disk),
            appends: WaitingAppends::default(),
            lock: PartitionLock::new(State {
                replica,
                fetch_gate: FetchGate::default(),
                deletions: BTreeMap::new(),
                last_id: 0,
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
                // The thread also flushes other partitions, which a panic in this step does not concern.
                if catch_unwind(AssertUnwindSafe(|| partition.on_flushed())).is_err() {
                    // Finds the lock poisoned, and fails the waiting requests.
                    drop(partition.enter());
                }
            }
        };
        shared.log.set_flush_listener(FlushListener(Arc::new(listener)));
        Ok(Self { shared })
    }

    /// Whether both are handles of one replica, not of a later one of the same partition.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    pub(crate) fn downgrade(&self) -> WeakPartition {
        WeakPartition(Arc::downgrade(&self.shared))
    }

    /// The log, for what changes nothing.
    pub fn log(&self) -> &Arc<Log> {
        &self.shared.log
    }

    /// Applies a new image in which the partition or one of its brokers changed. `config` is from the same image.
    pub(crate) fn on_image(&self, config: ReplicaConfig, registration: Registration, brokers: BrokerStates) {
        lock::on_news(self, News::Image, move |this, state| {
            if state.closed {
                return;
            }
            let config = (state.config != config).then_some(config);
            state.config = config.unwrap_or(state.config);
            let event = Event::RegistrationChanged { config, registration, brokers };
            takeover::apply_registration(this, state, event);
            this.shared.log.set_retention(state.replica.is_leader());
            this.adopt_log_start(state);
        });
    }

    /// The timer went off.
    pub(crate) fn on_wakeup(&self, at: Timestamp) {
        self.step(move |this, state| {
            if state.wakeup == Some(at) {
                state.wakeup = None;
            }
            state.ticked_at = this.now();
            this.run(state, Event::Tick, &mut StepIo::default());
        });
    }

    /// Called periodically: updates the log start after retention, and requests a flush again that may have failed
    /// because of a full disk.
    pub(crate) fn run_maintenance(&self) {
        let Ok(mut state) = self.enter() else { return };
        let log = &self.shared.log;
        let waits = log.flushed_end_offset() < log.log_end_offset();
        if waits && state.config.durability == Durability::Flushed && !state.closed {
            self.shared.flush_queue.request(log);
        }
        if log.take_rebuilt_epochs() {
            self.run(&mut state, Event::EpochsRebuilt(log.leader_epochs()), &mut StepIo::default());
        }
        self.adopt_log_start(&mut state);
        self.leave(state);
    }

    /// Records that the disk is full or demoted, to be reported. Returns whether this was known.
    pub(crate) fn lack_room(&self) -> bool {
        let was_known = self.shared.lacks_room.swap(true, Ordering::Relaxed);
        self.context.metrics.replica_faults.add(u64::from(!was_known));
        was_known
    }

    /// Whether an append has failed because of a full disk since the last [`Self::take_lack_of_room`].
    pub(crate) fn lacks_room(&self) -> bool {
        self.shared.lacks_room.load(Ordering::Relaxed)
    }

    /// The same, and resets it: the next failed append sets it again.
    pub(crate) fn take_lack_of_room(&self) -> bool {
        self.shared.lacks_room.swap(false, Ordering::Relaxed)
    }

    /// Called when the broker has registered again under `epoch`. The replica's old role is void, and waiting
    /// requests fail because the leadership is lost.
    pub(crate) fn reset_for_epoch(&self, epoch: BrokerEpoch) {
        lock::on_news(self, News::BrokerEpoch, move |this, state| {
            if state.replica.is_failed() || state.replica.broker_epoch() == epoch {
                return;
            }
            this.give_up_role(state, None);
            match position_of(&this.shared.log) {
                Ok(position) => {
                    state.replica = Replica::new(this.context.node, epoch, state.config, position);
                    this.publish_role(state);
                }
                Err(error) => {
                    tracing::error!(
                        partition = %this.partition, %error,
                        "log offsets are inconsistent; the replica goes offline"
                    );
                    this.run(state, Event::LogFailed, &mut StepIo::default());
                }
            }
        });
    }

    /// Closes the partition, which is no longer assigned to this broker. `registration` is its current one, if it
    /// still exists.
    pub(crate) fn close(&self, registration: Option<Registration>) {
        self.step(move |this, state| {
            state.closed = true;
            this.give_up_role(state, registration);
        });
    }

    /// Ends the replica's role, and responds to all waiting requests.
    fn give_up_role(&self, state: &mut State, registration: Option<Registration>) {
        let Some(known) = state.replica.registration() else { return };
        let node = self.context.node;
        let registration = registration.filter(|new| !new.replicas.contains(&node)).unwrap_or_else(|| {
            let mut gone = known.clone();
            gone.replicas.retain(|replica| *replica != node);
            gone.in_sync_replicas.remove(&node);
            gone.leader = None;
            gone
        });
        let brokers = BrokerStates::new();
        let event = Event::RegistrationChanged { config: None, registration, brokers };
        self.run(state, event, &mut StepIo::default());
    }

    /// Called when the log's directory has failed: waiting requests fail, and the replica is out of service until the
    /// broker restarts.
    pub(crate) fn on_log_failed(&self) {
        lock::on_news(self, News::LogFailed, move |this, state| {
            this.run(state, Event::LogFailed, &mut StepIo::default());
        });
    }

    /// More of the log is on disk.
    fn on_flushed(&self) {
        lock::on_news(self, News::Flushed, move |this, state| {
            // Get the token under the lock, since truncations need it too. The end that the flusher saw may have been
            // truncated.
            let mut token = state.replica.flush_token();
            token.end_offset = this.shared.log.flushed_end_offset();
            this.run(state, Event::Flushed(token), &mut StepIo::default());
            this.adopt_log_start(state);
        });
    }

    /// Sets the timer, and lets go of the lock.
    fn leave(&self, mut state: Entered<'_>) {
        effects::release_fetches(self, &mut state);
        if let Some(at) = state.replica.next_wakeup(state.ticked_at)
            && state.wakeup.is_none_or(|set| at < set)
            && !state.closed
        {
            state.wakeup = Some(at);
            self.shared.timers.set(at, self);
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
        .with_flushed_end(log.flushed_end_offset())
}

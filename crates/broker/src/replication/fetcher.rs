//! The follower's side of replication: sends the fetches of this broker's partitions to their leaders, over
//! one gRPC stream per leader broker, and passes on the responses.
//!
//! ```text
//!   PartitionHandle ──send──▶ ReplicaFetchers ──▶ Session(leader) ══ stream ══▶ ReplicaService
//!          ▲                                         │
//!          └────────────── on_fetch_answer ──────────┘
//! ```
//!
//! A fetch remains pending until it gets a response or is cancelled or replaced. If the stream breaks, the
//! session reconnects after growing pauses and sends it again. So a partition does not have to retry by
//! itself when its leader has died. Resending is safe, because the log does not change while a fetch is
//! pending.
//!
//! The records in a response are not copied from the transport's buffer. The windows of the stream limit the
//! data in flight: a session reads its next message after the partitions have processed the last one.

mod batch_memory;
mod in_flight;
mod move_throttle;
mod peers;
mod session;
pub(crate) mod throttle;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use foldhash::{HashMap, HashMapExt as _};
use klamm_replica::{FetchId, FollowerFetch};
use klamm_rpc::{ChannelPool, NodeAddress, NodeIdentity};
use klamm_types::{Alarm, AlarmCode, BrokerEpoch, BrokerId};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::partition::{FollowerFetches, PartitionHandle};
use crate::supervision::essential;

use batch_memory::BatchMemory;
pub(crate) use move_throttle::MoveThrottle;
pub use peers::MetadataPeers;
use session::{Session, SessionTask};
use throttle::{Admission, Throttle};
use wire::PartitionKey;

/// The longest time for which a stream sends nothing.
const PROBE_INTERVAL: Duration = Duration::from_millis(400);

/// Information about other brokers for the fetchers, and reports of broken streams.
pub trait Peers: Send + Sync + fmt::Debug {
    /// The broker's address for replication according to the metadata.
    fn replication_address(&self, broker: BrokerId) -> Option<NodeAddress>;

    /// Called when the stream from this broker epoch has broken without an orderly end: its process may be
    /// dead. Must not block.
    fn on_stream_broken(&self, broker: BrokerId, broker_epoch: BrokerEpoch);

    /// The dynamic value of `num.replica.fetchers`, if there is one.
    fn streams_per_leader(&self) -> Option<usize> {
        None
    }

    /// `follower.replication.throttled.rate`: bytes a second that this broker may fetch for replicas that
    /// their topics' `follower.replication.throttled.replicas` name; `None` for any number.
    fn follower_rate(&self) -> Option<u64> {
        None
    }

    /// `follower.fetch.last.tiered.offset.enable`: whether an empty replica copies only what the object store
    /// lacks.
    fn skips_tiered(&self) -> bool {
        false
    }

    /// How many bytes one leader may send ahead, if the memory is limited.
    fn window_bytes_max(&self) -> Option<u32> {
        None
    }

    /// The cap on `replica.fetch.max.bytes`, if the memory is limited.
    fn fetch_bytes_max(&self) -> Option<u32> {
        None
    }

    /// Whether a move adds this broker's replica of `partition`.
    fn is_added_here(&self, _partition: &PartitionHandle) -> bool {
        false
    }
}

/// Settings of the fetchers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetcherConfig {
    /// `num.replica.fetchers`: streams to each leader broker, from 1. The partitions are spread over them.
    pub streams_per_leader: usize,
    /// `replica.fetch.max.bytes`: the maximum size of one partition's batches in a response, unless its first
    /// batch alone is larger.
    pub partition_bytes_max: u32,
    /// The memory for batches that arrive in parts, from all leaders together.
    pub batch_memory_bytes: u32,
}

impl Default for FetcherConfig {
    fn default() -> Self {
        Self { streams_per_leader: 1, partition_bytes_max: 1 << 20, batch_memory_bytes: 1 << 30 }
    }
}

/// State shared by all sessions.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) identity: NodeIdentity,
    pub(crate) config: FetcherConfig,
    pub(crate) channels: ChannelPool,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) batch_memory: BatchMemory,
    pub(crate) throttle: Throttle,
    pub(crate) move_throttle: MoveThrottle,
}

impl Context {
    /// Whether fetches of the partition count against the follower's replication quota: it is configured for
    /// that and the replica is not in sync.
    pub(crate) fn is_throttled(&self, partition: &PartitionHandle) -> bool {
        let me = self.identity.node_id();
        let named = &partition.log().config().follower_throttled_replicas;
        throttle::names(named, partition.partition().partition, me)
            && !partition.role().in_sync_replicas.contains(&me)
    }

    /// Whether fetches of the partition copy it for a move.
    pub(crate) fn is_copied(&self, partition: &PartitionHandle) -> bool {
        !partition.role().in_sync_replicas.contains(&self.identity.node_id())
            && self.peers.is_added_here(partition)
    }

    /// Whether a fetch of the partition must wait. A throttle that an operator has set replaces the automatic
    /// throttle of moves. The automatic one does not apply below `min.insync.replicas`, where producers wait
    /// for this replica.
    pub(crate) fn admit(&self, partition: &PartitionHandle) -> Admission {
        if self.is_throttled(partition)
            && let Some(rate) = self.peers.follower_rate()
        {
            let is_exhausted = self.throttle.is_exhausted(rate, Instant::now());
            return if is_exhausted { Admission::Held } else { Admission::Free };
        }
        let role = partition.role();
        match self.is_copied(partition) && role.in_sync_replicas.len() >= role.min_in_sync_replicas {
            true => self.move_throttle.admit(Instant::now()),
            false => Admission::Free,
        }
    }
}

/// The sessions with all leader brokers. Clones share them.
#[derive(Clone, Debug)]
pub struct ReplicaFetchers {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    context: Arc<Context>,
    runtime: Handle,
    sessions: Mutex<Sessions>,
}

#[derive(Debug)]
struct Sessions {
    streams_per_leader: usize,
    /// Ends the tasks of these sessions.
    closing: CancellationToken,
    by_stream: HashMap<(BrokerId, usize), Arc<Session>>,
    /// `None` once stopped.
    tasks: Option<JoinSet<()>>,
}

impl Sessions {
    /// Their fetches fail, and are repeated on new streams.
    fn end_all(&mut self) {
        self.by_stream.clear();
        std::mem::take(&mut self.closing).cancel();
    }
}

impl ReplicaFetchers {
    /// Fetchers without sessions; the first fetch to a leader begins one. Their tasks run on the runtime that
    /// this is called in.
    pub fn new(
        identity: NodeIdentity,
        config: FetcherConfig,
        channels: ChannelPool,
        peers: Arc<dyn Peers>,
    ) -> Self {
        let context = Arc::new(Context {
            batch_memory: BatchMemory::new(config.batch_memory_bytes),
            identity,
            config,
            channels,
            peers,
            throttle: Throttle::new(),
            move_throttle: MoveThrottle::new(),
        });
        let sessions = Sessions {
            streams_per_leader: context.config.streams_per_leader,
            closing: CancellationToken::new(),
            by_stream: HashMap::new(),
            tasks: Some(JoinSet::new()),
        };
        let shared = Shared { context, runtime: Handle::current(), sessions: Mutex::new(sessions) };
        Self { shared: Arc::new(shared) }
    }

    /// Ends all sessions. Pending fetches end as unreachable, and later ones are dropped. Returns when all
    /// tasks have ended.
    pub async fn stop(&self) {
        let tasks = self.shared.sessions().tasks.take();
        self.shared.sessions().closing.cancel();
        if let Some(tasks) = tasks {
            tasks.join_all().await;
        }
        self.shared.sessions().by_stream.clear();
    }

    /// Probes the connections of all streams, and applies changes of their number. Never completes.
    pub(crate) async fn probe_streams(self) {
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            self.shared.apply_stream_count();
            let sessions: Vec<_> = self.shared.sessions().by_stream.values().cloned().collect();
            for session in sessions {
                session.probe();
            }
        }
    }

    /// An alarm for each leader to which no stream can be opened.
    pub fn alarms(&self) -> Vec<Alarm> {
        let sessions: Vec<_> = self.shared.sessions().by_stream.clone().into_iter().collect();
        let failures =
            sessions.iter().filter_map(|((leader, _), session)| Some((leader, session.lasting_failure()?)));
        let alarm = |(leader, reason)| {
            Alarm::new(AlarmCode::FetchFailing, format!("cannot fetch from broker {leader}: {reason}"))
        };
        failures.collect::<BTreeMap<_, _>>().into_iter().map(alarm).collect()
    }

    pub(crate) fn move_throttle(&self) -> &MoveThrottle {
        &self.shared.context.move_throttle
    }

    /// The number of pending fetches.
    pub fn in_flight(&self) -> usize {
        self.shared.sessions().by_stream.values().map(|session| session.in_flight()).sum()
    }
}

impl Shared {
    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock()
    }

    fn apply_stream_count(&self) {
        let count = self.context.peers.streams_per_leader().unwrap_or(self.context.config.streams_per_leader);
        let mut sessions = self.sessions();
        if std::mem::replace(&mut sessions.streams_per_leader, count) != count {
            tracing::info!(count, "num.replica.fetchers has changed; reopening the replication streams");
            sessions.end_all();
        }
    }

    /// The session for this partition's fetches from `leader`, which is started if necessary; `None` after
    /// the stop.
    fn session(&self, leader: BrokerId, key: PartitionKey) -> Option<Arc<Session>> {
        let Sessions { streams_per_leader, closing, by_stream, tasks } = &mut *self.sessions();
        let stream = key.stream(*streams_per_leader);
        let tasks = tasks.as_mut()?;
        let session = by_stream.entry((leader, stream)).or_insert_with(|| {
            let session = Arc::new(Session::new(leader, self.context.batch_memory.clone()));
            let task = SessionTask::new(Arc::clone(&session), Arc::clone(&self.context));
            tasks.spawn_on(essential("a fetcher", task.run(closing.clone())), &self.runtime);
            session
        });
        Some(Arc::clone(session))
    }
}

impl FollowerFetches for ReplicaFetchers {
    fn send(&self, partition: &PartitionHandle, id: FetchId, leader: BrokerId, fetch: FollowerFetch) {
        let key = PartitionKey::of(partition);
        let admission = self.shared.context.admit(partition);
        // A session may end between the two calls. The next one is then a new session.
        while let Some(session) = self.shared.session(leader, key)
            && !session.try_send(key, partition.clone(), id, fetch, admission)
        {}
    }

    fn report_flushed(&self, partition: &PartitionHandle, leader: BrokerId, fetch: FollowerFetch) {
        let key = PartitionKey::of(partition);
        if let Some(session) = self.shared.session(leader, key) {
            session.report_flushed(key, fetch);
        }
    }

    fn cancel(&self, partition: &PartitionHandle, id: FetchId) {
        let key = PartitionKey::of(partition);
        let sessions: Vec<_> = self.shared.sessions().by_stream.values().cloned().collect();
        for session in sessions {
            session.cancel(key, id);
        }
    }

    fn disconnect(&self) {
        self.shared.sessions().end_all();
    }
}

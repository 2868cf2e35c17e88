//! The options of a controller.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use klamm_control::{ConfigSchema, ControlConfig, ControlConfigError};
use klamm_log::LogDir;
use klamm_rpc::{ChannelPool, KnownQuorum, NodeAddress};
use klamm_types::BrokerId;
use tokio::runtime::Handle;

use crate::metrics::ElectionObserver;

/// An initial voter: one element of `controller.quorum.voters`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Voter {
    /// Its `node.id`.
    pub id: BrokerId,
    /// The address of its controller listener.
    pub address: NodeAddress,
}

/// Addresses of controllers whose ids are unknown.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BootstrapServers {
    pub addresses: Vec<NodeAddress>,
    /// Whether the controllers at these addresses create a quorum if there is none. Otherwise this one only
    /// joins.
    pub may_found: bool,
}

impl BootstrapServers {
    /// The addresses with which this controller would create a quorum, as `host:port`.
    pub(crate) fn founders(&self) -> BTreeSet<String> {
        self.addresses.iter().filter(|_| self.may_found).map(ToString::to_string).collect()
    }
}

/// A node id as Raft represents it. Options with negative ids are rejected earlier.
pub(crate) fn raft_id(node_id: i32) -> u64 {
    u64::from(node_id.unsigned_abs())
}

/// Raft's timeouts. A follower that hears nothing from the leader for the maximum timeout waits a random time
/// between minimum and maximum before it stands for election. So an election starts `min + max` to `2 max`
/// after the last message; a dead leader that is detected by its closed connection is replaced at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RaftTiming {
    /// How often an idle leader sends heartbeats, in milliseconds.
    pub heartbeat_interval_ms: u32,
    /// The minimum election timeout, in milliseconds; at least three heartbeats.
    pub election_timeout_min_ms: u32,
    /// The maximum election timeout, in milliseconds; above the minimum.
    pub election_timeout_max_ms: u32,
}

impl Default for RaftTiming {
    /// The timing for an election timeout of 1 s, Kafka's default.
    fn default() -> Self {
        Self::of_election_timeout(1_000)
    }
}

impl RaftTiming {
    /// The lowest effective value of `controller.quorum.election.timeout.ms`, in milliseconds.
    pub const ELECTION_TIMEOUT_LEAST_MS: u32 = 100;

    /// The timing for `controller.quorum.election.timeout.ms`: heartbeats every tenth of it, elections after
    /// two to four fifths. Lower values than [`Self::ELECTION_TIMEOUT_LEAST_MS`] are raised to it; the code
    /// that reads the setting must report that.
    pub const fn of_election_timeout(millis: u32) -> Self {
        let least = Self::ELECTION_TIMEOUT_LEAST_MS;
        let millis = if millis < least { least } else { millis };
        Self {
            heartbeat_interval_ms: millis / 10,
            election_timeout_min_ms: millis / 5 * 2,
            election_timeout_max_ms: millis / 5 * 4,
        }
    }

    pub(crate) fn election_timeout_max(self) -> Duration {
        Duration::from_millis(u64::from(self.election_timeout_max_ms))
    }
}

/// The options of a controller. [`new`](Self::new) sets the defaults.
#[derive(Clone)]
pub struct ControllerOptions {
    /// `cluster.id`: calls from another cluster are rejected.
    pub cluster_id: String,
    pub node_id: BrokerId,
    /// The voters that create the quorum; the same on every node, in any order. A node that is not listed
    /// waits until it is added.
    pub voters: Vec<Voter>,
    /// Where to ask for the voters if [`voters`](Self::voters) is empty. Default: nowhere.
    pub bootstrap_servers: BootstrapServers,
    /// With `controller.quorum.auto.join.enable`: the address at which the other controllers reach this one.
    /// It then asks to be added if it is not a voter. Default none.
    pub auto_join: Option<NodeAddress>,
    /// `metadata.log.dir`. The controller must open its log before other logs of the directory are opened.
    pub log_dir: Arc<LogDir>,
    /// The quorum that this node belongs to, shared with the other parts of the node. Default: none yet.
    pub quorum: KnownQuorum,
    /// Whether this node may be new: false if it has something that only a member of a quorum can have, such
    /// as partitions. Then it does not create a quorum, even if no voter has metadata. Default true.
    pub may_be_new: bool,
    /// Settings of `klamm-control`.
    pub control: ControlConfig,
    /// The settings of topics, brokers and groups.
    pub schema: Arc<dyn ConfigSchema + Send + Sync>,
    /// Connections to other nodes, shared within the process.
    pub channels: ChannelPool,
    /// The runtime for Raft and for the watch on its leader, which decisions must not delay. Default: the runtime
    /// that starts the controller and makes the decisions.
    pub liveness: Option<Handle>,
    /// `inter.broker.listener.name`: the listener on which brokers are probed. If it is unset, or a broker
    /// has no such listener, all addresses of the broker are probed; some of them may lead elsewhere from
    /// here.
    pub inter_broker_listener: Option<String>,
    pub timing: RaftTiming,
    /// `metadata.log.segment.bytes`. Default 64 MiB.
    pub segment_bytes: u32,
    /// The number of entries between snapshots; the log keeps half as many before the newest one. Default
    /// 10,000, from 1.
    pub snapshot_entries: u64,
    /// `auto.leader.rebalance.enable`. Default true.
    pub leader_rebalance_enabled: bool,
    /// How often leaderships are moved to preferred replicas, a few at a time. (Kafka's
    /// `leader.imbalance.check.interval.seconds` moves all at once.) Default 1 s.
    pub leader_rebalance_interval: Duration,
    /// `unclean.leader.election.interval.ms`: how often leaders are elected for partitions without one.
    /// Default 5 s.
    pub leaderless_election_interval: Duration,
    /// Default none.
    pub election_observer: Option<Arc<dyn ElectionObserver>>,
}

impl fmt::Debug for ControllerOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ControllerOptions")
            .field("cluster_id", &self.cluster_id)
            .field("node_id", &self.node_id)
            .field("voters", &self.voters)
            .field("log_dir", &self.log_dir.path())
            .field("timing", &self.timing)
            .finish_non_exhaustive()
    }
}

/// Why options are invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OptionsError {
    #[error("{id} is not a valid node id")]
    NodeId { id: BrokerId },
    #[error("the cluster id is empty")]
    ClusterId,
    #[error("there are no voters")]
    NoVoters,
    #[error("voter {id} is named twice")]
    VoterTwice { id: BrokerId },
    /// Timeouts that leave no room for heartbeats or for randomness.
    #[error(
        "invalid {timing:?}: the minimum election timeout must be at least three heartbeats, and below the maximum"
    )]
    Timing { timing: RaftTiming },
    /// A number that must be at least 1 is 0.
    #[error("{option} is 0")]
    Zero { option: &'static str },
    /// A setting of `klamm-control` is invalid.
    #[error(transparent)]
    Control(#[from] ControlConfigError),
}

impl ControllerOptions {
    /// Options with defaults where possible.
    pub fn new(
        cluster_id: impl Into<String>,
        node_id: BrokerId,
        voters: Vec<Voter>,
        log_dir: Arc<LogDir>,
        schema: Arc<dyn ConfigSchema + Send + Sync>,
    ) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            node_id,
            voters,
            bootstrap_servers: BootstrapServers::default(),
            auto_join: None,
            log_dir,
            quorum: KnownQuorum::default(),
            may_be_new: true,
            control: ControlConfig::default(),
            schema,
            channels: ChannelPool::default(),
            liveness: None,
            inter_broker_listener: None,
            timing: RaftTiming::default(),
            segment_bytes: 64 << 20,
            snapshot_entries: 10_000,
            leader_rebalance_enabled: true,
            leader_rebalance_interval: Duration::from_secs(1),
            leaderless_election_interval: Duration::from_secs(5),
            election_observer: None,
        }
    }

    pub(crate) fn liveness_runtime(&self) -> Handle {
        self.liveness.clone().unwrap_or_else(Handle::current)
    }

    /// How long a leader of the quorum may be unresponsive before it is replaced; `None` if only Raft's
    /// election timeout applies. It is at least six heartbeats, so it grows with the election timeout.
    pub(crate) fn leader_silence(&self) -> Option<Duration> {
        let least = self.timing.heartbeat_interval_ms.saturating_mul(6);
        self.control.silence_timeout_ms.map(|millis| Duration::from_millis(u64::from(millis.max(least))))
    }

    /// Checks every bound.
    pub fn validate(&self) -> Result<(), OptionsError> {
        let ids = self.voters.iter().map(|voter| voter.id).chain([self.node_id]);
        if let Some(id) = ids.into_iter().find(|id| id.0 < 0) {
            return Err(OptionsError::NodeId { id });
        }
        if self.cluster_id.is_empty() {
            return Err(OptionsError::ClusterId);
        }
        if self.voters.is_empty() && self.bootstrap_servers.addresses.is_empty() {
            return Err(OptionsError::NoVoters);
        }
        let mut addresses = BTreeMap::new();
        for Voter { id, address } in &self.voters {
            if addresses.insert(*id, address).is_some() {
                return Err(OptionsError::VoterTwice { id: *id });
            }
        }
        let timing = self.timing;
        let room = timing.heartbeat_interval_ms.saturating_mul(3) <= timing.election_timeout_min_ms;
        if timing.heartbeat_interval_ms == 0
            || !room
            || timing.election_timeout_min_ms >= timing.election_timeout_max_ms
        {
            return Err(OptionsError::Timing { timing });
        }
        let zeros = [
            ("snapshot_entries", self.snapshot_entries == 0),
            ("segment_bytes", self.segment_bytes == 0),
            ("leader_rebalance_interval", self.leader_rebalance_interval.is_zero()),
            ("leaderless_election_interval", self.leaderless_election_interval.is_zero()),
        ];
        if let Some((option, _)) = zeros.into_iter().find(|(_, zero)| *zero) {
            return Err(OptionsError::Zero { option });
        }
        Ok(self.control.validate()?)
    }
}

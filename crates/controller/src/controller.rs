//! A controller: starts and stops its tasks and services.

mod last_brokers;
mod supervision;
mod tasks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::MetadataImage;
use klamm_rpc::{Deadline, LogLimiter, NodeIdentity};
use klamm_types::BrokerEpoch;
use openraft::{Config, SnapshotPolicy};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::active::{ActiveController, ActiveSettings, ControllerHandle};
use crate::addresses;
use crate::auto_join::AutoJoin;
use crate::clock::Clock;
use crate::controller::last_brokers::{LastBrokers, have_all_stopped};
use crate::controller::tasks::ControllerTasks;
use crate::detection::{LeaderWatch, Paths, ROUND_TRIP_MAX, is_refused_twice};
use crate::discovery::discover_voters;
use crate::error::StartError;
use crate::metrics::{ControllerMetrics, ElectionCounter};
use crate::older_nodes::OlderNodes;
use crate::options::{ControllerOptions, RaftTiming, raft_id};
use crate::raft::transport::{CallTimeouts, RaftTransport};
use crate::raft::{
    ControllerNode, DeadLeader, ElectionPause, LogReader, LogStore, LostRecord, MetadataStateMachine, Raft,
    SnapshotStore, WatchReceiver as _, wait_until,
};
use crate::service::{self, ServiceDependencies};
use crate::status::{ControllerStatus, QuorumRole};
use crate::voter_recovery::damaged_store::open_or_set_aside;
use crate::voter_recovery::{
    self, VoterRecovery, VoterRecoveryOutcome, VoterRecoveryState, VoterRecoveryWatch,
};

pub use supervision::ControllerSupervision;

/// How long the next founder waits for the previous one to create the quorum.
const FOUNDING_STAGGER: Duration = Duration::from_millis(200);
/// Minimum time between two log lines about a voter of another cluster.
const FOREIGN_INTERVAL: Duration = Duration::from_secs(30);
/// How long a leader that shuts down waits for a successor.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// How often it checks meanwhile that the successor still runs.
const SUCCESSOR_INTERVAL: Duration = Duration::from_millis(50);
/// How long a leader that shuts down waits until the last broker has learned that it may exit.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long Raft may take to say why it has stopped.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);

/// A running controller. Dropping it ends its tasks at once, like a crash; [`shutdown`](Self::shutdown) stops
/// it in order.
#[derive(Debug)]
pub struct Controller {
    raft: Raft,
    handle: ControllerHandle,
    routes: Routes,
    status: watch::Receiver<ControllerStatus>,
    metrics: ControllerMetrics,
    shutdown: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
    supervision: ControllerSupervision,
}

impl Controller {
    /// Opens the metadata log, recovers the committed state, and joins the quorum, or creates it if there is
    /// none.
    ///
    /// Returns before a leader is elected; see [`status`](Self::status). The caller must serve
    /// [`routes`](Self::routes) soon, since the other voters need them. Must be called within a tokio
    /// runtime.
    pub async fn start(mut options: ControllerOptions) -> Result<Self, StartError> {
        options.validate()?;
        let identity = identity(&options);
        let dead_leader = Arc::new(DeadLeader::default());
        let transport = transport(&options, &identity, &dead_leader);
        let (mut store, snapshots) = open_or_set_aside(&mut options, &transport).await?;
        addresses::check(&options, &mut store, &snapshots).await?;
        let reader = store.reader();
        let (sender, recovery_state) = voter_recovery::of(&store);
        let own = OwnState { reader: reader.clone(), lost: store.lost_record()?, recovery_state: sender };
        let log = store.io_progress();
        let (machine, committed, metrics) = state_machine(&options, &snapshots);
        let raft = start_raft(&options, recovery_state.get(), transport.clone(), (store, machine)).await?;
        let (status_sender, status) = watch::channel(ControllerStatus::NEW);
        let shutdown = CancellationToken::new();
        let (handle, mailboxes) = ControllerHandle::new();
        let lease = options.timing.election_timeout_max();
        let supervision = ControllerSupervision { raft: raft.clone(), steps: Arc::default(), log, lease };
        let active = ActiveController {
            raft: raft.clone(),
            settings: active_settings(&options),
            clock: Clock::start(),
            handle: handle.clone(),
            committed: committed.clone(),
            status: status_sender.clone(),
            leading: None,
            older_nodes: OlderNodes::new(&raft, &transport, &committed, &status_sender),
            steps: Arc::clone(&supervision.steps),
        };
        let listener = options.inter_broker_listener.clone();
        let paths = active.settings.paths.clone().follow_brokers(committed.clone(), listener);
        let reporting = report(raft.clone(), committed.clone(), status_sender.clone());
        let watch_task = leader_watch(&options, &raft, &transport, &recovery_state);
        let responses = Arc::clone(&watch_task.responses);
        let response_times = Arc::clone(&watch_task.response_times);
        let recovery = voter_recovery(&options, &raft, &transport, own, status_sender.clone());
        let auto_join = AutoJoin::new(&options, &raft, &transport, &status).run(recovery_state.clone());
        let parts = ControllerTasks { status: status_sender.clone() };
        let tasks = vec![
            parts.spawn("the active controller", active.run(mailboxes, shutdown.clone())),
            parts.spawn_on(&options.liveness_runtime(), "the watch on the leader", watch_task.run()),
            parts.spawn("the recovery of the voter", recover_voter(recovery, status_sender.clone())),
            parts.spawn("the quorum's id", settle(identity.clone(), committed.clone(), parts.status.clone())),
            parts.spawn_on(&options.liveness_runtime(), "the status", reporting),
            parts.spawn("the start", become_ready(raft.clone(), status_sender, metrics.elections.clone())),
            parts.spawn("the auto-join", auto_join),
            parts.spawn("the probes of paths", paths),
        ];
        let routes = service::routes(ServiceDependencies {
            raft: raft.clone(),
            identity,
            transport,
            bootstrap_servers: options.bootstrap_servers.clone(),
            handle: handle.clone(),
            control: options.control.clone(),
            committed,
            reader,
            snapshots,
            status: status.clone(),
            shutdown: shutdown.clone(),
            dead_leader,
            contact: Arc::default(),
            responses,
            response_times,
            recovery_state,
            lease: lease * 2,
            leader_silence: options.leader_silence(),
        });
        Ok(Self { raft, handle, routes, status, metrics, shutdown, tasks, supervision })
    }

    /// The gRPC services of this controller, for the controller listener.
    pub fn routes(&self) -> Routes {
        self.routes.clone()
    }

    /// The current status, and its changes.
    pub fn status(&self) -> watch::Receiver<ControllerStatus> {
        self.status.clone()
    }

    pub fn supervision(&self) -> ControllerSupervision {
        self.supervision.clone()
    }

    /// The metrics of this controller, and of the cluster.
    pub fn metrics(&self) -> ControllerMetrics {
        self.metrics.clone()
    }

    /// Stays in the quorum while brokers shut down, so that a whole cluster can stop at once. To be called before
    /// [`shutdown`](Self::shutdown); `released` is the epoch of this node's broker, which has ended.
    pub async fn outlast_stopping_brokers(&self, released: Option<BrokerEpoch>, deadline: Deadline) {
        let voters =
            self.raft.server_metrics().borrow_watched().membership_config.membership().voter_ids().count();
        let may_be_early = released.is_none() || voters < 3;
        let committed = self.metrics.committed.clone();
        LastBrokers { committed, status: self.status(), released, may_be_early }.wait(deadline).await;
        // The last broker closes its session stream once it has learned that it may exit.
        if have_all_stopped(&self.metrics.committed.borrow()) {
            let patience = Deadline::after(RELEASE_TIMEOUT).min(deadline);
            let _ = tokio::time::timeout_at(patience.instant(), self.handle.sessions_closed()).await;
        }
    }

    /// Transfers the leadership to another voter if this node leads, then stops. On return, everything
    /// committed here is on disk. After `deadline` it no longer waits for others.
    pub async fn shutdown(mut self, deadline: Deadline) {
        self.hand_over(deadline).await;
        self.shutdown.cancel();
        // This task ends by itself, after responding to all waiting requests.
        let active = self.tasks.remove(0);
        let _ = tokio::time::timeout_at(deadline.instant(), active).await;
        let _ = self.raft.shutdown().await;
    }

    async fn hand_over(&self, deadline: Deadline) {
        // Otherwise this node would stand for election against a successor that is slow to take over.
        self.raft.runtime_config().elect(false);
        if have_all_stopped(&self.metrics.committed.borrow()) {
            return;
        }
        let Some(address) = self.supervision.resign().await else { return };
        let mut metrics = self.raft.server_metrics();
        let handed_over = wait_until(&mut metrics, |metrics| !metrics.state.is_leader());
        let patience = Deadline::after(TRANSFER_TIMEOUT).min(deadline);
        // The successor may be stopping as well.
        let exited = async {
            tokio::time::sleep(SUCCESSOR_INTERVAL).await;
            while !is_refused_twice(&address, ROUND_TRIP_MAX).await {
                tokio::time::sleep(SUCCESSOR_INTERVAL).await;
            }
        };
        tokio::select! {
            _ = tokio::time::timeout_at(patience.instant(), handed_over) => {}
            () = exited => {}
        }
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        self.shutdown.cancel();
        self.tasks.iter().for_each(JoinHandle::abort);
        // Raft ends when its core notices this, or with the runtime.
        let raft = self.raft.clone();
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { raft.shutdown().await });
        }
    }
}

async fn start_raft(
    options: &ControllerOptions,
    recovery_state: VoterRecoveryState,
    transport: RaftTransport,
    (mut store, machine): (LogStore, MetadataStateMachine),
) -> Result<Raft, StartError> {
    store.election_pause = Arc::clone(&transport.election_pause);
    let (this, config) = (raft_id(options.node_id.0), Arc::new(raft_config(options, recovery_state)?));
    // Raft's tasks run on the runtime that creates it.
    let started = options.liveness_runtime().spawn(Raft::new(this, config, transport, store, machine)).await;
    let raft = started.map_err(|error| StartError::Raft { reason: error.to_string() })?;
    raft.map_err(|error| StartError::Raft { reason: error.to_string() })
}

/// The state machine, its recovered image, and its metrics.
fn state_machine(
    options: &ControllerOptions,
    snapshots: &Arc<SnapshotStore>,
) -> (MetadataStateMachine, watch::Receiver<MetadataImage>, ControllerMetrics) {
    let (sender, committed) = watch::channel(MetadataImage::empty());
    let elections = Arc::new(ElectionCounter::new(options.election_observer.clone()));
    let machine = MetadataStateMachine::new(Arc::clone(snapshots), sender, Arc::clone(&elections));
    (machine, committed.clone(), ControllerMetrics { committed, elections })
}

fn leader_watch(
    options: &ControllerOptions,
    raft: &Raft,
    transport: &RaftTransport,
    recovery_state: &VoterRecoveryWatch,
) -> LeaderWatch {
    LeaderWatch {
        raft: raft.clone(),
        transport: transport.clone(),
        dead_leader: Arc::clone(&transport.dead_leader),
        responses: Arc::default(),
        response_times: Arc::default(),
        silence: options.leader_silence(),
        paths: Paths::default(),
        this: raft_id(options.node_id.0),
        recovery_state: recovery_state.clone(),
    }
}

fn identity(options: &ControllerOptions) -> NodeIdentity {
    NodeIdentity::new(&options.cluster_id, options.node_id).of_quorum(options.quorum.clone())
}

/// The state on this controller's own disk, and the channel on which the recovery publishes its result.
struct OwnState {
    reader: LogReader,
    lost: LostRecord,
    recovery_state: watch::Sender<VoterRecoveryState>,
}

fn voter_recovery(
    options: &ControllerOptions,
    raft: &Raft,
    transport: &RaftTransport,
    OwnState { reader, lost, recovery_state }: OwnState,
    status: watch::Sender<ControllerStatus>,
) -> VoterRecovery {
    VoterRecovery {
        raft: raft.clone(),
        transport: transport.clone(),
        reader,
        lost,
        founders: founders(options),
        bootstrap_servers: options.bootstrap_servers.clone(),
        this: raft_id(options.node_id.0),
        may_be_new: options.may_be_new,
        recovery_state,
        status,
    }
}

fn founders(options: &ControllerOptions) -> BTreeMap<u64, ControllerNode> {
    let founders = options.voters.iter().map(|voter| {
        let node = ControllerNode {
            host: voter.address.host.clone(),
            port: voter.address.port,
            // Founders are identified by the configuration, which is the same on every node.
            directory_id: [0; 16],
        };
        (raft_id(voter.id.0), node)
    });
    founders.collect()
}

fn transport(
    options: &ControllerOptions,
    identity: &NodeIdentity,
    dead_leader: &Arc<DeadLeader>,
) -> RaftTransport {
    let timeouts = call_timeouts(options.timing);
    RaftTransport {
        identity: identity.clone(),
        channels: options.channels.clone().running_on(&options.liveness_runtime(), &Handle::current()),
        timeouts,
        dead_leader: Arc::clone(dead_leader),
        election_pause: Arc::new(ElectionPause::new(timeouts.append)),
        foreign: Arc::new(LogLimiter::new(FOREIGN_INTERVAL)),
    }
}

fn call_timeouts(timing: RaftTiming) -> CallTimeouts {
    let election = timing.election_timeout_max();
    CallTimeouts { short: election * 2, append: election * 4, vote: election * 16 }
}

fn active_settings(options: &ControllerOptions) -> ActiveSettings {
    ActiveSettings {
        node_id: options.node_id,
        paths: Paths::default(),
        control: options.control.clone(),
        schema: Arc::clone(&options.schema),
        inter_broker_listener: options.inter_broker_listener.clone(),
        leader_rebalance_enabled: options.leader_rebalance_enabled,
        leader_rebalance_interval: options.leader_rebalance_interval,
        leaderless_election_interval: options.leaderless_election_interval,
        lease: options.timing.election_timeout_max() * 2,
    }
}

fn raft_config(
    options: &ControllerOptions,
    recovery_state: VoterRecoveryState,
) -> Result<Config, StartError> {
    let RaftTiming { heartbeat_interval_ms, election_timeout_min_ms, election_timeout_max_ms } =
        options.timing;
    let config = Config {
        cluster_name: options.cluster_id.clone(),
        heartbeat_interval: u64::from(heartbeat_interval_ms),
        election_timeout_min: u64::from(election_timeout_min_ms),
        election_timeout_max: u64::from(election_timeout_max_ms),
        enable_elect: recovery_state.may_become_candidate(),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        // A follower may return with less than it had acknowledged. Then everything missing is sent again.
        // Relying on its old position would count records that no replica has.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_entries),
        max_in_snapshot_log_to_keep: options.snapshot_entries / 2,
        replication_lag_threshold: options.snapshot_entries.saturating_mul(2).max(1_000),
        max_payload_entries: 256,
        ..Config::default()
    };
    config.validate().map_err(|error| StartError::Raft { reason: error.to_string() })
}

/// Finds out whether this node has lost state that it had acknowledged, and creates the quorum if there is
/// none.
async fn recover_voter(mut recovery: VoterRecovery, status: watch::Sender<ControllerStatus>) {
    if recovery.founders.is_empty() {
        let VoterRecovery { raft, transport, bootstrap_servers, .. } = &recovery;
        let on_awaited = |awaited| recovery.wait_for(awaited);
        recovery.founders = discover_voters(raft, transport, bootstrap_servers, on_awaited).await;
    }
    let (raft, founders, this) = (recovery.raft.clone(), recovery.founders.clone(), recovery.this);
    match recovery.run().await {
        Ok(VoterRecoveryOutcome::Founder) => found(raft, founders, this).await,
        Ok(VoterRecoveryOutcome::Member) => {}
        Err(error) => status.send_modify(|status| {
            status.failure.get_or_insert_with(|| error.to_string());
        }),
    }
}

/// Creates the quorum, with the same voters on every founder. A node that already knows of a quorum does
/// nothing.
async fn found(raft: Raft, founders: BTreeMap<u64, ControllerNode>, this: u64) {
    let rank = founders.keys().filter(|founder| **founder < this).count();
    // Usually the first founder has created the quorum by then and stands for election without a competitor.
    tokio::time::sleep(FOUNDING_STAGGER * u32::try_from(rank).unwrap_or(u32::MAX)).await;
    if !matches!(raft.is_initialized().await, Ok(false)) {
        return;
    }
    match raft.initialize(founders).await {
        Ok(()) => repeat_first_election(&raft).await,
        Err(error) => tracing::info!(%error, "another node has already created the metadata quorum"),
    }
}

/// Stands for election again until the new quorum has a leader, or the election timeout is as quick. Founders
/// refuse votes while they still ask each other for their state, and Raft requests each vote only once.
async fn repeat_first_election(raft: &Raft) {
    let timeout = Duration::from_millis(raft.config().election_timeout_min);
    let mut metrics = raft.server_metrics();
    let mut pause = FOUNDING_STAGGER;
    while pause < timeout {
        let elected = wait_until(&mut metrics, |metrics| metrics.current_leader.is_some());
        // The pre-vote protects a leader that this node does not know yet.
        if tokio::time::timeout(pause, elected).await.is_ok() || raft.trigger().elect(true).await.is_err() {
            return;
        }
        pause *= 2;
    }
}

/// Binds the node to the quorum of the committed metadata, as soon as that has an id.
///
/// If the recovered metadata has one, the node is bound before this returns. Other voters keep the first
/// response of this one, so it must not name a quorum that this controller's log has replaced.
fn settle(
    identity: NodeIdentity,
    mut committed: watch::Receiver<MetadataImage>,
    status: watch::Sender<ControllerStatus>,
) -> impl Future<Output = ()> {
    let mut is_settled = try_settle(&identity, &committed.borrow_and_update().clone(), &status);
    async move {
        // An error means that the state machine is gone, which is detected elsewhere.
        while !is_settled && committed.changed().await.is_ok() {
            let image = committed.borrow_and_update().clone();
            is_settled = try_settle(&identity, &image, &status);
        }
    }
}

/// Returns whether `image` has a quorum id. A node that belongs to another quorum must stop.
fn try_settle(
    identity: &NodeIdentity,
    image: &MetadataImage,
    status: &watch::Sender<ControllerStatus>,
) -> bool {
    let Some(quorum) = image.quorum_id else { return false };
    if let Err(foreign) = identity.quorum().bind_from_raft_log(quorum, image.history.replaced_quorums()) {
        status.send_modify(|status| {
            status.failure.get_or_insert_with(|| foreign.to_string());
        });
    }
    true
}

/// Keeps the status up to date until Raft stops.
async fn report(
    raft: Raft,
    mut committed: watch::Receiver<MetadataImage>,
    status: watch::Sender<ControllerStatus>,
) {
    let mut metrics = raft.metrics();
    loop {
        let failure = {
            let server = raft.server_metrics();
            let server = server.borrow_watched();
            let failure = metrics.borrow_and_update().running_state.as_ref().err().map(ToString::to_string);
            let next = ControllerStatus {
                role: role(&server),
                leader: crate::active::leader_location(&server),
                term: server.vote.leader_id.term,
                committed_end_offset: committed.borrow_and_update().provenance.last_offset.next(),
                failure: failure.clone(),
                ..ControllerStatus::NEW
            };
            status.send_if_modified(|known| {
                let failure = next.failure.clone().or_else(|| known.failure.clone());
                let next = ControllerStatus {
                    // The task that decides may be stuck.
                    is_active: known.is_active && next.role == QuorumRole::Leader,
                    is_ready: known.is_ready,
                    knows_quorum: known.knows_quorum,
                    awaited: known.awaited.clone(),
                    failure,
                    ..next
                };
                let differs = *known != next;
                *known = next;
                differs
            });
            failure
        };
        if failure.is_some() {
            return;
        }
        let goes_on = tokio::select! {
            changed = metrics.changed() => changed.is_ok(),
            changed = committed.changed() => changed.is_ok(),
        };
        if !goes_on {
            // The state machine may end before Raft has published why it stops.
            let stopped = wait_until(&mut metrics, |metrics| metrics.running_state.is_err());
            let _ = tokio::time::timeout(REASON_TIMEOUT, stopped).await;
            let reason = metrics.borrow_watched().running_state.as_ref().err().map(ToString::to_string);
            status.send_modify(|status| {
                status.failure.get_or_insert_with(|| reason.unwrap_or_else(|| "raft has stopped".to_owned()));
            });
            return;
        }
    }
}

fn role(server: &crate::raft::ServerMetrics) -> QuorumRole {
    match server.state {
        openraft::ServerState::Leader => QuorumRole::Leader,
        openraft::ServerState::Follower => QuorumRole::Follower,
        openraft::ServerState::Candidate => QuorumRole::Candidate,
        openraft::ServerState::Learner | openraft::ServerState::Shutdown => QuorumRole::Observer,
    }
}

/// Marks the controller as ready once it has applied everything that was committed when it started.
async fn become_ready(raft: Raft, status: watch::Sender<ControllerStatus>, elections: Arc<ElectionCounter>) {
    if raft.wait_for_recovery(None).await.is_ok() {
        elections.begin();
        status.send_modify(|status| status.is_ready = true);
    }
}

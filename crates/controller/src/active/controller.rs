//! The task of the active controller: follows the leadership, handles requests, runs timers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_control::Evidence;
use klamm_metadata::MetadataImage;
use klamm_rpc::{ControllerLocation, NodeAddress};
use klamm_types::{BrokerEpoch, BrokerId, Timestamp};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::appender::Appender;
use super::handle::{Command, ControllerHandle, Mailboxes};
use super::leadership::{Leadership, ProbeOrder, StaleImage};
use super::quorum::{QuorumView, VoterChange, broker_view, view};
use super::sessions::SessionEvent;
use super::settings::ActiveSettings;
use crate::ControllerError;
use crate::clock::{Clock, wall_clock};
use crate::detection::{Probe, ROUND_TRIP_MAX, is_acknowledged_within, probe_any, probe_dying};
use crate::older_nodes::OlderNodes;
use crate::raft::{LogId, Raft, ServerMetrics, WatchReceiver as _};
use crate::status::ControllerStatus;

/// How often expired sessions are checked; `klamm-control` requires at least every 200 ms.
const TICK: Duration = Duration::from_millis(50);
/// How often a controller that does not lead shows that it could.
const STANDBY_TICK: Duration = Duration::from_millis(150);
/// Pause before a broker is probed again if its last probes were not refused.
const PROBE_AGAIN: Duration = Duration::from_millis(250);
/// Limit for a change of voters, which blocks all other requests.
const VOTER_CHANGE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct ActiveController {
    pub(crate) raft: Raft,
    pub(crate) settings: ActiveSettings,
    pub(crate) clock: Clock,
    pub(crate) handle: ControllerHandle,
    pub(crate) committed: watch::Receiver<MetadataImage>,
    pub(crate) status: watch::Sender<ControllerStatus>,
    pub(crate) leading: Option<Leadership>,
    pub(crate) older_nodes: OlderNodes,
    /// Counts the events that this task has handled, for the node's watchdog.
    pub(crate) steps: Arc<AtomicU64>,
}

impl ActiveController {
    /// Runs until `shutdown` is cancelled or Raft stops.
    pub(crate) async fn run(mut self, mut mailboxes: Mailboxes, shutdown: CancellationToken) {
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(self.older_nodes.clone().check_at_start()));
        let mut leadership = self.raft.server_metrics();
        let mut committed = self.committed.clone();
        let mut ticked_at = Instant::now();
        loop {
            self.steps.fetch_add(1, Ordering::Relaxed);
            let leads = self.leading.is_some() || led_term(&leadership.borrow_watched()).is_some();
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                changed = committed.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let image = committed.borrow_and_update().clone();
                    self.on_committed(&image).await;
                }
                changed = leadership.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    self.follow_leadership().await;
                }
                () = sleep_until(ticked_at + if leads { TICK } else { STANDBY_TICK }) => {
                    match leads {
                        true => self.on_tick().await,
                        // This waits for Raft's core.
                        false => _ = last_log_id(&self.raft).await,
                    }
                    ticked_at = Instant::now();
                }
                Some(command) = mailboxes.lifecycle.recv() => self.on_command(command).await,
                Some(command) = mailboxes.changes.recv() => self.on_command(command).await,
            }
        }
        self.step_down();
        close(&mut mailboxes);
    }

    fn now(&self) -> Timestamp {
        self.clock.now()
    }

    async fn on_committed(&mut self, image: &MetadataImage) {
        match &mut self.leading {
            Some(leading) => leading.release(image),
            None => self.follow_leadership().await,
        }
    }

    /// Becomes active or steps down, following Raft's leadership.
    async fn follow_leadership(&mut self) {
        let led_term = led_term(&self.raft.server_metrics().borrow_watched());
        if self.leading.as_ref().is_some_and(|leading| Some(leading.term) != led_term) {
            self.step_down();
        }
        if let (None, Some(term)) = (&self.leading, led_term) {
            self.try_take_over(term).await;
        }
    }

    /// Becomes active once all entries up to the first one of its own term, and all later ones, are applied.
    async fn try_take_over(&mut self, term: u64) {
        let committed = self.committed.borrow().clone();
        let provenance = committed.provenance;
        let has_applied_own = u64::try_from(provenance.last_epoch) == Ok(term) && self.is_acknowledged();
        if !has_applied_own {
            return;
        }
        let Some(last) = last_log_id(&self.raft).await else { return };
        let has_applied_all =
            last.leader_id.term == term && u64::try_from(provenance.last_offset.0) == Ok(last.index);
        if !has_applied_all {
            return;
        }
        let session_timeout = Duration::from_millis(self.settings.control.session_timeout_ms.into());
        if !self.older_nodes.allows_takeover(term, &committed, session_timeout) {
            return;
        }
        let appender = Appender::new(self.raft.clone(), Arc::clone(&self.steps), term, committed);
        let mut leading = Leadership::new(term, appender, &self.settings, self.clock);
        if leading.bootstrap(&self.settings.control).await.is_err() {
            return;
        }
        tracing::info!(term, end = %leading.appender.next_offset(), "became the active controller");
        let unfenced = leading.unfenced();
        self.handle.share_heartbeats(&leading.heartbeats);
        self.leading = Some(leading);
        self.status.send_modify(|status| status.is_active = true);
        self.finish_voter_change().await;
        for (broker, epoch) in unfenced {
            self.on_evidence(broker, epoch, Evidence::StreamEnded).await;
        }
    }

    /// Whether a quorum has acknowledged this leader within the lease.
    fn is_acknowledged(&self) -> bool {
        is_acknowledged_within(&self.raft, self.settings.lease)
    }

    fn step_down(&mut self) {
        if let Some(mut leading) = self.leading.take() {
            tracing::info!(term = leading.term, "no longer the active controller");
            leading.deferred.fail(&ControllerError::Interrupted);
            self.status.send_modify(|status| status.is_active = false);
        }
    }

    /// Restarts from the committed image if the log differs from `latest`.
    fn keep_step<T>(&mut self, outcome: Result<T, StaleImage>) -> Option<T> {
        if outcome.is_err() {
            self.step_down();
        }
        outcome.ok()
    }

    async fn on_tick(&mut self) {
        if self.leading.is_some() && !self.is_acknowledged() {
            tracing::warn!("resigning as active controller: no quorum of voters responds");
            self.step_down();
        }
        if self.leading.is_none() {
            self.follow_leadership().await;
        }
        let now = self.now();
        let Some(leading) = &mut self.leading else { return };
        leading.caught_up.observe(&self.raft.metrics().borrow_watched(), wall_clock());
        let outcome = leading.tick(&self.settings, now).await;
        self.keep_step(outcome);
        self.plan().await;
    }

    async fn plan(&mut self) {
        let now = self.now();
        let Some(leading) = self.leading.as_mut().filter(|leading| leading.is_plan_due(now)) else {
            return;
        };
        let quorum = view(&self.raft.metrics().borrow_watched(), &leading.caught_up, wall_clock());
        let outcome = leading.plan(&self.settings.control, &quorum, now).await;
        if let Some(Some(voter)) = self.keep_step(outcome) {
            // A failure is logged, and the next step asks again.
            let _ = self.change_voters(VoterChange::RemoveVoter(voter.0.unsigned_abs().into())).await;
        }
    }

    async fn on_command(&mut self, command: Command) {
        match command {
            Command::Decide(request) => {
                let now = self.now();
                let Some(leading) = &mut self.leading else {
                    return request.reject(self.not_active());
                };
                let outcome = leading.decide(request, &self.settings, now).await;
                if let Some(leading) = &mut self.leading {
                    leading.release(&self.committed.borrow());
                }
                self.keep_step(outcome);
            }
            Command::Session(event) => self.on_session(event).await,
            Command::Evidence(broker, epoch, evidence) => self.on_evidence(broker, epoch, evidence).await,
            Command::ChangeVoters(change, reply) => {
                let outcome = self.change_voters(change).await;
                let _ = reply.send(outcome);
            }
            Command::Describe(reply) => self.describe(reply),
        }
    }

    fn not_active(&self) -> ControllerError {
        ControllerError::NotActive { hint: hint(&self.raft.server_metrics().borrow_watched()) }
    }

    async fn on_session(&mut self, event: SessionEvent) {
        let Some(leading) = &mut self.leading else {
            if let SessionEvent::Opened { broker, epoch, .. } = event
                && led_term(&self.raft.server_metrics().borrow_watched()).is_some()
            {
                self.older_nodes.on_heartbeat(broker, epoch);
            }
            return;
        };
        match event {
            SessionEvent::Opened { broker, epoch, stream } => {
                leading.sessions.open(broker, epoch, stream);
                leading.probes.retain(|id, probe| (*id, probe.0) != (broker, epoch));
                self.on_evidence(broker, epoch, Evidence::Reconnected).await;
            }
            SessionEvent::Ended { broker, epoch, stream } => {
                if leading.sessions.end(broker, epoch, stream) {
                    tracing::info!(
                        %broker, %epoch,
                        "broker closed its session stream; probing whether it is alive"
                    );
                    self.on_evidence(broker, epoch, Evidence::StreamEnded).await;
                }
            }
        }
    }

    async fn on_evidence(&mut self, broker: BrokerId, epoch: BrokerEpoch, evidence: Evidence) {
        let now = self.now();
        let Some(leading) = &mut self.leading else { return };
        let outcome = leading.evidence(broker, epoch, evidence, &self.settings, now).await;
        if let Some(Some(order)) = self.keep_step(outcome) {
            self.probe(order);
        }
    }

    /// Probes a broker in a task of its own, at most for the length of a session, and reports a refused
    /// connection as evidence. A successful connection proves nothing, since a new process may listen on the
    /// port; a live broker opens a new stream, which ends the probe.
    fn probe(&mut self, order: ProbeOrder) {
        let Some(leading) = &mut self.leading else { return };
        let stop = CancellationToken::new();
        leading.probes.insert(order.broker, (order.epoch, stop.clone().drop_guard()));
        let handle = self.handle.clone();
        let wait = u64::try_from(order.at.millis_since(self.now())).unwrap_or(0);
        let lasts = Duration::from_millis(u64::from(self.settings.control.session_timeout_ms));
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            tokio::time::sleep(Duration::from_millis(wait)).await;
            let end = Instant::now() + lasts;
            let mut found = probe_dying(&order.addresses, Duration::ZERO).await;
            while found != Probe::Refused && Instant::now() < end {
                tracing::debug!(broker = %order.broker, ?found, "probing broker again");
                if found == Probe::Silent {
                    let _ = handle.evidence(order.broker, order.epoch, Evidence::ProbeUnanswered);
                }
                tokio::time::sleep(PROBE_AGAIN).await;
                // On a long link, a refusal comes too late for the first probe.
                found = probe_any(&order.addresses, ROUND_TRIP_MAX).await;
            }
            if found == Probe::Refused {
                // If the mailbox is full, the session timeout will detect it.
                let _ = handle.evidence(order.broker, order.epoch, Evidence::ProbeRefused);
            }
        }));
    }

    /// Changes the voters. Nothing else is appended meanwhile, so that the offsets of entries stay
    /// predictable.
    async fn change_voters(&mut self, change: VoterChange) -> Result<(), ControllerError> {
        if self.leading.is_none() {
            return Err(self.not_active());
        }
        tracing::info!(?change, "changing the voters of the metadata quorum");
        let (change, retain) = change.into_change();
        let changed =
            tokio::time::timeout(VOTER_CHANGE_TIMEOUT, self.raft.change_membership(change, retain)).await;
        self.skip_quorum_entries().await;
        match changed {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot change the voters of the metadata quorum");
                Err(if error.fatal().is_some() { ControllerError::Stopped } else { ControllerError::Failed })
            }
            Err(_) => Err(ControllerError::Interrupted),
        }
    }

    /// Completes a change of voters that an earlier leader started.
    async fn finish_voter_change(&mut self) {
        let metrics = self.raft.server_metrics();
        let joint = metrics.borrow_watched().membership_config.membership().get_joint_config().clone();
        if joint.len() < 2 {
            return;
        }
        let Some(target) = joint.into_iter().next_back() else { return };
        tracing::info!(?target, "completing an interrupted change of voters");
        let change = openraft::ChangeMembers::ReplaceAllVoters(target);
        let finished =
            tokio::time::timeout(VOTER_CHANGE_TIMEOUT, self.raft.change_membership(change, false)).await;
        if !matches!(finished, Ok(Ok(_))) {
            tracing::warn!("change of voters has not completed yet; will retry");
        }
        self.skip_quorum_entries().await;
    }

    async fn skip_quorum_entries(&mut self) {
        let last = last_log_id(&self.raft).await;
        match (&mut self.leading, last) {
            (Some(leading), Some(last)) if last.leader_id.term == leading.term => {
                leading.appender.skip_to(last);
            }
            _ => self.step_down(),
        }
    }

    fn describe(&mut self, reply: oneshot::Sender<Result<QuorumView, ControllerError>>) {
        let answer = match &mut self.leading {
            None => Err(self.not_active()),
            Some(leading) => {
                leading.sync_renewals(self.clock.now());
                let metrics = self.raft.metrics();
                let mut view = view(&metrics.borrow_watched(), &leading.caught_up, wall_clock());
                let end = view.high_watermark;
                let brokers = leading.appender.latest().cluster.brokers().map(|broker| broker.id);
                let voters: Vec<u64> = view.voters.iter().map(|voter| voter.node_id).collect();
                let observers =
                    brokers.filter(|broker| !voters.contains(&u64::from(broker.0.unsigned_abs())));
                view.observers.extend(observers.map(|broker| {
                    let heard = leading.heartbeats.lock().heard.of(broker);
                    broker_view(broker, leading.liveness.applied(broker), heard, end)
                }));
                Ok(view)
            }
        };
        let _ = reply.send(answer);
    }
}

/// The term that this node leads, if any.
fn led_term(metrics: &ServerMetrics) -> Option<u64> {
    let leads = metrics.state == openraft::ServerState::Leader && metrics.current_leader == Some(metrics.id);
    leads.then_some(metrics.vote.leader_id.term)
}

/// The leader and its address, as far as Raft knows.
pub(crate) fn leader_location(metrics: &ServerMetrics) -> Option<ControllerLocation> {
    location(metrics, metrics.current_leader?)
}

/// Where a caller should try next. A removed voter hears from no leader, but a broker may know no other controller. So it
/// names its successor, if that is the only voter.
pub(crate) fn hint(metrics: &ServerMetrics) -> Option<ControllerLocation> {
    match Vec::from_iter(metrics.membership_config.membership().voter_ids())[..] {
        [only] if only != metrics.id => location(metrics, only),
        _ => leader_location(metrics),
    }
}

fn location(metrics: &ServerMetrics, id: u64) -> Option<ControllerLocation> {
    let node = metrics.membership_config.membership().get_node(&id)?;
    let node_id = BrokerId(i32::try_from(id).ok()?);
    Some(ControllerLocation { node_id, address: NodeAddress::new(node.host.clone(), node.port) })
}

/// The last entry of the log, flushed or not; `None` if the log is empty or Raft has stopped.
async fn last_log_id(raft: &Raft) -> Option<LogId> {
    raft.with_raft_state(|state| state.log_ids.last().copied()).await.ok().flatten()
}

/// Rejects all waiting requests.
fn close(mailboxes: &mut Mailboxes) {
    for mailbox in [&mut mailboxes.lifecycle, &mut mailboxes.changes] {
        mailbox.close();
        while let Ok(command) = mailbox.try_recv() {
            match command {
                Command::Decide(request) => request.reject(ControllerError::Stopped),
                Command::ChangeVoters(_, reply) => _ = reply.send(Err(ControllerError::Stopped)),
                Command::Describe(reply) => _ = reply.send(Err(ControllerError::Stopped)),
                Command::Session(_) | Command::Evidence(..) => {}
            }
        }
    }
}

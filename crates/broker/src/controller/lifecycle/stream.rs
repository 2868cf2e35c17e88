//! The streams of a session, one after the other, to the active controller.

use klamm_pb::controller::v1 as pb;
use klamm_rpc::stubs::controller::v1::broker_lifecycle_client::BrokerLifecycleClient;
use klamm_rpc::{Deadline, NodeAddress, RpcError};
use klamm_types::{BrokerId, ErrorCode, Offset, Timestamp};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use tracing::{debug, info, warn};

use super::session::{Heartbeat, HeartbeatOutcome, HeartbeatResponse, OUTSTANDING_MAX, Session};
use super::time_keeper::TimeKeeper;
use super::{BrokerPhase, LifecycleOptions, RequestedTransitions};
use crate::Clock;

/// How long opening a stream may take.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a session has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SessionEnd {
    /// The broker may exit.
    Released,
    /// The controller does not know the broker epoch: the broker must register again.
    EpochRejected,
}

/// Why a stream has ended.
enum StreamEnd {
    Session(SessionEnd),
    /// Retry with a new stream, perhaps to another node.
    Broken(RpcError),
    /// Another node has become the active controller.
    Moved,
}

/// Maintains one session, and reopens its stream whenever it breaks.
pub(super) struct SessionStreams<'a> {
    options: &'a LifecycleOptions,
    epoch: i64,
    session: Session,
    time: TimeKeeper,
    requested: watch::Receiver<RequestedTransitions>,
    /// Some stream of this session has been answered since the last one broke.
    is_answered: bool,
}

impl<'a> SessionStreams<'a> {
    pub(super) fn new(
        options: &'a LifecycleOptions,
        registered: &pb::Registered,
        requested: watch::Receiver<RequestedTransitions>,
    ) -> Self {
        let session = Session::new(registered.heartbeat_interval_ms, registered.session_timeout_ms);
        let time = TimeKeeper::new(options.clock);
        Self { options, epoch: registered.broker_epoch, session, time, requested, is_answered: false }
    }

    /// Maintains the session until it ends. Calls `contact` for each response with the broker's state
    /// according to the controller, and the length of the session.
    pub(super) async fn run(&mut self, mut contact: impl FnMut(BrokerPhase, Duration)) -> SessionEnd {
        let client = &self.options.client;
        let mut backoff = client.backoff();
        loop {
            let (address, channel) = match client.session_target() {
                Ok(target) => target,
                Err(error) => {
                    debug!(%error, "cannot reach a controller for the session");
                    tokio::time::sleep(backoff.next_pause()).await;
                    continue;
                }
            };
            let end = self.run_stream(&address, channel, &mut contact).await;
            self.session.on_stream_ended();
            if std::mem::take(&mut self.is_answered) {
                backoff.reset();
            }
            match end {
                StreamEnd::Session(end) => return end,
                StreamEnd::Moved => debug!(controller = %address, "the session moves to another controller"),
                StreamEnd::Broken(error) => {
                    debug!(controller = %address, %error, "session stream ended");
                    client.on_failure(&address, &error);
                    tokio::time::sleep(backoff.next_pause()).await;
                }
            }
        }
    }

    async fn run_stream(
        &mut self,
        address: &NodeAddress,
        channel: Channel,
        contact: &mut impl FnMut(BrokerPhase, Duration),
    ) -> StreamEnd {
        let mut active = self.options.client.active_changes();
        let (heartbeats, outgoing) = mpsc::channel(OUTSTANDING_MAX + 1);
        // Send the first heartbeat with the request, since a controller may wait for it before responding.
        if let Err(end) = self.send(&heartbeats) {
            return end;
        }
        let mut stub = BrokerLifecycleClient::new(channel);
        let opening = Deadline::after(OPEN_TIMEOUT).run(stub.session(ReceiverStream::new(outgoing)));
        let mut answers = match active.unless_away_from(address, opening).await {
            Some(Ok(answers)) => answers,
            Some(Err(error)) => return StreamEnd::Broken(error),
            None => return StreamEnd::Moved,
        };
        loop {
            match self.turn(&mut answers, &heartbeats, active.away_from(address)).await {
                Ok(None) => {}
                Ok(Some(answered)) => {
                    if !self.is_answered {
                        info!(controller = %address, "session with the controller started");
                        self.is_answered = true;
                        self.options.client.on_served(address);
                    }
                    if let Some(end) = self.act_on(answered, contact) {
                        return StreamEnd::Session(end);
                    }
                }
                Err(end) => return end,
            }
        }
    }

    /// Waits for the next event: a response, a heartbeat to send, or the end.
    async fn turn(
        &mut self,
        answers: &mut Streaming<pb::HeartbeatResponse>,
        heartbeats: &mpsc::Sender<pb::HeartbeatRequest>,
        moved: impl Future<Output = ()>,
    ) -> Result<Option<HeartbeatOutcome>, StreamEnd> {
        let clock = self.options.clock;
        let cache = &self.options.cache;
        let applied = cache.applied_offset();
        self.options.lease.on_applied(applied);
        let requested = *self.requested.borrow_and_update();
        let due = self.session.due_at(applied, requested);
        let silent = self.session.silent_at();
        let until = |at: Option<Timestamp>| async move {
            match at {
                Some(at) => tokio::time::sleep_until(clock.instant(at)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            answer = answers.message() => self.on_answer(answer).map(Some),
            () = moved => Err(StreamEnd::Moved),
            () = until(silent) => Err(StreamEnd::Broken(RpcError::TimedOut)),
            () = until(due) => self.send(heartbeats).map(|()| None),
            // The next turn will then send a heartbeat earlier.
            _ = cache.applied_past(applied) => Ok(None),
            Ok(()) = self.requested.changed() => Ok(None),
        }
    }

    fn send(&mut self, heartbeats: &mpsc::Sender<pb::HeartbeatRequest>) -> Result<(), StreamEnd> {
        let applied: Offset = self.options.cache.applied_offset();
        let requested = *self.requested.borrow();
        let now = self.options.clock.now();
        let Heartbeat { sequence, applied, requested } = self.session.heartbeat(now, applied, requested);
        let caller = self.options.client.identity().caller();
        let deletion_defaults = self.defaults_to_report(BrokerId(caller.node_id));
        let message = pb::HeartbeatRequest {
            caller: Some(caller),
            broker_epoch: self.epoch,
            applied_offset: applied.0,
            want_fence: requested.fence || requested.is_hung,
            want_shutdown: requested.shutdown,
            sequence,
            hears_no_peer: requested.hears_no_peer,
            is_busy: requested.is_busy,
            wall_time_ms: Some(Clock::own_wall().0),
            deletion_defaults,
        };
        heartbeats.try_send(message).map_err(|_| {
            let reason = "the stream takes no more heartbeats".to_owned();
            StreamEnd::Broken(RpcError::Lost { reason })
        })
    }

    /// Returns the deletion defaults for the next heartbeat, or `None` if the metadata has them. An image from
    /// before this registration may be outdated, so they are then always sent.
    fn defaults_to_report(&self, broker: BrokerId) -> Option<String> {
        let image = self.options.cache.image();
        let is_settled =
            image.provenance.last_offset.0 >= self.epoch && image.has_file(broker, self.options.defaults);
        (!is_settled).then(|| self.options.defaults.to_string())
    }

    fn on_answer(
        &mut self,
        answer: Result<Option<pb::HeartbeatResponse>, Status>,
    ) -> Result<HeartbeatOutcome, StreamEnd> {
        use pb::heartbeat_response::Result as Outcome;
        let broken = |reason: &str| StreamEnd::Broken(RpcError::Lost { reason: reason.to_owned() });
        let answer = match answer {
            Ok(Some(answer)) => answer,
            Ok(None) => return Err(broken("the controller ended the stream")),
            Err(status) => return Err(StreamEnd::Broken(status.into())),
        };
        match answer.result {
            Some(Outcome::Accepted(accepted)) => {
                if let Some(sent_at) = self.session.oldest_sent_at() {
                    self.time.on_response(&accepted, sent_at, self.options.cache.applied_offset());
                }
                let response = HeartbeatResponse {
                    fenced: accepted.fenced,
                    may_shut_down: accepted.may_shut_down,
                    session_timeout_ms: accepted.session_timeout_ms,
                };
                let answered = self.session.on_answer(answer.sequence, response);
                let outcome = answered.ok_or_else(|| broken("a heartbeat response out of order"))?;
                self.options.lease.set_settled(!accepted.is_unsettled);
                self.update_lease(outcome.lease_until, accepted.metadata_offset.map(Offset));
                Ok(outcome)
            }
            Some(Outcome::Refusal(rejection)) => Err(self.on_rejection(&rejection)),
            None => Err(broken("a heartbeat response without a result")),
        }
    }

    /// A controller of 0.6.0 unfences a broker that has not applied its fencing, and so would lead partitions that have
    /// moved. Until the upgrade is finalized, the broker therefore waits itself (`fenced-until-applied`).
    fn update_lease(&self, lease_until: Option<Timestamp>, metadata_offset: Option<Offset>) {
        let LifecycleOptions { lease, cache, clock, .. } = self.options;
        let Some(until) = lease_until else { return lease.end() };
        let sent = self.session.start_of_lease(until);
        match metadata_offset.filter(|_| !cache.image().features.is_finalized_for_0_7()) {
            Some(offset) => lease.renew_once_applied(offset, sent, until, clock.now()),
            None => lease.renew(sent, until),
        }
        lease.on_applied(cache.applied_offset());
    }

    fn on_rejection(&self, rejection: &pb::RequestError) -> StreamEnd {
        let code = ErrorCode::from_peer(rejection.code);
        match code {
            ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered => {
                warn!(broker_epoch = self.epoch, %code, "the controller ended the session; registering again");
                // A broker that shuts down and is not registered any more has nothing to hand over.
                let wants_shutdown = self.requested.borrow().shutdown;
                StreamEnd::Session(if wants_shutdown {
                    SessionEnd::Released
                } else {
                    SessionEnd::EpochRejected
                })
            }
            ErrorCode::NotController => StreamEnd::Broken(RpcError::NotActiveController { hint: None }),
            _ => {
                warn!(%code, message = rejection.message, "the controller rejected a heartbeat");
                StreamEnd::Broken(RpcError::Failed { message: rejection.message.clone() })
            }
        }
    }

    fn act_on(
        &self,
        answered: HeartbeatOutcome,
        contact: &mut impl FnMut(BrokerPhase, Duration),
    ) -> Option<SessionEnd> {
        let phase = answered.phase;
        if phase == BrokerPhase::Released {
            return Some(SessionEnd::Released);
        }
        contact(phase, self.session.timeout());
        None
    }
}

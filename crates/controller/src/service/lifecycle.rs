//! The gRPC service for registrations, heartbeats and reports of brokers.

use std::error::Error as _;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use klamm_control::{
    BrokerCondition, ClusterControl, ControlResult, DefaultsControl, Evidence, HeartbeatRequest,
    HeartbeatResponse, LostLog, LostLogs, OfflineReplica, OfflineReport, Recovered, RecoveryKind,
    RecoveryVerdict, RegisterRequest, ReplicationControl, StoreReport,
};
use klamm_metadata::{
    BrokerFile, DirectoryId, IncarnationId, RecordError, endpoint_from_pb, feature_from_pb,
};
use klamm_pb::controller::v1 as pb;
use klamm_rpc::stubs::controller::v1::broker_lifecycle_server::BrokerLifecycle;
use klamm_rpc::{LinkPeer, RejectionLog};
use klamm_types::{
    BrokerEpoch, BrokerId, EpochEntry, ErrorCode, LeaderEpoch, LeaderEpochCache, Offset, PartitionId,
    Timestamp, TopicId,
};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

use super::ServiceDependencies;
use super::request_error::{request_error, to_request_error};
use crate::active::{ClockReport, Heartbeat, SessionEvent};

/// How many responses may wait for a broker that does not read them.
const RESPONSES_AHEAD: usize = 4;
/// The maximum number of listeners, and of features, of a broker.
const LIST_LEN_MAX: usize = 64;
/// The maximum number of replicas in a report.
const REPLICAS_MAX: usize = 10_000;

pub(super) struct LifecycleService {
    dependencies: Arc<ServiceDependencies>,
    streams: AtomicU64,
    /// Counts errors within a stream.
    rejections: RejectionLog,
}

impl LifecycleService {
    pub(super) fn new(dependencies: Arc<ServiceDependencies>) -> Self {
        Self { dependencies, streams: AtomicU64::new(0), rejections: RejectionLog::new() }
    }
}

#[tonic::async_trait]
impl BrokerLifecycle for LifecycleService {
    async fn register(
        &self,
        request: Request<pb::RegisterRequest>,
    ) -> Result<Response<pb::RegisterResponse>, Status> {
        use pb::register_response::Result as R;
        let (peer, message) = LinkPeer::split(request);
        let broker = self.dependencies.admit(peer, message.caller.as_ref())?;
        let request = register_from_pb(broker, message)?;
        let decided = self.dependencies.handle.lifecycle(move |context| {
            let control =
                ClusterControl::new(context.image, context.config, context.next_offset, context.now);
            match context.image.admits_release(&request.features) {
                true => outcome(control.register(context.liveness, &request)).map(Some),
                false => ControlResult::stepwise(Vec::new(), None),
            }
        });
        let (_, outcome) = decided.await?;
        let control = &self.dependencies.control;
        let result = match outcome {
            Some(Ok(registered)) => R::Registered(pb::Registered {
                broker_epoch: registered.epoch.0,
                session_timeout_ms: control.session_timeout_ms,
                heartbeat_interval_ms: control.heartbeat_interval_ms,
            }),
            Some(Err(error)) => R::Refusal(to_request_error(&error)),
            None => R::Refusal(request_error(ErrorCode::UnsupportedVersion, outdated(broker))),
        };
        Ok(Response::new(pb::RegisterResponse { result: Some(result) }))
    }

    type SessionStream = Pin<Box<dyn Stream<Item = Result<pb::HeartbeatResponse, Status>> + Send>>;

    async fn session(
        &self,
        request: Request<Streaming<pb::HeartbeatRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (peer, heartbeats) = LinkPeer::split(request);
        let (responses, stream) = mpsc::channel(RESPONSES_AHEAD);
        let session = Session {
            dependencies: Arc::clone(&self.dependencies),
            number: self.streams.fetch_add(1, Ordering::Relaxed),
            opened: None,
            peer,
            rejections: self.rejections.clone(),
        };
        tokio::spawn(session.run(heartbeats, responses));
        let dependencies = Arc::clone(&self.dependencies);
        let confirmed =
            ReceiverStream::new(stream).then(move |next| confirm(Arc::clone(&dependencies), next));
        Ok(Response::new(Box::pin(confirmed)))
    }

    async fn report_death(
        &self,
        request: Request<pb::ReportDeathRequest>,
    ) -> Result<Response<pb::ReportDeathResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        let reporter = self.dependencies.admit(peer, message.caller.as_ref())?;
        let evidence = match message.evidence() {
            pb::DeathEvidence::PeerUnresponsive => Evidence::Unresponsive { reporter },
            pb::DeathEvidence::PeerStreamEnded => Evidence::PeerStreamEnded,
            pb::DeathEvidence::Unspecified => return Err(Status::invalid_argument("unknown evidence")),
        };
        if !self.dependencies.status.borrow().is_active {
            return Err(self.dependencies.not_active());
        }
        // This controller may be the one that is cut off. The wait is limited, since the report gets stale.
        if let (Evidence::Unresponsive { .. }, Some(silence)) = (evidence, self.dependencies.leader_silence) {
            let confirmed =
                tokio::time::timeout(silence, self.dependencies.until_confirmed(Instant::now())).await;
            confirmed.map_err(|_| self.dependencies.not_active())??;
        }
        let (broker, epoch) = (BrokerId(message.broker_id), BrokerEpoch(message.broker_epoch));
        self.dependencies.handle.evidence(broker, epoch, evidence)?;
        Ok(Response::new(pb::ReportDeathResponse {}))
    }

    async fn report_offline_replicas(
        &self,
        request: Request<pb::ReportOfflineReplicasRequest>,
    ) -> Result<Response<pb::ReportOfflineReplicasResponse>, Status> {
        use pb::report_offline_replicas_response::Result as R;
        let (peer, message) = LinkPeer::split(request);
        let broker = self.dependencies.admit(peer, message.caller.as_ref())?;
        let store = store_report_from_pb(broker, &message);
        let report = offline_report_from_pb(broker, message)?;
        let decided = self.dependencies.handle.lifecycle(move |context| {
            let newcomers = context.liveness.newcomers(context.now);
            let control = ReplicationControl::new(context.image, context.config);
            outcome(match &store {
                Some(store) => control.store_reported(store, &newcomers),
                None => control.replicas_offline(&report, &newcomers),
            })
        });
        let result = match decided.await? {
            (offset, Ok(replicas)) => {
                if replicas > 0 && store.is_some() {
                    tracing::info!(%broker, partitions = replicas, "leaders moved: the broker cannot read the object store");
                } else if replicas > 0 {
                    tracing::info!(%broker, replicas, "broker reported offline replicas");
                }
                R::Applied(pb::Applied { offset: offset.0 })
            }
            (_, Err(error)) => R::Refusal(to_request_error(&error)),
        };
        Ok(Response::new(pb::ReportOfflineReplicasResponse { result: Some(result) }))
    }

    async fn report_logs(
        &self,
        request: Request<pb::ReportLogsRequest>,
    ) -> Result<Response<pb::ReportLogsResponse>, Status> {
        use pb::report_logs_response::Result as R;
        let (peer, message) = LinkPeer::split(request);
        let broker = self.dependencies.admit(peer, message.caller.as_ref())?;
        let report = lost_logs_from_pb(broker, message)?;
        let decided = self.dependencies.handle.lifecycle(move |context| {
            let control = ReplicationControl::new(context.image, context.config);
            outcome(control.logs_reported(context.log_reports, &report, context.now))
        });
        let result = match decided.await? {
            (offset, Ok(recovered)) => {
                recovered.iter().for_each(log_recovered);
                R::Applied(pb::Applied { offset: offset.0 })
            }
            (_, Err(error)) => R::Refusal(to_request_error(&error)),
        };
        Ok(Response::new(pb::ReportLogsResponse { result: Some(result) }))
    }
}

fn outdated(broker: BrokerId) -> String {
    format!(
        "broker {broker} runs a release that is too old for this cluster; upgrade it to {}",
        env!("CARGO_PKG_VERSION")
    )
}

fn log_recovered(Recovered { partition, leader, log_end_offset, kind }: &Recovered) {
    match kind {
        RecoveryKind::Lost => tracing::warn!(
            %partition, %leader, %log_end_offset,
            "unclean recovery: all in-sync and eligible replicas were lost; elected the replica with the longest log, records may be missing"
        ),
        RecoveryKind::Restored => tracing::info!(
            %partition, %leader, %log_end_offset,
            "elected the replica with the longest log after the metadata was restored"
        ),
        RecoveryKind::Compared => tracing::info!(
            %partition, %leader, %log_end_offset,
            "elected the replica with the longest log after a crash or an undelete"
        ),
        RecoveryKind::TimedOut => tracing::warn!(
            %partition, %leader, %log_end_offset,
            "elected a leader after a crash without comparing all logs: other replicas did not return in time"
        ),
    }
}

/// The time at which a heartbeat arrived and its response, or the status that ends the stream.
type Unconfirmed = Result<(Instant, pb::HeartbeatResponse), Status>;

/// Delays the response to a heartbeat while this controller may have been replaced. It would extend the lease
/// of a broker that the successor has fenced.
async fn confirm(
    dependencies: Arc<ServiceDependencies>,
    next: Unconfirmed,
) -> Result<pb::HeartbeatResponse, Status> {
    let (arrived, response) = next?;
    dependencies.until_confirmed(arrived).await?;
    Ok(response)
}

/// A decision whose result may be an error. Errors too must wait until the image that they are based on is
/// committed.
pub(super) fn outcome<T, E>(decided: Result<ControlResult<T>, E>) -> ControlResult<Result<T, E>> {
    match decided {
        Ok(result) => result.map(Ok),
        Err(error) => ControlResult::stepwise(Vec::new(), Err(error)),
    }
}

/// The session stream of one broker.
struct Session {
    dependencies: Arc<ServiceDependencies>,
    number: u64,
    /// The broker, once its first heartbeat was accepted.
    opened: Option<(BrokerId, BrokerEpoch)>,
    peer: LinkPeer,
    rejections: RejectionLog,
}

impl Session {
    /// Responds to heartbeats in order, until the stream ends or this controller is no longer active.
    async fn run(
        mut self,
        mut heartbeats: Streaming<pb::HeartbeatRequest>,
        responses: mpsc::Sender<Unconfirmed>,
    ) {
        let _open = self.dependencies.handle.hold_session();
        let failure = loop {
            let heartbeat = tokio::select! {
                heartbeat = heartbeats.message() => heartbeat,
                // End the stream when this controller steps down, or the broker would learn of that only with
                // its next heartbeat.
                () = self.dependencies.until_inactive(), if self.opened.is_some() => {
                    break Some(self.dependencies.not_active());
                }
                () = responses.closed() => break None,
            };
            let heartbeat = match heartbeat {
                Ok(Some(heartbeat)) => heartbeat,
                // The broker has disconnected.
                Ok(None) => break None,
                Err(end) => break malformed(&end),
            };
            let arrived = Instant::now();
            match self.on_heartbeat(heartbeat).await {
                Ok(response) => {
                    if responses.send(Ok((arrived, response))).await.is_err() {
                        break None;
                    }
                }
                Err(failure) => break Some(failure),
            }
        };
        if let Some((broker, epoch)) = self.opened {
            let ended = SessionEvent::Ended { broker, epoch, stream: self.number };
            // If the mailbox is full, the session timeout will detect it.
            let _ = self.dependencies.handle.session(ended);
        }
        if let Some(failure) = failure {
            let node = self.opened.map(|(broker, _)| broker);
            self.rejections.note("BrokerLifecycle/Session", self.peer.address, node, &failure);
            let _ = responses.send(Err(failure)).await;
        }
    }

    async fn on_heartbeat(&mut self, message: pb::HeartbeatRequest) -> Result<pb::HeartbeatResponse, Status> {
        let broker = self.dependencies.admit(self.peer, message.caller.as_ref())?;
        let epoch = BrokerEpoch(message.broker_epoch);
        let request = HeartbeatRequest {
            broker,
            epoch,
            applied: Offset(message.applied_offset),
            want_fence: message.want_fence,
            want_shutdown: message.want_shutdown,
        };
        if self.opened != Some((broker, epoch)) {
            if self.opened.is_some() {
                return Err(Status::invalid_argument(
                    "the broker id and epoch cannot change within a session",
                ));
            }
            if self.is_outdated(broker, epoch) {
                let refusal = request_error(ErrorCode::StaleBrokerEpoch, outdated(broker));
                let result = Some(pb::heartbeat_response::Result::Refusal(refusal));
                return Ok(pb::HeartbeatResponse { sequence: message.sequence, result });
            }
            self.dependencies.handle.session(SessionEvent::Opened { broker, epoch, stream: self.number })?;
            self.opened = Some((broker, epoch));
        }
        let wall = Timestamp(message.wall_time_ms());
        let condition = BrokerCondition { hears_no_peer: message.hears_no_peer, is_busy: message.is_busy };
        let heartbeat = Heartbeat { request, condition, wall };
        let defaults = message.deletion_defaults.as_deref().map(BrokerFile::parse);
        let result = match self.try_renew(&heartbeat).filter(|_| defaults.is_none()) {
            Some(accepted) => pb::heartbeat_response::Result::Accepted(accepted),
            None => self.decide(heartbeat, defaults).await?,
        };
        Ok(pb::HeartbeatResponse { sequence: message.sequence, result: Some(result) })
    }

    /// Whether this is the session of a broker that was cut off while the cluster moved on from its release.
    fn is_outdated(&self, broker: BrokerId, epoch: BrokerEpoch) -> bool {
        let image = self.dependencies.committed.borrow().clone();
        let registration = image.cluster.broker(broker).filter(|known| known.epoch == epoch);
        registration.is_some_and(|known| !image.admits_release(&known.features))
            && self.dependencies.status.borrow().is_active
    }

    /// Answers a routine heartbeat at once.
    fn try_renew(&self, heartbeat: &Heartbeat) -> Option<pb::HeartbeatAccepted> {
        let committed = self.dependencies.committed.borrow().clone();
        let (response, clocks) =
            self.dependencies.handle.heartbeats()?.lock().try_renew(&committed, heartbeat)?;
        Some(accepted(response, clocks, committed.provenance.last_offset))
    }

    /// Passes a heartbeat that may change the metadata to the active controller.
    async fn decide(
        &self,
        heartbeat: Heartbeat,
        defaults: Option<BrokerFile>,
    ) -> Result<pb::heartbeat_response::Result, Status> {
        use pb::heartbeat_response::Result as R;
        let Heartbeat { request, condition, .. } = heartbeat;
        let HeartbeatRequest { broker, epoch, .. } = request;
        // The other brokers must know these values before this one is unfenced and leads.
        if let Some(file) = defaults {
            let handle = &self.dependencies.handle;
            handle
                .lifecycle(move |context| {
                    DefaultsControl::new(context.image).report(broker, epoch, file, context.config)
                })
                .await?;
        }
        let decided = self.dependencies.handle.lifecycle(move |context| {
            let control =
                ClusterControl::new(context.image, context.config, context.next_offset, context.now);
            let decided = match condition.hears_no_peer {
                true => control.heartbeat_of_isolated(context.liveness, &request),
                false => control.heartbeat(context.liveness, &request),
            };
            outcome(decided.map(|result| {
                let clocks = context.heartbeats.lock().on_accepted(context.image, &heartbeat);
                result.map(|response| (response, clocks))
            }))
        });
        Ok(match decided.await? {
            (offset, Ok((response, clocks))) => R::Accepted(accepted(response, clocks, offset)),
            (_, Err(error)) => R::Refusal(to_request_error(&error)),
        })
    }
}

fn accepted(response: HeartbeatResponse, clocks: ClockReport, offset: Offset) -> pb::HeartbeatAccepted {
    let (agreement, agreed_time_ms) = clocks.verdict.to_pb();
    pb::HeartbeatAccepted {
        caught_up: response.caught_up,
        fenced: response.fenced,
        may_shut_down: response.may_shut_down,
        session_timeout_ms: response.session_timeout_ms,
        clock_agreement: agreement.into(),
        agreed_time_ms,
        metadata_offset: Some(offset.0),
        controller_clock_error_ms: clocks.controller_error_ms,
        is_unsettled: !response.is_settled,
    }
}

/// The status to send if the stream ended with a message that cannot be decoded. `None` if the connection
/// broke: that is logged elsewhere, and no response can be sent.
fn malformed(end: &Status) -> Option<Status> {
    let is_decode_error = end.source().is_none() && matches!(end.code(), Code::Internal | Code::OutOfRange);
    is_decode_error.then(|| Status::invalid_argument(format!("no heartbeat: {}", end.message())))
}

fn register_from_pb(broker: BrokerId, message: pb::RegisterRequest) -> Result<RegisterRequest, Status> {
    let malformed = |error: RecordError| Status::invalid_argument(error.to_string());
    let verdict = match message.verdict() {
        pb::RecoveryVerdict::Clean => RecoveryVerdict::Clean,
        pb::RecoveryVerdict::CrashedDurable => RecoveryVerdict::CrashedDurable,
        pb::RecoveryVerdict::Lossy => RecoveryVerdict::Lossy,
        pb::RecoveryVerdict::Unspecified => return Err(Status::invalid_argument("unknown recovery verdict")),
    };
    if message.endpoints.len() > LIST_LEN_MAX || message.features.len() > LIST_LEN_MAX {
        return Err(Status::invalid_argument("too many endpoints or features"));
    }
    let endpoints = message.endpoints.into_iter().map(endpoint_from_pb).collect::<Result<_, _>>();
    let features = message.features.into_iter().map(feature_from_pb).collect::<Result<_, _>>();
    Ok(RegisterRequest {
        broker,
        incarnation: IncarnationId(identity("incarnation_id", &message.incarnation_id)?),
        directory: DirectoryId(identity("directory_id", &message.directory_id)?),
        endpoints: endpoints.map_err(malformed)?,
        rack: message.rack,
        features: features.map_err(malformed)?,
        cordoned: message.cordoned,
        marker_epoch: message.marker_epoch.map(BrokerEpoch),
        verdict,
    })
}

fn store_report_from_pb(broker: BrokerId, message: &pb::ReportOfflineReplicasRequest) -> Option<StoreReport> {
    let access = message.store_access();
    (access != pb::StoreAccess::Unspecified).then_some(StoreReport {
        broker,
        epoch: BrokerEpoch(message.broker_epoch),
        reads: access == pb::StoreAccess::Reads,
        hands_over: access == pb::StoreAccess::FailsAlone,
    })
}

fn offline_report_from_pb(
    broker: BrokerId,
    message: pb::ReportOfflineReplicasRequest,
) -> Result<OfflineReport, Status> {
    if message.replicas.len() + message.full.len() > REPLICAS_MAX {
        return Err(Status::invalid_argument("too many replicas"));
    }
    let replica = |replica: pb::OfflineReplica| -> Result<OfflineReplica, Status> {
        Ok(OfflineReplica {
            topic: TopicId(identity("topic_id", &replica.topic_id)?),
            partition: PartitionId(replica.partition_id),
            leader_epoch: LeaderEpoch(replica.leader_epoch),
            is_stuck: replica.is_stuck,
        })
    };
    let replicas = message.replicas.into_iter().map(replica).collect::<Result<_, _>>()?;
    let full = message.full.into_iter().map(replica).collect::<Result<_, _>>()?;
    Ok(OfflineReport { broker, epoch: BrokerEpoch(message.broker_epoch), replicas, full })
}

fn lost_logs_from_pb(broker: BrokerId, message: pb::ReportLogsRequest) -> Result<LostLogs, Status> {
    if message.logs.len() > REPLICAS_MAX {
        return Err(Status::invalid_argument("too many logs"));
    }
    let entry = |start: &pb::EpochStart| EpochEntry {
        epoch: LeaderEpoch(start.epoch),
        start_offset: Offset(start.start_offset),
    };
    let log = |log: pb::LostLog| -> Result<_, Status> {
        let recent_epochs = LeaderEpochCache::from_entries(log.recent_epochs.iter().map(entry).collect())
            .map_err(|_| Status::invalid_argument("leader epochs are out of order"))?;
        Ok(LostLog {
            topic: TopicId(identity("topic_id", &log.topic_id)?),
            partition: PartitionId(log.partition_id),
            leader_epoch: LeaderEpoch(log.leader_epoch),
            last_epoch: LeaderEpoch(log.last_epoch),
            log_end_offset: Offset(log.log_end_offset),
            recent_epochs,
            was_missing: log.was_missing,
        })
    };
    let logs = message.logs.into_iter().map(log).collect::<Result<_, _>>()?;
    Ok(LostLogs { broker, epoch: BrokerEpoch(message.broker_epoch), logs })
}

/// Decodes a 16-byte id.
pub(super) fn identity(field: &'static str, bytes: &Bytes) -> Result<[u8; 16], Status> {
    bytes
        .as_ref()
        .try_into()
        .map_err(|_| Status::invalid_argument(format!("{field} has {} bytes instead of 16", bytes.len())))
}

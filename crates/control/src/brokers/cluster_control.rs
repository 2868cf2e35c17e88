//! The lifecycle of brokers: registration, heartbeats, fencing and controlled shutdown.
//!
//! | state | registration | heartbeat | heartbeat, `want_fence` | heartbeat, `want_shutdown` | dead or session expired |
//! |---|---|---|---|---|---|
//! | unknown | fenced | refused | refused | refused | - |
//! | fenced | fenced, new epoch | active once it has applied its fencing | stays | may exit | - |
//! | active | refused while it has a session, or from the same log directory while its heartbeats go on; then fenced, new epoch | stays | fenced | shutting down | fenced |
//! | shutting down | as active | stays | fenced | fenced and may exit, once no partition needs it | fenced |
//!
//! A broker that may exit is fenced *and* shutting down. Only a new registration makes it active again.

use std::collections::BTreeSet;

use klamm_metadata::{
    BrokerChanged, BrokerRegistration, DirectoryId, Endpoint, FeatureRange, IncarnationId, MetadataImage,
    MetadataRecord,
};
use klamm_types::{BrokerEpoch, BrokerId, ErrorCode, Offset, Timestamp};

use crate::decision::draft::Draft;
use crate::decision::result::last_entry_offset;
use crate::partitions::partition_change::Replacement;
use crate::partitions::replication_control::Loss;
use crate::partitions::settings::write_caching_feature;
use crate::{ControlConfig, ControlResult, HasErrorCode, Liveness, ReplicationControl};

/// Decisions about brokers, on one image.
#[derive(Clone, Copy, Debug)]
pub struct ClusterControl<'a> {
    image: &'a MetadataImage,
    config: &'a ControlConfig,
    /// The offset of the next entry.
    next_offset: Offset,
    now: Timestamp,
}

/// A broker's registration request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegisterRequest {
    pub broker: BrokerId,
    /// Identifies this start of the process.
    pub incarnation: IncarnationId,
    /// Its log directory.
    pub directory: DirectoryId,
    /// At least one.
    pub endpoints: Vec<Endpoint>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The feature levels that its binary supports.
    pub features: Vec<FeatureRange>,
    /// Whether it accepts no new replicas.
    pub cordoned: bool,
    /// The epoch in its clean-shutdown marker.
    pub marker_epoch: Option<BrokerEpoch>,
    /// The state of its log directory.
    pub verdict: RecoveryVerdict,
}

/// What a broker reports about its log when it registers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecoveryVerdict {
    /// It shut down cleanly.
    Clean,
    /// It crashed, but acknowledges only flushed records, and found no damage below the flushed end.
    CrashedDurable,
    /// It may have lost acknowledged records.
    Lossy,
}

/// The response to a registration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Registered {
    /// The broker epoch: the offset of the entry that contains the registration.
    pub epoch: BrokerEpoch,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeartbeatRequest {
    pub broker: BrokerId,
    pub epoch: BrokerEpoch,
    /// The last offset of the metadata log that it has applied; -1 for none.
    pub applied: Offset,
    /// It cannot serve clients.
    pub want_fence: bool,
    /// It requests a controlled shutdown.
    pub want_shutdown: bool,
}

/// The response to a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeartbeatResponse {
    /// It has applied its own registration.
    pub caught_up: bool,
    /// It may not serve clients.
    pub fenced: bool,
    /// It may flush, write its clean-shutdown marker and exit.
    pub may_shut_down: bool,
    /// Its metadata shows which brokers have stopped while there was no quorum. Until then, one of them could be
    /// elected without the records that it acknowledges with `acks=1` (`planned-change-loses-nothing`).
    pub is_settled: bool,
    /// How long it may go without a heartbeat, and how long its lease lasts.
    pub session_timeout_ms: u32,
}

/// Why a broker's request is rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LifecycleError {
    /// `DUPLICATE_BROKER_REGISTRATION`: another live process has this id.
    #[error(
        "node.id {broker} is in use by a running process ({incarnation}); if this machine is a copy of another, give \
         it its own node.id and empty directories"
    )]
    Duplicate {
        broker: BrokerId,
        /// The other process.
        incarnation: IncarnationId,
    },
    /// `INVALID_REQUEST`.
    #[error("broker {broker} has no endpoint, or two with the same name")]
    BadEndpoints { broker: BrokerId },
    /// `INVALID_REQUEST`.
    #[error("{broker} is not a valid broker id")]
    BadId { broker: BrokerId },
    /// `UNSUPPORTED_VERSION`: the cluster uses a feature at a level that the broker's binary does not
    /// support.
    #[error("broker {broker} does not support {feature} at level {}", klamm_metadata::shown_level(.feature, *.level))]
    UnsupportedFeature {
        broker: BrokerId,
        feature: String,
        /// The finalized level.
        level: u16,
    },
    /// `BROKER_ID_NOT_REGISTERED`.
    #[error("broker {broker} is not registered")]
    NotRegistered { broker: BrokerId },
    /// `STALE_BROKER_EPOCH`.
    #[error("broker {broker} is registered under epoch {current}, not {found}")]
    StaleEpoch { broker: BrokerId, found: BrokerEpoch, current: BrokerEpoch },
}

impl HasErrorCode for LifecycleError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Duplicate { .. } => ErrorCode::DuplicateBrokerRegistration,
            Self::BadEndpoints { .. } | Self::BadId { .. } => ErrorCode::InvalidRequest,
            Self::UnsupportedFeature { .. } => ErrorCode::UnsupportedVersion,
            Self::NotRegistered { .. } => ErrorCode::BrokerIdNotRegistered,
            Self::StaleEpoch { .. } => ErrorCode::StaleBrokerEpoch,
        }
    }
}

impl<'a> ClusterControl<'a> {
    /// Decisions on `image`, which must be the newest one, at `now` (monotonic). Their records are appended
    /// from `next_offset` on.
    pub fn new(
        image: &'a MetadataImage,
        config: &'a ControlConfig,
        next_offset: Offset,
        now: Timestamp,
    ) -> Self {
        Self { image, config, next_offset, now }
    }

    /// Registers a broker as fenced, with a new epoch. First it leaves every ISR, and also every ELR if its
    /// log may have lost records. A repeated request of the same process gets the same epoch.
    ///
    /// # Errors
    /// [`LifecycleError`]. After [`LifecycleError::Duplicate`] a retry succeeds once the other process's
    /// session has expired.
    pub fn register(
        &self,
        liveness: &mut Liveness,
        request: &RegisterRequest,
    ) -> Result<ControlResult<Registered>, LifecycleError> {
        self.validate_registration(request)?;
        let previous = self.image.cluster.broker(request.broker);
        if let Some(previous) = previous {
            if previous.incarnation == request.incarnation && is_same(previous, request) {
                return Ok(ControlResult::stepwise(Vec::new(), Registered { epoch: previous.epoch }));
            }
            // A process holds the lock of its log directory until it exits. So if the new process has the
            // same directory, the old one has ended, unless it is still heard: then the directory is a copy.
            let other_directory = previous.directory != request.directory;
            let living = liveness.has_session(request.broker, self.now)
                && (other_directory || liveness.is_running(request.broker, self.now));
            if previous.incarnation != request.incarnation && living {
                let incarnation = previous.incarnation;
                return Err(LifecycleError::Duplicate { broker: request.broker, incarnation });
            }
        }
        let mut draft = Draft::new(self.image);
        if let Some(previous) = previous {
            let loss = match verdict(previous, request) {
                RecoveryVerdict::Clean => Loss::Nothing,
                RecoveryVerdict::CrashedDurable if previous.incarnation == request.incarnation => {
                    Loss::Nothing
                }
                RecoveryVerdict::CrashedDurable => Loss::Tail,
                RecoveryVerdict::Lossy => Loss::Anything,
            };
            let newcomers = liveness.newcomers(self.now);
            // A registration that was stored before 0.6.0 does not say whether it cached, so the new one counts too.
            let write_caching =
                self.config.write_caching || request.features.contains(&write_caching_feature());
            let config = ControlConfig { write_caching, ..self.config.clone() };
            ReplicationControl::remove_from_isr(&mut draft, &config, request.broker, loss, &newcomers);
            if loss == Loss::Anything {
                crate::trash::distrust(&mut draft, request.broker);
            }
        }
        let epoch = BrokerEpoch(last_entry_offset(self.next_offset, draft.records.len() + 1).0);
        draft.push(MetadataRecord::BrokerRegistered(registration(request, epoch)));
        liveness.on_registered(request.broker, epoch, self.now);
        Ok(ControlResult::stepwise(draft.records, Registered { epoch }))
    }

    fn validate_registration(&self, request: &RegisterRequest) -> Result<(), LifecycleError> {
        let broker = request.broker;
        if broker.0 < 0 {
            return Err(LifecycleError::BadId { broker });
        }
        let names: BTreeSet<_> = request.endpoints.iter().map(|endpoint| &endpoint.listener).collect();
        if names.is_empty() || names.len() != request.endpoints.len() {
            return Err(LifecycleError::BadEndpoints { broker });
        }
        for (feature, level) in self.image.features.levels() {
            let range = request.features.iter().find(|range| range.name == feature);
            if range.is_none_or(|range| !range.supports(level)) {
                let feature = feature.to_owned();
                return Err(LifecycleError::UnsupportedFeature { broker, feature, level });
            }
        }
        Ok(())
    }

    /// Handles a heartbeat and decides what the broker may do.
    ///
    /// # Errors
    /// [`LifecycleError::NotRegistered`] or [`LifecycleError::StaleEpoch`]: the broker must register.
    pub fn heartbeat(
        &self,
        liveness: &mut Liveness,
        request: &HeartbeatRequest,
    ) -> Result<ControlResult<HeartbeatResponse>, LifecycleError> {
        let &HeartbeatRequest { broker, epoch, applied, want_fence, want_shutdown } = request;
        let registration = self.current(broker, epoch)?;
        liveness.on_heartbeat(request, self.now);
        let is_settled = liveness.settle(self.image).is_some_and(|offset| applied >= offset);
        let caught_up = applied.0 >= epoch.0;
        let mut draft = Draft::new(self.image);
        let mut may_shut_down = false;
        if want_shutdown {
            may_shut_down = self.shut_down(&mut draft, liveness, registration);
        } else if registration.fenced {
            // With older metadata it would lead partitions that have moved (`fenced-until-applied`).
            let has_applied = applied >= liveness.fencing_offset(broker, self.image.provenance.last_offset);
            if has_applied && !want_fence && !registration.shutting_down {
                self.unfence(&mut draft, registration);
                liveness.on_unfenced(broker);
            }
        } else if want_fence {
            self.fence_into(&mut draft, liveness, broker);
        } else if registration.heard_in != self.image.history.current_start() {
            // This empty change records that the broker has run in the current timeline. If this controller's
            // disk is an older copy, a later restore must know which brokers have served it.
            draft.push(MetadataRecord::BrokerChanged(BrokerChanged::of(registration)));
        }
        let fenced = draft.image().cluster.broker(broker).is_none_or(|broker| broker.fenced);
        let session_timeout_ms = liveness.session_timeout_ms(broker, self.now);
        if may_shut_down {
            liveness.end_session(broker);
        }
        let response = HeartbeatResponse { caught_up, fenced, may_shut_down, is_settled, session_timeout_ms };
        Ok(ControlResult::stepwise(draft.records, response))
    }

    /// Handles the heartbeat of a broker to which no other broker responds. It keeps the session alive, but
    /// neither refutes a report that the broker is unresponsive nor unfences it.
    pub fn heartbeat_of_isolated(
        &self,
        liveness: &mut Liveness,
        request: &HeartbeatRequest,
    ) -> Result<ControlResult<HeartbeatResponse>, LifecycleError> {
        let want_fence = request.want_fence || self.current(request.broker, request.epoch)?.fenced;
        let result = self.heartbeat(liveness, &HeartbeatRequest { want_fence, ..*request })?;
        liveness.on_isolated(request.broker);
        Ok(result)
    }

    fn current(
        &self,
        broker: BrokerId,
        found: BrokerEpoch,
    ) -> Result<&'a BrokerRegistration, LifecycleError> {
        let registration =
            self.image.cluster.broker(broker).ok_or(LifecycleError::NotRegistered { broker })?;
        let current = registration.epoch;
        if current == found {
            Ok(registration)
        } else {
            Err(LifecycleError::StaleEpoch { broker, found, current })
        }
    }

    fn unfence(&self, draft: &mut Draft, registration: &BrokerRegistration) {
        let change = BrokerChanged { fenced: Some(false), ..BrokerChanged::of(registration) };
        draft.push(MetadataRecord::BrokerChanged(change));
        ReplicationControl::elect_for_newcomer(draft, self.config, registration.id);
    }

    /// One step of a controlled shutdown. Returns whether the broker may exit now.
    ///
    /// Its leaderships move to other replicas where one can lead; the others stay until it exits. It may exit
    /// when no leadership is left to move and every unfenced broker has applied that metadata: until then
    /// they still direct clients to it, and count on it for `acks=1`.
    fn shut_down(
        &self,
        draft: &mut Draft,
        liveness: &mut Liveness,
        registration: &BrokerRegistration,
    ) -> bool {
        if registration.fenced {
            return true;
        }
        if !registration.shutting_down {
            let change = BrokerChanged { shutting_down: Some(true), ..BrokerChanged::of(registration) };
            draft.push(MetadataRecord::BrokerChanged(change));
        }
        if self.move_leaderships(draft, liveness, registration.id) {
            liveness.require_for_shutdown(registration.id, None);
            return false;
        }
        let last_offset = last_entry_offset(self.next_offset, draft.records.len());
        if !draft.records.is_empty() || liveness.shutdown_offset(registration.id).is_none() {
            liveness.require_for_shutdown(registration.id, Some(last_offset));
            return false;
        }
        let required = liveness.shutdown_offset(registration.id).unwrap_or(last_offset);
        let unfenced = self.image.cluster.brokers().filter(|broker| !broker.fenced);
        let mut applied = unfenced.map(|broker| liveness.applied(broker.id).unwrap_or(Offset(-1)));
        if !applied.all(|applied| applied >= required) {
            return false;
        }
        self.fence_into(draft, liveness, registration.id);
        true
    }

    /// Removes a broker that is shutting down from every ISR that does not need it. That moves every
    /// leadership that another replica can take over. Returns whether the broker has yet to drain some of them.
    fn move_leaderships(&self, draft: &mut Draft, liveness: &Liveness, broker: BrokerId) -> bool {
        let newcomers = liveness.newcomers(self.now);
        let image = draft.image().clone();
        let control = ReplicationControl::new(&image, self.config);
        for located in control.partitions().filter(|located| located.registration.isr.contains(&broker)) {
            let record =
                control.after(draft).handed_over(located, broker, Replacement::BeforeStop, &newcomers);
            record.into_iter().for_each(|record| draft.push(record));
        }
        let mut partitions = draft.image().topics.partitions();
        partitions.any(|(_, _, partition)| partition.leader == Some(broker) && partition.transfer.is_some())
    }

    /// Fences `broker`, which is dead, silent or requested it. It leaves every ISR, new leaders are elected,
    /// and only then it is marked as fenced, so that no prefix of the records has a fenced member in an ISR.
    /// Does nothing if the broker is fenced already or not registered.
    pub fn fence(&self, liveness: &Liveness, broker: BrokerId) -> ControlResult<()> {
        let mut draft = Draft::new(self.image);
        self.fence_into(&mut draft, liveness, broker);
        ControlResult::stepwise(draft.records, ())
    }

    /// Fences all brokers whose session has expired, and returns them. See [`Liveness::silent`].
    pub fn fence_silent(&self, liveness: &mut Liveness) -> ControlResult<Vec<BrokerId>> {
        let silent = liveness.expired_sessions(self.image, self.now);
        let mut draft = Draft::new(self.image);
        silent.iter().for_each(|broker| self.fence_into(&mut draft, liveness, *broker));
        ControlResult::stepwise(draft.records, silent)
    }

    fn fence_into(&self, draft: &mut Draft, liveness: &Liveness, broker: BrokerId) {
        let Some(registration) = self.image.cluster.broker(broker).filter(|broker| !broker.fenced) else {
            return;
        };
        let newcomers = liveness.newcomers(self.now);
        ReplicationControl::remove_from_isr(draft, self.config, broker, Loss::Nothing, &newcomers);
        let change = BrokerChanged { fenced: Some(true), ..BrokerChanged::of(registration) };
        draft.push(MetadataRecord::BrokerChanged(change));
    }

    /// Removes the registration of `broker`. It leaves every ISR and every ELR, since it is not expected to
    /// return, and remains a replica of its partitions until they are reassigned.
    pub fn unregister(
        &self,
        liveness: &mut Liveness,
        broker: BrokerId,
    ) -> Result<ControlResult<()>, LifecycleError> {
        let registration =
            self.image.cluster.broker(broker).ok_or(LifecycleError::NotRegistered { broker })?;
        let mut draft = Draft::new(self.image);
        let newcomers = liveness.newcomers(self.now);
        ReplicationControl::remove_from_isr(&mut draft, self.config, broker, Loss::Anything, &newcomers);
        crate::trash::distrust(&mut draft, broker);
        draft.push(MetadataRecord::BrokerUnregistered { broker, epoch: registration.epoch });
        liveness.end_session(broker);
        Ok(ControlResult::stepwise(draft.records, ()))
    }
}

/// The broker's report about its log, as far as it is credible. A repeated request of the same process means
/// no loss.
fn verdict(previous: &BrokerRegistration, request: &RegisterRequest) -> RecoveryVerdict {
    let same_directory = previous.directory == request.directory;
    match request.verdict {
        _ if !same_directory => RecoveryVerdict::Lossy,
        RecoveryVerdict::Clean if previous.incarnation == request.incarnation => RecoveryVerdict::Clean,
        RecoveryVerdict::Clean if request.marker_epoch == Some(previous.epoch) => RecoveryVerdict::Clean,
        RecoveryVerdict::Clean => RecoveryVerdict::Lossy,
        other => other,
    }
}

/// Whether the request repeats the current registration. This includes a process that is shutting down: it
/// never registers again, so its request must be a delayed one, and a new epoch would differ from the one in
/// its clean-shutdown marker.
fn is_same(previous: &BrokerRegistration, request: &RegisterRequest) -> bool {
    let again = registration(request, previous.epoch);
    let BrokerRegistration { fenced, shutting_down, heard_in, .. } = *previous;
    BrokerRegistration { fenced, shutting_down, heard_in, ..again } == *previous
}

fn registration(request: &RegisterRequest, epoch: BrokerEpoch) -> BrokerRegistration {
    let mut features = request.features.clone();
    features.sort_by(|a, b| a.name.cmp(&b.name));
    BrokerRegistration {
        id: request.broker,
        epoch,
        incarnation: request.incarnation,
        directory: request.directory,
        endpoints: request.endpoints.clone(),
        rack: request.rack.clone(),
        features,
        fenced: true,
        shutting_down: false,
        cordoned: request.cordoned,
        heard_in: None,
    }
}

//! The registration of the broker with the controller.

use std::time::Duration;

use bytes::Bytes;
use klamm_metadata::{DirectoryId, Endpoint, FeatureRange, IncarnationId, endpoint_to_pb, feature_to_pb};
use klamm_pb::controller::v1 as pb;
use klamm_types::{BrokerEpoch, ErrorCode};
use tracing::{info, warn};

use super::{DUPLICATE_PAUSE, LifecycleOptions, REGISTER_TIMEOUT, upgrade_check};
use crate::controller::client::ControllerError;
use crate::storage::log_dirs::RecoveryVerdict;

/// How long another process may hold this broker's id before this one gives up: Kafka's default of
/// `initial.broker.registration.timeout.ms`. A cloned node must not stay, since it also has a copy of a vote.
const DUPLICATE_TIME_MAX: Duration = Duration::from_secs(60);

/// The broker's data for its registration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegistrationFacts {
    /// Random, and new with every start of the process.
    pub incarnation: IncarnationId,
    /// The log directory that it serves from.
    pub directory: DirectoryId,
    /// The listeners for clients and brokers; at least one.
    pub endpoints: Vec<Endpoint>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The features that its binary supports.
    pub features: Vec<FeatureRange>,
    /// Whether the broker is cordoned: it gets no new replicas (KIP-1066).
    pub cordoned: bool,
    /// The epoch in its clean-shutdown marker, if there was one.
    pub marker_epoch: Option<BrokerEpoch>,
    /// The state of its log directories at the start.
    pub verdict: RecoveryVerdict,
}

/// Registers this process, and retries until it succeeds.
#[derive(Debug)]
pub(super) struct Registrar {
    facts: RegistrationFacts,
    /// Whether this process has been registered before. The state of the logs at its start then no longer
    /// matters: it has lost nothing that it acknowledged since.
    was_taken: bool,
}

impl Registrar {
    pub(super) fn new(facts: RegistrationFacts) -> Self {
        Self { facts, was_taken: false }
    }

    /// Registers; waits for a controller, and for the end of the session of a former process with the same
    /// id.
    pub(super) async fn register(
        &mut self,
        options: &LifecycleOptions,
    ) -> Result<pb::Registered, ControllerError> {
        let mut pauses = options.client.backoff();
        let mut last_code = ErrorCode::None;
        let mut held_by_another = Duration::ZERO;
        loop {
            let error = match self.attempt(options).await {
                Ok(registered) => {
                    self.was_taken = true;
                    info!(broker_epoch = registered.broker_epoch, "registered with the controller");
                    return Ok(registered);
                }
                Err(error) => error,
            };
            match &error {
                ControllerError::Rejected { code, .. } if is_passing(*code) => {
                    if *code != last_code {
                        warn!(%error, "registration rejected for now; will retry");
                        last_code = *code;
                    }
                    if *code == ErrorCode::DuplicateBrokerRegistration {
                        held_by_another += DUPLICATE_PAUSE;
                    }
                    if held_by_another > DUPLICATE_TIME_MAX {
                        return Err(error);
                    }
                    tokio::time::sleep(DUPLICATE_PAUSE).await;
                }
                ControllerError::Rejected { .. } | ControllerError::Impossible(_) => return Err(error),
                ControllerError::NotFound { .. } | ControllerError::OutcomeUnknown { .. } => {
                    warn!(%error, "cannot reach the active controller to register; will retry");
                    tokio::time::sleep(pauses.next_pause()).await;
                }
                ControllerError::MissingField(_) => {
                    warn!(%error, "invalid response to the registration; will retry");
                    tokio::time::sleep(DUPLICATE_PAUSE).await;
                }
            }
        }
    }

    async fn attempt(&self, options: &LifecycleOptions) -> Result<pb::Registered, ControllerError> {
        if !options.is_finalized && !self.was_taken {
            upgrade_check::check(&options.client, &options.cache).await?;
        }
        options.client.call(self.message(), REGISTER_TIMEOUT).await
    }

    fn message(&self) -> pb::RegisterRequest {
        let facts = &self.facts;
        let verdict = match facts.verdict {
            _ if self.was_taken => pb::RecoveryVerdict::Clean,
            RecoveryVerdict::Clean => pb::RecoveryVerdict::Clean,
            RecoveryVerdict::CrashedDurable => pb::RecoveryVerdict::CrashedDurable,
            RecoveryVerdict::Lossy => pb::RecoveryVerdict::Lossy,
        };
        let marker_epoch = facts.marker_epoch.filter(|_| !self.was_taken);
        pb::RegisterRequest {
            caller: None,
            incarnation_id: Bytes::copy_from_slice(&facts.incarnation.0),
            directory_id: Bytes::copy_from_slice(&facts.directory.0),
            endpoints: facts.endpoints.iter().map(endpoint_to_pb).collect(),
            rack: facts.rack.clone(),
            features: facts.features.iter().map(feature_to_pb).collect(),
            cordoned: facts.cordoned,
            marker_epoch: marker_epoch.map(|epoch| epoch.0),
            verdict: verdict.into(),
        }
    }
}

/// Whether the error is temporary: the previous process still has a session, or the controller has just
/// changed.
fn is_passing(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::DuplicateBrokerRegistration
            | ErrorCode::NotController
            | ErrorCode::RequestTimedOut
            | ErrorCode::UnknownServerError
    )
}

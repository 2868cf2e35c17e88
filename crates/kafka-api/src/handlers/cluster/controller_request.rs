//! Forwards changes to the active controller.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::controller::client::{ControllerError, Submitted};
use klamm_broker::{Deadline, RpcError};
use klamm_pb::controller::v1::submit_response::Outcome;
use klamm_pb::controller::v1::{RequestError, submit_request};
use klamm_protocol::ErrorCode;

use crate::handlers::cluster::Cluster;

/// An error code and message, as clients get them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) code: ErrorCode,
    pub(crate) message: Option<String>,
}

impl ApiError {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }

    /// An error from the controller. Without a reason, it gets the standard message of its code.
    fn of_controller(code: ErrorCode, reason: &str) -> Self {
        if reason.is_empty() { Self::plain(code) } else { Self::new(code, reason) }
    }

    pub(crate) fn unexpected_outcome() -> Self {
        Self::new(ErrorCode::UnknownServerError, "the controller's response does not match the request")
    }

    /// With the standard message of the code.
    pub(crate) fn plain(code: ErrorCode) -> Self {
        Self { code, message: Some(code.message().to_owned()) }
    }
}

impl Cluster {
    /// Fails if the request names another cluster.
    pub(crate) fn check_id(&self, cluster_id: Option<&str>) -> Result<(), ApiError> {
        match cluster_id {
            Some(other) if *other != *self.cluster_id => {
                Err(ApiError::plain(ErrorCode::InconsistentClusterId))
            }
            _ => Ok(()),
        }
    }
}

impl From<ControllerError> for ApiError {
    fn from(error: ControllerError) -> Self {
        let (code, message) = match error {
            ControllerError::Rejected { code, message } => return Self::of_controller(code, &message),
            ControllerError::NotFound { .. } => (
                ErrorCode::RequestTimedOut,
                "no active controller was found in time; nothing was changed".to_owned(),
            ),
            ControllerError::OutcomeUnknown { .. } => (
                ErrorCode::RequestTimedOut,
                "the active controller did not respond in time; the change may have been made".to_owned(),
            ),
            ControllerError::Impossible(RpcError::Unsupported { .. }) => {
                (ErrorCode::UnsupportedVersion, "the active controller runs an earlier release".to_owned())
            }
            ControllerError::Impossible(error) => {
                (ErrorCode::UnknownServerError, format!("the request cannot be passed on: {error}"))
            }
            ControllerError::MissingField(_) => return Self::unexpected_outcome(),
        };
        Self::new(code, message)
    }
}

/// The controller's result for one item of a request. Code 0 also means success.
pub(crate) fn item_result(rejection: Option<RequestError>) -> Result<(), ApiError> {
    match rejection {
        None => Ok(()),
        Some(RequestError { code: 0, .. }) => Ok(()),
        Some(RequestError { code, message }) => {
            Err(ApiError::of_controller(ErrorCode::from_peer(code), &message))
        }
    }
}

/// The error code and message for an item of a response.
pub(crate) fn code_and_message(result: Result<(), ApiError>) -> (i16, Option<String>) {
    match result {
        Ok(()) => (ErrorCode::None.code(), None),
        Err(ApiError { code, message }) => (code.code(), message),
    }
}

/// Submits the change, and waits until it is committed and this broker has applied it, so that the client's next
/// requests to this broker see it. The change succeeds even if this broker has not applied it before the timeout.
///
/// # Errors
/// The controller's error for the request as a whole.
pub(crate) async fn submit(
    cluster: &Arc<Cluster>,
    change: submit_request::Change,
    timeout: Duration,
) -> Result<Outcome, ApiError> {
    let deadline = Deadline::after(timeout);
    let Submitted { applied, outcome } = cluster.controller.submit(change, timeout).await?;
    cluster.metadata.applied(applied, deadline).await;
    Ok(outcome)
}

//! Why a page cannot be shown, or a change was not made.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use klamm_client::replay::ReplayError;
use klamm_client::{ApiError, ClientError, ProduceError};
use klamm_protocol::ErrorCode;
use klamm_registry::client::{DiscoveryError, RequestError};
use klamm_types::TopicPartition;

use crate::connect::secrets::Secrets;
use crate::connect::workers::ConnectError;
use crate::html::page::Problem;

/// The error as the page shows it.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// There is no such thing.
    #[error("there is no {what}")]
    NotFound {
        /// A topic, group or record, with its name.
        what: String,
    },
    /// The form has invalid input.
    #[error("{0}")]
    Form(#[from] FormError),
    /// A confirmation does not match its preview.
    #[error("a field or the cluster has changed since the preview, so nothing was changed")]
    VoidPreview,
    /// Sending the form would undo what has happened since it was opened.
    #[error("another change was made since you opened this form, so yours was not saved")]
    VoidForm,
    /// A broker returned an error, or none responded.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The schema registry returned an error, or did not respond.
    #[error(transparent)]
    Registry(#[from] RequestError),
    /// It is unknown where the schema registry is.
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    /// A worker of Kafka Connect returned an error, or did not respond.
    #[error(transparent)]
    Connect(ConnectError),
    /// A record did not arrive, or may not have.
    #[error(transparent)]
    Produce(#[from] ProduceError),
    /// A replay of dead letters has stopped, perhaps after some records.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// A background task ended without a result.
    #[error("the console could not finish loading this page")]
    Interrupted,
}

/// A field that cannot be parsed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{field}: {problem}")]
pub(crate) struct FormError {
    /// Its label.
    pub(crate) field: &'static str,
    /// What is wrong, and what to write instead.
    pub(crate) problem: String,
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Client(error.into())
    }
}

impl From<ConnectError> for Failure {
    /// This masks what looks like a password. A caller that knows the connector's secrets masks those first.
    fn from(error: ConnectError) -> Self {
        Self::Connect(Secrets::default().mask_error(error))
    }
}

impl Failure {
    pub(crate) fn no_topic(name: &str) -> Self {
        Self::NotFound { what: format!("topic {name}") }
    }

    pub(crate) fn form(field: &'static str, problem: impl Into<String>) -> Self {
        FormError { field, problem: problem.into() }.into()
    }

    /// The failure of a change of `total` partitions, if it has failed in any.
    pub(crate) fn of_partitions(failed: Vec<(TopicPartition, ClientError)>, total: usize) -> Option<Self> {
        let done = total.saturating_sub(failed.len());
        let (at, error) = failed.into_iter().next()?;
        let partly = |error| format!("only {done} of {total} were changed; {at}: {error}");
        Some(if done == 0 { error.into() } else { Self::form("Partitions", partly(error)) })
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::NotFound { .. } | Self::Registry(RequestError::Rejected { status: 404, .. }) => {
                StatusCode::NOT_FOUND
            }
            Self::Form(_)
            | Self::Replay(
                ReplayError::NoGroup { .. }
                | ReplayError::NotShareGroup { .. }
                | ReplayError::NoTopic { .. }
                | ReplayError::MissingTopic { .. }
                | ReplayError::Denied { .. }
                | ReplayError::NoLetter(_)
                | ReplayError::Client(ClientError::Api(_)),
            )
            | Self::Client(ClientError::Api(_))
            | Self::Produce(ProduceError::Rejected { .. }) => StatusCode::BAD_REQUEST,
            Self::Registry(RequestError::Rejected { status: 403, .. }) => StatusCode::FORBIDDEN,
            Self::Replay(_) | Self::Client(_) | Self::Registry(_) | Self::Discovery(_) | Self::Produce(_) => {
                StatusCode::BAD_GATEWAY
            }
            Self::VoidPreview | Self::VoidForm => StatusCode::CONFLICT,
            Self::Connect(error) => error.status(),
            Self::Interrupted => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    pub(crate) fn advice(&self) -> &'static str {
        match self {
            Self::NotFound { .. } => {
                "It may have been deleted, or your user may not see it. The lists show what you can open."
            }
            Self::Connect(error) => error.advice(),
            Self::VoidPreview => "Check this page, and confirm again.",
            Self::VoidForm => "Your text is still here, so that you can copy it.",
            Self::Interrupted => "Load the page again.",
            Self::Form(_) => "Go back to the previous page.",
            Self::Client(error) if error.is_unreachable() => {
                "Is the cluster running? This page tries again by itself."
            }
            Self::Client(ClientError::Api(error)) if is_forbidden(error.code) => {
                "Your user has no right to do this. An administrator can grant it with klamm acl."
            }
            Self::Client(_) => "Nothing was changed.",
            Self::Replay(_) => "Remove the cause and try again. No record is sent twice.",
            Self::Registry(RequestError::Rejected { status: 403, .. }) => {
                "Your user has no right to do this. An administrator can grant it with klamm acl."
            }
            Self::Registry(RequestError::Rejected { status: 401, .. }) => {
                "Your credentials are sent only to a registry on a broker's host, and to another machine only over TLS."
            }
            Self::Registry(_) | Self::Discovery(_) => {
                "The console uses the registry that the brokers serve, or the one that --schema-registry names."
            }
            Self::Produce(error) if error.is_definite() => "The record was not written.",
            Self::Produce(_) => {
                "Whether the record was written is unknown: check the topic before you try again."
            }
        }
    }
}

pub(crate) fn is_forbidden(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
    )
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        let is_retried = matches!(&failure, Failure::Client(error) if error.is_unreachable())
            || matches!(&failure, Failure::Connect(error) if error.is_passing());
        Self { is_retried, ..Self::new(failure.status(), failure.to_string(), failure.advice()) }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        Problem::from(self).into_response()
    }
}

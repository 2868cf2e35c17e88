//! The client's errors.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use klamm_protocol::{ApiKey, DecodeError, EncodeError, ErrorCode, FrameError};
use klamm_record::BatchError;
use klamm_security::tls::describe;
use klamm_types::TopicPartition;

use crate::NodeAddress;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {}", self.text())]
pub struct ApiError {
    /// The error code, or [`ErrorCode::UnknownServerError`] for a number that is unknown in Kafka 4.4.
    pub code: ErrorCode,
    /// The broker's message, if any.
    pub message: Option<String>,
}

impl ApiError {
    /// Checks an error code. 0 means success.
    ///
    /// # Errors
    /// The error for any other `code`.
    pub fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        let code = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        if code == ErrorCode::None {
            return Ok(());
        }
        Err(Self { code, message: message.filter(|text| !text.is_empty()).map(str::to_owned) })
    }

    /// The broker's message, or else the description of the code.
    pub fn text(&self) -> &str {
        self.message.as_deref().unwrap_or_else(|| self.code.message())
    }

    pub fn is_retryable(&self) -> bool {
        self.code.is_retriable()
    }

    /// Whether the broker has rejected a batch for its size or for a record in it, and may accept other records.
    pub fn is_about_records(&self) -> bool {
        matches!(
            self.code,
            ErrorCode::MessageTooLarge
                | ErrorCode::RecordListTooLarge
                | ErrorCode::InvalidRecord
                | ErrorCode::InvalidTimestamp
        )
    }

    /// Whether the client must request the metadata again before a retry, because the leader may have changed.
    pub(crate) fn is_stale_view(&self) -> bool {
        matches!(
            self.code,
            ErrorCode::NotLeaderOrFollower
                | ErrorCode::LeaderNotAvailable
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::UnknownLeaderEpoch
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::InconsistentTopicId
                | ErrorCode::KafkaStorageError
                | ErrorCode::ReplicaNotAvailable
                | ErrorCode::ListenerNotFound
        )
    }
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection could not be opened.
    #[error("cannot connect to {endpoint}: {}", cause(.source))]
    Connect { endpoint: NodeAddress, source: Arc<io::Error> },
    /// The connection was closed before the response arrived. The request may or may not have been carried out.
    #[error("the connection to {endpoint} ended: {}", cause(.source))]
    Disconnected { endpoint: NodeAddress, source: Arc<io::Error> },
    /// The response did not arrive in time. The request may or may not have been carried out.
    #[error("{api} to {endpoint} was not answered within {} ms", .timeout.as_millis())]
    Timeout {
        endpoint: NodeAddress,
        api: ApiKey,
        /// The timeout that was exceeded.
        timeout: Duration,
    },
    /// The client and the broker have no common version of the API.
    #[error("{endpoint} has no version of {api} that this client supports")]
    Unsupported { endpoint: NodeAddress, api: ApiKey },
    /// A frame with an invalid length. The connection is closed.
    #[error("{endpoint} sent a malformed frame, so it may be a listener with TLS: {source}")]
    Frame { endpoint: NodeAddress, source: FrameError },
    #[error("{endpoint} sent a malformed response to {api}: {source}")]
    Decode { endpoint: NodeAddress, api: ApiKey, source: DecodeError },
    /// A response without the requested data, or for another request.
    #[error("{endpoint} sent a response that does not match {api}")]
    Mismatch { endpoint: NodeAddress, api: ApiKey },
    /// The request cannot be encoded in the negotiated version.
    #[error("this broker does not support {api} as needed: {source}")]
    Encode { api: ApiKey, source: EncodeError },
    /// A fetched record batch is corrupt.
    #[error("a batch of {partition} is corrupt: {source}")]
    Batch { partition: TopicPartition, source: BatchError },
    /// The partition is not in the metadata.
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: TopicPartition },
    #[error(transparent)]
    Api(#[from] ApiError),
    /// No known broker responded.
    #[error("no broker responds: {last}")]
    NoBroker {
        /// The error of the last broker.
        last: Box<Self>,
    },
    /// The list of bootstrap servers is empty.
    #[error("no bootstrap server was given")]
    NoBootstrap,
}

/// The text of an I/O error, in plain words if it is one of TLS.
fn cause(source: &io::Error) -> String {
    describe(source)
}

impl ClientError {
    /// Whether the same operation may succeed later.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Connect { .. }
            | Self::Disconnected { .. }
            | Self::Timeout { .. }
            | Self::Frame { .. }
            | Self::Mismatch { .. }
            | Self::UnknownPartition { .. }
            | Self::NoBroker { .. } => true,
            Self::Api(error) => error.is_retryable(),
            Self::Unsupported { .. }
            | Self::Decode { .. }
            | Self::Encode { .. }
            | Self::Batch { .. }
            | Self::NoBootstrap => false,
        }
    }

    /// Whether no broker could be reached, or none responded.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Connect { .. } | Self::Disconnected { .. } | Self::Timeout { .. } | Self::NoBroker { .. }
        )
    }

    pub(crate) fn is_unknown_topic(&self) -> bool {
        matches!(self, Self::Api(ApiError { code: ErrorCode::UnknownTopicOrPartition, .. }))
    }

    /// Whether the user lacks the permission for a request, or the broker does not serve it. A command can then
    /// continue without details that are optional.
    pub fn is_denied(&self) -> bool {
        use ErrorCode::{ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed};
        match self {
            Self::Api(ApiError { code, .. }) => {
                matches!(
                    code,
                    ClusterAuthorizationFailed | GroupAuthorizationFailed | TopicAuthorizationFailed
                )
            }
            other => matches!(other, Self::Unsupported { .. }),
        }
    }

    /// Whether a broker was reached, but TLS failed, for example because one side rejected the other's certificate.
    pub fn is_tls_failure(&self) -> bool {
        match self {
            Self::Connect { source, .. } | Self::Disconnected { source, .. } => {
                source.get_ref().is_some_and(|cause| cause.is::<rustls::Error>())
            }
            Self::NoBroker { last } => last.is_tls_failure(),
            _ => false,
        }
    }

    /// Whether the client must request the metadata again before a retry.
    pub(crate) fn is_stale_view(&self) -> bool {
        match self {
            Self::Api(error) => error.is_stale_view(),
            other => other.is_unreachable() || matches!(other, Self::UnknownPartition { .. }),
        }
    }
}

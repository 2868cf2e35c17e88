//! The errors of requests, responses, connections and listeners, and the error codes of ApiVersions.

use std::io;

use klamm_protocol::{ApiKey, DecodeError, EncodeError, ErrorCode, FrameError, HeaderError, VersionRange};

use crate::login::handshake::HandshakeError;
use crate::server::config::ConfigError;

/// Kafka's text of `UNKNOWN_TOPIC_OR_PARTITION`, for responses whose message its tools for share groups and Streams
/// groups print.
pub(crate) const UNKNOWN_TOPIC_MESSAGE: &str = "This server does not host this topic-partition.";

/// An invalid or unsupported request. It closes the connection, since the client would not understand any response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The declared length is invalid.
    #[error("invalid request size: {0}")]
    Frame(#[from] FrameError),
    /// The header is invalid.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The API exists, but this listener does not serve it.
    #[error("{key} is not supported on this listener")]
    NotServed {
        /// The requested API.
        key: ApiKey,
    },
    /// The API is served, but not in this version.
    #[error("{key} is not supported in version {version}, only in {served}")]
    VersionNotServed {
        key: ApiKey,
        version: i16,
        /// The versions that the handler supports.
        served: VersionRange,
    },
    /// The listener has SASL, and the client has not logged in, or its login has ended.
    #[error(
        "{key} requires authentication: the listener uses SASL; set security.protocol and sasl.mechanism"
    )]
    NotAuthenticated { key: ApiKey },
    /// The body is malformed, longer than its fields, or exceeds the limits for decoding.
    #[error("malformed {key} request of version {version}: {source}")]
    Body {
        key: ApiKey,
        version: i16,
        /// What is wrong with the body.
        source: DecodeError,
    },
}

/// A response that cannot be sent. It closes the connection, since later responses must not be sent before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResponseError {
    /// The handler's response cannot be encoded in the version of the request.
    #[error("cannot encode the {key} response in version {version}: {source}")]
    Encode {
        key: ApiKey,
        version: i16,
        /// Why the response cannot be encoded.
        source: EncodeError,
    },
    /// The response refers to bytes that are neither in memory nor in one of its files.
    #[error("payload {token} of the response does not exist")]
    PayloadElsewhere {
        /// The handler's reference to the bytes.
        token: u64,
    },
    /// The handler closes the connection instead of responding. With `acks=0`, this is the only way to report a
    /// failure to the client.
    #[error("the handler of {key} closed the connection")]
    ClosedByHandler {
        /// The API of the handler.
        key: ApiKey,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum CloseCause {
    /// The client closed its side, and all responses were sent.
    #[error("closed by the client")]
    Client,
    #[error("closed by the client in the middle of a request")]
    ClientWithinRequest,
    #[error("closed by the client while it waited for the broker")]
    Abandoned,
    #[error("socket error: {0}")]
    Socket(#[from] io::Error),
    /// Records of a response cannot be read: the disk or the object store failed, or they were truncated in the meantime.
    #[error("cannot read the records of a response: {0}")]
    Unreadable(#[source] io::Error),
    /// The client sent an invalid or unsupported request.
    #[error(transparent)]
    Rejected(#[from] RequestError),
    /// A response cannot be sent.
    #[error(transparent)]
    Unanswerable(#[from] ResponseError),
    /// No request for `connections.max.idle.ms`.
    #[error("idle timeout")]
    Idle,
    /// A request did not arrive in time.
    #[error("the client sent its request too slowly")]
    SlowRequest,
    /// The client did not read its responses in time.
    #[error("the client read its responses too slowly")]
    SlowReader,
    #[error("the listener is shutting down")]
    Shutdown,
    #[error("this broker is cut off from the other brokers")]
    Isolated,
    /// TLS could not begin.
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    /// A login has failed. The client has already been sent the error, if its protocol has a response for it.
    #[error("authentication failed")]
    LoginFailed,
    #[error("connection_creation_rate or max.connection.creation.rate is exceeded")]
    ConnectionRate,
    #[error("its address has exceeded klamm.max.login.failure.rate.per.ip")]
    LoginFailureRate,
    #[error("the user {:?} has reached klamm.max.connections.per.principal", .0.name())]
    PrincipalConnections(klamm_security::Principal),
}

/// Why a table of handlers is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    #[error("{key} has two handlers")]
    Duplicate {
        /// The API of both handlers.
        key: ApiKey,
    },
    /// The handler has versions that cannot be decoded, or none.
    #[error("the handler of {key} has versions {claimed}, but only {known} are known")]
    Versions {
        key: ApiKey,
        /// The versions of the handler.
        claimed: VersionRange,
        /// The versions that can be decoded and encoded.
        known: VersionRange,
    },
}

/// Why a listener cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ListenerError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot listen on {address}: {source}")]
    Bind {
        address: std::net::SocketAddr,
        /// The error from the operating system.
        source: io::Error,
    },
}

/// Why ApiVersions returns an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApiVersionsError {
    /// The version is newer than ours, or negative (KIP-511).
    UnknownVersion,
    /// The client's software name or version contains invalid characters (KIP-511).
    InvalidSoftwareName,
    /// A cluster id without a node id, or the reverse (KIP-1242).
    IncompleteIdentity,
    /// The client expected another node or cluster, and must bootstrap again (KIP-1242).
    Misrouted,
}

impl ApiVersionsError {
    pub(crate) const fn code(self) -> ErrorCode {
        match self {
            Self::UnknownVersion => ErrorCode::UnsupportedVersion,
            Self::InvalidSoftwareName | Self::IncompleteIdentity => ErrorCode::InvalidRequest,
            Self::Misrouted => ErrorCode::RebootstrapRequired,
        }
    }
}

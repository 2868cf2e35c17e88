//! The errors of reading and writing the registry's topic, and the codes under which clients see them.

use klamm_client::{ApiError, ClientError};
use klamm_protocol::ErrorCode;
use klamm_record::{BatchError, BuildError};

pub(super) const STORE_FAILED: u32 = 50_001;
pub(super) const TIMED_OUT: u32 = 50_002;
pub(super) const READ_ONLY: u32 = 42_205;
pub(super) const TOO_LARGE: u32 = 42_209;

#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("it has {0} partitions, and must have one")]
    Partitions(usize),
    #[error("it has cleanup.policy={0}, which would delete old schemas; set cleanup.policy=compact")]
    NotCompacted(String),
    #[error("it is a mirror; change schemas at its source, or make it writable with `klamm mirror stop`")]
    Mirrored,
    #[error("a batch is corrupt: {0}")]
    Damaged(#[from] BatchError),
    #[error("the records do not fit into a batch: {0}")]
    Build(#[from] BuildError),
}

impl StoreError {
    pub(super) fn is_retryable(&self) -> bool {
        matches!(self, Self::Client(error) if error.is_retryable())
    }

    /// The error code of the broker, if one has responded.
    pub(super) fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Client(ClientError::Api(error)) => Some(error.code),
            _ => None,
        }
    }
}

impl From<ApiError> for StoreError {
    fn from(error: ApiError) -> Self {
        Self::Client(error.into())
    }
}

impl From<ErrorCode> for StoreError {
    fn from(code: ErrorCode) -> Self {
        ApiError { code, message: None }.into()
    }
}

//! The errors of all kinds of stores.

use std::time::Duration;

use super::Call;

/// A failed call. Only [`Missing`](Self::Missing) and [`TooShort`](Self::TooShort) say something about an
/// object.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    /// The store works and has no such object.
    #[error("the object {key} does not exist")]
    Missing { key: String },
    #[error("the object {key} ends before byte {end}")]
    TooShort { key: String, end: u64 },
    #[error("{key:?} is not a valid key")]
    InvalidKey { key: String },
    /// The bucket, container or directory does not exist.
    #[error("{name} does not exist")]
    NoBucket { name: String },
    /// The source of credentials has not provided any.
    #[error("no credentials for the object store: {reason}")]
    NoCredentials { reason: String },
    /// The store rejects the credentials, or they do not permit the call.
    #[error("the object store denies access: {reason}")]
    Denied { reason: String },
    /// There was no response.
    #[error("cannot reach the object store: {reason}")]
    Unreachable { reason: String },
    /// The store has responded with an error, such as 503, or the disk has failed.
    #[error("the object store has failed: {reason}")]
    Failed { reason: String },
    #[error("a {call} call of the object store made no progress for {} s", after.as_secs())]
    TimedOut { call: Call, after: Duration },
    #[error("the object store is closed")]
    Closed,
}

impl StoreError {
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Missing { .. })
    }
}

//! The errors of tiering tasks. They are logged and shown in alarms, and the task is tried again.

use klamm_log::{ExportError, LogError};
use klamm_tier::segment::FormatError;
use klamm_tier::{OwnershipError, RemoteError, StoreError};

use crate::controller::client::ControllerError;
use crate::metadata::NotApplied;

/// Why a cluster does not know that it may write to its bucket.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BucketError {
    #[error(transparent)]
    Ownership(#[from] OwnershipError),
    #[error("the metadata quorum has no id yet")]
    NoQuorumId,
    #[error("cannot compare the object store with the newest metadata: {0}")]
    Controller(#[from] ControllerError),
    #[error("cannot compare the object store with the newest metadata: {0}")]
    Lagging(#[from] NotApplied),
}

impl From<StoreError> for BucketError {
    fn from(error: StoreError) -> Self {
        Self::Ownership(error.into())
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum TaskError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Export(#[from] ExportError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error(transparent)]
    Controller(#[from] ControllerError),
    #[error("the broker is shutting down")]
    Stopped,
}

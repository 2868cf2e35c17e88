//! The two clusters of a mirror, and the errors of requests to them.

use std::time::UNIX_EPOCH;

use klamm_client::mirror::MirrorAdmin;
use klamm_client::{Admin, ApiError, ClientError};
use klamm_protocol::ErrorCode;
use klamm_types::Timestamp;

use crate::selection::Selection;

/// A source, the Klamm cluster with the copies, and what is copied.
#[derive(Clone, Debug)]
pub struct Mirror {
    pub source: Admin,
    pub target: Admin,
    pub selection: Selection,
    /// The replicas of a new copy. `None` takes the source's number, as far as there are brokers.
    pub replication_factor: Option<i16>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum MirrorError {
    #[error("the source: {0}")]
    Source(ClientError),
    #[error("this cluster: {0}")]
    Target(ClientError),
    #[error("the source is this cluster: both have the cluster id {0}")]
    SameCluster(String),
    #[error(
        "the source's address leads to the cluster {found}, and the copies are of {expected}; correct the \
         address, or keep the copies with `klamm mirror stop --force`"
    )]
    OtherCluster { expected: String, found: String },
}

impl Mirror {
    pub(crate) fn copies(&self) -> MirrorAdmin {
        MirrorAdmin::new(self.target.clone())
    }
}

/// An error that the copier has found itself, in the form of a broker's.
pub(crate) fn api_error(code: ErrorCode, message: &str) -> ClientError {
    ApiError { code, message: Some(message.to_owned()) }.into()
}

pub(crate) fn now() -> Timestamp {
    Timestamp(i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(i64::MAX))
}

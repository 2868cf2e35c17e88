//! The results and errors of `mirror stop`, which makes the copies of topics writable. A planned stop waits
//! until they have all of the source's records, and a forced one does not ask the source.

use klamm_client::ClientError;
use klamm_types::{Offset, TopicName, TopicPartition};

use super::steps::Obstacle;
use crate::mirror::MirrorError;
use crate::problem::Problem;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedPartition {
    pub partition: TopicPartition,
    /// `None` if the partition has no copy, or its leader does not respond.
    pub end: Option<Offset>,
    /// The offset from which the source has records that are not here. After a forced stop the source only
    /// may have such records: this is then the first offset of the aborted transactions, or else the copy's
    /// end.
    pub missing_from: Option<Offset>,
    /// What a comparison with the source has found. A forced stop makes none.
    pub problem: Option<Problem>,
    /// How many offsets are missing. After a forced stop it is the last number that a copier has reported, if
    /// any.
    pub missing: Option<u64>,
    /// The ids of the producers whose open transactions a forced stop aborts.
    pub aborted_producers: Vec<i64>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum StopError {
    #[error(transparent)]
    Mirror(#[from] MirrorError),
    #[error("topic {0} is not one of the mirror's copies")]
    NoCopy(TopicName),
    #[error("there is nothing to stop: this cluster has no copy that the file selects")]
    Nothing,
    #[error("{0}")]
    Blocked(Obstacle),
    /// The topics are stopped, but the last comparison has failed.
    #[error("the mirror is stopped, but it is unknown whether the source has grown since: {0}")]
    Unchecked(MirrorError),
}

impl StopError {
    pub(super) fn here(error: impl Into<ClientError>) -> Self {
        Self::Mirror(MirrorError::Target(error.into()))
    }
}

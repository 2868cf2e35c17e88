//! The options, results and errors of `mirror stop`, which makes the copies of topics writable. A planned stop waits
//! until they have all of the source's records, and a forced one does not ask the source.

use std::time::Duration;

use klamm_client::ClientError;
use klamm_client::mirror::Gap;
use klamm_types::{Offset, TopicName, TopicPartition};

use super::steps::Obstacle;
use crate::item::Item;
use crate::mirror::MirrorError;
use crate::problem::Problem;

#[derive(Clone, Copy)]
pub struct StopOptions<'a> {
    /// How long the source must not have grown.
    pub quiet_period: Duration,
    /// How long to wait for obstacles to go.
    pub limit: Duration,
    /// Is called with the obstacle after each check of the clusters that finds one.
    pub on_wait: &'a dyn Fn(&Obstacle),
    /// Is called with notes for the operator.
    pub say: &'a dyn Fn(&str),
    /// Whether to return before the first change of a mirror's state. Offsets are still copied, as by `run`.
    pub is_dry_run: bool,
    /// Whether to stop although the user may not see something that is selected.
    pub allows_unknown: bool,
    /// Whether to stop although groups have not read records that the copies lack.
    pub allows_gaps: bool,
}

/// The result of a planned stop.
#[derive(Clone, Debug)]
pub struct Stopped {
    pub partitions: Vec<StoppedPartition>,
    pub gaps: Vec<(TopicPartition, Gap)>,
    /// The last comparison of everything but records.
    pub items: Vec<Item>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedPartition {
    pub partition: TopicPartition,
    /// `None` if the partition has no copy, or its leader does not respond.
    pub end: Option<Offset>,
    /// The offset from which the source has records that are not here. After a forced stop the source only
    /// may have such records: this is then the first offset of the aborted transactions, or else the copy's
    /// end.
    pub missing_from: Option<Offset>,
    /// What a comparison with the source has found, or after a forced stop what a copier has recorded.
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
    #[error("topic {0} is not replicated by this mirror")]
    NoCopy(TopicName),
    #[error("there is nothing to stop: the mirror configuration selects no mirrored topic of this cluster")]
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

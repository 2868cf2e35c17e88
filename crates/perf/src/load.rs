//! What all loads have in common: how the command line starts one, and how it fails.

use futures_util::future::LocalBoxFuture;
use klamm_client::{ClientError, Cluster};
use klamm_record::BuildError;
use klamm_types::{Timestamp, TopicPartition};
use tokio::task::JoinSet;

use crate::report::RunRow;

/// A kind of load, with its options.
pub trait Load {
    /// Checks the options that need no cluster.
    fn check(&self) -> Result<(), PerfError> {
        Ok(())
    }

    /// How many requests the load may have in flight on one connection.
    fn in_flight_max(&self) -> usize;

    /// Runs the load to its end. The future is boxed so that it is compiled here, and not in the caller's crate.
    fn run(&self, target: Target) -> LocalBoxFuture<'_, Result<Vec<RunRow>, PerfError>>;
}

/// The topic that is measured, and what a load needs from the program that runs it.
#[derive(Debug)]
pub struct Target {
    pub cluster: Cluster,
    pub partitions: Vec<TopicPartition>,
    /// Returns the timestamp for new records.
    pub now: fn() -> Timestamp,
    /// Prints a line about the progress or an error.
    pub say: fn(&str),
}

/// Why a load cannot run.
#[derive(Debug, thiserror::Error)]
pub enum PerfError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Batch(#[from] BuildError),
    /// The options are invalid, and `hint` says what to do instead.
    #[error("{message}")]
    Usage { message: &'static str, hint: &'static str },
}

/// Waits for all tasks, and returns the first failure.
pub(crate) async fn join(tasks: &mut JoinSet<Result<(), PerfError>>) -> Result<(), PerfError> {
    let mut result = Ok(());
    while let Some(ended) = tasks.join_next().await {
        // A panic has been printed to stderr already.
        if let Ok(Err(failure)) = ended
            && result.is_ok()
        {
            result = Err(failure);
        }
    }
    result
}

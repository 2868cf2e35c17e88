//! Deletes the records before an offset on request (KIP-107), and keeps the replica's log start up to date.

use std::time::Duration;

use klamm_replica::{DeletionError, DeletionId, DeletionRequest, Event};
use klamm_types::{Offset, ProducerId};
use tokio::sync::oneshot;

use super::step_io::StepIo;
use super::{DeletionFailure, PartitionHandle, State};

/// A deletion that has started or was rejected.
#[derive(Debug)]
#[must_use = "a deletion is answered by `done`"]
pub struct PendingDeletion(Outcome);

#[derive(Debug)]
enum Outcome {
    Known(Result<Offset, DeletionFailure>),
    Awaited(oneshot::Receiver<Result<Offset, DeletionError>>),
}

/// Notifies the request that waits for a deletion.
#[derive(Debug)]
pub(super) struct Waiting(oneshot::Sender<Result<Offset, DeletionError>>);

impl Waiting {
    pub(super) fn answer(self, outcome: Result<Offset, DeletionError>) {
        // The client may have disconnected.
        let _ = self.0.send(outcome);
    }
}

impl PendingDeletion {
    /// Waits until every replica that runs or may be elected has flushed a log start at the offset or later, at
    /// most for the deletion's timeout. Returns the lowest of these log starts.
    pub async fn done(self) -> Result<Offset, DeletionFailure> {
        match self.0 {
            Outcome::Known(outcome) => outcome,
            Outcome::Awaited(answer) => Ok(answer.await.unwrap_or(Err(DeletionError::LogFailed))?),
        }
    }
}

impl PartitionHandle {
    /// Deletes the records before `before`, or all committed records if it is `None`.
    pub fn delete_records(&self, before: Option<Offset>, timeout: Duration) -> PendingDeletion {
        let known = |outcome| PendingDeletion(Outcome::Known(outcome));
        let policy = self.shared.log.config().cleanup_policy;
        if policy.compact && !policy.delete {
            return known(Err(DeletionFailure::NotDeletable));
        }
        let begun = self.write(move |this, state| this.begin_deletion(state, before, timeout));
        begun.unwrap_or_else(|_| known(Err(DeletionError::LogFailed.into())))
    }

    fn begin_deletion(
        &self,
        state: &mut State,
        before: Option<Offset>,
        timeout: Duration,
    ) -> PendingDeletion {
        if let Err(refusal) = self.admit_writer(state, || ProducerId::NONE)
            && !self.shared.log.config().mirror.is_recovery()
        {
            return PendingDeletion(Outcome::Known(Err(refusal.into())));
        }
        state.last_id += 1;
        let id = DeletionId(state.last_id);
        let offset = before.unwrap_or_else(|| state.replica.log().high_watermark());
        let deadline = self.context.clock.after(timeout);
        let mut io = StepIo::deleting(id);
        let request = DeletionRequest { id: Some(id), offset, deadline };
        let before = self.shared.log.log_start_offset();
        self.run(state, Event::DeletionRequested(request), &mut io);
        let deleted = before..self.shared.log.log_start_offset();
        if !deleted.is_empty() {
            crate::deletion_log::note(self.partition(), "DeleteRecords", deleted, None);
        }
        let outcome = match io.deleted {
            Some(outcome) => Outcome::Known(outcome.map_err(Into::into)),
            None => {
                let (sender, answer) = oneshot::channel();
                state.deletions.insert(id, Waiting(sender));
                Outcome::Awaited(answer)
            }
        };
        PendingDeletion(outcome)
    }

    /// Updates the replica's log start after retention has removed segments.
    pub(super) fn adopt_log_start(&self, state: &mut State) {
        let offset = self.shared.log.log_start_offset();
        if offset <= state.replica.log().log_start_offset() || state.replica.is_failed() {
            return;
        }
        let deadline = self.now();
        let request = DeletionRequest { id: None, offset, deadline };
        self.run_event(state, Event::DeletionRequested(request));
    }
}

//! Deleting records before an offset (KIP-107).

use std::time::Duration;

use klamm_replica::{DeletionError, DeletionId, DeletionRequest, Event};
use klamm_types::{LeaderEpoch, Offset};
use tokio::sync::oneshot;

use super::effects::StepIo;
use super::{DeletionFailure, PartitionHandle, State, lock};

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
    /// Waits until the logs of all live replicas start at the offset or later; the new log start. No longer than the
    /// deletion's timeout.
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
        let begun = lock::write(self, move |this, state| begin_deletion(this, state, before, timeout));
        begun.unwrap_or_else(|_| known(Err(DeletionError::LogFailed.into())))
    }

    /// Raises the log start after remote records have expired, if this replica still leads in `epoch`.
    pub(crate) fn advance_log_start(&self, epoch: LeaderEpoch, offset: Offset) {
        self.step(move |this, state| {
            if state.replica.is_leader() && state.replica.leader_epoch() == epoch {
                let request = DeletionRequest { id: None, offset, deadline: this.now() };
                this.run(state, Event::DeletionRequested(request), &mut StepIo::default());
            }
        });
    }

    /// Updates the replica's log start after retention has removed segments.
    pub(super) fn adopt_log_start(&self, state: &mut State) {
        let offset = self.shared.log.log_start_offset();
        if offset <= state.replica.log().log_start_offset() || state.replica.is_failed() {
            return;
        }
        let deadline = self.now();
        let request = DeletionRequest { id: None, offset, deadline };
        self.run(state, Event::DeletionRequested(request), &mut StepIo::default());
    }
}

fn begin_deletion(
    partition: &PartitionHandle,
    state: &mut State,
    before: Option<Offset>,
    timeout: Duration,
) -> PendingDeletion {
    state.last_id += 1;
    let id = DeletionId(state.last_id);
    let offset = before.unwrap_or_else(|| state.replica.log().high_watermark());
    let deadline = partition.context.clock.after(timeout);
    let mut io = StepIo::deleting(id);
    let request = DeletionRequest { id: Some(id), offset, deadline };
    partition.run(state, Event::DeletionRequested(request), &mut io);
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

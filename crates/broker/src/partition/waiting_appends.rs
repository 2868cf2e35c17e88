//! The appends of a partition that are written and wait for their acknowledgement.

use std::collections::HashMap;

use klamm_replica::{Acknowledged, AppendError, AppendId};
use parking_lot::Mutex;
use tokio::sync::oneshot;

pub(super) type AppendOutcome = Result<Acknowledged, AppendError>;

/// These appends have a lock of their own, so that they can fail while a stuck step holds the partition's.
#[derive(Default)]
pub(super) struct WaitingAppends(
    Mutex<HashMap<AppendId, oneshot::Sender<AppendOutcome>, foldhash::fast::FixedState>>,
);

impl WaitingAppends {
    pub(super) fn add(&self, id: AppendId) -> oneshot::Receiver<AppendOutcome> {
        let (sender, receiver) = oneshot::channel();
        self.0.lock().insert(id, sender);
        receiver
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Sends the outcome of an append, unless the append has failed already.
    pub(super) fn complete(&self, id: AppendId, outcome: AppendOutcome) {
        let mut appends = self.0.lock();
        let sender = appends.remove(&id);
        // An empty table is freed, since most partitions of a large broker are idle.
        if appends.is_empty() {
            appends.shrink_to_fit();
        }
        drop(appends);
        if let Some(sender) = sender {
            // The client may have disconnected.
            let _ = sender.send(outcome);
        }
    }

    /// Drops all senders. Each request then reports that its records may have been appended.
    pub(super) fn fail_all(&self) {
        let failed = std::mem::take(&mut *self.0.lock());
        drop(failed);
    }
}

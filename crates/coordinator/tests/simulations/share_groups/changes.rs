//! The broker of the group coordinator, which carries out the group's changes in the share coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_coordinator::group::{GroupRequest, ShareRequest, StateChange, StateOutcome};
use klamm_coordinator::share::StateError;
use klamm_coordinator::share::state::{ShareShard, StateOperation};
use klamm_protocol::ErrorCode;

use super::history::key;
use super::network::{Message, Network, StateRequest, StateSender, TIMEOUT_MS};
use super::replicated::{GROUP, TOPIC_ID};

/// After this time the share coordinator counts as unavailable.
const RETRY_MS: i64 = 3 * TIMEOUT_MS;

/// A change in progress.
pub(crate) struct Change {
    pub(crate) number: u64,
    change: Arc<StateChange>,
    /// The operations without a response, by partition.
    operations: BTreeMap<i32, StateOperation>,
    is_deleting: bool,
    outcome: StateOutcome,
    retry_at: i64,
    fails_at: i64,
}

impl Change {
    pub(crate) fn new(network: &mut Network, change: Arc<StateChange>) -> Self {
        let deleted = change.delete.get(&TOPIC_ID).into_iter().flatten();
        let operation = StateOperation::Delete { issued_at: Some(change.issued_at) };
        Self {
            number: network.new_id(),
            operations: deleted.map(|partition| (partition.0, operation.clone())).collect(),
            is_deleting: true,
            outcome: StateOutcome { id: change.id, ..StateOutcome::default() },
            retry_at: 0,
            fails_at: network.time + RETRY_MS,
            change,
        }
    }

    /// Returns false once the change has reported its outcome.
    pub(crate) fn on_time(&mut self, network: &mut Network) -> bool {
        if network.time >= self.fails_at {
            self.operations.clear();
            self.outcome.failed.insert(TOPIC_ID, ErrorCode::CoordinatorNotAvailable);
        }
        if self.operations.is_empty()
            && self.outcome.failed.is_empty()
            && std::mem::take(&mut self.is_deleting)
        {
            let state_epoch = self.change.state_epoch;
            let issued_at = Some(self.change.issued_at);
            for (partition, &start_offset) in self.change.initialize.get(&TOPIC_ID).into_iter().flatten() {
                self.operations
                    .insert(partition.0, StateOperation::Initialize { state_epoch, start_offset, issued_at });
            }
            self.retry_at = 0;
        }
        if self.operations.is_empty() {
            let request = GroupRequest::Share(GROUP.into(), ShareRequest::StateChanged(self.outcome.clone()));
            network.send(Message::Group(None, Box::new(request)));
            return false;
        }
        if network.time >= self.retry_at {
            self.retry_at = network.time + TIMEOUT_MS;
            for (&partition, operation) in &self.operations {
                let sender = StateSender::Change(self.number);
                network.send(Message::State(StateRequest {
                    sender,
                    partition,
                    operation: operation.clone(),
                }));
            }
        }
        true
    }

    pub(crate) fn on_response(
        &mut self,
        request: &StateRequest,
        error: Option<StateError>,
        states: &ShareShard,
    ) {
        if self.operations.get(&request.partition) != Some(&request.operation) {
            return;
        }
        self.operations.remove(&request.partition);
        if let Some(error) = error {
            self.outcome.failed.insert(TOPIC_ID, error.code());
        }
        if error == Some(StateError::FencedStateEpoch) && !self.is_deleting {
            let stored = states.summary(&key(request.partition)).map(|summary| summary.state_epoch);
            self.outcome.fenced_by = self.outcome.fenced_by.max(stored);
        }
    }
}

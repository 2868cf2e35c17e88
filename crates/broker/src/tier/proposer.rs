//! Proposes new tier pointers to the active controller, those of many partitions in one request.
//!
//! An upload counts only once its pointer is committed. A deleted topic is *cleared* when none of its objects
//! is left.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_metadata::pointer_to_pb;
use klamm_pb::controller::v1 as pb;
use klamm_replica::tier::PointerProposal;
use klamm_tier::segment::PartitionKey;
use klamm_types::TopicId;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::error::TaskError;
use super::host::TierHost;
use crate::controller::client::{ControllerClient, ControllerError};

/// The maximum number of proposals, or of cleared topics, in one request.
const ITEMS_MAX: usize = 1_000;
/// The time limit of a request, including the search for the active controller.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a proposal. After the outer error the outcome is unknown; the inner one is a rejection.
type Answer = Result<Result<(), ControllerError>, ControllerError>;

/// Sends one request at a time, and queues proposals meanwhile: at most one for each partition.
pub(super) struct PointerProposer {
    controller: ControllerClient,
    host: Arc<dyn TierHost>,
    queue: Mutex<Vec<(pb::TierProposal, oneshot::Sender<Answer>)>>,
    proposed: Notify,
}

impl PointerProposer {
    pub(super) fn new(controller: ControllerClient, host: Arc<dyn TierHost>) -> Self {
        Self { controller, host, queue: Mutex::default(), proposed: Notify::new() }
    }

    /// Proposes a pointer, and waits for the result. The inner error is the controller's rejection. After the
    /// outer one, the pointer may or may not be committed.
    pub(super) async fn propose(
        &self,
        key: PartitionKey,
        proposal: &PointerProposal,
    ) -> Result<Result<(), ControllerError>, TaskError> {
        let message = pb::TierProposal {
            topic_id: Bytes::copy_from_slice(&key.topic.0),
            partition_id: key.partition.0,
            leader_epoch: proposal.leader_epoch.0,
            pointer: Some(pointer_to_pb(&proposal.pointer)),
            uploaded_from: proposal.uploaded_from.map(|offset| offset.0),
        };
        let (sender, answer) = oneshot::channel();
        self.queue.lock().push((message, sender));
        self.proposed.notify_one();
        Ok(answer.await.map_err(|_| TaskError::Stopped)??)
    }

    /// Asks the controller to remove the pending sweeps of up to [`ITEMS_MAX`] of these deleted topics.
    pub(super) async fn clear(&self, topics: &[TopicId]) -> Result<(), ControllerError> {
        let ids = topics.iter().take(ITEMS_MAX).map(|topic| Bytes::copy_from_slice(&topic.0));
        self.send(Vec::new(), ids.collect()).await.map(drop)
    }

    /// Sends the queued proposals. Never returns.
    pub(super) async fn run(&self) {
        loop {
            let (proposals, senders) = self.take_batch();
            if proposals.is_empty() {
                self.proposed.notified().await;
                continue;
            }
            let mut answers = self.send(proposals, Vec::new()).await.map(Vec::into_iter);
            for sender in senders {
                let answer = match &mut answers {
                    Ok(answers) => answers.next().ok_or(ControllerError::MissingField("answer")),
                    Err(error) => Err(error.clone()),
                };
                // The proposer may have stopped waiting, because its replica has lost the leadership.
                let _ = sender.send(answer);
            }
        }
    }

    fn take_batch(&self) -> (Vec<pb::TierProposal>, Vec<oneshot::Sender<Answer>>) {
        let mut queue = self.queue.lock();
        queue.retain(|(_, sender)| !sender.is_closed());
        let count = queue.len().min(ITEMS_MAX);
        queue.drain(..count).unzip()
    }

    async fn send(
        &self,
        proposals: Vec<pb::TierProposal>,
        cleared_topic_ids: Vec<Bytes>,
    ) -> Result<Vec<Result<(), ControllerError>>, ControllerError> {
        let broker_epoch = self.host.broker_epoch().0;
        let request = pb::CommitTiersRequest { caller: None, broker_epoch, proposals, cleared_topic_ids };
        self.controller.call(request, REQUEST_TIMEOUT).await
    }
}

//! Sends pointers to the active controller, many in one request.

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
use crate::controller::client::{ControllerClient, ControllerError};
use crate::replica_manager::ReplicaManager;

/// The most proposals, or cleared topics, in one request.
const ITEMS_MAX: usize = 1_000;
/// Including the search for a controller.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The outer error leaves the outcome open; the inner one is the controller's rejection.
type Answer = Result<Result<(), ControllerError>, ControllerError>;

/// One request is in flight at a time. The queue has at most one proposal of each partition that waits for it.
pub(super) struct PointerProposer {
    controller: ControllerClient,
    replicas: Arc<ReplicaManager>,
    queue: Mutex<Vec<(pb::TierProposal, oneshot::Sender<Answer>)>>,
    proposed: Notify,
}

impl PointerProposer {
    pub(super) fn new(controller: ControllerClient, replicas: Arc<ReplicaManager>) -> Self {
        Self { controller, replicas, queue: Mutex::default(), proposed: Notify::new() }
    }

    /// The inner error is the controller's rejection. After any other, the pointer may be committed or not.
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

    /// Asks for the tombstones of the first of `topics` to be removed.
    pub(super) async fn clear(&self, topics: &[TopicId]) -> Result<(), ControllerError> {
        let ids = topics.iter().take(ITEMS_MAX).map(|topic| Bytes::copy_from_slice(&topic.0));
        self.send(Vec::new(), ids.collect()).await.map(drop)
    }

    /// Never returns.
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
                // The replica may have lost its leadership.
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
        let broker_epoch = self.replicas.broker_epoch().0;
        let request = pb::CommitTiersRequest { caller: None, broker_epoch, proposals, cleared_topic_ids };
        self.controller.call(request, REQUEST_TIMEOUT).await
    }
}

//! Sends operations on the state of share partitions to their coordinators.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use klamm_broker::StartingBroker;
use klamm_broker::peers::BrokerPeers;
use klamm_coordinator::share::state::{StateOperation, StateOutcome};
use klamm_coordinator::share::{ShareKey, ShareState, StateError, StateSummary, StateWrite};
use klamm_pb::share::v1 as pb;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{Backoff, BrokerId, LeaderEpoch, Offset, Timestamp};
use tokio::sync::{mpsc, oneshot};

use super::{ShareCoordinator, convert};
use crate::forwarding::call_broker;

/// The first and the longest pause before an operation is sent again.
const PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));
/// How many operations may wait to be sent.
const QUEUE_LEN_MAX: usize = 4_096;
/// The most operations in one call. This many of the largest writes fit into one message.
const CALL_LEN_MAX: usize = 128;

/// An operation for a coordinator on another broker.
#[derive(Debug)]
struct Queued {
    broker: BrokerId,
    operation: pb::StateOperation,
    /// The responder is dropped if the call fails.
    responder: oneshot::Sender<pb::StateResult>,
}

/// The client of all share coordinators. Clones share it.
///
/// Each operation is repeated until a coordinator responds, at most for `share.coordinator.write.timeout.ms`.
/// Operations that are started together travel in one call for each broker.
#[derive(Clone, Debug)]
pub struct ShareStateClient {
    local: ShareCoordinator,
    queue: mpsc::Sender<Queued>,
}

impl ShareStateClient {
    pub(crate) fn start(broker: &mut StartingBroker, local: ShareCoordinator) -> Self {
        let (queue, queued) = mpsc::channel(QUEUE_LEN_MAX);
        let sending = send_queued(broker.peers(), queued, local.write_timeout);
        broker.spawn("the sender of share state", sending);
        Self { local, queue }
    }

    /// Creates the state, or resets it if `state_epoch` is higher than the stored one. Without a start
    /// offset, the first leader chooses one. `issued_at` is the time at which the group began the change, as
    /// in [`StateOperation`].
    pub async fn initialize(
        &self,
        key: &ShareKey,
        state_epoch: i32,
        start_offset: Option<Offset>,
        issued_at: Timestamp,
    ) -> Result<(), StateError> {
        self.execute(
            key,
            StateOperation::Initialize { state_epoch, start_offset, issued_at: Some(issued_at) },
        )
        .await
        .map(drop)
    }

    /// Returns the state. From then on, writes with a lower leader epoch are fenced.
    pub async fn read(&self, key: &ShareKey, leader_epoch: LeaderEpoch) -> Result<ShareState, StateError> {
        match self.execute(key, StateOperation::Read(leader_epoch)).await? {
            StateOutcome::State(state) => Ok(state),
            _ => Err(StateError::Unavailable),
        }
    }

    /// Returns once the write is committed.
    pub async fn write(&self, key: &ShareKey, write: StateWrite) -> Result<(), StateError> {
        self.execute(key, StateOperation::Write(write)).await.map(drop)
    }

    /// Returns the state without its batches, or `None` if the share partition has no state.
    pub async fn summarize(&self, key: &ShareKey) -> Result<Option<StateSummary>, StateError> {
        match self.execute(key, StateOperation::Summarize).await? {
            StateOutcome::Summary(summary) => Ok(summary),
            _ => Err(StateError::Unavailable),
        }
    }

    /// Deletes the state. This also succeeds if there is none.
    pub async fn delete(&self, key: &ShareKey, issued_at: Timestamp) -> Result<(), StateError> {
        self.execute(key, StateOperation::Delete { issued_at: Some(issued_at) }).await.map(drop)
    }

    async fn execute(&self, key: &ShareKey, operation: StateOperation) -> Result<StateOutcome, StateError> {
        let deadline = Deadline::after(self.local.write_timeout);
        let text = key.to_string();
        let mut pauses = klamm_rpc::jittered(Backoff::new(PAUSES.0, PAUSES.1));
        let attempts = async {
            loop {
                match self.attempt(key, &text, &operation, deadline).await {
                    Err(StateError::Unavailable) => {}
                    // One of the two brokers has older metadata than the other.
                    Err(StateError::UnknownPartition) if self.knows_partition(key) => {}
                    outcome => return outcome,
                }
                tokio::time::sleep(pauses.next_pause()).await;
            }
        };
        let outcome = tokio::time::timeout_at(deadline.instant(), Box::pin(attempts)).await;
        outcome.unwrap_or(Err(StateError::Unavailable))
    }

    fn knows_partition(&self, key: &ShareKey) -> bool {
        let image = self.local.peers.metadata.image();
        image.topics.topic(key.topic_id).is_some_and(|topic| topic.partition(key.partition).is_some())
    }

    async fn attempt(
        &self,
        key: &ShareKey,
        text: &str,
        operation: &StateOperation,
        deadline: Deadline,
    ) -> Result<StateOutcome, StateError> {
        let peers = &self.local.peers;
        let broker = self.local.finder().find(text, deadline).await.map_err(|_| StateError::Unavailable)?;
        if broker == peers.identity.node_id() {
            return self.local.execute_here(key.clone(), operation.clone()).await;
        }
        let is_replaced = |_: &_| {
            let leadership = self.local.runtime().leadership_of(text).ok().flatten();
            leadership.is_none_or(|leadership| leadership.leader != broker)
        };
        let result = tokio::select! {
            biased;
            result = self.send(broker, convert::operation_to_pb(key, operation), deadline) => result,
            _ = peers.metadata.wait_until(is_replaced, deadline) => None,
        };
        result.map_or(Err(StateError::Unavailable), convert::result_from_pb)
    }

    async fn send(
        &self,
        broker: BrokerId,
        operation: pb::StateOperation,
        deadline: Deadline,
    ) -> Option<pb::StateResult> {
        // A read gets a call of its own, because a state may have megabytes and must not delay other
        // operations.
        if operation.kind() == pb::state_operation::Kind::Read {
            let call =
                pb::call_request::Call::Operations(pb::StateOperations { operations: vec![operation] });
            let response = call_broker(&self.local.peers, broker, call, TrafficClass::Bulk, deadline).await;
            return response.ok()?.results.pop();
        }
        let (responder, response) = oneshot::channel();
        self.queue.send(Queued { broker, operation, responder }).await.ok()?;
        response.await.ok()
    }
}

/// Sends the queued operations. Never completes.
async fn send_queued(peers: BrokerPeers, mut queue: mpsc::Receiver<Queued>, timeout: Duration) {
    let mut calls = FuturesUnordered::new();
    let mut received = Vec::new();
    loop {
        tokio::select! {
            Some(()) = calls.next() => {}
            1.. = queue.recv_many(&mut received, CALL_LEN_MAX) => {
                let mut by_broker: BTreeMap<BrokerId, Vec<Queued>> = BTreeMap::new();
                for queued in received.drain(..).filter(|queued| !queued.responder.is_closed()) {
                    by_broker.entry(queued.broker).or_default().push(queued);
                }
                calls.extend(by_broker.into_iter().map(|(broker, all)| send_call(&peers, broker, all, timeout)));
            }
            else => std::future::pending().await,
        }
    }
}

async fn send_call(peers: &BrokerPeers, broker: BrokerId, queued: Vec<Queued>, timeout: Duration) {
    let (operations, responders): (Vec<_>, Vec<_>) =
        queued.into_iter().map(|queued| (queued.operation, queued.responder)).unzip();
    let call = pb::call_request::Call::Operations(pb::StateOperations { operations });
    match call_broker(peers, broker, call, TrafficClass::Control, Deadline::after(timeout)).await {
        Ok(response) => {
            for (responder, result) in responders.into_iter().zip(response.results) {
                // The operation may have been cancelled.
                let _ = responder.send(result);
            }
        }
        Err(error) => tracing::debug!(%broker, %error, "no response from the share coordinator"),
    }
}

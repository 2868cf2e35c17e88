//! Sends the markers of the transactions that this broker has decided to the leaders of their partitions,
//! until each has one. It keeps the rules of [`MarkerFence`](klamm_coordinator::transaction::MarkerFence) for
//! a sender.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use klamm_broker::peers::BrokerPeers;
use klamm_coordinator::transaction::{
    MarkerAttempt, MarkerGeneration, PendingMarkers, Producer, TransactionRequest, TransactionalId,
};
use klamm_metadata::{MetadataImage, PartitionRegistration};
use klamm_pb::transaction::v1 as pb;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{Backoff, BrokerId, CoordinatorEpoch, LeaderEpoch, TopicId, TopicPartition};

use super::{Marker, MarkerOutcome, Transactions};
use crate::forwarding::call_broker;

/// The check interval if no marker is missing. A new decision wakes this task at once.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// The check interval while markers are missing: a partition without a leader may have one again.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a leader may take for its markers.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The pauses before markers are sent to a leader again.
const RETRY_PAUSES: Backoff =
    Backoff::new(Duration::from_millis(20), Duration::from_millis(20)).slowing_to(Duration::from_millis(200));
/// The most partitions in one request.
const PARTITIONS_MAX: usize = 10_000;
/// The most requests in flight per [`MarkerQueue`]. With only one, each marker would wait for earlier ones to
/// commit.
const REQUESTS_MAX: usize = 4;

/// A decided transaction, as one load of its coordinator knows it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Decision {
    id: TransactionalId,
    /// The producer that the markers name.
    producer: Producer,
    started: i64,
    load_id: u128,
    postponed_for: Option<TopicId>,
}

impl Decision {
    fn of(pending: &PendingMarkers) -> Self {
        Self {
            id: pending.id.clone(),
            producer: pending.producer,
            started: pending.started,
            load_id: pending.load_id,
            postponed_for: pending.postponed_for,
        }
    }

    /// The key of a marker in flight. It is the same in every load of the coordinator.
    fn in_flight_key(&self, leader: BrokerId, at: &TopicPartition) -> InFlightKey {
        (leader, self.id.clone(), self.started, at.clone())
    }
}

/// A leader, a transactional id, the start of its transaction, and a partition.
type InFlightKey = (BrokerId, TransactionalId, i64, TopicPartition);

/// Partitions by their transaction.
type Marked = BTreeMap<Decision, BTreeSet<TopicPartition>>;

/// The markers that are written, of transactions that are not complete yet. They are not sent again: a second
/// one could end the next transaction of an older client.
#[derive(Default)]
struct WrittenMarkers {
    partitions: Marked,
    /// Transactions with a report that the coordinator has not answered yet.
    reporting: BTreeSet<Decision>,
}

/// The next step for a partition in which the coordinator's committed state lacks a marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MarkerStep {
    Send,
    /// The marker is written, but its report has failed, or the committed state does not show it yet.
    Report,
    Wait,
}

impl WrittenMarkers {
    fn on_reported(&mut self, decision: &Decision, partitions: &BTreeSet<TopicPartition>) {
        self.partitions.entry(decision.clone()).or_default().extend(partitions.iter().cloned());
        self.reporting.insert(decision.clone());
    }

    fn on_report_answered(&mut self, decision: &Decision) {
        self.reporting.remove(decision);
    }

    /// Forgets the transactions that are complete.
    fn retain(&mut self, open: &BTreeSet<Decision>) {
        self.partitions.retain(|decision, _| open.contains(decision) || self.reporting.contains(decision));
    }

    fn next_step(&self, decision: &Decision, at: &TopicPartition) -> MarkerStep {
        if self.partitions.get(decision).is_none_or(|written| !written.contains(at)) {
            MarkerStep::Send
        } else if self.reporting.contains(decision) {
            MarkerStep::Wait
        } else {
            MarkerStep::Report
        }
    }
}

/// Identifies the markers that are sent together. Retries have their own queue: a partition that lacks
/// replicas must not delay the markers of healthy partitions with the same leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct MarkerQueue {
    leader: BrokerId,
    is_retry: bool,
}

/// The markers in flight, and those that have failed.
#[derive(Default)]
struct Attempts {
    /// The key includes the leader, so that a new leader gets its marker while the old one does not respond.
    in_flight: BTreeSet<InFlightKey>,
    requests: BTreeMap<MarkerQueue, usize>,
    failed: Marked,
    /// How many requests to each leader had no response. They may still arrive.
    lost_requests: BTreeMap<BrokerId, u64>,
}

impl Attempts {
    /// The queue in which to send a marker now; `None` if it has to wait.
    fn queue(&self, leader: BrokerId, decision: &Decision, at: &TopicPartition) -> Option<MarkerQueue> {
        let queue =
            MarkerQueue { leader, is_retry: self.failed.get(decision).is_some_and(|all| all.contains(at)) };
        let has_room = self.requests.get(&queue).is_none_or(|count| *count < REQUESTS_MAX);
        (has_room && !self.in_flight.contains(&decision.in_flight_key(leader, at))).then_some(queue)
    }

    fn on_sent(&mut self, queue: MarkerQueue, batches: &[MarkerBatch]) {
        *self.requests.entry(queue).or_default() += 1;
        for MarkerBatch { decision, partitions, .. } in batches {
            self.in_flight.extend(partitions.iter().map(|(at, _)| decision.in_flight_key(queue.leader, at)));
        }
    }

    /// Returns the partitions that need no marker any more.
    fn on_delivery(&mut self, Delivery { queue, outcomes, is_lost }: Delivery) -> Marked {
        *self.lost_requests.entry(queue.leader).or_default() += u64::from(is_lost);
        self.requests.entry(queue).and_modify(|count| *count -= 1);
        let mut done = Marked::new();
        for (decision, at, outcome) in outcomes {
            self.in_flight.remove(&decision.in_flight_key(queue.leader, &at));
            let partitions = match outcome {
                MarkerOutcome::Done | MarkerOutcome::ProducerFenced => &mut done,
                // A coordinator that was replaced resigns as soon as it knows, and its successor sends the
                // marker.
                MarkerOutcome::Retry | MarkerOutcome::CoordinatorFenced => &mut self.failed,
            };
            partitions.entry(decision).or_default().insert(at);
        }
        done
    }

    /// Forgets the transactions that are complete.
    fn retain(&mut self, open: &BTreeSet<Decision>) {
        self.failed.retain(|decision, _| open.contains(decision));
    }
}

/// The markers of one transaction for the partitions of one leader.
struct MarkerBatch {
    decision: Decision,
    marker: Marker,
    /// The partitions, each with its leader epoch.
    partitions: Vec<(TopicPartition, LeaderEpoch)>,
}

/// The results of a leader for its batches.
struct Delivery {
    queue: MarkerQueue,
    outcomes: Vec<(Decision, TopicPartition, MarkerOutcome)>,
    /// The request had no response.
    is_lost: bool,
}

/// The task that sends markers and reports the written ones to the coordinator.
pub(crate) struct MarkerSender {
    transactions: Transactions,
    written: WrittenMarkers,
    reports: FuturesUnordered<BoxFuture<'static, Decision>>,
    sending: FuturesUnordered<BoxFuture<'static, Delivery>>,
    attempts: Attempts,
    retry_pauses: BTreeMap<BrokerId, Backoff>,
    interval: Duration,
    /// Whether a marker may have to wait for a request in flight.
    has_waiting_markers: bool,
}

impl MarkerSender {
    pub(crate) fn new(transactions: Transactions) -> Self {
        Self {
            transactions,
            written: WrittenMarkers::default(),
            reports: FuturesUnordered::new(),
            sending: FuturesUnordered::new(),
            attempts: Attempts::default(),
            retry_pauses: BTreeMap::new(),
            interval: IDLE_INTERVAL,
            has_waiting_markers: false,
        }
    }

    /// Sends markers until `shutdown` completes.
    pub(crate) async fn run(mut self, shutdown: impl Future<Output = ()>) {
        tokio::pin!(shutdown);
        loop {
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                Some(decision) = self.reports.next(), if !self.reports.is_empty() => {
                    // A report that has failed is repeated after the interval, not at once.
                    self.written.on_report_answered(&decision);
                    continue;
                }
                Some(delivery) = self.sending.next(), if !self.sending.is_empty() => {
                    let done = self.attempts.on_delivery(delivery);
                    self.report(done);
                    // Reading the shards again would delay the report, for which the next transaction waits.
                    if !self.has_waiting_markers && self.attempts.failed.is_empty() {
                        continue;
                    }
                }
                () = self.transactions.coordinator.decided() => {}
                () = tokio::time::sleep(self.interval) => {}
            }
            self.send_missing().await;
        }
    }

    /// Finds the missing markers and sends those that need not wait.
    async fn send_missing(&mut self) {
        // One image decides which markers are due, and where they go.
        let image = self.transactions.peers.metadata.image();
        let pending = self.transactions.coordinator.pending_markers(&image).await;
        let open: BTreeSet<Decision> = pending.iter().map(|(_, one)| Decision::of(one)).collect();
        self.interval = if pending.is_empty() { IDLE_INTERVAL } else { CHECK_INTERVAL };
        self.written.retain(&open);
        self.attempts.retain(&open);
        if self.attempts.failed.is_empty() {
            self.retry_pauses.clear();
        }
        self.has_waiting_markers = false;
        let mut batches: BTreeMap<MarkerQueue, Vec<MarkerBatch>> = BTreeMap::new();
        for (epoch, pending) in pending {
            self.add_to_batches(&image, epoch, &pending, &mut batches);
        }
        for (queue, batches) in batches {
            self.attempts.on_sent(queue, &batches);
            let generation = MarkerGeneration {
                broker_epoch: self.transactions.markers.replicas.broker_epoch(),
                lost_requests: self.attempts.lost_requests.get(&queue.leader).copied().unwrap_or(0),
            };
            let delivery = deliver(self.transactions.clone(), Arc::clone(&image), queue, generation, batches);
            let pause = queue.is_retry.then(|| {
                self.retry_pauses
                    .entry(queue.leader)
                    .or_insert_with(|| klamm_rpc::jittered(RETRY_PAUSES))
                    .next_pause()
            });
            self.sending.push(Box::pin(async move {
                if let Some(pause) = pause {
                    tokio::time::sleep(pause).await;
                }
                delivery.await
            }));
        }
    }

    /// Puts the markers of one transaction into the batches of their leaders.
    fn add_to_batches(
        &mut self,
        image: &MetadataImage,
        coordinator_epoch: CoordinatorEpoch,
        pending: &PendingMarkers,
        batches: &mut BTreeMap<MarkerQueue, Vec<MarkerBatch>>,
    ) {
        let decision = Decision::of(pending);
        let mut by_queue: BTreeMap<MarkerQueue, Vec<_>> = BTreeMap::new();
        let mut done = BTreeSet::new();
        for at in &pending.partitions {
            // A mirror that refuses the producer has none of its records, and needs no marker: it has only
            // taken the name of a deleted topic. Both images are checked, because the coordinator admits
            // producers by the image of the replicas, which may be newer.
            let admits =
                |image: &MetadataImage| image.admit_to_mirror(&at.topic, pending.producer.id).is_ok();
            let is_admitted = admits(image) || admits(&self.transactions.markers.replicas.image());
            match (self.written.next_step(&decision, at), registration(image, at).filter(|_| is_admitted)) {
                (MarkerStep::Wait, _) => {}
                // The marker of a deleted partition is postponed, or is not needed.
                (MarkerStep::Report, _) | (MarkerStep::Send, None) => _ = done.insert(at.clone()),
                // The marker of a partition without a leader waits for the election.
                (MarkerStep::Send, Some(partition)) => {
                    match partition.leader.and_then(|leader| self.attempts.queue(leader, &decision, at)) {
                        Some(queue) => {
                            by_queue.entry(queue).or_default().push((at.clone(), partition.leader_epoch));
                        }
                        None => self.has_waiting_markers = true,
                    }
                }
            }
        }
        let marker = Marker {
            producer: pending.producer,
            coordinator_epoch,
            committed: pending.committed,
            bumps_epoch: pending.bumps_epoch,
        };
        for (queue, mut partitions) in by_queue {
            let batches = batches.entry(queue).or_default();
            let sent: usize = batches.iter().map(|batch| batch.partitions.len()).sum();
            self.has_waiting_markers |= sent + partitions.len() > PARTITIONS_MAX;
            partitions.truncate(PARTITIONS_MAX.saturating_sub(sent));
            if !partitions.is_empty() {
                tracing::debug!(
                    id = &*pending.id, producer = ?pending.producer, committed = pending.committed,
                    started_ms = pending.started, leader = %queue.leader, is_retry = queue.is_retry, "sending markers"
                );
                batches.push(MarkerBatch { decision: decision.clone(), marker, partitions });
            }
        }
        if !done.is_empty() {
            self.report(Marked::from([(decision, done)]));
        }
    }

    /// Reports to the coordinator that these partitions need no marker any more. The response takes a commit,
    /// for which the markers of other transactions do not wait.
    fn report(&mut self, done: Marked) {
        for (decision, partitions) in done {
            self.written.on_reported(&decision, &partitions);
            let Decision { id, producer, started, load_id, postponed_for } = decision.clone();
            let request = TransactionRequest::MarkersWritten {
                id,
                producer,
                started,
                load_id,
                postponed_for,
                partitions,
            };
            let reply = self.transactions.coordinator.request(&decision.id, request);
            self.reports.push(Box::pin(async move {
                if let Err(error) = reply.done().await {
                    tracing::debug!(id = %decision.id, %error, "cannot report written markers");
                }
                decision
            }));
        }
    }
}

fn registration<'a>(image: &'a MetadataImage, at: &TopicPartition) -> Option<&'a PartitionRegistration> {
    let partition: &PartitionRegistration = image.topics.topic_by_name(&at.topic)?.partition(at.partition)?;
    Some(partition)
}

async fn deliver(
    transactions: Transactions,
    sent_with: Arc<MetadataImage>,
    queue: MarkerQueue,
    generation: MarkerGeneration,
    batches: Vec<MarkerBatch>,
) -> Delivery {
    let leader = queue.leader;
    let sender = transactions.peers.identity.node_id();
    let markers = || batches.iter().flat_map(|batch| batch.partitions.iter().map(move |one| (batch, one)));
    let results = if leader == sender {
        let mut writes = Vec::new();
        for (batch, (at, leader_epoch)) in markers() {
            let attempt = MarkerAttempt { sender, generation, leader_epoch: *leader_epoch };
            writes.push(transactions.markers.write(batch.marker, at, Some(attempt)));
        }
        Some(join_all(writes).await)
    } else {
        send(&transactions.peers, leader, generation, &batches).await
    };
    let is_lost = results.is_none();
    let results = results.unwrap_or_default().into_iter().chain(std::iter::repeat(MarkerOutcome::Retry));
    let image = transactions.peers.metadata.image();
    let outcomes = markers().zip(results).map(|((batch, (at, leader_epoch)), outcome)| {
        // If the leader has changed, the marker may be on its way to the new one too. It must not arrive
        // there after the transaction is complete, so the old leader's response does not count.
        let is_replaced = registration(&image, at).is_some_and(|now| now.leader_epoch != *leader_epoch);
        // The marker may have reached a new topic of this name.
        let topic_id = |image: &MetadataImage| image.topics.topic_by_name(&at.topic).map(|topic| topic.id);
        let is_in_doubt =
            (is_replaced && !batch.marker.bumps_epoch) || topic_id(&image) != topic_id(&sent_with);
        let outcome = if is_in_doubt { MarkerOutcome::Retry } else { outcome };
        (batch.decision.clone(), at.clone(), outcome)
    });
    Delivery { queue, outcomes: outcomes.collect(), is_lost }
}

/// The results in the order of the batches and their partitions; `None` without a response.
async fn send(
    peers: &BrokerPeers,
    leader: BrokerId,
    generation: MarkerGeneration,
    batches: &[MarkerBatch],
) -> Option<Vec<MarkerOutcome>> {
    let partition =
        |at: &TopicPartition| pb::Partition { topic: at.topic.to_string(), partition: at.partition.0 };
    let marker = |batch: &MarkerBatch| pb::Marker {
        producer_id: batch.marker.producer.id.0,
        producer_epoch: i32::from(batch.marker.producer.epoch),
        coordinator_epoch: batch.marker.coordinator_epoch.0,
        committed: batch.marker.committed,
        bumps_epoch: batch.marker.bumps_epoch,
        partitions: batch.partitions.iter().map(|(at, _)| partition(at)).collect(),
        leader_epochs: batch.partitions.iter().map(|(_, epoch)| epoch.0).collect(),
    };
    let request = pb::WriteMarkersRequest {
        caller: Some(peers.identity.caller()),
        markers: batches.iter().map(marker).collect(),
        broker_epoch: generation.broker_epoch.0,
        lost_requests: generation.lost_requests,
    };
    let deadline = Deadline::after(SEND_TIMEOUT);
    let call = pb::forward_request::Call::WriteMarkers(request);
    let answer = call_broker(peers, leader, call, TrafficClass::Control, deadline).await;
    let answer = answer.inspect_err(|error| tracing::debug!(%leader, %error, "markers not sent")).ok()?;
    let pb::forward_response::Response::WriteMarkers(answer) = answer else { return None };
    let outcomes = answer.markers.iter().flat_map(pb::MarkerOutcomes::partitions);
    let outcomes = outcomes.map(|outcome| match outcome {
        pb::MarkerOutcome::Done => MarkerOutcome::Done,
        pb::MarkerOutcome::Retry => MarkerOutcome::Retry,
        pb::MarkerOutcome::CoordinatorFenced => MarkerOutcome::CoordinatorFenced,
    });
    let outcomes: Vec<_> = outcomes.collect();
    // Ignore a response with another number of results, since they cannot be assigned to partitions.
    let expected: usize = batches.iter().map(|batch| batch.partitions.len()).sum();
    (outcomes.len() == expected).then_some(outcomes)
}

#[cfg(test)]
mod tests {
    use klamm_types::ProducerId;

    use super::*;

    #[test]
    fn a_marker_waits_neither_for_a_failing_partition_nor_for_a_former_leader() {
        let producer = Producer { id: ProducerId(7), epoch: 0 };
        let decision =
            Decision { id: "copier".into(), producer, started: 1, load_id: 0, postponed_for: None };
        let marker =
            Marker { producer, coordinator_epoch: CoordinatorEpoch(0), committed: true, bumps_epoch: true };
        let [failing, healthy] =
            ["orders-0", "orders-1"].map(|name| TopicPartition::parse_dir_name(name).unwrap());
        let batches = [MarkerBatch {
            decision: decision.clone(),
            marker,
            partitions: vec![(failing.clone(), LeaderEpoch(0))],
        }];
        let (leader, mut attempts) = (BrokerId(1), Attempts::default());
        let first = attempts.queue(leader, &decision, &failing).unwrap();
        attempts.on_sent(first, &batches);
        assert_eq!(attempts.queue(leader, &decision, &failing), None, "it is in flight");
        assert_eq!(attempts.queue(leader, &decision, &healthy), Some(first));
        assert!(attempts.queue(BrokerId(2), &decision, &failing).is_some());
        let outcomes = vec![(decision.clone(), failing.clone(), MarkerOutcome::Retry)];
        assert!(attempts.on_delivery(Delivery { queue: first, outcomes, is_lost: true }).is_empty());
        assert_eq!(attempts.lost_requests[&leader], 1, "the next attempt fences the lost one");
        let retry = attempts.queue(leader, &decision, &failing).unwrap();
        assert!(retry.is_retry);
        for _ in 0..REQUESTS_MAX {
            attempts.on_sent(retry, &[]);
        }
        assert_eq!(attempts.queue(leader, &decision, &failing), None, "the queue is full");
        assert_eq!(attempts.queue(leader, &decision, &healthy), Some(first));
    }

    #[test]
    fn a_marker_that_the_coordinator_has_forgotten_is_reported_again() {
        let producer = Producer { id: ProducerId(7), epoch: 0 };
        let decision =
            Decision { id: "copier".into(), producer, started: 1, load_id: 0, postponed_for: None };
        let at = TopicPartition::parse_dir_name("orders-0").unwrap();
        let mut written = WrittenMarkers::default();
        assert_eq!(written.next_step(&decision, &at), MarkerStep::Send);
        written.on_reported(&decision, &BTreeSet::from([at.clone()]));
        written.retain(&BTreeSet::new());
        assert_eq!(written.next_step(&decision, &at), MarkerStep::Wait);
        written.on_report_answered(&decision);
        written.retain(&BTreeSet::from([decision.clone()]));
        assert_eq!(written.next_step(&decision, &at), MarkerStep::Report, "every-transaction-ends");
        assert_eq!(written.next_step(&Decision { started: 2, ..decision }, &at), MarkerStep::Send);
        written.retain(&BTreeSet::new());
        assert!(written.partitions.is_empty());
    }
}

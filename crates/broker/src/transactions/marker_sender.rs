//! Sends the markers of the transactions that this broker has decided to the leaders of their partitions, until each has
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use klamm_coordinator::transaction::{PendingMarkers, Producer, TransactionRequest, TransactionalId};
use klamm_pb::transaction::v1 as pb;
use klamm_rpc::stubs::transaction::v1::transactions_client::TransactionsClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{BrokerId, CoordinatorEpoch, TopicPartition, mutant};

use super::{BrokerPeers, Marker, MarkerOutcome, Transactions};

/// How often to look for transactions that were aborted by their timeout, for which no request wakes this task.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// How often to look while markers are missing: a partition without a leader may have one again.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a leader may take for its markers.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before a retry after a leader has rejected a marker.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The most partitions in one request.
const PARTITIONS_MAX: usize = 10_000;

/// A decided transaction.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Decision {
    id: TransactionalId,
    /// The producer that the markers name.
    producer: Producer,
    started: i64,
}

impl Decision {
    fn of(pending: &PendingMarkers) -> Self {
        Self { id: pending.id.clone(), producer: pending.producer, started: pending.started }
    }
}

/// Partitions that have their marker.
type Marked = BTreeMap<Decision, BTreeSet<TopicPartition>>;

/// The markers that are written, of transactions that are not complete yet. They are not sent again: a second one could
/// end the next transaction of an older client.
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
    /// The marker is written, but its report has failed, or the coordinator was reloaded and has forgotten it.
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
        } else if self.reporting.contains(decision) || mutant!("T12") {
            MarkerStep::Wait
        } else {
            MarkerStep::Report
        }
    }
}

/// Markers for partitions of one leader.
struct Parcel {
    decision: Decision,
    marker: Marker,
    partitions: Vec<TopicPartition>,
}

/// The results of a leader for its parcels.
struct Delivery {
    leader: BrokerId,
    outcomes: Vec<(Decision, TopicPartition, MarkerOutcome)>,
}

/// See the module.
pub(crate) struct MarkerSender {
    transactions: Transactions,
    written: WrittenMarkers,
    reports: FuturesUnordered<BoxFuture<'static, Decision>>,
    /// One request at a time to each leader.
    sending: FuturesUnordered<BoxFuture<'static, Delivery>>,
    busy: BTreeSet<BrokerId>,
    interval: Duration,
}

impl MarkerSender {
    pub(crate) fn new(transactions: Transactions) -> Self {
        Self {
            transactions,
            written: WrittenMarkers::default(),
            reports: FuturesUnordered::new(),
            sending: FuturesUnordered::new(),
            busy: BTreeSet::new(),
            interval: IDLE_INTERVAL,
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
                Some(delivery) = self.sending.next(), if !self.sending.is_empty() => self.on_delivery(delivery),
                () = self.transactions.coordinator.decided() => {}
                () = tokio::time::sleep(self.interval) => {}
            }
            self.look().await;
        }
    }

    /// Finds the missing markers and sends them to every leader that is not busy.
    async fn look(&mut self) {
        let pending = self.transactions.coordinator.pending_markers().await;
        let open: BTreeSet<Decision> = pending.iter().map(|(_, one)| Decision::of(one)).collect();
        self.interval = if pending.is_empty() { IDLE_INTERVAL } else { LOOK_INTERVAL };
        self.written.retain(&open);
        let mut parcels: BTreeMap<BrokerId, Vec<Parcel>> = BTreeMap::new();
        for (epoch, pending) in pending {
            self.sort(epoch, &pending, &mut parcels);
        }
        for (leader, parcels) in parcels {
            self.busy.insert(leader);
            self.sending.push(Box::pin(deliver(self.transactions.clone(), leader, parcels)));
        }
    }

    /// Puts the markers of one transaction into the parcels of their leaders.
    fn sort(
        &mut self,
        coordinator_epoch: CoordinatorEpoch,
        pending: &PendingMarkers,
        parcels: &mut BTreeMap<BrokerId, Vec<Parcel>>,
    ) {
        let decision = Decision::of(pending);
        let image = self.transactions.peers.metadata.image();
        let mut by_leader: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        let mut done = BTreeSet::new();
        for at in &pending.partitions {
            let topic = image.topics.topic_by_name(&at.topic);
            let partition = topic.and_then(|topic| topic.partition(at.partition));
            match (self.written.next_step(&decision, at), partition) {
                (MarkerStep::Wait, _) => {}
                // A deleted partition needs no marker.
                (MarkerStep::Report, _) | (MarkerStep::Send, None) => _ = done.insert(at.clone()),
                // Without a leader it waits for one.
                (MarkerStep::Send, Some(partition)) => {
                    if let Some(leader) = partition.leader.filter(|leader| !self.busy.contains(leader)) {
                        by_leader.entry(leader).or_default().push(at.clone());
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
        for (leader, mut partitions) in by_leader {
            let parcels = parcels.entry(leader).or_default();
            let sent: usize = parcels.iter().map(|parcel| parcel.partitions.len()).sum();
            partitions.truncate(PARTITIONS_MAX.saturating_sub(sent));
            if !partitions.is_empty() {
                parcels.push(Parcel { decision: decision.clone(), marker, partitions });
            }
        }
        if !done.is_empty() {
            self.report(Marked::from([(decision, done)]));
        }
    }

    fn on_delivery(&mut self, delivery: Delivery) {
        self.busy.remove(&delivery.leader);
        let mut done = Marked::new();
        for (decision, at, outcome) in delivery.outcomes {
            match outcome {
                MarkerOutcome::Done => _ = done.entry(decision).or_default().insert(at),
                // The coordinator that took over sends it. This one resigns as soon as it knows.
                MarkerOutcome::Retry | MarkerOutcome::CoordinatorFenced => {}
            }
        }
        self.report(done);
    }

    /// Reports to the coordinator that these partitions need no marker any more. The response takes a commit, for which
    /// the markers of other transactions do not wait.
    fn report(&mut self, done: Marked) {
        for (decision, partitions) in done {
            self.written.on_reported(&decision, &partitions);
            let Decision { id, producer, started } = decision.clone();
            let request = TransactionRequest::MarkersWritten { id, producer, started, partitions };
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

async fn deliver(transactions: Transactions, leader: BrokerId, parcels: Vec<Parcel>) -> Delivery {
    let is_here = leader == transactions.peers.identity.node_id();
    let outcomes = if is_here {
        let writes = parcels.iter().flat_map(|parcel| {
            parcel.partitions.iter().map(|at| transactions.markers.write(parcel.marker, at))
        });
        Some(join_all(writes).await)
    } else {
        send(&transactions.peers, leader, &parcels).await
    };
    let partitions = parcels.into_iter().flat_map(|Parcel { decision, partitions, .. }| {
        partitions.into_iter().map(move |at| (decision.clone(), at))
    });
    let outcomes = outcomes.unwrap_or_default().into_iter().chain(std::iter::repeat(MarkerOutcome::Retry));
    let outcomes: Vec<_> =
        partitions.zip(outcomes).map(|((decision, at), outcome)| (decision, at, outcome)).collect();
    if outcomes.iter().any(|(_, _, outcome)| *outcome != MarkerOutcome::Done) {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Delivery { leader, outcomes }
}

/// The results in the order of the parcels and their partitions; `None` without a response.
async fn send(peers: &BrokerPeers, leader: BrokerId, parcels: &[Parcel]) -> Option<Vec<MarkerOutcome>> {
    let address = peers.address(leader)?;
    let channel = peers.channels.channel(&address, TrafficClass::Control).ok()?;
    let partition =
        |at: &TopicPartition| pb::Partition { topic: at.topic.to_string(), partition: at.partition.0 };
    let marker = |parcel: &Parcel| pb::Marker {
        producer_id: parcel.marker.producer.id.0,
        producer_epoch: i32::from(parcel.marker.producer.epoch),
        coordinator_epoch: parcel.marker.coordinator_epoch.0,
        committed: parcel.marker.committed,
        bumps_epoch: parcel.marker.bumps_epoch,
        partitions: parcel.partitions.iter().map(partition).collect(),
    };
    let request = pb::WriteMarkersRequest {
        caller: Some(peers.identity.caller()),
        markers: parcels.iter().map(marker).collect(),
    };
    let deadline = Deadline::after(SEND_TIMEOUT);
    let mut client = TransactionsClient::new(channel);
    let answer = deadline.run(client.write_markers(deadline.request(request))).await;
    let answer = answer.inspect_err(|error| tracing::debug!(%leader, %error, "markers not sent")).ok()?;
    let outcomes = answer.markers.iter().flat_map(pb::MarkerOutcomes::partitions);
    let outcomes = outcomes.map(|outcome| match outcome {
        pb::MarkerOutcome::Done => MarkerOutcome::Done,
        pb::MarkerOutcome::Retry => MarkerOutcome::Retry,
        pb::MarkerOutcome::CoordinatorFenced => MarkerOutcome::CoordinatorFenced,
    });
    let outcomes: Vec<_> = outcomes.collect();
    // Ignore a response with another number of results, since they cannot be assigned to partitions.
    let expected: usize = parcels.iter().map(|parcel| parcel.partitions.len()).sum();
    (outcomes.len() == expected).then_some(outcomes)
}

#[cfg(test)]
mod tests {
    use klamm_types::ProducerId;

    use super::*;

    #[test]
    fn a_marker_that_the_coordinator_has_forgotten_is_reported_again() {
        let producer = Producer { id: ProducerId(7), epoch: 0 };
        let decision = Decision { id: "copier".into(), producer, started: 1 };
        let at = TopicPartition::parse_dir_name("orders-0").unwrap();
        let mut written = WrittenMarkers::default();
        assert_eq!(written.next_step(&decision, &at), MarkerStep::Send);
        written.on_reported(&decision, &BTreeSet::from([at.clone()]));
        written.retain(&BTreeSet::new());
        assert_eq!(written.next_step(&decision, &at), MarkerStep::Wait);
        written.on_report_answered(&decision);
        written.retain(&BTreeSet::from([decision.clone()]));
        assert_eq!(written.next_step(&decision, &at), MarkerStep::Report, "T-10");
        assert_eq!(written.next_step(&Decision { started: 2, ..decision }, &at), MarkerStep::Send);
        written.retain(&BTreeSet::new());
        assert!(written.partitions.is_empty());
    }
}

//! Writes the markers of decided transactions to partitions that this broker leads.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use klamm_broker::clock::Clock;
use klamm_broker::partition::{Acks, AppendOptions, AppendOrigin, PartitionHandle};
use klamm_broker::replica_manager::ReplicaManager;
use klamm_coordinator::transaction::{MarkerAttempt, MarkerFence, Producer};
use klamm_log::{FetchIsolation, Log};
use klamm_record::{BatchHeader, EndTxnMarker, TransactionResult};
use klamm_types::{CoordinatorEpoch, LeaderEpoch, Offset, ProducerEpoch, TopicPartition};
use parking_lot::RwLock;

use super::TRANSACTIONS_TOPIC;
use crate::{CoordinatorError, GroupCoordinator, TransactionEnd};

/// How long to wait until a marker is committed before it is sent again.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The end of a transaction, for any of its partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Marker {
    pub producer: Producer,
    /// The epoch of the coordinator that decided.
    pub coordinator_epoch: CoordinatorEpoch,
    /// Whether the transaction is committed, and not aborted.
    pub committed: bool,
    /// Whether the producer gets a new epoch with each transaction (KIP-890).
    pub bumps_epoch: bool,
}

/// The result of a marker in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MarkerOutcome {
    /// The marker is written and committed, or is not needed.
    Done,
    /// The producer has written with a newer epoch, so the partition will never accept this marker.
    ProducerFenced,
    /// Send the marker again, to the current leader of the partition.
    Retry,
    /// Another coordinator has taken over.
    CoordinatorFenced,
}

/// Appends markers to local partitions, and rejects late copies. Clones share their state.
#[derive(Clone, Debug)]
pub struct MarkerWriter {
    pub(crate) replicas: Arc<ReplicaManager>,
    groups: GroupCoordinator,
    clock: Clock,
    fence: Arc<RwLock<MarkerFence>>,
}

/// Completes when an appended marker is committed.
type PendingMarker = BoxFuture<'static, Result<(), CoordinatorError>>;

impl MarkerWriter {
    pub(crate) fn new(replicas: Arc<ReplicaManager>, groups: GroupCoordinator, clock: Clock) -> Self {
        Self { replicas, groups, clock, fence: Arc::default() }
    }

    /// Writes a marker and waits until it is committed. `attempt` is `None` for the marker of an
    /// administrator.
    pub async fn write(
        &self,
        marker: Marker,
        at: &TopicPartition,
        attempt: Option<MarkerAttempt>,
    ) -> MarkerOutcome {
        // This topic has no transactional records. Its coordinator must stay its only writer, even if a
        // client adds it to a transaction.
        if at.topic.as_str() == TRANSACTIONS_TOPIC {
            return MarkerOutcome::Done;
        }
        let Ok(partition) = self.replicas.partition_by_name(&at.topic, at.partition) else {
            return MarkerOutcome::Retry;
        };
        let Some(pending) = self.append_unless_late(marker, &partition, attempt) else {
            return MarkerOutcome::Retry;
        };
        let written = pending.await;
        if written == Err(CoordinatorError::ProducerFenced) {
            self.check_ended(marker, &partition).await;
        }
        written.map_or_else(outcome_of, |()| MarkerOutcome::Done)
    }

    /// Returns `None` for an attempt that may be a late copy, which could end the producer's next
    /// transaction.
    fn append_unless_late(
        &self,
        marker: Marker,
        partition: &PartitionHandle,
        attempt: Option<MarkerAttempt>,
    ) -> Option<PendingMarker> {
        let epoch = partition.role().leader_epoch;
        // A marker that bumps the producer's epoch needs no fence, since the log itself rejects a late one.
        let Some(attempt) = attempt.filter(|_| !marker.bumps_epoch) else {
            return Some(self.append(marker, partition, epoch));
        };
        let is_behind = self.fence.read().is_behind(&attempt);
        if is_behind {
            self.fence.write().advance_to(&attempt);
        }
        // The lock is held during the append, so that a newer attempt cannot overtake this one.
        let fence = self.fence.read();
        fence.admits(&attempt, epoch).then(|| self.append(marker, partition, epoch))
    }

    /// Logs an error and counts an alarm if a fenced marker has left its transaction open. Normally such a
    /// marker is only a late copy of one that has ended the transaction.
    async fn check_ended(&self, marker: Marker, partition: &PartitionHandle) {
        let log = Arc::clone(partition.log());
        if let Ok(Some(first_offset)) = tokio::task::spawn_blocking(move || left_open(&log, marker)).await {
            self.replicas.metrics().alarms.add(1);
            tracing::error!(
                partition = %partition.partition(), producer_id = marker.producer.id.0,
                producer_epoch = marker.producer.epoch, %first_offset,
                "transaction is still open, but its marker is fenced; see `klamm txn why`"
            );
        }
    }

    /// Appends the marker, or queues it for the group coordinator. Either is done when this function returns.
    fn append(&self, marker: Marker, partition: &PartitionHandle, epoch: LeaderEpoch) -> PendingMarker {
        let Marker { producer, coordinator_epoch, committed, bumps_epoch } = marker;
        let at = partition.partition();
        if at.topic == *self.groups.topic_name() {
            let end = TransactionEnd {
                producer: (producer.id, producer.epoch),
                coordinator_epoch,
                committed,
                bumps_epoch,
            };
            self.groups.verifications.on_marker(at.partition, producer.id);
            return Box::pin(self.groups.runtime().end_transaction(at.partition, end).done());
        }
        let result = if committed { TransactionResult::Commit } else { TransactionResult::Abort };
        let batch = EndTxnMarker { result, coordinator_epoch }.batch(
            producer.id,
            ProducerEpoch(producer.epoch),
            self.clock.wall(),
            epoch,
        );
        let Ok(batch) = batch else { return Box::pin(ready(Err(CoordinatorError::Unstorable))) };
        let options = AppendOptions {
            acks: Acks::All,
            timeout: COMMIT_TIMEOUT,
            leader_epoch: Some(epoch),
            origin: if bumps_epoch { AppendOrigin::EndOfTransaction } else { AppendOrigin::Internal },
            first_sequence: None,
        };
        let (pending, at) = (partition.append(batch.into(), &options), at.clone());
        Box::pin(async move {
            pending.done().await.map(drop).map_err(|failure| {
                tracing::debug!(partition = %at, error = %failure, "marker not written");
                (&failure).into()
            })
        })
    }
}

/// The first offset of the producer's open transaction, if the marker should have ended it. May read the
/// disk.
fn left_open(log: &Log, marker: Marker) -> Option<Offset> {
    let (_, entry) = log.producers().into_iter().find(|(id, _)| *id == marker.producer.id)?;
    let first_offset = entry.txn_first_offset?;
    // The entry has only the newest epoch, which may be later than that of the transaction's first batch.
    let bytes = log.read(first_offset, 1, FetchIsolation::LogEnd).ok()?.slice?.to_vec().ok()?;
    let epoch = BatchHeader::parse(&bytes).ok()?.producer_epoch().0;
    let is_later = epoch > marker.producer.epoch || marker.bumps_epoch && epoch == marker.producer.epoch;
    (!is_later).then_some(first_offset)
}

fn outcome_of(error: CoordinatorError) -> MarkerOutcome {
    match error {
        CoordinatorError::ProducerFenced => MarkerOutcome::ProducerFenced,
        CoordinatorError::TransactionCoordinatorFenced => MarkerOutcome::CoordinatorFenced,
        CoordinatorError::NotCoordinator
        | CoordinatorError::Loading
        | CoordinatorError::NotAvailable
        | CoordinatorError::TimedOut
        | CoordinatorError::Unstorable => MarkerOutcome::Retry,
    }
}

#[cfg(test)]
mod tests {
    use klamm_log::fs::MemoryFs;
    use klamm_log::{LogManager, ManagerOptions};
    use klamm_record::{BatchBuilder, Compression, NewRecord};
    use klamm_replica::AppendError;
    use klamm_types::{BrokerId, ProducerId, Timestamp, TopicId};

    use super::*;
    use klamm_broker::partition::AppendFailure;

    #[test]
    fn a_marker_is_sent_again_after_a_storage_error() {
        let failure = AppendFailure::Replica(AppendError::LogFailed { appended: false });
        assert_eq!(outcome_of((&failure).into()), MarkerOutcome::Retry, "every-transaction-ends");
    }

    #[test]
    fn a_fenced_marker_is_harmless_unless_its_own_transaction_is_open() {
        let (id, now) = (ProducerId(7), Timestamp(1_700_000_000_000));
        let options = ManagerOptions::new(vec!["/data".into()], BrokerId(1), "cluster");
        let logs = LogManager::open(Arc::new(MemoryFs::new()), options, &|_| Arc::default(), now).unwrap().0;
        let at = TopicPartition::parse_dir_name("orders-0").unwrap();
        let log = logs.create(&at, TopicId([1; 16]), Arc::default(), now).unwrap();
        let left_by = |epoch, bumps_epoch| {
            let (producer, coordinator_epoch) = (Producer { id, epoch }, CoordinatorEpoch(0));
            left_open(&log, Marker { producer, coordinator_epoch, committed: true, bumps_epoch })
        };
        assert_eq!(left_by(3, false), None);
        for epoch in [3, 5] {
            let mut batch = BatchBuilder::new(Compression::NONE);
            batch.append(&NewRecord::new(now, None, Some(b"open"))).unwrap();
            let batch = batch.producer(id, ProducerEpoch(epoch), 0).transactional().build().unwrap();
            log.append_as_leader(&batch, LeaderEpoch(1), AppendOrigin::Internal, now).unwrap();
        }
        assert_eq!([left_by(2, false), left_by(3, true)], [None; 2]);
        assert_eq!([left_by(3, false), left_by(4, true)], [Some(Offset::ZERO); 2]);
    }
}

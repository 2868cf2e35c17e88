//! Runs the simulated producers and consumers, and reports what they see to the oracle.

use klamm_log::FetchIsolation;
use klamm_record::TransactionResult;
use klamm_types::{BrokerId, PartitionId};

use super::damage::running_log;
use super::{Happening, World};
use crate::hosted::ProducedBatch;
use crate::message::{Address, Message, ProduceOutcome};
use crate::oracle::values;
use crate::producer::InFlight;
use crate::transactions::id_of;

const PRODUCE_TIMEOUT_US: u64 = 2_000_000;

impl World {
    /// Sends or resends a producer's batch, unless it has got a response meanwhile.
    pub(super) fn produce(&mut self, number: usize, attempt: u64) {
        let now = self.scheduler.now();
        let count = self.chance.range(1, 4);
        let producer = &self.producers[number];
        if producer.attempt != attempt {
            return;
        }
        if self.healing && producer.is_idle() && !has_lost_its_marker(self, number) {
            if self.scenario.has_unclean_elections() {
                self.scheduler.after(PRODUCE_TIMEOUT_US, Happening::Produce { producer: number, attempt });
            }
            return;
        }
        continue_transaction(self, number);
        let producer = &mut self.producers[number];
        producer.attempt += 1;
        // A log that restarts at the object store's start forgets producers, and then takes any sequence.
        if producer.transactions.is_none() && self.scenario.tiering.is_none() && self.chance.per_mille(30) {
            producer.leave_sequence(self.chance.per_mille(700));
        }
        let batch = producer.batch(count, now);
        let (partition, attempt) = (producer.partition, producer.attempt);
        let image = self.quorum.image(self.quorum.committed());
        let topic = image.topics.topics().next();
        let leader = topic.and_then(|topic| topic.partition(partition)).and_then(|known| known.leader);
        let astray = BrokerId(self.chance.range(1, self.scenario.brokers as u64) as i32);
        // Clients have old metadata now and then.
        let to = if self.chance.per_mille(100) { astray } else { leader.unwrap_or(astray) };
        let message = Message::Produce { producer: number, attempt, partition, batch };
        self.send(Address::Producer(number), Address::Broker(to), message);
        self.scheduler.after(PRODUCE_TIMEOUT_US, Happening::Produce { producer: number, attempt });
    }

    pub(super) fn produced(
        &mut self,
        id: BrokerId,
        (producer, attempt): (usize, u64),
        partition: PartitionId,
        batch: &bytes::Bytes,
    ) {
        let acks = super::transfers::acks_of(self, id, producer);
        match super::peers::lease_of(self, id, partition) {
            Some(lease) => self.with_replica(id, None, partition, |hosted, now, out| {
                hosted.produce(now, lease, ProducedBatch { producer, attempt, acks, records: batch }, out);
            }),
            None => {
                let answer = Message::ProduceResponse { attempt, outcome: ProduceOutcome::Retriable };
                self.send(Address::Broker(id), Address::Producer(producer), answer);
            }
        }
    }

    pub(super) fn produce_answered(&mut self, number: usize, attempt: u64, outcome: ProduceOutcome) {
        let producer = &mut self.producers[number];
        if producer.attempt != attempt {
            return;
        }
        let wait = match outcome {
            ProduceOutcome::Acknowledged(offset, epoch) => {
                producer.acknowledged_by = producer.acknowledged_by.max(epoch);
                let Some(sent) = producer.on_acknowledged() else { return };
                producer.waits_since = None;
                self.oracle.acknowledge(producer.partition, offset, &sent.values);
                if let Some(transactions) = &mut producer.transactions {
                    transactions.on_acknowledged(offset);
                }
                self.chance.range(500, 60_000)
            }
            ProduceOutcome::Retriable => self.chance.range(10_000, 150_000),
            // This leader has been replaced but does not know it yet. A real client would not have sent it a
            // request.
            ProduceOutcome::OutOfOrder(epoch) if epoch < producer.acknowledged_by => {
                self.chance.range(10_000, 150_000)
            }
            ProduceOutcome::OutOfOrder(_) if producer.has_left_sequence => {
                producer.take_new_epoch(self.scheduler.now());
                // A copy of this response must not count for the new batch.
                producer.attempt += 1;
                let attempt = producer.attempt;
                return self.scheduler.after(1_000, Happening::Produce { producer: number, attempt });
            }
            // An unclean election has lost a part of its transaction, or the marker of an earlier one.
            ProduceOutcome::OutOfOrder(_) if self.scenario.has_unclean_elections() => {
                let now = self.scheduler.now();
                let marker =
                    producer.transactions.as_mut().map(|transactions| transactions.abandon(number, now));
                producer.in_flight = marker.map(|batch| InFlight { values: Vec::new(), batch });
                self.chance.range(10_000, 150_000)
            }
            ProduceOutcome::OutOfOrder(_) => {
                panic!(
                    "producer {number} got the error that its batches do not continue the acknowledged ones"
                )
            }
        };
        // The timeout of this attempt is pending too. The timer that expires first starts the next attempt.
        self.scheduler.after(wait, Happening::Produce { producer: number, attempt });
    }

    /// Lets a consumer continue to read at a random replica, if that replica serves.
    pub(super) fn read(&mut self) {
        self.scheduler.after(40_000, Happening::Read);
        let now = self.scheduler.now();
        let id = BrokerId(self.chance.range(1, self.scenario.brokers as u64) as i32);
        let partition = PartitionId(self.chance.range(0, self.scenario.partitions as u64 - 1) as i32);
        if self.broker(id).paused_until_us > self.scheduler.now_us() {
            return;
        }
        let Some(lease_until) = super::peers::lease_of(self, id, partition) else { return };
        let Some(process) = &self.brokers[Self::index(id)].process else { return };
        let Some(hosted) = process.replicas.get(&partition).filter(|hosted| !hosted.is_suspended()) else {
            return;
        };
        let Ok(bounds) = hosted.replica.read_bounds(now, lease_until) else { return };
        if self.scenario.tiering.is_some() {
            if self.chance.per_mille(200) {
                super::tiers::check_reader(self, id, partition, &hosted.log);
            }
            return;
        }
        if self.scenario.is_compacted {
            if self.chance.per_mille(500) {
                // A damaged log or a failing disk may refuse the read.
                let _ =
                    self.oracle.committed.entry(partition).or_default().check(&hosted.log, &hosted.name());
            }
            return;
        }
        let at = usize::try_from(partition.0).unwrap_or(0);
        // Sometimes read everything again.
        let from = if self.chance.per_mille(100) { bounds.log_start_offset } else { self.read_to[at] };
        let Ok(outcome) = hosted.log.read(from, 4_000, FetchIsolation::LogEnd) else { return };
        let Some(bytes) = outcome.slice.and_then(|slice| slice.to_vec().ok()) else { return };
        let mut next = from;
        for (offset, value) in values(&bytes) {
            if offset >= from && offset < bounds.high_watermark {
                assert_eq!(offset, next, "a reader of {partition} at broker {id} skips records");
                self.oracle.observe(partition, offset, value);
                next = offset.next();
            }
        }
        self.read_to[at] = self.read_to[at].max(next);
    }
}

/// Whether a replica has an open transaction of a producer that has ended it.
fn has_lost_its_marker(world: &World, number: usize) -> bool {
    let partition = world.producers[number].partition;
    let mut logs =
        world.quorum.replicas(partition).into_iter().filter_map(|id| running_log(world, id, partition));
    world.scenario.has_unclean_elections()
        && logs.any(|log| {
            log.producers().iter().any(|(id, entry)| *id == id_of(number) && entry.txn_first_offset.is_some())
        })
}

/// Gives a transactional producer its next batch or marker, unless one is in flight.
fn continue_transaction(world: &mut World, number: usize) {
    let now = world.scheduler.now();
    let producer = &mut world.producers[number];
    let (Some(transactions), None) = (&mut producer.transactions, &producer.in_flight) else { return };
    let batch = if world.healing && !transactions.is_open() {
        transactions.abandon(number, now)
    } else if transactions.is_open() && (world.healing || world.chance.per_mille(400)) {
        let is_aborted = world.chance.per_mille(300);
        let result = if is_aborted { TransactionResult::Abort } else { TransactionResult::Commit };
        let (marker, committed) = transactions.end(number, result, now);
        if !world.scenario.has_unclean_elections() {
            world.oracle.committed.entry(producer.partition).or_default().add(committed);
        }
        marker
    } else {
        transactions.write(number, now, &mut world.chance)
    };
    producer.in_flight = Some(InFlight { values: Vec::new(), batch });
}

//! An idempotent producer with `acks=all`, or in some runs `acks=1`. It has one batch in flight, which it resends until it is
//! acknowledged. Some producers leave their sequence at times, and take a new epoch when they are refused.

use bytes::Bytes;
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_types::{LeaderEpoch, PartitionId, ProducerEpoch, ProducerId, Timestamp};

use crate::oracle::{Value, value};
use crate::scenario::Scenario;
use crate::transactions::Transactions;

#[derive(Debug)]
pub(crate) struct Producer {
    number: usize,
    pub(crate) partition: PartitionId,
    next_number: u64,
    epoch: ProducerEpoch,
    /// The sequence of the batch in flight, or of the next one.
    sequence: i32,
    /// Whether that sequence does not continue the acknowledged ones.
    pub(crate) has_left_sequence: bool,
    /// The number of sent requests. Responses to older ones are ignored.
    pub(crate) attempt: u64,
    pub(crate) in_flight: Option<InFlight>,
    /// The epoch of the newest leader that has acknowledged a batch. Clients do not return to an older leader
    /// (KIP-320).
    pub(crate) acknowledged_by: LeaderEpoch,
    /// Since when it has had no acknowledgement, although the cluster could give one.
    pub(crate) waits_since: Option<Timestamp>,
    /// The producer's transactions, if the topic has any.
    pub(crate) transactions: Option<Transactions>,
}

/// The batch that waits to be acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct InFlight {
    pub(crate) values: Vec<Value>,
    pub(crate) batch: Bytes,
}

impl Producer {
    pub(crate) fn new(number: usize, partition: PartitionId, scenario: &Scenario) -> Self {
        Self {
            number,
            partition,
            next_number: 0,
            epoch: ProducerEpoch(0),
            sequence: 0,
            has_left_sequence: false,
            attempt: 0,
            in_flight: None,
            acknowledged_by: LeaderEpoch::NONE,
            waits_since: None,
            transactions: scenario.has_transactions().then(Transactions::default),
        }
    }

    /// Whether the producer has neither a batch in flight nor an open transaction.
    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_none() && !self.transactions.as_ref().is_some_and(Transactions::is_open)
    }

    /// The batch to send: the pending one, or a new one of `count` records.
    pub(crate) fn batch(&mut self, count: u64, now: Timestamp) -> Bytes {
        if let Some(in_flight) = &self.in_flight {
            return in_flight.batch.clone();
        }
        let values = (self.next_number..self.next_number + count).map(|n| value(self.number, n)).collect();
        self.next_number += count;
        self.send(values, now)
    }

    /// Returns the batch that was in flight.
    pub(crate) fn on_acknowledged(&mut self) -> Option<InFlight> {
        let sent = self.in_flight.take()?;
        self.sequence += sent.values.len() as i32;
        self.has_left_sequence = false;
        Some(sent)
    }

    /// Begins again at 0 in the same epoch, as franz-go does after a purge, or skips a sequence, as librdkafka
    /// does after a refused batch.
    pub(crate) fn leave_sequence(&mut self, begins_again: bool) {
        if self.in_flight.is_none() && self.sequence > 0 {
            self.sequence = if begins_again { 0 } else { self.sequence + 1 };
            self.has_left_sequence = true;
        }
    }

    /// Puts the records in flight into the first batch of a new epoch.
    pub(crate) fn take_new_epoch(&mut self, now: Timestamp) {
        self.epoch = ProducerEpoch(self.epoch.0 + 1);
        self.sequence = 0;
        self.has_left_sequence = false;
        if let Some(refused) = self.in_flight.take() {
            self.send(refused.values, now);
        }
    }

    fn send(&mut self, values: Vec<Value>, now: Timestamp) -> Bytes {
        let id = ProducerId(self.number as i64 + 1);
        let mut builder = BatchBuilder::new(Compression::NONE).producer(id, self.epoch, self.sequence);
        for value in &values {
            let bytes = value.to_be_bytes();
            builder.append(&NewRecord::new(now, None, Some(&bytes))).expect("eight bytes fit");
        }
        let batch = Bytes::from(builder.build().expect("a few records fit"));
        self.in_flight = Some(InFlight { values, batch: batch.clone() });
        batch
    }
}

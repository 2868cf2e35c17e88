//! An idempotent producer with `acks=all`. It has one batch in flight, which it resends until it is
//! acknowledged.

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
    /// The number of sent requests. Responses to older ones are ignored.
    pub(crate) attempt: u64,
    pub(crate) in_flight: Option<InFlight>,
    /// The epoch of the newest leader that has acknowledged a batch. Clients do not return to an older leader
    /// (KIP-320).
    pub(crate) acknowledged_by: LeaderEpoch,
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
            attempt: 0,
            in_flight: None,
            acknowledged_by: LeaderEpoch::NONE,
            transactions: scenario.has_transactions().then(Transactions::default),
        }
    }

    /// Whether the producer has neither a batch in flight nor an open transaction.
    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_none() && !self.transactions.as_ref().is_some_and(Transactions::is_open)
    }

    /// The batch to send: the pending one, or a new one of `count` records.
    pub(crate) fn batch(&mut self, count: u64, now: Timestamp) -> Bytes {
        let (number, first) = (self.number, self.next_number);
        let in_flight = self.in_flight.get_or_insert_with(|| {
            let values: Vec<Value> = (first..first + count).map(|n| value(number, n)).collect();
            let batch = build(number, first, &values, now);
            InFlight { values, batch }
        });
        self.next_number = self.next_number.max(first + in_flight.values.len() as u64).min(
            // A batch that is sent again does not move the sequence.
            in_flight.values.last().map_or(first, |last| (last & 0xffff_ffff) + 1),
        );
        in_flight.batch.clone()
    }
}

fn build(number: usize, first: u64, values: &[Value], now: Timestamp) -> Bytes {
    let sequence = i32::try_from(first).expect("a run has few records");
    let id = ProducerId(number as i64 + 1);
    let mut builder = BatchBuilder::new(Compression::NONE).producer(id, ProducerEpoch(0), sequence);
    for value in values {
        let bytes = value.to_be_bytes();
        builder.append(&NewRecord::new(now, None, Some(&bytes))).expect("eight bytes fit");
    }
    Bytes::from(builder.build().expect("a few records fit"))
}

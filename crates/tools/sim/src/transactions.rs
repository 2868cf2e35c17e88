//! Transactions in a compacted or tiered topic: what a producer writes, and what `read_committed` consumers
//! must find.
//!
//! A producer is its own coordinator. It takes a new epoch with each transaction (KIP-890), and sends the
//! marker when all batches are acknowledged. So the result of a transaction is known before any replica can
//! serve it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use klamm_log::{AbortedTxn, FetchIsolation, Log, ReadError};
use klamm_record::{
    BatchBuilder, Batches, Compression, ControlRecord, EndTxnMarker, NewRecord, TransactionResult,
};
use klamm_types::{CoordinatorEpoch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

use crate::chance::Chance;
use crate::oracle::{Value, value};

/// A producer writes to a few keys at a time, and moves on by one key after this many records. So later
/// records do not hide a missed tombstone.
const RECORDS_PER_KEY: u64 = 8;
const KEYS_IN_USE: u64 = 6;

/// A record, or a tombstone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Write {
    key: u64,
    value: Option<Value>,
}

/// The transactions of one producer.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    epoch: i16,
    /// How many records the producer has sent in all transactions.
    count: u64,
    /// The records of the batch in flight.
    sent: Vec<Write>,
    /// The acknowledged records of the open transaction.
    written: Vec<(Offset, Write)>,
}

impl Transactions {
    pub(crate) fn is_open(&self) -> bool {
        !self.written.is_empty()
    }

    /// The next batch of the open transaction, or the first of a new one.
    pub(crate) fn write(&mut self, producer: usize, now: Timestamp, chance: &mut Chance) -> Bytes {
        let sequence = i32::try_from(self.written.len()).expect("a transaction has few records");
        let builder = BatchBuilder::new(Compression::NONE);
        let mut builder =
            builder.producer(id_of(producer), ProducerEpoch(self.epoch), sequence).transactional();
        for _ in 0..chance.range(1, 4) {
            self.count += 1;
            let key = value(producer, self.count / RECORDS_PER_KEY + chance.range(1, KEYS_IN_USE));
            let write = Write { key, value: chance.per_mille(700).then_some(value(producer, self.count)) };
            let key = key.to_be_bytes();
            let bytes = write.value.map(u64::to_be_bytes);
            let record = NewRecord::new(now, Some(&key[..]), bytes.as_ref().map(|bytes| &bytes[..]));
            builder.append(&record).expect("sixteen bytes fit");
            self.sent.push(write);
        }
        Bytes::from(builder.build().expect("a few records fit"))
    }

    pub(crate) fn on_acknowledged(&mut self, base_offset: Offset) {
        self.written.extend((base_offset.0..).map(Offset).zip(self.sent.drain(..)));
    }

    /// The marker that ends the open transaction, and the records that it commits.
    pub(crate) fn end(
        &mut self,
        producer: usize,
        result: TransactionResult,
        now: Timestamp,
    ) -> (Bytes, Vec<(Offset, Write)>) {
        self.epoch += 1;
        let marker = EndTxnMarker { result, coordinator_epoch: CoordinatorEpoch(0) };
        let batch = marker.batch(id_of(producer), ProducerEpoch(self.epoch), now, LeaderEpoch::NONE);
        let mut written = std::mem::take(&mut self.written);
        if result == TransactionResult::Abort {
            written.clear();
        }
        (Bytes::from(batch.expect("a marker fits")), written)
    }

    /// Drops the batch in flight. Returns the marker that aborts whatever a log has open of this producer.
    pub(crate) fn abandon(&mut self, producer: usize, now: Timestamp) -> Bytes {
        self.sent.clear();
        self.end(producer, TransactionResult::Abort, now).0
    }
}

pub(crate) fn id_of(producer: usize) -> ProducerId {
    ProducerId(producer as i64 + 1)
}

/// The committed records of one partition.
#[derive(Debug, Default)]
pub(crate) struct Committed {
    records: BTreeMap<Offset, Write>,
    /// The offset of the newest record of each key.
    newest: BTreeMap<u64, Offset>,
}

impl Committed {
    pub(crate) fn add(&mut self, records: Vec<(Offset, Write)>) {
        for (offset, write) in records {
            assert_eq!(self.records.insert(offset, write), None, "two records are acknowledged at {offset}");
            self.newest.insert(write.key, offset);
        }
    }

    pub(crate) fn within(&self, offsets: Range<Offset>) -> Vec<(Offset, Write)> {
        self.records.range(offsets).map(|(offset, write)| (*offset, *write)).collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.records.len()
    }

    /// Checks what a `read_committed` consumer gets from `log`: only committed records at their acknowledged
    /// offsets, and the newest value of each key. Keys that are written again past the last stable offset may
    /// have any older value.
    pub(crate) fn check(&self, log: &Log, replica: &str) -> Result<(), ReadError> {
        let mut table = BTreeMap::new();
        for (offset, write) in read_committed(log)? {
            let committed = self.records.get(&offset);
            assert_eq!(Some(&write), committed, "{replica} serves at {offset} what is not committed there");
            table.insert(write.key, write.value);
        }
        let stable = log.last_stable_offset();
        for (key, offset) in self.newest.iter().filter(|(_, offset)| **offset < stable) {
            let served = table.get(key).copied().flatten();
            let committed = self.records[offset].value;
            assert_eq!(served, committed, "{replica} misses the record of key {key:#x} at {offset}");
        }
        Ok(())
    }
}

fn read_committed(log: &Log) -> Result<Vec<(Offset, Write)>, ReadError> {
    let mut found = Vec::new();
    let mut next = log.log_start_offset();
    loop {
        let read = log.read_for_consumer(next, 1 << 20, FetchIsolation::LastStable)?;
        let Some(slice) = read.slice else { return Ok(found) };
        let end = add_committed(&slice.to_vec()?, read.aborted, &mut found);
        next = end.filter(|end| *end > next).unwrap_or_else(|| panic!("a read at {next} makes no progress"));
    }
}

/// Reads a response as Kafka's consumer does: it skips a producer's batches from the first offset of an
/// aborted transaction to the next abort marker. Returns the end of the last batch.
pub(crate) fn add_committed(
    bytes: &[u8],
    mut aborted: Vec<AbortedTxn>,
    found: &mut Vec<(Offset, Write)>,
) -> Option<Offset> {
    let number = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("a key or value has eight bytes"));
    let mut end = None;
    let mut aborting = BTreeSet::new();
    for batch in Batches::new(bytes).map_while(Result::ok) {
        let begun = aborted.extract_if(.., |txn| txn.first_offset <= batch.last_offset());
        aborting.extend(begun.map(|txn| txn.producer_id));
        let mut records = batch.records(1 << 20).expect("a served batch is sound");
        while let Some(record) = records.next_record().expect("a served batch is sound") {
            if batch.attributes().is_control() {
                if let Ok(ControlRecord::EndTxn(marker)) = ControlRecord::parse(&record)
                    && marker.result == TransactionResult::Abort
                {
                    aborting.remove(&batch.producer_id());
                }
            } else if !aborting.contains(&batch.producer_id()) {
                let key = number(record.key.expect("a transaction writes keys"));
                found.push((record.offset, Write { key, value: record.value.map(number) }));
            }
        }
        end = Some(batch.next_offset());
    }
    end
}

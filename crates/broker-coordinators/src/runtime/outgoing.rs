//! Packs the records of several steps of a shard into the batches of one append.

use bytes::Bytes;
use klamm_record::{BatchBuilder, BuildError, Compression, HEADER_LEN, NewRecord};
use klamm_types::{ProducerEpoch, ProducerId, Timestamp};

/// A key and its value, as written to the log.
pub(super) type EncodedRecord = (Bytes, Option<Bytes>);

/// The most bytes that a record takes besides its key and value.
const RECORD_OVERHEAD_MAX: usize = 40;

/// Whether the records of one step must all be stored or none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Atomicity {
    /// The records go into one batch, because a crash may cut a log between batches.
    OneBatch,
    /// Each record is independent of the others, as for deletions of expired state.
    Divisible,
}

/// The records of a step are larger than a batch may be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TooLarge;

/// The batches of the next append.
#[derive(Debug)]
pub(super) struct OutgoingBatches {
    batch_bytes_max: usize,
    producer: Option<(ProducerId, i16)>,
    batches: Vec<OutgoingBatch>,
    record_count: i64,
}

#[derive(Debug, Default)]
struct OutgoingBatch {
    records: Vec<(Timestamp, EncodedRecord)>,
    /// An upper bound of the batch's size in bytes.
    size_max: usize,
}

impl OutgoingBatches {
    /// Starts without batches. `batch_bytes_max` is the topic's `max.message.bytes`.
    pub(super) fn new(batch_bytes_max: usize, producer: Option<(ProducerId, i16)>) -> Self {
        Self { batch_bytes_max, producer, batches: Vec::new(), record_count: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.record_count == 0
    }

    pub(super) fn record_count(&self) -> i64 {
        self.record_count
    }

    /// How many bytes the append will have at most.
    pub(super) fn size_max(&self) -> usize {
        self.batches.iter().map(|batch| batch.size_max).sum()
    }

    /// Adds the records of one step. If they are too large, nothing is added.
    pub(super) fn add(
        &mut self,
        records: Vec<EncodedRecord>,
        time: Timestamp,
        atomicity: Atomicity,
    ) -> Result<(), TooLarge> {
        let room = self.batch_bytes_max.saturating_sub(HEADER_LEN);
        let sizes = || records.iter().map(size_max);
        let total: usize = sizes().sum();
        let fits = match atomicity {
            Atomicity::OneBatch => total <= room,
            Atomicity::Divisible => sizes().all(|size| size <= room),
        };
        if !fits {
            return Err(TooLarge);
        }
        if atomicity == Atomicity::OneBatch && !records.is_empty() {
            self.batch_with_room(total);
        }
        for record in records {
            let size = size_max(&record);
            let batch = self.batch_with_room(size);
            batch.size_max += size;
            batch.records.push((time, record));
            self.record_count += 1;
        }
        Ok(())
    }

    /// The last batch if it has room for `size` more bytes, or a new one.
    fn batch_with_room(&mut self, size: usize) -> &mut OutgoingBatch {
        let limit = self.batch_bytes_max;
        if self.batches.last().is_none_or(|last| last.size_max + size > limit) {
            self.batches.push(OutgoingBatch { records: Vec::new(), size_max: HEADER_LEN });
        }
        let last = self.batches.len() - 1;
        &mut self.batches[last]
    }

    /// The bytes to append.
    pub(super) fn build(&self) -> Result<Bytes, BuildError> {
        let mut bytes = Vec::with_capacity(self.size_max());
        for batch in &self.batches {
            let mut builder = BatchBuilder::new(Compression::NONE);
            if let Some((id, epoch)) = self.producer {
                // Coordinators have no sequences of their own: each of their batches starts at 0.
                builder = builder.producer(id, ProducerEpoch(epoch), 0).transactional();
            }
            for (time, (key, value)) in &batch.records {
                builder.append(&NewRecord::new(*time, Some(key), value.as_deref()))?;
            }
            bytes.extend_from_slice(&builder.build()?);
        }
        Ok(bytes.into())
    }
}

fn size_max((key, value): &EncodedRecord) -> usize {
    RECORD_OVERHEAD_MAX + key.len() + value.as_ref().map_or(0, Bytes::len)
}

#[cfg(test)]
mod tests {
    use klamm_record::Batches;

    use super::*;

    fn record(len: usize) -> EncodedRecord {
        (Bytes::from_static(b"key"), Some(vec![7; len].into()))
    }

    fn counts(outgoing: &OutgoingBatches) -> Vec<i32> {
        let bytes = outgoing.build().unwrap();
        let batches: Vec<_> = Batches::new(&bytes).map(Result::unwrap).collect();
        for batch in &batches {
            assert!(batch.size() <= outgoing.batch_bytes_max, "{}", batch.size());
            batch.verify_crc().unwrap();
        }
        batches.iter().map(|batch| batch.record_count()).collect()
    }

    #[test]
    fn the_records_of_a_step_are_never_divided() {
        let mut outgoing = OutgoingBatches::new(1_000, None);
        let now = Timestamp(5);
        outgoing.add(vec![record(300)], now, Atomicity::OneBatch).unwrap();
        outgoing.add(vec![record(300), record(300)], now, Atomicity::OneBatch).unwrap();
        outgoing.add(vec![], now, Atomicity::OneBatch).unwrap();
        assert_eq!(counts(&outgoing), [1, 2]);
        let refused = outgoing.add(vec![record(500), record(500)], now, Atomicity::OneBatch);
        assert_eq!((refused, outgoing.record_count()), (Err(TooLarge), 3), "nothing was added");
        outgoing.add(vec![record(500), record(500)], now, Atomicity::Divisible).unwrap();
        assert_eq!(counts(&outgoing), [1, 2, 1, 1]);
        assert_eq!(outgoing.add(vec![record(1_000)], now, Atomicity::Divisible), Err(TooLarge));
    }

    #[test]
    fn records_of_a_transaction_bear_its_producer() {
        let mut outgoing = OutgoingBatches::new(1_000, Some((ProducerId(9), 3)));
        outgoing.add(vec![(Bytes::from_static(b"k"), None)], Timestamp(5), Atomicity::OneBatch).unwrap();
        let bytes = outgoing.build().unwrap();
        let batch = Batches::new(&bytes).next().unwrap().unwrap();
        assert!(batch.attributes().is_transactional());
        assert_eq!((batch.producer_id(), batch.producer_epoch()), (ProducerId(9), ProducerEpoch(3)));
    }
}

//! Packs the records of several steps of a shard into the batches of one append.
//!
//! Records that are too large for a batch are compressed. Those of a large group repeat the same topic names.

use bytes::Bytes;
use klamm_record::{BatchBuilder, BuildError, Codec, Compression, HEADER_LEN, NewRecord};
use klamm_types::{ProducerEpoch, ProducerId, Timestamp};

/// A key and its value, as written to the log.
pub(super) type EncodedRecord = (Bytes, Option<Bytes>);

/// The most bytes that a record takes besides its key and value.
const RECORD_OVERHEAD_MAX: usize = 40;
/// The most bytes of records that are compressed into one batch.
const UNCOMPRESSED_BYTES_MAX: usize = 64 << 20;
const ZSTD_LEVEL: i32 = 3;

/// Whether the records of one step must all be stored or none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Atomicity {
    /// The records go into one batch, because a crash may cut a log between batches.
    OneBatch,
    /// Each record is independent of the others, as for deletions of expired state.
    Divisible,
}

/// The records of a step are larger than a batch may be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum TooLarge {
    #[error("they have {bytes} bytes, and the limit before compression is {UNCOMPRESSED_BYTES_MAX}")]
    Uncompressed { bytes: usize },
    #[error("compressed, they have {bytes} bytes; raise max.message.bytes of the topic, which is {max}")]
    Compressed { bytes: usize, max: usize },
}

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
    /// The finished batch, if it is compressed. It then has no `records`, and takes none.
    compressed: Option<Vec<u8>>,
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
        records: &[EncodedRecord],
        time: Timestamp,
        atomicity: Atomicity,
    ) -> Result<(), TooLarge> {
        let step_len = if atomicity == Atomicity::OneBatch { records.len().max(1) } else { 1 };
        let compressed = records.chunks(step_len).map(|together| self.compress_if_too_large(together, time));
        let compressed = compressed.collect::<Result<Vec<_>, _>>()?;
        self.record_count += records.len() as i64;
        for (together, compressed) in records.chunks(step_len).zip(compressed) {
            if let Some(bytes) = &compressed {
                self.batches.push(OutgoingBatch { records: Vec::new(), size_max: bytes.len(), compressed });
                continue;
            }
            let size = together.iter().map(size_max).sum();
            let batch = self.batch_with_room(size);
            batch.size_max += size;
            batch.records.extend(together.iter().map(|record| (time, record.clone())));
        }
        Ok(())
    }

    fn compress_if_too_large(
        &self,
        records: &[EncodedRecord],
        time: Timestamp,
    ) -> Result<Option<Vec<u8>>, TooLarge> {
        let max = self.batch_bytes_max;
        let bytes = HEADER_LEN + records.iter().map(size_max).sum::<usize>();
        if bytes <= max {
            return Ok(None);
        }
        let zstd = Compression::new(Codec::Zstd, ZSTD_LEVEL).ok().filter(|_| bytes <= UNCOMPRESSED_BYTES_MAX);
        let batch =
            zstd.and_then(|zstd| self.build_batch(zstd, records.iter().map(|record| (time, record))).ok());
        match batch {
            None => Err(TooLarge::Uncompressed { bytes }),
            Some(batch) if batch.len() > max => Err(TooLarge::Compressed { bytes: batch.len(), max }),
            batch => Ok(batch),
        }
    }

    /// The last batch if it has room for `size` more bytes, or a new one.
    fn batch_with_room(&mut self, size: usize) -> &mut OutgoingBatch {
        let limit = self.batch_bytes_max;
        if self.batches.last().is_none_or(|last| last.compressed.is_some() || last.size_max + size > limit) {
            self.batches.push(OutgoingBatch { size_max: HEADER_LEN, ..OutgoingBatch::default() });
        }
        let last = self.batches.len() - 1;
        &mut self.batches[last]
    }

    /// The bytes to append.
    pub(super) fn build(&self) -> Result<Bytes, BuildError> {
        let mut bytes = Vec::with_capacity(self.size_max());
        for batch in &self.batches {
            let records = batch.records.iter().map(|(time, record)| (*time, record));
            match &batch.compressed {
                Some(compressed) => bytes.extend_from_slice(compressed),
                None => bytes.extend_from_slice(&self.build_batch(Compression::NONE, records)?),
            }
        }
        Ok(bytes.into())
    }

    fn build_batch<'a>(
        &self,
        compression: Compression,
        records: impl Iterator<Item = (Timestamp, &'a EncodedRecord)>,
    ) -> Result<Vec<u8>, BuildError> {
        let mut builder = BatchBuilder::new(compression);
        if let Some((id, epoch)) = self.producer {
            // Coordinators have no sequences of their own: each of their batches starts at 0.
            builder = builder.producer(id, ProducerEpoch(epoch), 0).transactional();
        }
        for (time, (key, value)) in records {
            builder.append(&NewRecord::new(time, Some(key), value.as_deref()))?;
        }
        builder.build()
    }
}

fn size_max((key, value): &EncodedRecord) -> usize {
    RECORD_OVERHEAD_MAX + key.len() + value.as_ref().map_or(0, Bytes::len)
}

#[cfg(test)]
mod tests {
    use klamm_record::Batches;

    use super::*;

    /// Its value cannot be compressed.
    fn record(len: usize) -> EncodedRecord {
        let mut chance = klamm_types::SplitMix64::new(len as u64);
        (Bytes::from_static(b"key"), Some((0..len).map(|_| chance.next_u64() as u8).collect()))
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
        outgoing.add(&[record(300)], now, Atomicity::OneBatch).unwrap();
        outgoing.add(&[record(300), record(300)], now, Atomicity::OneBatch).unwrap();
        outgoing.add(&[], now, Atomicity::OneBatch).unwrap();
        assert_eq!(counts(&outgoing), [1, 2]);
        let refused = outgoing.add(&[record(500), record(501)], now, Atomicity::OneBatch);
        assert_eq!((refused.is_err(), outgoing.record_count()), (true, 3), "nothing was added");
        outgoing.add(&[record(500), record(501)], now, Atomicity::Divisible).unwrap();
        assert_eq!(counts(&outgoing), [1, 2, 1, 1]);
        let refused = outgoing.add(&[record(1_000)], now, Atomicity::Divisible);
        assert!(matches!(refused, Err(TooLarge::Compressed { max: 1_000, .. })), "{refused:?}");
    }

    #[test]
    fn only_records_that_are_too_large_are_compressed_and_the_order_stays() {
        let zeros = |len| (Bytes::from_static(b"key"), Some(vec![0; len].into()));
        let mut outgoing = OutgoingBatches::new(1_000, None);
        let now = Timestamp(5);
        outgoing.add(&[zeros(100), zeros(100_000), zeros(100)], now, Atomicity::Divisible).unwrap();
        outgoing.add(&[zeros(600), zeros(600)], now, Atomicity::OneBatch).unwrap();
        assert_eq!((counts(&outgoing), outgoing.record_count()), (vec![1, 1, 1, 2], 5));
        let bytes = outgoing.build().unwrap();
        let codecs = Batches::new(&bytes).map(|batch| batch.unwrap().attributes().compression().unwrap());
        assert!(codecs.eq([Codec::None, Codec::Zstd, Codec::None, Codec::Zstd]));
        let refused = outgoing.add(&[zeros(UNCOMPRESSED_BYTES_MAX)], now, Atomicity::OneBatch);
        assert!(matches!(refused, Err(TooLarge::Uncompressed { .. })), "{refused:?}");
    }

    #[test]
    fn records_of_a_transaction_bear_its_producer() {
        let mut outgoing = OutgoingBatches::new(1_000, Some((ProducerId(9), 3)));
        outgoing.add(&[(Bytes::from_static(b"k"), None)], Timestamp(5), Atomicity::OneBatch).unwrap();
        let bytes = outgoing.build().unwrap();
        let batch = Batches::new(&bytes).next().unwrap().unwrap();
        assert!(batch.attributes().is_transactional());
        assert_eq!((batch.producer_id(), batch.producer_epoch()), (ProducerId(9), ProducerEpoch(3)));
    }
}

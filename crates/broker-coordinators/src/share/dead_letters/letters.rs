//! Builds a record batch of dead letters, in Kafka's format.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use klamm_broker::partition::{ReadFailure, RemoteReader};
use klamm_broker::{PartitionHandle, ReplicaManager};
use klamm_coordinator::share::{DeadLetterRange, ShareKey};
use klamm_log::{FetchIsolation, ReadError};
use klamm_record::{BatchBuilder, Batches, Compression, NewRecord, Record, RecordBatch};
use klamm_types::{Offset, Timestamp, TopicName};

use super::DeadLetterError;

/// A batch takes no further letter that would make it larger than this.
const BATCH_BYTES_TARGET: usize = 512 << 10;
/// The most bytes that are decompressed of one original batch. The letters of later records in it get no copy
/// of the key and value.
const DECOMPRESSED_BYTES_MAX: u64 = 64 << 20;

/// The offsets that still need a letter, in ascending order.
#[derive(Clone, Debug)]
pub(super) struct PendingLetters(VecDeque<DeadLetterRange>);

impl PendingLetters {
    pub(super) fn new(ranges: &[DeadLetterRange]) -> Self {
        let mut ranges: Vec<_> = ranges.iter().filter(|range| range.first <= range.last).copied().collect();
        ranges.sort_unstable_by_key(|range| range.first);
        Self(ranges.into())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the first `count` offsets.
    pub(super) fn advance(&mut self, count: u64) {
        for _ in 0..count {
            match self.0.front_mut() {
                Some(range) if range.first < range.last => range.first = range.first.next(),
                _ => _ = self.0.pop_front(),
            }
        }
    }

    fn iter(&self) -> impl Iterator<Item = (Offset, &DeadLetterRange)> {
        self.0
            .iter()
            .flat_map(|range| (range.first.0..=range.last.0).map(move |offset| (Offset(offset), range)))
    }
}

/// The source from which letters copy the keys and values of the original records.
pub(super) struct Originals {
    replica: PartitionHandle,
    /// A range of offsets with all its batches, from the object store. They are read in advance, because the
    /// thread that builds the letters must not wait for the store.
    remote: Option<(Range<Offset>, Bytes)>,
}

impl Originals {
    /// Prepares the source. If the record of the first letter is in the object store, this waits for the
    /// store.
    pub(super) async fn load(
        replicas: &ReplicaManager,
        key: &ShareKey,
        pending: &PendingLetters,
    ) -> Result<Self, DeadLetterError> {
        let replica = replicas.partition(key.topic_id, key.partition);
        let replica = replica.map_err(|_| DeadLetterError::SourceUnavailable)?;
        let mut remote = None;
        if let Some((first, _)) = pending.iter().next()
            && let Some(offsets) = replica.log().remote_offsets().filter(|offsets| offsets.contains(&first))
            && let Some(reader) = replicas.tier().map(RemoteReader::new)
        {
            remote = Some(match reader.read(&replica, first..offsets.end, BATCH_BYTES_TARGET).await {
                Ok(read) => (first..read.end, read.records),
                Err(ReadFailure::Log(ReadError::OutOfRange { log_start_offset, .. })) => {
                    (first..log_start_offset, Bytes::new())
                }
                Err(failure) => return Err(failure.into()),
            });
        }
        Ok(Self { replica, remote })
    }

    /// The batch with `offset`, or the first one after it. `None` if the record has been deleted.
    fn batch<'a>(
        &'a self,
        offset: Offset,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Option<RecordBatch<'a>>, DeadLetterError> {
        if let Some((_, batches)) = self.remote.as_ref().filter(|(offsets, _)| offsets.contains(&offset)) {
            return Ok(Batches::new(batches).flatten().find(|batch| batch.last_offset() >= offset));
        }
        let log = self.replica.log();
        // A new leader's high watermark may be below records that its predecessor has delivered.
        let slice = match log.read(offset, 1, FetchIsolation::LogEnd) {
            Ok(outcome) => outcome.slice,
            Err(ReadError::OutOfRange { .. }) => None,
            Err(error) => return Err(error.into()),
        };
        let Some(slice) = slice else { return Ok(None) };
        slice.read_into(buffer)?;
        let checked = Batches::new(buffer)
            .next()
            .map(|batch| batch.and_then(|batch| batch.verify_crc().map(|()| batch)));
        Ok(checked.transpose().inspect_err(|_| log.suspect(offset))?)
    }
}

pub(super) struct LetterBatch {
    builder: BatchBuilder,
    key: ShareKey,
    source: TopicName,
    now: Timestamp,
    bytes_max: usize,
}

impl LetterBatch {
    /// An empty batch for letters of `key`, whose topic is `source`.
    pub(super) fn new(key: &ShareKey, source: &TopicName, now: Timestamp, bytes_max: usize) -> Self {
        let builder = BatchBuilder::new(Compression::NONE);
        Self { builder, key: key.clone(), source: source.clone(), now, bytes_max }
    }

    /// Adds as many of the first pending letters as fit, and at least one. Returns the batch and their
    /// number. With `originals`, the letters have the keys and values of their records, which may be read
    /// from the disk.
    pub(super) fn build(
        mut self,
        pending: &PendingLetters,
        originals: Option<&Originals>,
    ) -> Result<(Vec<u8>, u64), DeadLetterError> {
        self.fill(pending, originals)?;
        let count = self.builder.record_count().unsigned_abs().into();
        Ok((self.builder.build()?, count))
    }

    fn fill(
        &mut self,
        pending: &PendingLetters,
        originals: Option<&Originals>,
    ) -> Result<(), DeadLetterError> {
        let mut letters = pending.iter().peekable();
        let mut buffer = Vec::new();
        while let Some(&(first, _)) = letters.peek() {
            let batch = match originals.map(|originals| originals.batch(first, &mut buffer)).transpose() {
                // The record is in the object store. The next batch of letters begins by loading it.
                Err(DeadLetterError::Read(ReadError::Remote { .. })) if self.builder.record_count() > 0 => {
                    break;
                }
                batch => batch?.flatten(),
            };
            let end = batch.as_ref().map_or(first, |batch| batch.next_offset()).max(first.next());
            let copied = batch.filter(|batch| !batch.attributes().is_control());
            let mut records = copied.and_then(|batch| batch.records(DECOMPRESSED_BYTES_MAX).ok());
            while letters.peek().is_some_and(|(offset, _)| *offset < end) {
                // The batch's checksum is verified, so an error means that the batch is too large when
                // decompressed.
                let record = records.as_mut().and_then(|records| records.next_record().ok().flatten());
                let last = record.as_ref().map_or(end.plus(-1), |record| record.offset);
                while let Some((offset, range)) = letters.next_if(|(offset, _)| *offset <= last) {
                    // Compaction may have removed the record.
                    let original = record.as_ref().filter(|record| record.offset == offset);
                    if !self.add(offset, range, original)? {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns false if the letter must wait for the next batch. A letter that is too large even for a batch
    /// of its own is written without the key and value.
    fn add(
        &mut self,
        offset: Offset,
        range: &DeadLetterRange,
        original: Option<&Record<'_>>,
    ) -> Result<bool, DeadLetterError> {
        let partition = self.key.partition.0.to_string();
        let offset = offset.0.to_string();
        let delivery_count = range.delivery_count.to_string();
        let headers = [
            ("__dlq.errors.topic", self.source.as_str()),
            ("__dlq.errors.partition", partition.as_str()),
            ("__dlq.errors.offset", offset.as_str()),
            ("__dlq.errors.group", &*self.key.group),
            ("__dlq.errors.delivery.count", delivery_count.as_str()),
            ("__dlq.errors.message", range.cause.message()),
        ]
        .map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
        let bare = NewRecord { timestamp: self.now, key: None, value: None, headers: &headers };
        let letter =
            original.map_or(bare, |record| NewRecord { key: record.key, value: record.value, ..bare });
        let size = self.builder.size_with(&letter);
        if self.builder.record_count() > 0 && size > self.bytes_max.min(BATCH_BYTES_TARGET) {
            return Ok(false);
        }
        self.builder.append(if size <= self.bytes_max { &letter } else { &bare })?;
        Ok(true)
    }
}

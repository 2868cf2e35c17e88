//! Checks in the log itself whether a batch with an old sequence is a duplicate (`acknowledged-is-stored`).
//!
//! An old sequence alone proves nothing, since some clients use it again for new records. franz-go does after
//! `PurgeTopicsFromProducing`, and kafkajs after a send whose result it never learned.

use std::ops::Range;

use klamm_record::{BatchError, BatchHeader, RecordBatch, TimestampType};
use klamm_types::{Offset, Timestamp};

use crate::error::{Describe as _, LogError, ReadError};
use crate::producers::BatchMetadata;
use crate::read::reader::LogReader;
use crate::segment::scan::{BatchScanner, Sound};
use crate::segment::{Segment, floor_segment};

/// The most decompressed bytes of a batch that are compared, since the log is locked meanwhile.
const COMPARED_BYTES_MAX: u64 = 64 << 20;
/// How many changes of the leader a search looks back.
const SEARCHED_EPOCHS: usize = 3;
/// How many bytes before each of them are searched. They hold the requests that the leader has not answered.
const SEARCHED_BYTES: u64 = 16 << 20;

impl LogReader {
    /// Whether the batch that the log remembers with the sequences of `batch` had other records.
    ///
    /// # Errors
    /// The remembered batch is damaged, or cannot be read.
    pub(super) fn has_other_records(
        &self,
        remembered: &BatchMetadata,
        batch: &RecordBatch<'_>,
    ) -> Result<bool, ReadError> {
        let bytes = match self.batch_at(remembered.last_offset) {
            Ok(bytes) => bytes,
            Err(ReadError::OutOfRange { .. } | ReadError::Remote { .. }) => Vec::new(),
            Err(error) => return Err(error),
        };
        let differs = match RecordBatch::parse(&bytes) {
            Ok(stored) if stored.last_offset() == remembered.last_offset && stored.record_count() > 0 => {
                records_differ(&stored, batch)
            }
            // The records are gone. Without their timestamp only the sequences are left to go by, as in Kafka.
            _ if self.config().message_timestamp_type == TimestampType::LogAppendTime => Ok(false),
            _ => lacks_timestamp(batch, remembered.timestamp),
        };
        // A batch that is too large to compare has shown no difference up to the limit.
        Ok(differs.unwrap_or(false))
    }

    /// Looks for an exact copy of `batch` from `start` on, among the last batches of earlier leaders.
    ///
    /// A client limits its requests for each leader, so it may repeat those to the previous leader after the
    /// next one has appended more batches than a log remembers. A search that fails finds nothing.
    pub(super) fn find_copy(&self, batch: &RecordBatch<'_>, start: Offset) -> Option<BatchMetadata> {
        let epochs = self.leader_epochs();
        let ends = epochs.entries().iter().rev().take(SEARCHED_EPOCHS).map(|epoch| epoch.start_offset);
        let found = ends
            .filter(|end| *end > start)
            .find_map(|end| self.find_header_before(end, batch.header()).ok().flatten())
            .filter(|found| found.base_offset() >= start)?;
        let bytes = self.batch_at(found.last_offset()).ok()?;
        let stored = RecordBatch::parse(&bytes).ok()?;
        (stored.payload() == batch.payload()).then(|| BatchMetadata::from(&found))
    }

    /// The checked bytes of the batch with `offset`, or else of the next one, if there is any.
    fn batch_at(&self, offset: Offset) -> Result<Vec<u8>, ReadError> {
        self.read_checked(offset, 0)?.map_or(Ok(Vec::new()), |slice| slice.to_vec())
    }

    /// Searches the last [`SEARCHED_BYTES`] before `end` for the header that `sent` has once it is appended.
    fn find_header_before(&self, end: Offset, sent: &BatchHeader) -> Result<Option<BatchHeader>, LogError> {
        let segments = self.segments();
        let mut bytes_left = SEARCHED_BYTES;
        for segment in segments[..=floor_segment(&segments, end)].iter().rev() {
            let position = segment.position_of(end, segment.size())?;
            let start = position.saturating_sub(bytes_left);
            let found = find_header_in(segment, start..position, sent)?;
            bytes_left -= position - start;
            if found.is_some() || bytes_left == 0 {
                return Ok(found);
            }
        }
        Ok(None)
    }
}

fn find_header_in(
    segment: &Segment,
    bytes: Range<u64>,
    sent: &BatchHeader,
) -> Result<Option<BatchHeader>, LogError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let indexed = segment.offsets.floor(|entry| u64::from(entry.position) <= bytes.start)?;
    let start = indexed.map_or(0, |entry| u64::from(entry.position));
    let file = segment.open_log()?;
    let mut batches = segment.batches(file.as_ref(), start, BatchScanner::CHECK_BUFFER);
    while let Some(next) = batches.next().describe_with("read", || segment.log().path())? {
        match next {
            Sound::Batch(batch) if batch.position >= bytes.end => break,
            Sound::Batch(batch) if identity(&batch.header) == identity(sent) => {
                return Ok(Some(batch.header));
            }
            _ => {}
        }
    }
    Ok(None)
}

/// The fields of a header that an append leaves as they are.
fn identity(header: &BatchHeader) -> impl Eq {
    let sequences = header.base_sequence()..=header.last_sequence();
    (header.producer_id(), header.producer_epoch(), sequences, header.base_timestamp(), header.size())
}

/// Whether a record of `stored` differs from the one at its place in `sent`. Compaction may have removed some.
///
/// Timestamps do not count, because kafkajs and sarama set new ones when they send a batch again.
fn records_differ(stored: &RecordBatch<'_>, sent: &RecordBatch<'_>) -> Result<bool, BatchError> {
    if stored.payload() == sent.payload() {
        return Ok(false);
    }
    let mut stored_records = stored.records(COMPARED_BYTES_MAX)?;
    let mut sent_records = sent.records(COMPARED_BYTES_MAX)?;
    let mut place = stored.base_offset();
    while let Some(kept) = stored_records.next_record()? {
        while place < kept.offset {
            sent_records.next_record()?;
            place = place.next();
        }
        place = place.next();
        let Some(record) = sent_records.next_record()? else { return Ok(true) };
        if (kept.key, kept.value) != (record.key, record.value) || kept.headers().ne(record.headers()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn lacks_timestamp(batch: &RecordBatch<'_>, timestamp: Timestamp) -> Result<bool, BatchError> {
    let mut records = batch.records(COMPARED_BYTES_MAX)?;
    while let Some(record) = records.next_record()? {
        if record.timestamp == timestamp {
            return Ok(false);
        }
    }
    Ok(true)
}

//! Extracts the committed records of a chunk, for a topic that recovers them.
//!
//! The result has no transactions: aborted records and markers are left out, and batches lose their producer.
//! So each outcome holds even if its marker was deleted before its upload.

use std::collections::BTreeMap;
use std::ops::Range;

use klamm_record::{BatchBuilder, Batches, RecompressError, RecordBatch, TimestampType, without_producer};
use klamm_types::Offset;

use super::Chunk;

/// The maximum decompressed size of a batch that is cut, since that happens in memory.
const DECOMPRESSED_BYTES_MAX: u64 = 256 << 20;

impl Chunk {
    /// Returns batches with the committed records in `offsets`. May decompress the first and the last one.
    pub fn committed(&self, offsets: &Range<Offset>) -> Result<Vec<u8>, RecompressError> {
        let aborted = self.aborted_in(offsets.clone()).into_iter();
        let aborted: BTreeMap<_, _> =
            aborted.map(|txn| ((txn.producer_id, txn.first_offset), txn.last_offset)).collect();
        let is_aborted = |batch: &RecordBatch<'_>| {
            let begun = aborted.range(..=(batch.producer_id(), batch.base_offset())).next_back();
            batch.attributes().is_transactional()
                && begun
                    .is_some_and(|((id, _), last)| *id == batch.producer_id() && batch.base_offset() <= *last)
        };
        let mut committed = Vec::new();
        for batch in Batches::new(self.bytes()) {
            let batch = batch?;
            let overlaps = offsets.start < batch.next_offset() && batch.base_offset() < offsets.end;
            if !overlaps || batch.record_count() == 0 || batch.attributes().is_control() || is_aborted(&batch)
            {
                continue;
            }
            batch.verify_crc()?;
            if offsets.start <= batch.base_offset() && batch.next_offset() <= offsets.end {
                committed.extend(without_producer(&batch)?);
            } else {
                committed.extend(cut(&batch, offsets)?);
            }
        }
        Ok(committed)
    }
}

/// A trim may end inside a batch, and the records after it must not be in both topics.
fn cut(batch: &RecordBatch<'_>, offsets: &Range<Offset>) -> Result<Vec<u8>, RecompressError> {
    let mut part = BatchBuilder::new(batch.attributes().compression()?.into())
        .base_offset(batch.base_offset().max(offsets.start));
    if batch.attributes().timestamp_type() == TimestampType::LogAppendTime {
        part = part.append_time(batch.max_timestamp());
    }
    let mut records = batch.records(DECOMPRESSED_BYTES_MAX)?;
    while let Some(record) = records.next_record()? {
        if offsets.contains(&record.offset) {
            part.append_record(&record)?;
        }
    }
    Ok(if part.record_count() > 0 { part.build()? } else { Vec::new() })
}

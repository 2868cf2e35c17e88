//! Builds the batches that the tests of several modules compare and copy.

use klamm_record::{BatchBuilder, BatchHeader, Compression, NewRecord, RecordBatch, empty_batch};
use klamm_types::{LeaderEpoch, Offset, Timestamp};

/// A batch with a record at each of `offsets`.
pub(crate) fn batch(offsets: &[i64], epoch: i32, value: &str) -> Vec<u8> {
    let builder = BatchBuilder::new(Compression::NONE).base_offset(Offset(offsets[0]));
    let mut builder = builder.leader_epoch(LeaderEpoch(epoch));
    for offset in offsets {
        builder
            .append_at(Offset(*offset), &NewRecord::new(Timestamp(1), None, Some(value.as_bytes())))
            .unwrap();
    }
    builder.build().unwrap()
}

/// The same offsets after compaction has removed all records.
pub(crate) fn emptied(bytes: &[u8]) -> Vec<u8> {
    empty_batch(&RecordBatch::parse(bytes).unwrap(), false).to_vec()
}

pub(crate) fn header(bytes: &[u8]) -> Option<BatchHeader> {
    Some(BatchHeader::parse(bytes).unwrap())
}

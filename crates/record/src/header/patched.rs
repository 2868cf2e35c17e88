//! The changes that a leader makes to a batch before appending it. All of them are in the header.

use klamm_types::{LeaderEpoch, Offset, Timestamp};

use crate::batch::RecordBatch;
use crate::error::BatchError;
use crate::header::crc;
use crate::header::{
    ATTRIBUTES_AT, Attributes, BatchHeader, CRC_AT, HEADER_LEN, LEADER_EPOCH_AT, MAX_TIMESTAMP_AT,
};

/// The end of the part that a leader rewrites within the CRC's range: attributes to max timestamp.
const PATCH_END: usize = MAX_TIMESTAMP_AT + 8;

/// A changed copy of a batch's header. It replaces the first [`HEADER_LEN`] bytes of the batch, whose other bytes are
/// not copied.
#[derive(Clone, Copy, Debug)]
pub struct PatchedHeader {
    header: BatchHeader,
    bytes: [u8; HEADER_LEN],
}

impl PatchedHeader {
    /// The header of `batch`, not changed yet.
    pub fn of(batch: &RecordBatch<'_>) -> Self {
        let bytes = batch.bytes();
        // A parsed batch always has a whole header, so the default is never used.
        let bytes = std::array::from_fn(|i| bytes.get(i).copied().unwrap_or_default());
        Self { header: *batch.header(), bytes }
    }

    /// The header as patched so far.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The bytes to write instead of the batch's own header.
    pub fn bytes(&self) -> &[u8; HEADER_LEN] {
        &self.bytes
    }

    /// Writes base offset and leader epoch. Neither is covered by the CRC.
    ///
    /// # Errors
    /// [`BatchError::OffsetRange`] if the offset after the batch would pass 2^63 - 1, or `base_offset` is negative;
    /// nothing is changed then.
    pub fn assign(&mut self, base_offset: Offset, leader_epoch: LeaderEpoch) -> Result<(), BatchError> {
        self.header.set_base_offset(base_offset)?;
        self.header.set_leader_epoch(leader_epoch);
        self.put(0, base_offset.0.to_be_bytes());
        self.put(LEADER_EPOCH_AT, leader_epoch.0.to_be_bytes());
        Ok(())
    }

    /// Gives every record the timestamp `now`, the broker's clock: sets the timestamp type to
    /// [`LogAppendTime`](crate::TimestampType::LogAppendTime) and the max timestamp to `now`.
    ///
    /// The CRC is corrected, not recomputed: the payload is not read, and a CRC that was wrong stays wrong.
    pub fn set_append_time(&mut self, now: Timestamp) {
        let attributes = self.header.attributes().0 | Attributes::LOG_APPEND_TIME;
        self.set_timestamp(Attributes(attributes), now);
    }

    /// Writes the max timestamp that the records really have, and sets the timestamp type to
    /// [`CreateTime`](crate::TimestampType::CreateTime). The CRC is corrected as by
    /// [`set_append_time`](Self::set_append_time).
    pub fn set_max_timestamp(&mut self, max_timestamp: Timestamp) {
        let attributes = self.header.attributes().0 & !Attributes::LOG_APPEND_TIME;
        self.set_timestamp(Attributes(attributes), max_timestamp);
    }

    /// Clears the attributes that a producer has no right to set: the timestamp type, the delete horizon and the unused
    /// bits. The CRC is corrected as by [`set_append_time`](Self::set_append_time).
    pub fn clear_broker_attributes(&mut self) {
        let reserved = Attributes::LOG_APPEND_TIME | Attributes::DELETE_HORIZON | Attributes::UNUSED_MASK;
        let attributes = self.header.attributes().0;
        if attributes & reserved != 0 {
            self.set_timestamp(Attributes(attributes & !reserved), self.header.max_timestamp());
        }
    }

    fn set_timestamp(&mut self, attributes: Attributes, max_timestamp: Timestamp) {
        let old_head = self.patched_head();
        self.put(ATTRIBUTES_AT, attributes.0.to_be_bytes());
        self.put(MAX_TIMESTAMP_AT, max_timestamp.0.to_be_bytes());
        let tail_len = (self.header.size() - PATCH_END) as u32;
        let crc = crc::replace_head(self.header.crc(), &old_head, &self.patched_head(), tail_len);
        self.put(CRC_AT, crc.to_be_bytes());
        self.header.set_timestamp(attributes, max_timestamp, crc);
    }

    fn patched_head(&self) -> [u8; PATCH_END - ATTRIBUTES_AT] {
        std::array::from_fn(|i| self.bytes[ATTRIBUTES_AT + i])
    }

    fn put<const N: usize>(&mut self, at: usize, field: [u8; N]) {
        self.bytes[at..at + N].copy_from_slice(&field);
    }
}

/// One batch that is patched in place, as a leader does before it appends it.
#[derive(Debug)]
pub struct RecordBatchMut<'a> {
    patched: PatchedHeader,
    bytes: &'a mut [u8],
}

impl<'a> RecordBatchMut<'a> {
    /// Takes the batch at the start of `bytes`; the bytes after it are ignored.
    pub fn parse(bytes: &'a mut [u8]) -> Result<Self, BatchError> {
        let batch = RecordBatch::parse(bytes)?;
        let (patched, size) = (PatchedHeader::of(&batch), batch.size());
        let have = bytes.len();
        match bytes.get_mut(..size) {
            Some(bytes) => Ok(Self { patched, bytes }),
            None => Err(BatchError::Truncated { have, need: size }),
        }
    }

    /// The header as patched so far.
    pub fn header(&self) -> &BatchHeader {
        self.patched.header()
    }

    /// The batch as patched so far.
    pub fn as_batch(&self) -> RecordBatch<'_> {
        RecordBatch::from_parts(*self.header(), self.bytes)
    }

    /// [`PatchedHeader::assign`].
    pub fn assign(&mut self, base_offset: Offset, leader_epoch: LeaderEpoch) -> Result<(), BatchError> {
        self.patched.assign(base_offset, leader_epoch)?;
        self.put_header();
        Ok(())
    }

    /// [`PatchedHeader::set_append_time`].
    pub fn set_append_time(&mut self, now: Timestamp) {
        self.patched.set_append_time(now);
        self.put_header();
    }

    /// [`PatchedHeader::set_max_timestamp`].
    pub fn set_max_timestamp(&mut self, max_timestamp: Timestamp) {
        self.patched.set_max_timestamp(max_timestamp);
        self.put_header();
    }

    fn put_header(&mut self) {
        self.bytes[..HEADER_LEN].copy_from_slice(self.patched.bytes());
    }
}

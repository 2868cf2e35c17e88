//! Encodes and decodes the records of `__consumer_offsets`, in the format generated in
//! `klamm_protocol::records`.

mod read;
#[cfg(test)]
mod tests;
mod write;

use bytes::Bytes;
use klamm_protocol::records::GroupCoordinatorRecord;

use self::read::Problem;
use super::GroupRecord;
use crate::MalformedRecord;

/// Returns the key and the value of `record`; no value means a tombstone.
pub(super) fn encode(record: &GroupRecord) -> (Bytes, Option<Bytes>) {
    let (record, version) = write::record(record);
    record.encode(version).expect("every text in a record came in a request, so none is too long")
}

/// Returns `Ok(None)` for a record type that the coordinator does not use.
pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<GroupRecord>, MalformedRecord> {
    let key_type = key.first_chunk().map_or(-1, |bytes| i16::from_be_bytes(*bytes));
    let key = Bytes::copy_from_slice(key);
    let value = value.map(Bytes::copy_from_slice);
    let decoded = GroupCoordinatorRecord::decode(&key, value.as_ref()).map_err(Problem::from);
    let record = decoded.and_then(|record| record.map_or(Ok(None), read::record));
    record.map_err(|problem| MalformedRecord { key_type, reason: problem.to_string() })
}

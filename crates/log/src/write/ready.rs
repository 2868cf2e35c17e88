//! Batches of an append that have their offsets but are not written yet.

use std::io::IoSlice;

use klamm_record::{
    BatchError, BatchHeader, ControlRecord, EndTxnMarker, HEADER_LEN, PatchedHeader, RecordBatch,
};
use klamm_types::{LeaderEpoch, Offset, Timestamp};

use crate::error::AppendError;

/// The most bytes that a control batch may become; it has one small record.
const CONTROL_BYTES_MAX: u64 = 64 * 1024;

/// One batch, ready to be written.
pub(crate) struct Ready {
    pub(crate) header: BatchHeader,
    pub(crate) marker: Option<EndTxnMarker>,
}

/// The batches of a leader's append: new headers, and the rest of each batch in the request's buffer.
pub(crate) struct Assigned<'a> {
    pub(crate) ready: Vec<Ready>,
    parts: Vec<(PatchedHeader, &'a [u8])>,
}

/// The first offset and the leader epoch of an append.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    pub(crate) first_offset: Offset,
    pub(crate) epoch: LeaderEpoch,
    /// [`Timestamp::NONE`] where the records keep their own times.
    pub(crate) append_time: Timestamp,
}

impl<'a> Assigned<'a> {
    /// Assigns consecutive offsets to the batches of `records`. `max_timestamps` has the largest timestamp of
    /// each.
    pub(crate) fn new(
        records: &'a [u8],
        place: Place,
        max_timestamps: &[Timestamp],
    ) -> Result<Self, AppendError> {
        let mut assigned = Self { ready: Vec::with_capacity(1), parts: Vec::with_capacity(1) };
        let mut offset = place.first_offset;
        let mut rest = records;
        for max_timestamp in max_timestamps {
            let batch = RecordBatch::parse(rest)?;
            let mut patched = PatchedHeader::of(&batch);
            patched.assign(offset, place.epoch)?;
            patched.clear_broker_attributes();
            if place.append_time != Timestamp::NONE {
                patched.set_append_time(place.append_time);
            } else if batch.max_timestamp() != *max_timestamp {
                // The header's field comes from the client and is not trusted.
                patched.set_max_timestamp(*max_timestamp);
            }
            let header = *patched.header();
            offset = header.last_offset().checked_plus(1).ok_or(AppendError::OffsetsExhausted)?;
            assigned.ready.push(Ready { header, marker: marker_of(&batch)? });
            assigned.parts.push((patched, batch.payload()));
            rest = rest.get(header.size()..).unwrap_or_default();
        }
        Ok(assigned)
    }

    /// Leaves `batches` at the offsets that they have, and gives them the leader epoch `epoch`.
    pub(crate) fn in_place(batches: &[RecordBatch<'a>], epoch: LeaderEpoch) -> Result<Self, AppendError> {
        let count = batches.len();
        let mut assigned = Self { ready: Vec::with_capacity(count), parts: Vec::with_capacity(count) };
        for batch in batches {
            let mut patched = PatchedHeader::of(batch);
            patched.assign(batch.base_offset(), epoch)?;
            assigned.ready.push(Ready { header: *patched.header(), marker: marker_of(batch)? });
            assigned.parts.push((patched, batch.payload()));
        }
        Ok(assigned)
    }

    /// The bytes to be written, in their order.
    pub(crate) fn slices(&self) -> Vec<IoSlice<'_>> {
        let slices = self.parts.iter().flat_map(|(header, payload)| {
            let header: &[u8; HEADER_LEN] = header.bytes();
            [IoSlice::new(header), IoSlice::new(payload)]
        });
        slices.collect()
    }
}

/// The transaction marker in a batch, if it has one.
pub(crate) fn marker_of(batch: &RecordBatch<'_>) -> Result<Option<EndTxnMarker>, BatchError> {
    if !batch.attributes().is_control() {
        return Ok(None);
    }
    let mut records = batch.records(CONTROL_BYTES_MAX)?;
    let record = records.next_record()?;
    match record.map(|record| ControlRecord::parse(&record)) {
        Some(Ok(ControlRecord::EndTxn(marker))) => Ok(Some(marker)),
        // Other control records do not affect producers.
        Some(Ok(ControlRecord::Other { .. }) | Err(_)) | None => Ok(None),
    }
}

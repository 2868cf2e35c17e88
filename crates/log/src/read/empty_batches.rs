//! Hides from consumers the batches that compaction has left without records.
//!
//! Replicas and recovery need more of these than Kafka keeps, and clients are not prepared for that: kafka-go
//! 0.4.51 panics at two in a row (`readMessageV2` in `message_reader.go`), and goes back to offset 1 after a
//! response that has nothing else (`readMessage` in `batch.go`).

use klamm_types::Offset;

use super::{FetchIsolation, LogSlice, ReadOutcome};
use crate::error::ReadError;
use crate::read::reader::LogReader;
use crate::segment::scan::{BatchScanner, ScanError};

/// Where the empty batches of a slice are.
enum Layout {
    /// It begins with a batch that has records, and its first `len` bytes have no two empty batches in a row.
    Records { len: usize },
    /// It begins with empty batches. The last of them has the offsets `last..end`.
    Empty { last: Offset, end: Offset },
}

impl LogReader {
    /// Like [`read`](Self::read), but the slice begins with records, and never has two empty batches in a
    /// row. If only empty batches are left, it has the last one, so that the consumer reaches the end of the
    /// log.
    pub fn read_for_consumer(
        &self,
        mut offset: Offset,
        bytes_max: usize,
        isolation: FetchIsolation,
    ) -> Result<ReadOutcome, ReadError> {
        let mut last_empty = None;
        loop {
            let mut outcome = self.read(offset, bytes_max, isolation)?;
            let Some(slice) = &mut outcome.slice else {
                return last_empty.map_or(Ok(outcome), |last| self.read(last, 1, isolation));
            };
            if !slice.segment.may_have_empty_batches(|| self.config().cleanup_policy.compact) {
                return Ok(outcome);
            }
            match layout_of(slice)? {
                Layout::Records { len } => {
                    slice.len = len;
                    return Ok(outcome);
                }
                Layout::Empty { last, end } => {
                    last_empty = Some(last.max(offset));
                    offset = end.max(offset.next());
                }
            }
        }
    }
}

fn layout_of(slice: &LogSlice) -> Result<Layout, ReadError> {
    let end = slice.position + slice.len as u64;
    let mut scanner =
        BatchScanner::new(slice.source.file().as_ref(), slice.position, end, BatchScanner::CHECK_BUFFER);
    let mut leading = None;
    let mut has_records = false;
    let mut empty_from = None;
    loop {
        let batch = match scanner.next() {
            Ok(Some(batch)) => batch,
            // The size limit may cut off the last batch.
            Ok(None) | Err(ScanError::Damaged { .. }) => break,
            Err(error) => return Err(slice.segment.read_error(error)),
        };
        let header = batch.header;
        if header.record_count() != 0 {
            if leading.is_some() {
                break;
            }
            (has_records, empty_from) = (true, None);
        } else if !has_records {
            // A flipped bit in the count or the offsets must not make the read skip records.
            scanner.verify_crc(&batch).map_err(|error| slice.segment.read_error(error))?;
            leading = Some(Layout::Empty { last: header.base_offset(), end: header.next_offset() });
        } else if let Some(position) = empty_from.replace(batch.position) {
            return Ok(Layout::Records { len: (position - slice.position) as usize });
        }
    }
    Ok(leading.unwrap_or(Layout::Records { len: slice.len }))
}

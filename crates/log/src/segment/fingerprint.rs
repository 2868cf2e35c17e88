//! Recognises a segment that was overwritten with a sound segment of another log.
//!
//! A batch does not name its partition, so the checksums, offsets and leader epochs of such a file may all
//! fit. The log therefore remembers the checksum of each segment's first batch: in the segment list for
//! sealed segments, and in a checkpoint of the log directory for the last one, since most logs have no list.
//!
//! Only compaction changes a batch that stays at its offset, and it may have done so since the fingerprint
//! was stored. So a batch that compaction may have changed neither has a fingerprint nor contradicts one.

use std::io;

use klamm_record::{BatchError, BatchHeader, HEADER_LEN};
use klamm_types::Offset;

use super::Segment;
use super::scan::{BatchScanner, ScanError};
use crate::disk::fs::LogFile;
use crate::error::{Describe as _, ReadError, StorageError};

/// Identifies the first batch of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fingerprint {
    pub(crate) offset: Offset,
    pub(crate) crc: u32,
}

impl Fingerprint {
    /// The fingerprint of a batch; `None` if compaction may have changed the batch.
    pub(crate) fn of(header: &BatchHeader) -> Option<Self> {
        let has_all_records = i64::from(header.record_count()) == i64::from(header.last_offset_delta()) + 1;
        (has_all_records && !header.attributes().has_delete_horizon())
            .then(|| Self { offset: header.base_offset(), crc: header.crc() })
    }

    /// Reads the fingerprint from the first `size` bytes of `file`, if they begin with a sound batch. Of a
    /// batch that matches `known`, only the header is read.
    pub(crate) fn read(file: &dyn LogFile, size: u64, known: Option<Self>) -> io::Result<Option<Self>> {
        let mut scanner = BatchScanner::new(file, 0, size, HEADER_LEN);
        let batch = match scanner.next() {
            Ok(Some(batch)) => batch,
            Ok(None) | Err(ScanError::Damaged { .. }) => return Ok(None),
            Err(ScanError::Io(error)) => return none_if_unreadable(error),
        };
        let found = Self::of(&batch.header);
        if found.is_none() || found == known {
            return Ok(found);
        }
        match scanner.verify_crc(&batch) {
            Ok(()) => Ok(found),
            Err(ScanError::Damaged { .. }) => Ok(None),
            Err(ScanError::Io(error)) => none_if_unreadable(error),
        }
    }

    /// Whether this is another batch in the place of `known`, or before it. A later one may be what
    /// compaction has left.
    pub(crate) fn contradicts(self, known: Self) -> bool {
        self.offset <= known.offset && self.crc != known.crc
    }
}

/// Treats missing or unreadable bytes as having no fingerprint. Other checks report them.
fn none_if_unreadable(error: io::Error) -> io::Result<Option<Fingerprint>> {
    match klamm_os::is_corruption(&error) || error.kind() == io::ErrorKind::UnexpectedEof {
        true => Ok(None),
        false => Err(error),
    }
}

impl Segment {
    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        *self.condition.fingerprint.lock()
    }

    pub(crate) fn set_fingerprint(&self, fingerprint: Option<Fingerprint>) {
        *self.condition.fingerprint.lock() = fingerprint;
    }

    /// Returns the known fingerprint and the one in `file`, if the file belongs to another log. A segment
    /// that Kafka or an older version wrote gets its fingerprint here.
    pub(crate) fn compare_fingerprint(
        &self,
        file: &dyn LogFile,
    ) -> Result<Option<(Fingerprint, Fingerprint)>, StorageError> {
        // The lock is held during the read, or a truncation and an append in between would look like another
        // file.
        let mut stored = self.condition.fingerprint.lock();
        let found =
            Fingerprint::read(file, self.size(), *stored).describe_with("read", || self.log().path())?;
        *stored = stored.or(found);
        Ok(stored.zip(found).filter(|(known, found)| found.contradicts(*known)))
    }

    /// Fails, and marks the segment as suspect, if `file` belongs to another log.
    pub(crate) fn check_fingerprint(&self, file: &dyn LogFile) -> Result<(), ReadError> {
        let Some((known, found)) = self.compare_fingerprint(file)? else { return Ok(()) };
        self.condition.suspect();
        let reason = BatchError::Crc { stored: known.crc, computed: found.crc };
        Err(ReadError::Corrupt { path: self.log().path(), position: 0, reason })
    }
}

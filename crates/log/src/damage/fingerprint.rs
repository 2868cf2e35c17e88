//! Tells a segment from a sound one of another log that was copied over it.
//!
//! A batch does not name its partition, so the checksums, offsets and leader epochs of such a file may all fit. The log
//! therefore remembers the checksum of each segment's first batch: in the segment list for sealed segments, and in a
//! checkpoint of the log directory for the last one, since most logs have no list.
//!
//! Only compaction changes a batch that stays at its offset, and it may have done so since the fingerprint was stored.
//! So a batch that compaction may have changed neither has a fingerprint nor contradicts one.

mod foreign_files;

use std::io;

use klamm_record::{BatchError, BatchHeader, HEADER_LEN, RecordBatch};
use klamm_types::{Offset, TopicId};

use crate::disk::fs::LogFile;
use crate::disk::log_dir::OffsetKind;
use crate::error::{Describe as _, LogError, ReadError, StorageError};
use crate::read::reader::LogReader;
use crate::segment::Segment;
use crate::segment::scan::{BatchScanner, ScanError, read_batch};

pub(crate) use foreign_files::{SegmentFiles, set_aside};

/// Identifies the first batch of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fingerprint {
    pub(crate) offset: Offset,
    pub(crate) crc: u32,
}

impl Fingerprint {
    /// `None` if compaction may have changed the batch.
    pub(crate) fn of(header: &BatchHeader) -> Option<Self> {
        let has_all_records = i64::from(header.record_count()) == i64::from(header.last_offset_delta()) + 1;
        (has_all_records && !header.attributes().has_delete_horizon())
            .then(|| Self { offset: header.base_offset(), crc: header.crc() })
    }

    /// That of the first `size` bytes of `file`, if they begin with a sound batch. A batch that matches `known` is not
    /// read.
    pub(crate) fn read(file: &dyn LogFile, size: u64, known: Option<Self>) -> io::Result<Option<Self>> {
        let batch = match BatchScanner::new(file, 0, size, HEADER_LEN).next() {
            Ok(Some(batch)) => batch,
            Ok(None) | Err(ScanError::Damaged { .. }) => return Ok(None),
            Err(ScanError::Io(error)) => return none_if_unreadable(error),
        };
        let found = Self::of(&batch.header);
        if found.is_none() || found == known {
            return Ok(found);
        }
        let bytes = match read_batch(file, &batch) {
            Ok(bytes) => bytes,
            Err(error) => return none_if_unreadable(error),
        };
        Ok(found.filter(|_| RecordBatch::parse(&bytes).is_ok_and(|batch| batch.verify_crc().is_ok())))
    }

    /// Whether this is another batch in the place of `known`, or before it. A later one may be what compaction has left.
    pub(crate) fn contradicts(self, known: Self) -> bool {
        self.offset <= known.offset && self.crc != known.crc
    }

    /// As one number, for a checkpoint: a hash of the topic and the offset, and below it the checksum.
    fn pack(self, topic_id: Option<TopicId>) -> Offset {
        let topic = topic_id.map_or(0, |id| crc32c::crc32c(&id.0));
        let place = crc32c::crc32c_append(topic, &self.offset.0.to_be_bytes()) >> 1;
        Offset((i64::from(place) << 32) | i64::from(self.crc))
    }

    /// `None` unless this entry of the checkpoint is about the batch at `offset`.
    fn unpack(packed: Offset, offset: Offset, topic_id: Option<TopicId>) -> Option<Self> {
        Some(Self { offset, crc: packed.0 as u32 }).filter(|first| first.pack(topic_id) == packed)
    }
}

/// Other checks report bytes that are missing or unreadable.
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

    /// The known fingerprint and the one in `file`, if the file is of another log. A segment that Kafka or an older
    /// version wrote gets its fingerprint here.
    pub(super) fn compare_fingerprint(
        &self,
        file: &dyn LogFile,
    ) -> Result<Option<(Fingerprint, Fingerprint)>, StorageError> {
        // Locked during the read, or a truncation and an append in between would look like another file.
        let mut stored = self.condition.fingerprint.lock();
        let found =
            Fingerprint::read(file, self.size(), *stored).describe_with("read", || self.log().path())?;
        *stored = stored.or(found);
        Ok(stored.zip(found).filter(|(known, found)| found.contradicts(*known)))
    }

    /// Fails if `file` is of another log.
    pub(crate) fn check_fingerprint(&self, file: &dyn LogFile) -> Result<(), ReadError> {
        let Some((known, found)) = self.compare_fingerprint(file)? else { return Ok(()) };
        self.condition.suspect();
        let reason = BatchError::Crc { stored: known.crc, computed: found.crc };
        Err(ReadError::Corrupt { path: self.log().path(), position: 0, reason })
    }
}

impl Fingerprint {
    /// The log's entry in the checkpoint of fingerprints: the newest one below the recovery point.
    pub(crate) fn checkpoint_entry(log: &LogReader) -> Option<Offset> {
        let segments = log.segments();
        let recovery_point = log.recovery_point();
        let segment = segments.iter().rev().find(|segment| segment.base_offset() < recovery_point)?;
        let fingerprint = segment.fingerprint().filter(|first| first.offset < recovery_point)?;
        Some(fingerprint.pack(log.topic_id))
    }

    /// Durably removes that entry if a truncation is about to remove its batch. The recovery point must be lowered.
    pub(crate) fn drop_truncated_entry(log: &LogReader) -> Result<(), LogError> {
        log.dir.log_dir().update_offsets(OffsetKind::Fingerprint, |stored| {
            let entry = stored.0.get(log.partition()).copied();
            entry.filter(|_| entry != Self::checkpoint_entry(log))?;
            let mut next = stored.clone();
            next.0.remove(log.partition());
            Some(next)
        })
    }
}

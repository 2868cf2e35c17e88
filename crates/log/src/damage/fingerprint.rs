//! Keeps the [fingerprint](crate::segment::fingerprint) of a log's last flushed segment in a checkpoint of
//! the log directory. A fingerprint is the checksum of a segment's first batch. When the log is opened,
//! [`foreign_files`] uses it to recognise the files of another log.

mod foreign_files;

use klamm_types::{Offset, TopicId};

use crate::disk::log_dir::OffsetKind;
use crate::error::LogError;
use crate::read::reader::LogReader;
use crate::segment::fingerprint::Fingerprint;

pub(crate) use foreign_files::{SegmentFiles, set_aside};

impl Fingerprint {
    /// Packs the fingerprint into one number for the checkpoint. The upper half is a hash of the topic and
    /// the offset, and the lower half is the checksum.
    fn pack(self, topic_id: Option<TopicId>) -> Offset {
        let topic = topic_id.map_or(0, |id| crc32c::crc32c(&id.0));
        let place = crc32c::crc32c_append(topic, &self.offset.0.to_be_bytes()) >> 1;
        Offset((i64::from(place) << 32) | i64::from(self.crc))
    }

    /// Unpacks an entry of the checkpoint; `None` unless it is about the batch at `offset`.
    fn unpack(packed: Offset, offset: Offset, topic_id: Option<TopicId>) -> Option<Self> {
        Some(Self { offset, crc: packed.0 as u32 }).filter(|first| first.pack(topic_id) == packed)
    }
}

impl LogReader {
    /// The log's entry in the checkpoint of fingerprints: the newest one below the recovery point.
    pub(crate) fn fingerprint_entry(&self) -> Option<Offset> {
        self.fingerprint_entry_of(self.topic_id)
    }

    /// The entry that the log would have if it belonged to this topic.
    pub(crate) fn fingerprint_entry_of(&self, topic_id: Option<TopicId>) -> Option<Offset> {
        let segments = self.segments();
        let recovery_point = self.recovery_point();
        let segment = segments.iter().rev().find(|segment| segment.base_offset() < recovery_point)?;
        let fingerprint = segment.fingerprint().filter(|first| first.offset < recovery_point)?;
        Some(fingerprint.pack(topic_id))
    }

    /// Durably removes the log's entry from the checkpoint of fingerprints if a truncation is about to remove
    /// its batch. The caller must have lowered the recovery point.
    pub(crate) fn drop_truncated_fingerprint(&self) -> Result<(), LogError> {
        self.dir.log_dir().update_offsets(OffsetKind::Fingerprint, |stored| {
            let entry = stored.0.get(self.partition()).copied();
            entry.filter(|_| entry != self.fingerprint_entry())?;
            let mut next = stored.clone();
            next.0.remove(self.partition());
            Some(next)
        })
    }
}

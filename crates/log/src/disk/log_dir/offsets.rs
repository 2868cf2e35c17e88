//! The checkpoints of a log directory, which hold one offset for each of its partitions.

use klamm_types::{Offset, TopicPartition};
use parking_lot::MutexGuard;

use super::LogDir;
use crate::disk::checkpoint::OffsetCheckpoint;
use crate::error::LogError;

/// The file with the high watermarks of a directory's partitions.
pub const HIGH_WATERMARK_FILE: &str = "replication-offset-checkpoint";

/// The file with the log starts of a directory's partitions.
pub const LOG_START_FILE: &str = "log-start-offset-checkpoint";

/// The file with the recovery points of a directory's partitions.
pub const RECOVERY_POINT_FILE: &str = "recovery-point-offset-checkpoint";

/// The file with the offsets up to which the partitions of a directory are compacted.
pub const CLEANED_FILE: &str = "cleaner-offset-checkpoint";

/// The file with the fingerprints of the last segments of a directory's partitions.
pub const FINGERPRINT_FILE: &str = "segment-fingerprint-checkpoint";

/// The file with the offsets up to which the partitions of a directory are both committed and flushed.
pub const FLUSHED_END_FILE: &str = "flushed-offset-checkpoint";

/// The offset checkpoints of a directory, one file each. Each is cached as last read or written. Its lock is
/// held from determining the new content until that is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OffsetKind {
    RecoveryPoint,
    HighWatermark,
    LogStart,
    /// The end of the compacted part.
    Cleaned,
    /// The fingerprint of the last segment, which identifies its first batch (see `segment::fingerprint`). It
    /// is stored like an offset, but is none.
    Fingerprint,
    /// The end of the committed batches that are durable. Unlike the recovery point, it says nothing about their
    /// indexes, so it advances without a sync of the log. Only logs that are ahead of that point have a row.
    FlushedEnd,
}

/// A checkpoint of the directory, as it was last read or written.
#[derive(Debug, Default)]
pub(super) struct Stored {
    offsets: OffsetCheckpoint,
    /// The file is known to exist and to be valid.
    is_sound: bool,
}

impl Stored {
    fn new(offsets: OffsetCheckpoint) -> Self {
        Self { offsets, is_sound: true }
    }
}

impl OffsetKind {
    pub(crate) const ALL: [Self; 6] = [
        Self::RecoveryPoint,
        Self::HighWatermark,
        Self::LogStart,
        Self::Cleaned,
        Self::Fingerprint,
        Self::FlushedEnd,
    ];

    pub(crate) fn file(self) -> &'static str {
        match self {
            Self::RecoveryPoint => RECOVERY_POINT_FILE,
            Self::HighWatermark => HIGH_WATERMARK_FILE,
            Self::LogStart => LOG_START_FILE,
            Self::Cleaned => CLEANED_FILE,
            Self::Fingerprint => FINGERPRINT_FILE,
            Self::FlushedEnd => FLUSHED_END_FILE,
        }
    }
}

impl LogDir {
    /// Reads the recovery points of the directory's partitions. Needed once, before the first log is opened.
    pub fn load_recovery_points(&self) -> Result<OffsetCheckpoint, LogError> {
        self.load_offsets(OffsetKind::RecoveryPoint)
    }

    /// Reads one of the checkpoints; empty if there is no such file.
    pub(crate) fn load_offsets(&self, kind: OffsetKind) -> Result<OffsetCheckpoint, LogError> {
        // Decisions will be based on this content, so make it durable: a power cut must not restore an older
        // file.
        self.sync()?;
        let mut stored = self.lock_offsets(kind);
        let read = OffsetCheckpoint::read(self.fs.as_ref(), &self.path.join(kind.file()))?;
        // A missing file also reads as empty, so an empty result does not prove that the file exists.
        *stored = Stored { offsets: read.clone(), is_sound: !read.0.is_empty() };
        Ok(read)
    }

    /// The offset of `partition` in a checkpoint as last read or written; zero if there is none.
    pub(crate) fn offset_in(&self, kind: OffsetKind, partition: &TopicPartition) -> Offset {
        self.stored_offset(kind, partition).unwrap_or(Offset::ZERO)
    }

    /// Like [`offset_in`](Self::offset_in); `None` if the checkpoint has no row for `partition`.
    pub(crate) fn stored_offset(&self, kind: OffsetKind, partition: &TopicPartition) -> Option<Offset> {
        self.lock_offsets(kind).offsets.0.get(partition).copied()
    }

    /// Makes the recovery points of these partitions durable, as returned by
    /// [`Log::checkpoint`](crate::Log::checkpoint); `None` removes a partition.
    ///
    /// # Errors
    /// If the file could not be replaced; the old one then remains.
    pub fn store_recovery_points(
        &self,
        points: impl IntoIterator<Item = (TopicPartition, Option<Offset>)>,
    ) -> Result<(), LogError> {
        self.update_recovery_points(|stored| {
            let mut changed = false;
            for (partition, point) in points {
                let before = match point {
                    Some(point) => stored.0.insert(partition, point),
                    None => stored.0.remove(&partition),
                };
                changed |= before != point;
            }
            changed
        })
    }

    /// Makes sure that the log-start checkpoint has nothing past `offset` for `partition`. Durable on return.
    pub(crate) fn lower_log_start(&self, partition: &TopicPartition, offset: Offset) -> Result<(), LogError> {
        let mut stored = self.lock_offsets(OffsetKind::LogStart);
        let path = self.path.join(LOG_START_FILE);
        let mut starts = match OffsetCheckpoint::read(self.fs.as_ref(), &path) {
            // The next start cannot read a damaged checkpoint either, so its offset does no harm.
            Err(LogError::Damaged { .. }) => return Ok(()),
            read => read?,
        };
        match starts.0.get_mut(partition) {
            Some(start) if *start > offset => {
                *start = offset;
                self.store_offsets(OffsetKind::LogStart, &mut stored, starts)
            }
            _ => Ok(()),
        }
    }

    /// Raises the stored recovery point of `partition` to `point` if it is lower. `point` is called under the
    /// checkpoint's lock, since a truncation may lower it concurrently. If the file of recovery points is
    /// lost, nothing is written: without it, the next start recovers everything.
    ///
    /// # Errors
    /// If the file could not be replaced; the old one then remains.
    pub(crate) fn raise_recovery_point(
        &self,
        partition: &TopicPartition,
        point: impl FnOnce() -> Offset,
    ) -> Result<(), LogError> {
        if !self.lock_offsets(OffsetKind::RecoveryPoint).is_sound {
            return Ok(());
        }
        self.update_recovery_points(|points| {
            points.0.entry(partition.clone()).or_insert(Offset::ZERO).advance_to(point())
        })
    }

    /// Reads up to where the directory's partitions are compacted. Needed once, before the first log is
    /// compacted.
    pub fn load_cleaned_offsets(&self) -> Result<OffsetCheckpoint, LogError> {
        self.load_offsets(OffsetKind::Cleaned)
    }

    /// Reads the high watermarks of the directory's partitions. Needed once, before the first log is opened.
    pub fn load_high_watermarks(&self) -> Result<OffsetCheckpoint, LogError> {
        self.load_offsets(OffsetKind::HighWatermark)
    }

    /// Reads the log starts of the directory's partitions. Needed once, before the first log is opened.
    pub fn load_log_starts(&self) -> Result<OffsetCheckpoint, LogError> {
        self.load_offsets(OffsetKind::LogStart)
    }

    /// Makes the high watermark of one partition durable.
    ///
    /// # Errors
    /// If the file could not be replaced; the old one then remains.
    pub fn store_high_watermark(&self, partition: &TopicPartition, offset: Offset) -> Result<(), LogError> {
        self.update_offset(OffsetKind::HighWatermark, partition, |_| Some(offset))
    }

    /// Changes recovery points by `change` and makes the result durable before it returns.
    ///
    /// # Errors
    /// If the file could not be replaced; the old one then remains.
    pub(crate) fn update_recovery_points(
        &self,
        change: impl FnOnce(&mut OffsetCheckpoint) -> bool,
    ) -> Result<(), LogError> {
        self.update_offsets(OffsetKind::RecoveryPoint, |stored| {
            let mut next = stored.clone();
            change(&mut next).then_some(next)
        })
    }

    /// Replaces a checkpoint by the result of `next`, if any. Durable on return. `next` runs under the
    /// checkpoint's lock, so that its values are not older than those that another caller has just written.
    ///
    /// # Errors
    /// If the file could not be replaced; the old one then remains.
    pub(crate) fn update_offsets(
        &self,
        kind: OffsetKind,
        next: impl FnOnce(&OffsetCheckpoint) -> Option<OffsetCheckpoint>,
    ) -> Result<(), LogError> {
        self.check()?;
        let mut stored = self.lock_offsets(kind);
        match next(&stored.offsets) {
            Some(next) => self.store_offsets(kind, &mut stored, next),
            None => Ok(()),
        }
    }

    /// Like [`update_offsets`](Self::update_offsets), for one partition. `next` gets its stored offset, if
    /// any.
    pub(crate) fn update_offset(
        &self,
        kind: OffsetKind,
        partition: &TopicPartition,
        next: impl FnOnce(Option<Offset>) -> Option<Offset>,
    ) -> Result<(), LogError> {
        self.update_offsets(kind, |stored| {
            let offset = next(stored.0.get(partition).copied())?;
            let mut next = stored.clone();
            next.0.insert(partition.clone(), offset);
            Some(next)
        })
    }

    /// Like [`update_offsets`](Self::update_offsets), but also creates the file if it is missing or damaged.
    ///
    /// # Errors
    /// If the file could not be replaced; the old one then remains.
    pub(crate) fn replace_offsets(
        &self,
        kind: OffsetKind,
        next: impl FnOnce(&OffsetCheckpoint) -> OffsetCheckpoint,
    ) -> Result<(), LogError> {
        self.check()?;
        let mut stored = self.lock_offsets(kind);
        let next = next(&stored.offsets);
        match stored.is_sound && next == stored.offsets {
            true => Ok(()),
            false => self.store_offsets(kind, &mut stored, next),
        }
    }

    fn store_offsets(
        &self,
        kind: OffsetKind,
        stored: &mut Stored,
        offsets: OffsetCheckpoint,
    ) -> Result<(), LogError> {
        let path = self.path.join(kind.file());
        // Only directories of partitions have `room`, and only they get a checksum. In the directory of the
        // metadata log, older versions would keep the checksum while they change the offsets.
        self.fail_on_disk_error(match self.room {
            Some(_) => offsets.write_checked(self.fs.as_ref(), &path),
            None => offsets.write(self.fs.as_ref(), &path),
        })?;
        *stored = Stored::new(offsets);
        Ok(())
    }

    /// Removes the partitions selected by `stale` from all checkpoints, so that their offsets are never
    /// applied to a new partition of the same name. Durable on return.
    ///
    /// # Errors
    /// If a file could not be replaced; the old one then remains.
    pub(crate) fn forget_offsets(
        &self,
        stale: impl Fn(&OffsetCheckpoint) -> Vec<TopicPartition>,
    ) -> Result<(), LogError> {
        for kind in OffsetKind::ALL {
            self.update_offsets(kind, |stored| {
                let stale = stale(stored);
                let mut next = (!stale.is_empty()).then(|| stored.clone())?;
                for partition in &stale {
                    next.0.remove(partition);
                }
                Some(next)
            })?;
        }
        Ok(())
    }

    fn lock_offsets(&self, kind: OffsetKind) -> MutexGuard<'_, Stored> {
        let stored = match kind {
            OffsetKind::RecoveryPoint => &self.recovery_points,
            OffsetKind::HighWatermark => &self.high_watermarks,
            OffsetKind::LogStart => &self.log_starts,
            OffsetKind::Cleaned => &self.cleaned,
            OffsetKind::Fingerprint => &self.fingerprints,
            OffsetKind::FlushedEnd => &self.flushed_ends,
        };
        stored.lock()
    }
}

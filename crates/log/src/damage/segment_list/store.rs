//! Writes `segment-list`, the [list of the files that a log must have](super). Flushes, truncations,
//! retention and repair call it.
//!
//! When the log is opened, listed offsets that its files lack count as damage. So a segment is listed only
//! once it is durable, and is taken off the list before retention or truncation removes it. Otherwise the
//! list may lag, as while compaction swaps segments: a segment that differs from its entry is then read in
//! full (`damage/opening.rs`), and accepted if it is sound.
//!
//! Once the first list is durable, `partition.metadata` says that there is one, so that its loss is noticed
//! too.

use std::io;

use klamm_types::Offset;

use super::{SEGMENT_LIST_FILE, SealedSegment, SegmentList, StoredList};
use crate::disk::checkpoint::{PARTITION_METADATA_FILE, render_topic_id};
use crate::disk::fs::{OpenMode, put_file};
use crate::error::{Describe as _, StorageError};
use crate::flush::LogFlusher;
use crate::log::Log;
use crate::segment::dating::Dating;

impl Log {
    /// Durably brings the segment list up to date.
    pub(crate) fn store_segment_list(&self) -> Result<(), StorageError> {
        let _running = self.flush.exclude();
        self.flusher().sync_segment_list(Offset::ZERO)
    }
}

/// The callers of these methods must keep other flushes out.
impl LogFlusher<'_> {
    /// Durably writes the list if it has changed. Its start is at least `start_min`, which is zero unless the
    /// log restarts at another offset: a crash may then leave the old segments, and nothing before them is
    /// lost.
    pub(crate) fn sync_segment_list(&self, start_min: Offset) -> Result<(), StorageError> {
        match self.put_segment_list(self.flushed_end_offset(), start_min)? {
            true => self.dir.sync(),
            false => Ok(()),
        }
    }

    /// Writes the list of a log that is durable below `flushed_end`, without syncing the directory. Returns
    /// whether it has changed.
    pub(crate) fn put_segment_list(
        &self,
        flushed_end: Offset,
        start_min: Offset,
    ) -> Result<bool, StorageError> {
        if self.dir.is_deleted() {
            return Ok(false);
        }
        let path = self.dir.file(SEGMENT_LIST_FILE);
        let mut stored = self.flush.segment_list.lock();
        // Keep the listed owner, a checksum of the topic id and partition. If `partition.metadata` is lost,
        // nothing else may show which topic the log belongs to.
        let listed_owner = stored.content.as_ref().and_then(|listed| listed.owner);
        let list = self.current_list(flushed_end).map(|list| SegmentList {
            owner: list.owner.or(listed_owner),
            start: list.start.max(start_min),
            ..list
        });
        if list.as_ref().is_ok_and(|list| stored.is_current(list)) {
            return self.expect_list(&mut stored);
        }
        let put = |list: SegmentList| {
            put_file(self.dir.fs(), &path, list.render().as_bytes()).describe("replace", &path).map(|()| list)
        };
        match list.and_then(put) {
            Ok(list) => {
                stored.content = Some(Box::new(list));
                self.expect_list(&mut stored)?;
            }
            // Retention must work on a full disk. The old list would report the deleted segments as lost, so
            // it is removed.
            Err(error) if error.is_full() => {
                self.expect_no_list(&mut stored)?;
                match self.dir.fs().remove_file(&path) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    removed => self.dir.log_dir().fail_on_error(removed.describe("remove", &path))?,
                }
                stored.content = None;
            }
            Err(error) => return Err(self.dir.log_dir().fail(error)),
        }
        Ok(true)
    }

    /// Whether `stored` says all that the list should. A full disk may have none.
    pub(crate) fn is_list_current(&self, stored: &StoredList) -> Result<bool, StorageError> {
        Ok(stored.is_current(&self.current_list(self.flushed_end_offset())?))
    }

    /// Notes in `partition.metadata` that there is a list, if there is one. Returns whether that file has
    /// changed.
    fn expect_list(&self, stored: &mut StoredList) -> Result<bool, StorageError> {
        let is_due = stored.content.is_some() && !stored.is_expected;
        let Some(id) = self.topic_id.filter(|_| is_due) else { return Ok(false) };
        self.dir.sync()?;
        let path = self.dir.file(PARTITION_METADATA_FILE);
        let text = render_topic_id(id, self.dir.partition.partition, true);
        stored.is_expected =
            self.unless_full(put_file(self.dir.fs(), &path, text.as_bytes()).describe("replace", &path))?;
        Ok(stored.is_expected)
    }

    /// Durably removes the note about the list from `partition.metadata`. Cutting the file needs no space.
    fn expect_no_list(&self, stored: &mut StoredList) -> Result<(), StorageError> {
        let Some(id) = self.topic_id.filter(|_| stored.is_expected) else { return Ok(()) };
        let path = self.dir.file(PARTITION_METADATA_FILE);
        let len = render_topic_id(id, self.dir.partition.partition, false).len() as u64;
        let file = self.dir.fs().open(&path, OpenMode::Write);
        let cut = file.and_then(|file| file.set_len(len).and_then(|()| file.sync_data()));
        stored.is_expected = !self.unless_full(cut.describe("truncate", &path))?;
        Ok(())
    }

    /// Returns whether a write has succeeded. A full disk is no error, and any other failure takes the
    /// directory out of service.
    fn unless_full(&self, written: Result<(), StorageError>) -> Result<bool, StorageError> {
        match written {
            Ok(()) => Ok(true),
            Err(error) if error.is_full() => Ok(false),
            Err(error) => Err(self.dir.log_dir().fail(error)),
        }
    }

    fn current_list(&self, flushed_end: Offset) -> Result<SegmentList, StorageError> {
        let segments = self.segments();
        let unsynced = self.flush.lock().sealed.first().map(|sealed| sealed.base_offset());
        let durable_end = unsynced.map_or(flushed_end, |base| base.min(flushed_end));
        let mut list = SegmentList {
            owner: SegmentList::owner_of(self.topic_id, self.dir.partition.partition),
            start: segments[0].base_offset(),
            trimmed_end: self.tiered.trimmed_end(),
            damage: self.damage(),
            incomplete_from: self.damage.incomplete_from(),
            removed_end: self.removed_end(),
            kept: self.compaction.kept(),
            outdated_end: self.damage.outdated_end(),
            sparse_end: self.damage.sparse_end(),
            ..SegmentList::default()
        };
        for pair in segments.windows(2).take_while(|pair| pair[1].base_offset() <= durable_end) {
            list.dated.extend((pair[0].dating() == Dating::Dated).then_some(pair[0].base_offset()));
            list.sealed.push(SealedSegment {
                base_offset: pair[0].base_offset(),
                end: pair[1].base_offset(),
                size: pair[0].size(),
                max_timestamp: pair[0].max_timestamp()?,
            });
            list.fingerprints.extend(pair[0].fingerprint().map(|first| (pair[0].base_offset(), first)));
            list.gaps.extend(pair[0].gap_checksum().map(|checksum| (pair[0].base_offset(), checksum)));
        }
        for segment in segments.iter() {
            let is_doubtful = matches!(segment.dating(), Dating::Doubtful | Dating::Misindexed(_));
            list.doubtful.extend(is_doubtful.then_some(segment.base_offset()));
            let digest = segment.update_txn_digest(flushed_end)?;
            list.aborted.extend((digest.count > 0).then_some((segment.base_offset(), digest)));
        }
        Ok(list)
    }
}

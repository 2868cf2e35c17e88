//! One segment: a file of batches and its three indexes.
//!
//! A segment can append, read, look up and truncate. It does not know about leaders, watermarks or recovery.
//! One writer appends, and readers see everything below the published [`size`](Segment::size).

mod condition;
pub(crate) mod dating;
pub(crate) mod fingerprint;
pub(crate) mod gaps;
pub(crate) mod index;
pub(crate) mod indexing;
pub(crate) mod recent;
pub(crate) mod scan;
pub(crate) mod source;
pub(crate) mod time_check;
pub(crate) mod txn_digest;

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use klamm_record::{BatchError, BatchHeader};
use klamm_types::{LeaderEpoch, Offset, Timestamp};
use parking_lot::Mutex;

use crate::disk::cached_file::CachedFile;
use crate::disk::file_cache::Closable as _;
use crate::disk::fs::{LogFile, OpenMode, write_all_vectored_at};
use crate::disk::names::{Ending, FileKind};
use crate::disk::partition_dir::PartitionDir;
use crate::error::{Describe as _, ReadError, StorageError};
use crate::segment::condition::Condition;
use crate::segment::dating::Dating;
use crate::segment::index::{AbortedTxn, Index, OffsetEntry, TimeEntry};
use crate::segment::recent::RecentAppends;
use crate::segment::scan::{BatchScanner, Fit, Promise, ScanError, Scanned, Sound, SoundScanner};

/// The index of the first of `segments` that may contain `offset` or a later one.
pub(crate) fn floor_segment(segments: &[Arc<Segment>], offset: Offset) -> usize {
    segments.partition_point(|segment| segment.base_offset() <= offset).saturating_sub(1)
}

/// Whether `next_base` is too far from `base` for the 31-bit relative offsets of an index, so that there must
/// be a gap between the segments that begin there. The later segment is then created only after everything
/// before it is durable.
pub(crate) fn is_out_of_reach(base: Offset, next_base: Offset) -> bool {
    base.distance_to(next_base) > u64::from(i32::MAX.unsigned_abs()) + 1
}

/// The largest timestamp of a segment and the last offset of the batch that has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MaxTimestamp {
    pub(crate) timestamp: Timestamp,
    pub(crate) offset: Offset,
}

impl MaxTimestamp {
    pub(crate) const NONE: Self = Self { timestamp: Timestamp::NONE, offset: Offset(-1) };

    /// Includes a batch; of equal timestamps the earliest offset stays. A batch that compaction has emptied
    /// has no record to find by time.
    pub(crate) fn include(&mut self, header: &BatchHeader) {
        if header.max_timestamp() > self.timestamp && header.record_count() != 0 {
            *self = Self { timestamp: header.max_timestamp(), offset: header.last_offset() };
        }
    }
}

/// A segment of a log.
#[derive(Debug)]
pub(crate) struct Segment {
    base_offset: Offset,
    log: Arc<CachedFile>,
    pub(crate) offsets: Index<OffsetEntry>,
    pub(crate) times: Index<TimeEntry>,
    pub(crate) txns: Index<AbortedTxn>,
    /// Bytes of the log file that readers may see.
    size: AtomicU64,
    /// Whether it was in its file before this process started, so that its batches are not known.
    is_loaded: bool,
    /// Whether this process has written a batch without records to it.
    has_empty_batch: AtomicBool,
    /// `None` until needed, in a segment that was loaded.
    max_timestamp: Mutex<Option<MaxTimestamp>>,
    pub(crate) condition: Condition,
    pub(crate) recent: RecentAppends,
}

impl Segment {
    /// A new segment. Its files are created by the first append.
    pub(crate) fn create(dir: &Arc<PartitionDir>, base_offset: Offset) -> Arc<Self> {
        Arc::new(Self {
            base_offset,
            log: CachedFile::new(Arc::clone(dir), base_offset, FileKind::Log),
            offsets: Index::create(dir, base_offset),
            times: Index::create(dir, base_offset),
            txns: Index::create(dir, base_offset),
            size: AtomicU64::new(0),
            is_loaded: false,
            has_empty_batch: AtomicBool::new(false),
            max_timestamp: Mutex::new(Some(MaxTimestamp::NONE)),
            condition: Condition::of_new(base_offset),
            recent: RecentAppends::default(),
        })
    }

    /// A new segment whose empty log file is created at once: its name records where the log continues.
    pub(crate) fn create_file(
        dir: &Arc<PartitionDir>,
        base_offset: Offset,
    ) -> Result<Arc<Self>, StorageError> {
        let segment = Self::create(dir, base_offset);
        segment.create_log()?;
        Ok(segment)
    }

    /// A new segment that compaction writes, beside the log: its files end with `.cleaned`.
    pub(crate) fn create_cleaned(dir: &Arc<PartitionDir>, base_offset: Offset) -> Arc<Self> {
        let segment = Self::create(dir, base_offset);
        segment.files().into_iter().for_each(|file| file.set_ending(Ending::Cleaned));
        segment
    }

    /// A segment with an existing log file of `size` bytes. Nothing is read yet.
    pub(crate) fn load(dir: &Arc<PartitionDir>, base_offset: Offset, size: u64) -> Arc<Self> {
        Arc::new(Self {
            base_offset,
            log: CachedFile::new(Arc::clone(dir), base_offset, FileKind::Log),
            offsets: Index::load(dir, base_offset),
            times: Index::load(dir, base_offset),
            txns: Index::load(dir, base_offset),
            size: AtomicU64::new(size),
            is_loaded: true,
            has_empty_batch: AtomicBool::new(false),
            max_timestamp: Mutex::new(None),
            condition: Condition::default(),
            recent: RecentAppends::default(),
        })
    }

    /// The offset that names the segment; no record in it has a smaller one.
    pub(crate) fn base_offset(&self) -> Offset {
        self.base_offset
    }

    /// Bytes that readers may see.
    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    /// Lets readers see the first `size` bytes.
    pub(crate) fn publish_size(&self, size: u64) {
        self.size.store(size, Ordering::Release);
    }

    /// Called for a batch without records, before readers can see it.
    pub(crate) fn note_empty_batch(&self) {
        self.has_empty_batch.store(true, Ordering::Release);
    }

    pub(crate) fn may_have_empty_batches(&self, is_compacted: impl FnOnce() -> bool) -> bool {
        self.has_empty_batch.load(Ordering::Acquire) || self.is_loaded && is_compacted()
    }

    pub(crate) fn log(&self) -> &Arc<CachedFile> {
        &self.log
    }

    /// The open log file. It must exist.
    pub(crate) fn open_log(&self) -> Result<Arc<dyn LogFile>, StorageError> {
        self.log.open(OpenMode::Write)
    }

    /// Appends `parts` to the file without making them visible to readers. On a full disk the file is as
    /// before.
    pub(crate) fn write(&self, parts: &mut [IoSlice<'_>]) -> Result<(), StorageError> {
        let size = self.size();
        let file = if size == 0 { self.create_log()? } else { self.open_log()? };
        let end = size + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        let written = write_all_vectored_at(file.as_ref(), parts, size);
        // After the write, because a concurrent sync may have missed some of the bytes.
        self.log.mark_appended(&file, size..if written.is_ok() { end } else { size });
        let Err(error) = written else { return Ok(()) };
        let error = StorageError { verb: "write", path: self.log.path(), source: error };
        if error.is_full() {
            // Bytes past the published size would look like a torn write after a crash. If even this fails,
            // the caller must not go on.
            file.set_len(size).describe("truncate", &self.log.path())?;
        }
        Err(error)
    }

    /// Creates the log file of an empty segment, replacing an existing file.
    pub(crate) fn create_log(&self) -> Result<Arc<dyn LogFile>, StorageError> {
        let file = self.log.open_empty()?;
        self.log.note_changed();
        Ok(file)
    }

    /// `offset` relative to the base offset, as in the indexes; `None` if it is too far away.
    pub(crate) fn relative(&self, offset: Offset) -> Option<u32> {
        let distance = offset.0.checked_sub(self.base_offset.0)?;
        u32::try_from(distance).ok().filter(|relative| i32::try_from(*relative).is_ok())
    }

    fn absolute(&self, relative: u32) -> Offset {
        Offset(self.base_offset.0.saturating_add(i64::from(relative)))
    }

    /// Calls `visit` for every batch from `position` on, past damage.
    pub(crate) fn for_each_batch(
        &self,
        position: u64,
        mut visit: impl FnMut(&Scanned, &dyn LogFile) -> std::io::Result<()>,
    ) -> Result<(), StorageError> {
        if self.size() == 0 {
            return Ok(());
        }
        let file = self.open_log()?;
        let mut batches = self.batches(file.as_ref(), position, BatchScanner::BULK_BUFFER);
        while let Some(next) = batches.next().describe_with("read", || self.log().path())? {
            // Damage is reported by the recovery of the tail, or by a read.
            if let Sound::Batch(batch) = next {
                visit(&batch, file.as_ref()).describe_with("read", || self.log().path())?;
            }
        }
        Ok(())
    }

    /// The batches from `position` on, past damage.
    pub(crate) fn batches<'f>(
        &self,
        file: &'f dyn LogFile,
        position: u64,
        buffer: usize,
    ) -> SoundScanner<'f> {
        let fit = Fit { expected: self.base_offset, epoch: LeaderEpoch::NONE, end: None };
        SoundScanner::new(file, position..self.size(), fit, buffer).starting_known(position > 0)
    }

    /// The first batch that ends at or past `offset`, among the first `end` bytes.
    ///
    /// An index entry that does not match the batch it points to is ignored, and the segment is scanned from
    /// its start. Batches after damage are found; an offset within damage is [`ReadError::Corrupt`].
    pub(crate) fn locate(&self, offset: Offset, end: u64) -> Result<Option<Scanned>, ReadError> {
        match self.seek(offset, end).inspect_err(|_| self.condition.suspect())? {
            Place::Batch(batch) => Ok(Some(batch)),
            Place::End => Ok(None),
            Place::Damage { position, reason } => {
                self.condition.suspect();
                Err(ReadError::Corrupt { path: self.log.path(), position, reason })
            }
        }
    }

    /// The position of the batch that [`locate`](Self::locate) finds within the first `end` bytes, or of the
    /// damage that contains `offset`; `end` if there is neither.
    pub(crate) fn position_of(&self, offset: Offset, end: u64) -> Result<u64, StorageError> {
        Ok(match self.seek(offset, end)? {
            Place::Batch(batch) => batch.position,
            Place::Damage { position, .. } => position,
            Place::End => end,
        })
    }

    /// The position of `offset`, or where it would be, within the first `end` bytes.
    pub(crate) fn seek(&self, offset: Offset, end: u64) -> Result<Place, StorageError> {
        if end == 0 {
            return Ok(Place::End);
        }
        let target = offset.0.saturating_sub(self.base_offset.0);
        let entry = self.offsets.floor(|entry| i64::from(entry.relative_offset) <= target)?;
        let file = self.open_log()?;
        let mut start = entry.map_or(0, |entry| u64::from(entry.position));
        let mut walked = self.walk_to(offset, file.as_ref(), entry, end);
        if entry.is_some() && matches!(walked, Ok(Walk::IndexLies)) {
            start = 0;
            walked = self.walk_to(offset, file.as_ref(), None, end);
        }
        let place = match walked {
            Ok(Walk::Found(batch)) => Ok(Place::Batch(batch)),
            Ok(Walk::End) => Ok(Place::End),
            Ok(Walk::Doubtful | Walk::IndexLies) => self.seek_past_damage(offset, file.as_ref(), start..end),
            Err(error) => Err(error),
        };
        place.describe_with("read", || self.log.path())
    }

    /// Whether the bytes after the last valid batch are invalid.
    pub(crate) fn ends_in_damage(&self) -> Result<bool, StorageError> {
        let size = self.size();
        if size == 0 {
            return Ok(false);
        }
        let entry = self.offsets.last()?.map(|entry| u64::from(entry.position));
        let bytes = entry.filter(|position| *position < size).unwrap_or(0)..size;
        let place = self.seek_past_damage(Offset(i64::MAX), self.open_log()?.as_ref(), bytes);
        Ok(matches!(place.describe_with("read", || self.log.path())?, Place::Damage { .. }))
    }

    /// The end offset of the last batch before `position`, which must be the start of a batch or the end of
    /// the file; the base offset if there is none. `None` if there is damage before it.
    pub(crate) fn end_before(&self, position: u64) -> Result<Option<Offset>, StorageError> {
        if position == 0 {
            return Ok(Some(self.base_offset));
        }
        let entry = self.offsets.floor(|entry| u64::from(entry.position) < position)?;
        let file = self.open_log()?;
        let start = entry.map_or(0, |entry| u64::from(entry.position));
        let mut scanner = BatchScanner::new(file.as_ref(), start, position, BatchScanner::LOOKUP_BUFFER);
        let mut end = None;
        loop {
            match scanner.next() {
                Ok(Some(batch)) => end = Some(batch.header.next_offset()),
                Ok(None) => return Ok(end),
                Err(ScanError::Damaged { .. }) => return Ok(None),
                Err(ScanError::Io(source)) => {
                    return Err(StorageError { verb: "read", path: self.log.path(), source });
                }
            }
        }
    }

    /// Reads from an index entry to the batch that ends at or after `offset`, as long as the batches are
    /// consistent.
    fn walk_to(
        &self,
        offset: Offset,
        file: &dyn LogFile,
        entry: Option<OffsetEntry>,
        end: u64,
    ) -> io::Result<Walk> {
        let start = entry.map_or(0, |entry| u64::from(entry.position));
        let mut expected = self.base_offset;
        let mut scanner = BatchScanner::new(file, start, end, BatchScanner::LOOKUP_BUFFER);
        let mut is_first = true;
        loop {
            let is_entrys = entry.is_some() && std::mem::take(&mut is_first);
            let header = match scanner.next() {
                Ok(Some(batch))
                    if is_entrys && !entry.is_some_and(|entry| self.is_at(entry, &batch.header)) =>
                {
                    return Ok(Walk::IndexLies);
                }
                Ok(Some(batch)) if batch.header.last_offset() >= offset => {
                    let base_offset = batch.header.base_offset();
                    let is_next = is_entrys || base_offset == expected;
                    return Ok(if is_next && base_offset == offset {
                        Walk::Found(batch)
                    } else {
                        Walk::Doubtful
                    });
                }
                Ok(Some(batch)) => batch.header,
                Ok(None) if is_entrys => return Ok(Walk::IndexLies),
                Ok(None) => return Ok(Walk::End),
                // Either the index entry is wrong, or its batch is damaged.
                Err(ScanError::Damaged { .. }) if is_entrys => return Ok(Walk::IndexLies),
                Err(ScanError::Damaged { .. }) => return Ok(Walk::Doubtful),
                Err(ScanError::Io(error)) => return Err(error),
            };
            if header.base_offset() < expected {
                return Ok(Walk::Doubtful);
            }
            expected = header.next_offset();
        }
    }

    pub(crate) fn is_at(&self, entry: OffsetEntry, header: &BatchHeader) -> bool {
        entry.has_offset_of(header, self.base_offset)
    }

    /// Like [`seek`](Self::seek), but slower: verifies every batch and compares it with its neighbours.
    fn seek_past_damage(
        &self,
        offset: Offset,
        file: &dyn LogFile,
        range: std::ops::Range<u64>,
    ) -> io::Result<Place> {
        let fit = Fit { expected: self.base_offset, epoch: LeaderEpoch::NONE, end: None };
        // A batch is checked against the following ones, even those beyond the caller's limit.
        let all = range.start..self.size().max(range.end);
        let mut batches = SoundScanner::new(file, all, fit, BatchScanner::LOOKUP_BUFFER)
            .promised(Promise::Everything, None)
            .starting_known(range.start > 0);
        let mut damage = None;
        while let Some(next) = batches.next()? {
            match next {
                Sound::Batch(batch) if batch.header.last_offset() < offset => damage = None,
                Sound::Batch(batch) => {
                    if batch.header.base_offset() > offset && damage.is_some() {
                        break;
                    }
                    return Ok(if batch.position < range.end { Place::Batch(batch) } else { Place::End });
                }
                Sound::Damage { position, reason } => damage = damage.or(Some((position, reason))),
                Sound::Torn { .. } => break,
            }
        }
        Ok(match damage {
            Some((position, reason)) if position < range.end => Place::Damage { position, reason },
            _ => Place::End,
        })
    }

    /// The error of a batch that claims offsets which are not those of its place.
    pub(crate) fn displaced(&self, batch: &Scanned) -> ReadError {
        let reason = BatchError::OffsetRange {
            base_offset: batch.header.base_offset(),
            last_offset_delta: batch.header.last_offset_delta(),
        };
        ReadError::Corrupt { path: self.log.path(), position: batch.position, reason }
    }

    pub(crate) fn read_error(&self, error: ScanError) -> ReadError {
        let path = self.log.path();
        match error {
            ScanError::Damaged { position, reason } => {
                self.condition.suspect();
                ReadError::Corrupt { path, position, reason }
            }
            ScanError::Io(source) => StorageError { verb: "read", path, source }.into(),
        }
    }

    /// The largest timestamp of the segment. It may be too low unless the segment is [dated](dating).
    pub(crate) fn max_timestamp(&self) -> Result<MaxTimestamp, StorageError> {
        let indexed = self.indexed_max_timestamp()?;
        Ok(match self.dating() {
            Dating::Misindexed(found) if found.timestamp >= indexed.timestamp => found,
            _ => indexed,
        })
    }

    /// Whether the largest timestamp is known without the time index.
    pub(crate) fn knows_max_timestamp(&self) -> bool {
        self.max_timestamp.lock().is_some()
    }

    fn indexed_max_timestamp(&self) -> Result<MaxTimestamp, StorageError> {
        let known = *self.max_timestamp.lock();
        if let Some(known) = known {
            return Ok(known);
        }
        let last = self.times.last()?;
        let found = last.map_or(MaxTimestamp::NONE, |entry| MaxTimestamp {
            timestamp: entry.timestamp,
            offset: self.absolute(entry.relative_offset),
        });
        self.set_max_timestamp(found);
        Ok(found)
    }

    /// When the log file last changed, or `None` if the file system does not say.
    pub(crate) fn modified(&self) -> Result<Option<Timestamp>, StorageError> {
        self.log.modified()
    }

    pub(crate) fn set_max_timestamp(&self, max: MaxTimestamp) {
        *self.max_timestamp.lock() = Some(max);
    }

    /// Where to start searching for the first record at or after `target`: the largest timestamp up to this offset
    /// is lower. `None` means at the start of the segment.
    pub(crate) fn time_floor(&self, target: Timestamp) -> Result<Option<MaxTimestamp>, StorageError> {
        if matches!(self.dating(), Dating::Misindexed(_)) {
            return Ok(None);
        }
        let entry = self.times.floor(|entry| entry.timestamp < target)?;
        Ok(entry.map(|entry| MaxTimestamp {
            timestamp: entry.timestamp,
            offset: self.absolute(entry.relative_offset),
        }))
    }

    /// Writes the indexes' unwritten entries to their files.
    pub(crate) fn spill_indexes(&self) -> Result<(), StorageError> {
        self.offsets.spill()?;
        self.times.spill()?;
        self.txns.spill()
    }

    /// Like `spill_indexes`, but creates no file for an offset or time index without entries. The active
    /// segment needs none, since recovery reads it anyway.
    pub(crate) fn spill_used_indexes(&self) -> Result<(), StorageError> {
        self.offsets.spill_if_used()?;
        self.times.spill_if_used()?;
        self.txns.spill()
    }

    /// Like `spill_used_indexes`, but always creates the offset index, because Kafka reports a segment
    /// without one as damaged. That costs no sync. Returns the number of entries in the offset index.
    pub(crate) fn spill_for_checkpoint(&self) -> Result<u32, StorageError> {
        self.offsets.spill()?;
        self.times.spill_if_used()?;
        self.txns.spill()?;
        self.offsets.len()
    }

    /// Makes the batches durable, and with `indexes` also what the index files hold.
    pub(crate) fn sync(&self, indexes: bool) -> Result<(), StorageError> {
        self.log.sync()?;
        if indexes {
            self.offsets.file().sync()?;
            self.times.file().sync()?;
            self.txns.file().sync()?;
        }
        Ok(())
    }

    pub(crate) fn files(&self) -> [&Arc<CachedFile>; 4] {
        [&self.log, self.offsets.file(), self.times.file(), self.txns.file()]
    }

    /// Whether any of the files is open.
    pub(crate) fn has_open_files(&self) -> bool {
        self.files().into_iter().any(|file| file.is_open())
    }

    /// Closes the files; the log file only if it has no unsynced bytes, because a file opened later might not
    /// report their loss.
    pub(crate) fn close_files(&self) {
        self.log.close_if_clean();
        for index in [self.offsets.file(), self.times.file(), self.txns.file()] {
            index.close();
        }
    }

    /// Changes the suffix of all files; open handles stay valid. A segment is part of the log if and only if
    /// its log file is. So the log file is renamed last when a segment is added, and first when it is
    /// removed.
    pub(crate) fn rename(&self, ending: Ending) -> Result<(), StorageError> {
        let [log, indexes @ ..] = self.files();
        let goes = matches!(ending, Ending::Deleted(_));
        if goes {
            log.rename(ending)?;
        }
        indexes.into_iter().try_for_each(|file| file.rename(ending))?;
        if goes { Ok(()) } else { log.rename(ending) }
    }

    /// The number in its files' suffix; `None` if it is not deleted.
    pub(crate) fn deletion_number(&self) -> Option<u32> {
        self.log.deletion_number()
    }

    pub(crate) fn remove_files(&self) -> Result<(), StorageError> {
        self.files().into_iter().try_for_each(|file| file.remove())
    }
}

/// The position of an offset in a segment.
#[derive(Debug)]
pub(crate) enum Place {
    /// In this batch, or right before it if no batch has it.
    Batch(Scanned),
    /// In the damage that starts at `position`.
    Damage { position: u64, reason: BatchError },
    /// Past all batches.
    End,
}

/// How a walk in search of an offset ended.
enum Walk {
    Found(Scanned),
    End,
    /// The batch that the index entry points to is not there.
    IndexLies,
    /// A batch on the way is not what it should be, or none starts at the offset: is that a gap, or damage?
    Doubtful,
}

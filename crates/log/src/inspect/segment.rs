//! Walks a file of batches that may be damaged anywhere, for `log dump` and `log verify`.
//!
//! The node's [`SoundScanner`] decides which bytes are damaged. This file only describes those bytes.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_record::{BatchError, BatchHeader, HEADER_LEN};
use klamm_types::{LeaderEpoch, Offset};

use super::{BATCH_BYTES_MAX, ContentKind, InspectError};
use crate::disk::fs::{LogFile, LogFs, OpenMode};
use crate::error::{Describe as _, StorageError};
use crate::segment::scan::{
    BatchScanner, Fit, Promise, ScanError, Scanned, Sound, SoundScanner, end_if_flipped, read_batch,
};

/// A file of batches: a segment, or a snapshot of a metadata log.
#[derive(Debug)]
pub struct SegmentFile {
    path: PathBuf,
    file: Arc<dyn LogFile>,
    len: u64,
}

/// An item found by a [`SegmentWalk`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SegmentItem {
    /// A complete batch, whose checksum may be wrong.
    Batch(FoundBatch),
    /// Bytes that are not a valid batch.
    Damage(Damage),
}

/// A batch in a file. Its records are not looked at.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FoundBatch {
    /// The start of the batch in the file, in bytes.
    pub position: u64,
    /// Its header, which the checksum covers from the attributes on.
    pub header: BatchHeader,
    /// [`BatchError::Crc`] if the checksum is wrong.
    pub crc_error: Option<BatchError>,
}

impl FoundBatch {
    /// The start of the next batch in the file, in bytes.
    pub fn end(&self) -> u64 {
        self.position + self.header.size() as u64
    }
}

/// Bytes that are not a valid batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The start of the damaged bytes.
    pub position: u64,
    /// Why no batch can be read there.
    pub reason: BatchError,
    /// The start of the complete batch with a correct checksum at which the node continues; `None` if there
    /// is none up to the end of the file.
    pub resumes_at: Option<u64>,
}

impl SegmentFile {
    /// Opens `path` for reading.
    ///
    /// # Errors
    /// If it is a directory; errors of the disk.
    pub fn open(fs: &dyn LogFs, path: &Path) -> Result<Self, InspectError> {
        let (file, len) = open_file(fs, path)?;
        Ok(Self { path: path.to_owned(), file, len })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Its length in bytes, when it was opened.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether it had no bytes when it was opened.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The batches from the start of the file.
    pub fn walk(&self) -> SegmentWalk<'_> {
        self.walk_below(None)
    }

    /// Like [`walk`](Self::walk), for a segment whose successor begins at `next_base`.
    pub(super) fn walk_below(&self, next_base: Option<Offset>) -> SegmentWalk<'_> {
        let expected = ContentKind::offset_of_path(&self.path).unwrap_or(Offset::ZERO);
        let fit = Fit { expected, epoch: LeaderEpoch::NONE, end: next_base };
        let scanner = SoundScanner::new(self.file.as_ref(), 0..self.len, fit, BatchScanner::BULK_BUFFER)
            .promised(Promise::Everything, None);
        SegmentWalk { file: self, scanner, damaged: 0..0, after_damage: None }
    }

    /// Whether the invalid batch at `position` has a flipped bit. `expected` is the end of the batch before it.
    pub(super) fn has_flipped_bit(&self, position: u64, expected: Offset) -> Result<bool, StorageError> {
        let end = end_if_flipped(self.file.as_ref(), position..self.len, expected);
        Ok(end.describe("read", &self.path)?.is_some())
    }

    /// The batch at `position`, whatever its checksum, or the reason why there is none.
    fn batch_at(&self, position: u64) -> Result<Result<FoundBatch, BatchError>, StorageError> {
        let reason_of = |error| match error {
            ScanError::Damaged { reason, .. } => Ok(reason),
            ScanError::Io(source) => Err(StorageError { verb: "read", path: self.path.clone(), source }),
        };
        let file = self.file.as_ref();
        let mut scanner = BatchScanner::new(file, position, self.len, BatchScanner::LOOKUP_BUFFER);
        let batch = match scanner.next() {
            Ok(Some(batch)) => batch,
            Ok(None) => return Ok(Err(BatchError::Truncated { have: 0, need: HEADER_LEN })),
            Err(error) => return reason_of(error).map(Err),
        };
        let crc_error = scanner.verify_crc(&batch).err().map(reason_of).transpose()?;
        Ok(Ok(FoundBatch { position, header: batch.header, crc_error }))
    }

    /// The bytes of a batch; `None` if it has more than [`BATCH_BYTES_MAX`].
    ///
    /// # Errors
    /// The disk's errors; the file may also have become shorter.
    pub fn read(&self, batch: &FoundBatch) -> Result<Option<Vec<u8>>, StorageError> {
        if batch.header.size() > BATCH_BYTES_MAX {
            return Ok(None);
        }
        let scanned = Scanned { position: batch.position, header: batch.header };
        read_batch(self.file.as_ref(), &scanned).describe("read", &self.path).map(Some)
    }
}

/// The batches of a file, in order of position.
#[derive(derive_more::Debug)]
#[debug("SegmentWalk({:?})", file.path)]
pub struct SegmentWalk<'f> {
    file: &'f SegmentFile,
    scanner: SoundScanner<'f>,
    /// The bytes that the scanner has rejected and that no item has described yet.
    damaged: Range<u64>,
    /// The scanner's item at the end of `damaged`.
    after_damage: Option<Sound>,
}

impl SegmentWalk<'_> {
    /// The next batch or damaged range; `None` at the end of the file. After damage the walk continues where
    /// the node does.
    pub fn next_item(&mut self) -> Result<Option<SegmentItem>, StorageError> {
        if self.damaged.is_empty() {
            let start = match self.next_sound()? {
                None => return Ok(None),
                Some(Sound::Batch(Scanned { position, header })) => {
                    return Ok(Some(SegmentItem::Batch(FoundBatch { position, header, crc_error: None })));
                }
                Some(rejected) => rejected.position(),
            };
            self.after_damage = self.next_sound()?;
            self.damaged = start..self.after_damage.as_ref().map_or(self.file.len, Sound::position);
        }
        self.next_damaged().map(Some)
    }

    fn next_sound(&mut self) -> Result<Option<Sound>, StorageError> {
        match self.after_damage.take() {
            Some(item) => Ok(Some(item)),
            None => self.scanner.next().describe("read", &self.file.path),
        }
    }

    /// Describes the start of the damaged bytes. A batch whose length is right is shown as one, so that the
    /// checks can name its wrong checksum, offset or leader epoch.
    fn next_damaged(&mut self) -> Result<SegmentItem, StorageError> {
        let Range { start: position, end } = self.damaged;
        let reason = match self.file.batch_at(position)? {
            Ok(batch) => match batch.crc_error {
                Some(reason) if !self.has_right_length(&batch)? => reason,
                _ => {
                    self.damaged.start = batch.end();
                    return Ok(SegmentItem::Batch(batch));
                }
            },
            Err(reason) => reason,
        };
        self.damaged.start = end;
        let resumes_at = (end < self.file.len).then_some(end);
        Ok(SegmentItem::Damage(Damage { position, reason, resumes_at }))
    }

    /// Whether the damaged bytes end with this batch, or continue with another damaged one. A batch with a
    /// right checksum does not count there: the scanner has taken it for a part of a record.
    fn has_right_length(&self, batch: &FoundBatch) -> Result<bool, StorageError> {
        if batch.end() >= self.damaged.end {
            return Ok(batch.end() == self.damaged.end);
        }
        Ok(match self.file.batch_at(batch.end())? {
            Ok(next) => next.crc_error.is_some() && next.header.base_offset() >= batch.header.next_offset(),
            Err(reason) => matches!(reason, BatchError::Truncated { need, .. } if need > HEADER_LEN),
        })
    }
}

/// Opens a file for reading, and returns its length.
pub(super) fn open_file(fs: &dyn LogFs, path: &Path) -> Result<(Arc<dyn LogFile>, u64), InspectError> {
    // The operating system opens directories, too, and fails at the first read.
    if fs.stat(path).describe("open", path)?.is_some_and(|stat| stat.is_dir) {
        return Err(InspectError::IsDirectory { path: path.to_owned() });
    }
    let file = fs.open(path, OpenMode::Read).describe("open", path)?;
    let len = file.len().describe("stat", path)?;
    Ok((file, len))
}

//! Walking a file of batches that may be damaged anywhere.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_record::{BatchError, BatchHeader, HEADER_LEN};
use klamm_types::{LeaderEpoch, Offset};

use super::{BATCH_BYTES_MAX, ContentKind, InspectError};
use crate::disk::fs::{LogFile, LogFs, OpenMode, read_up_to_at};
use crate::error::{Describe as _, StorageError};
use crate::segment::scan::{BatchScanner, BatchSearch, Fit, Promise, ScanError, Scanned, read_batch};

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
    /// The start of the next complete batch with a correct checksum; `None` if there is none up to the end of
    /// the file.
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
        let expected = ContentKind::offset_of_path(&self.path).unwrap_or(Offset::ZERO);
        SegmentWalk {
            file: self,
            scanner: BatchScanner::new(self.file.as_ref(), 0, self.len, BatchScanner::BULK_BUFFER),
            expected,
            search: BatchSearch::new(self.file.as_ref(), self.len, Promise::Everything),
        }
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
pub struct SegmentWalk<'f> {
    file: &'f SegmentFile,
    scanner: BatchScanner<'f>,
    /// The least base offset of the next batch; where damage is, nothing below it counts as a batch.
    expected: Offset,
    search: BatchSearch<'f>,
}

impl std::fmt::Debug for SegmentWalk<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SegmentWalk").field("path", &self.file.path).finish_non_exhaustive()
    }
}

impl SegmentWalk<'_> {
    /// The next batch or damaged range; `None` at the end of the file. After damage the walk continues at the
    /// next complete batch.
    pub fn next_item(&mut self) -> Result<Option<SegmentItem>, StorageError> {
        let position = self.scanner.position();
        match self.scanner.next() {
            Ok(None) => Ok(None),
            Ok(Some(batch)) => {
                let crc_error = match self.scanner.verify_crc(&batch) {
                    Ok(()) => None,
                    Err(ScanError::Damaged { reason, .. }) => Some(reason),
                    Err(ScanError::Io(error)) => return Err(self.failed(error)),
                };
                match crc_error {
                    // Is it the length that is wrong?
                    Some(reason) if !self.is_followed(&batch)? => self.damage(position, reason).map(Some),
                    _ => {
                        self.expected.advance_to(batch.header.next_offset());
                        let Scanned { position, header } = batch;
                        Ok(Some(SegmentItem::Batch(FoundBatch { position, header, crc_error })))
                    }
                }
            }
            Err(ScanError::Damaged { reason, .. }) => self.damage(position, reason).map(Some),
            Err(ScanError::Io(error)) => Err(self.failed(error)),
        }
    }

    fn failed(&self, source: std::io::Error) -> StorageError {
        StorageError { verb: "read", path: self.file.path.clone(), source }
    }

    /// Whether what follows a batch is the end of the file, or looks like another.
    fn is_followed(&self, batch: &Scanned) -> Result<bool, StorageError> {
        let mut header = [0; HEADER_LEN];
        let read = read_up_to_at(self.file.file.as_ref(), &mut header, batch.end());
        let read = read.describe("read", &self.file.path)?;
        if read == 0 {
            return Ok(true);
        }
        let next = header.get(..read).map(BatchHeader::parse);
        Ok(matches!(next, Some(Ok(next)) if next.base_offset() >= batch.header.next_offset()))
    }

    fn damage(&mut self, position: u64, reason: BatchError) -> Result<SegmentItem, StorageError> {
        // A batch with a wrong leader epoch is shown too, so that the checks can name it.
        let fit = Fit { expected: self.expected, epoch: LeaderEpoch(i32::MIN), end: None };
        let found = self.search.first_whole(position + 1, &fit).describe("read", &self.file.path)?;
        let resumes_at = found.map(|batch| batch.position);
        let file = self.file.file.as_ref();
        let from = resumes_at.unwrap_or(self.file.len);
        self.scanner = BatchScanner::new(file, from, self.file.len, BatchScanner::BULK_BUFFER);
        Ok(SegmentItem::Damage(Damage { position, reason, resumes_at }))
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

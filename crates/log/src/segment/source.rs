//! Reads the bytes of a segment from the nearest place that has them: the [copies](super::recent) in memory, the page
//! cache, or the disk.

use std::io;
use std::sync::Arc;

use crate::disk::fs::{LogFile, read_up_to_at};
use crate::error::StorageError;
use crate::segment::Segment;

/// The open file of a segment. It stays readable even if the segment is deleted, and keeps no copy in memory.
#[derive(Clone, Debug)]
pub struct SegmentSource {
    file: Arc<dyn LogFile>,
    segment: Option<Arc<Segment>>,
}

impl SegmentSource {
    pub(crate) fn open(segment: &Arc<Segment>) -> Result<Self, StorageError> {
        Ok(Self { file: segment.open_log()?, segment: Some(Arc::clone(segment)) })
    }

    pub fn file(&self) -> &Arc<dyn LogFile> {
        &self.file
    }

    /// Reads from `position` until `buffer` is full or the file ends, and may wait for the disk. Returns the count.
    pub fn read(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        match self.read_recent(buffer, position) {
            true => Ok(buffer.len()),
            false => read_up_to_at(self.file.as_ref(), buffer, position),
        }
    }

    /// Like [`read`](Self::read), but stops before bytes that the disk would have to read, if the system can tell.
    ///
    /// # Errors
    /// `WouldBlock` if that is so for the first byte; errors of the disk.
    pub fn read_cached(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if self.read_recent(buffer, position) {
            return Ok(buffer.len());
        }
        let cached = self.file.as_std_file().map(|file| klamm_os::read_cached(file, buffer, position));
        let is_known = |read: &io::Result<usize>| {
            !read.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Unsupported)
        };
        cached.filter(is_known).unwrap_or_else(|| read_up_to_at(self.file.as_ref(), buffer, position))
    }

    fn read_recent(&self, buffer: &mut [u8], position: u64) -> bool {
        self.segment.as_ref().is_some_and(|segment| segment.recent.read(buffer, position))
    }
}

/// A file that is no segment of an open log.
impl From<Arc<dyn LogFile>> for SegmentSource {
    fn from(file: Arc<dyn LogFile>) -> Self {
        Self { file, segment: None }
    }
}

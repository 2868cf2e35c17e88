//! Record batches that are sent from log files to a socket, and are not held in memory until the socket accepts them.

use std::fs::File;
use std::io;
use std::sync::Arc;

use klamm_broker::partition::RecordSlice;
use klamm_log::{LogSlice, SegmentSource};
use klamm_protocol::{External, Payload, Records};
use klamm_tier::RemoteRange;

/// The distance between two bytes whose presence in the page cache is checked. Asking for all pages at once takes
/// `cachestat` or `mincore`, which need unsafe code.
const PROBE_DISTANCE: usize = 64 << 10;

/// The parts of a response that are in files, or in the object store. The response refers to them by their index here.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct FilePayloads(Vec<Stored>);

#[derive(Clone, Debug)]
pub(crate) enum Stored {
    Local(LogSlice),
    Remote(RemoteRange),
}

impl FilePayloads {
    /// Adds a slice, and returns the records that refer to it in the response.
    pub(crate) fn add(&mut self, slice: RecordSlice) -> Records {
        Records::One(self.add_part(slice))
    }

    /// Adds a slice, and returns the part of a response's records that refers to it.
    pub(crate) fn add_part(&mut self, slice: RecordSlice) -> Payload {
        let external = External { token: self.0.len() as u64, len: slice.size() };
        self.0.push(match slice {
            RecordSlice::Local(slice) => Stored::Local(slice),
            RecordSlice::Remote(_, range) => Stored::Remote(range),
        });
        Payload::External(external)
    }

    pub(crate) fn bytes(&self) -> usize {
        let len = |stored: &Stored| match stored {
            Stored::Local(slice) => slice.len(),
            Stored::Remote(range) => range.size(),
        };
        self.0.iter().map(len).sum()
    }

    pub(crate) fn get(&self, token: u64) -> Option<&Stored> {
        self.0.get(usize::try_from(token).ok()?)
    }
}

/// Equal if they refer to the same bytes of the same file or chunk.
impl PartialEq for Stored {
    fn eq(&self, other: &Self) -> bool {
        let bytes = |slice: &LogSlice| (slice.position(), slice.len());
        match (self, other) {
            (Self::Local(one), Self::Local(other)) => {
                Arc::ptr_eq(one.source().file(), other.source().file()) && bytes(one) == bytes(other)
            }
            (Self::Remote(one), Self::Remote(other)) => one == other,
            _ => false,
        }
    }
}

/// File bytes that are still to be sent. The file stays readable even if it is renamed or deleted.
#[derive(Clone, Debug)]
pub(crate) struct FileRange {
    source: SegmentSource,
    position: u64,
    len: usize,
}

impl From<&LogSlice> for FileRange {
    fn from(slice: &LogSlice) -> Self {
        Self::new(slice.source().clone(), slice.position(), slice.len())
    }
}

impl FileRange {
    pub(crate) fn new(source: SegmentSource, position: u64, len: usize) -> Self {
        Self { source, position, len }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The position of the first remaining byte in the file.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Skips bytes that were sent or read.
    pub(crate) fn advance(&mut self, count: usize) {
        let count = count.min(self.len);
        self.len -= count;
        self.position = self.position.saturating_add(count as u64);
    }

    /// Reads from the front of the range into `buffer`, as far as the page cache has the bytes. Returns the count.
    ///
    /// # Errors
    /// `WouldBlock` if the first byte may have to be read from the disk; any other I/O error.
    pub(crate) fn read_cached(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let (buffer, _) = buffer.split_at_mut(self.len.min(buffer.len()));
        at_least_one(self.source.read_cached(buffer, self.position)?)
    }

    pub(crate) fn std_file(&self) -> Option<&File> {
        self.source.file().as_std_file()
    }

    /// How many bytes at the front of the range are in the page cache, up to `len_max`. `None` if none
    /// are, or if this is not a file of the operating system.
    ///
    /// Only samples are checked, so a gap of less than [`PROBE_DISTANCE`] can be missed.
    pub(crate) fn cached_front(&self, len_max: usize) -> Option<usize> {
        let file = self.std_file()?;
        let is_cached = |index: usize| {
            let position = self.position.saturating_add(index as u64);
            // If the system cannot tell, every other way to read blocks as well.
            klamm_os::read_cached(file, &mut [0], position)
                .map_or_else(|error| error.kind() == io::ErrorKind::Unsupported, |count| count == 1)
        };
        let last = self.len.min(len_max).checked_sub(1)?;
        let samples = (0..last).step_by(PROBE_DISTANCE).chain([last]);
        samples.take_while(|index| is_cached(*index)).last().map(|index| index + 1)
    }

    /// Reads up to `len_max` bytes from the front of the range, and waits for the disk if necessary.
    ///
    /// # Errors
    /// `UnexpectedEof` if the file has become shorter; any other I/O error.
    pub(crate) fn load(&self, len_max: usize) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; self.len.min(len_max)];
        let count = at_least_one(self.source.read(&mut buffer, self.position)?)?;
        buffer.truncate(count);
        Ok(buffer)
    }
}

fn at_least_one(count: usize) -> io::Result<usize> {
    if count == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(count) }
}

#[cfg(test)]
mod tests {
    use klamm_log::fs::{LogFs as _, OpenMode, RealFs};

    use super::*;

    impl Stored {
        pub(crate) fn to_vec(&self) -> Option<Vec<u8>> {
            match self {
                Self::Local(slice) => slice.to_vec().ok(),
                Self::Remote(range) => range.cached().map(Vec::from),
            }
        }
    }

    #[test]
    fn the_cached_front_ends_with_the_range_the_limit_or_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, vec![1; 200_000]).unwrap();
        let opened = RealFs.open(file.path(), OpenMode::Read).unwrap();
        let cached = |position, len, len_max| {
            let range = FileRange::new(Arc::clone(&opened).into(), position, len);
            range.cached_front(len_max)
        };
        assert_eq!(cached(7, 199_993, usize::MAX), Some(199_993));
        assert_eq!(cached(7, 199_993, 100_000), Some(100_000));
        assert_eq!(cached(7, 1, usize::MAX), Some(1));
        assert_eq!(cached(7, 0, usize::MAX), None);
        // Only a file system with `RWF_NOWAIT` reports what is missing.
        if klamm_os::read_cached(file.as_file(), &mut [0], 0).is_ok() {
            assert_eq!(cached(0, 300_000, usize::MAX), Some(3 * PROBE_DISTANCE + 1));
            assert_eq!(cached(200_000, 10, usize::MAX), None);
        }
    }

    #[test]
    fn only_a_blocking_read_reports_the_end_of_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "ab").unwrap();
        let range = FileRange::new(RealFs.open(file.path(), OpenMode::Read).unwrap().into(), 2, 2);
        let mut buffer = [0; 2];
        let expected = match klamm_os::read_cached(file.as_file(), &mut buffer, 0) {
            Ok(_) => io::ErrorKind::WouldBlock,
            // Without `RWF_NOWAIT` in this file system, the first read is the blocking one.
            Err(_) => io::ErrorKind::UnexpectedEof,
        };
        assert_eq!(range.read_cached(&mut buffer).unwrap_err().kind(), expected);
        assert_eq!(range.load(2).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        std::fs::write(&file, "abcd").unwrap();
        assert_eq!(range.load(2).unwrap(), b"cd");
    }
}

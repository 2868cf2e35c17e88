//! The scrub reads segments that no client reads, so that damage is found while other replicas still have a
//! sound copy. A *round* of it goes once through all logs of a log directory.

use std::num::NonZeroU64;

use klamm_types::{Offset, Timestamp, TopicPartition};

use crate::cleanup::compaction::{Aborted, CleaningError, Throttle};
use crate::disk::fs::{LogFile, read_file, write_file};
use crate::disk::log_dir::LogDir;
use crate::error::{Describe as _, LogError};
use crate::log::Log;

/// The file with the progress of the scrub in a log directory.
pub const SCRUB_POSITION_FILE: &str = "scrub-position";

/// After this many bytes, what was read is dropped from the page cache.
const EVICTION_BYTES: u64 = 8 << 20;

/// The progress of the scrub in a log directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScrubPosition {
    /// When the current or last round began.
    pub started: Timestamp,
    /// Where the round continues, in the order of partitions; `None` if it has ended.
    pub next: Option<(TopicPartition, Offset)>,
}

impl ScrubPosition {
    /// The stored position; `None` if there is none, or it cannot be read.
    pub fn load(dir: &LogDir) -> Option<Self> {
        let bytes = read_file(dir.fs().as_ref(), &dir.path().join(SCRUB_POSITION_FILE), 1024).ok()?;
        let mut fields = str::from_utf8(&bytes).ok()?.split_whitespace();
        let started = Timestamp(fields.next()?.parse().ok()?);
        let next = match fields.next() {
            Some(name) => Some((TopicPartition::parse_dir_name(name)?, Offset(fields.next()?.parse().ok()?))),
            None => None,
        };
        Some(Self { started, next })
    }

    /// Writes the position without a sync: if a crash loses it, a round starts again.
    ///
    /// # Errors
    /// A failed write does not take the directory out of service.
    pub fn store(&self, dir: &LogDir) -> Result<(), LogError> {
        dir.check()?;
        let next = self.next.as_ref().map(|(partition, offset)| format!(" {partition} {offset}"));
        let text = format!("{}{}\n", self.started.0, next.unwrap_or_default());
        let path = dir.path().join(SCRUB_POSITION_FILE);
        Ok(write_file(dir.fs().as_ref(), &path, text.as_bytes()).describe("write", &path)?)
    }
}

impl Log {
    /// Examines the first segment that starts at or after `from`, as
    /// [`examine_suspects`](Self::examine_suspects) does, but from the disk and not the page cache. Segments
    /// written since `written_before` are left alone, since consumers probably need them cached. Returns
    /// where to continue; `None` at the end of the log.
    pub fn scrub(
        &self,
        from: Offset,
        written_before: Timestamp,
        throttle: &mut dyn Throttle,
    ) -> Result<Option<Offset>, CleaningError> {
        let segments = self.segments();
        let Some(segment) = segments.iter().find(|segment| segment.base_offset() >= from) else {
            return Ok(None);
        };
        let next = Some(segment.base_offset().next());
        // Skip empty and recently written segments. A lost file has no modification time, and is examined.
        if segment.size() == 0 || segment.modified().is_ok_and(|modified| modified > Some(written_before)) {
            return Ok(next);
        }
        let file = segment.log().open_existing()?;
        let mut evicting = Evicting { file: file.as_deref(), throttle, read: 0 };
        evicting.evict(None);
        let examined = self.examine(segment, false, &mut evicting);
        evicting.evict(None);
        match examined {
            Ok(()) => self.store_segment_list()?,
            // The segment's records were removed, or were read and written again.
            Err(CleaningError::Changed) => {}
            Err(CleaningError::Aborted) => return Err(CleaningError::Aborted),
            Err(error) => {
                // The repair examines it again, and raises an alarm if that fails too.
                segment.condition.suspect();
                return Err(error);
            }
        }
        Ok(next)
    }
}

/// Keeps a scrub from displacing other data in the page cache.
struct Evicting<'a> {
    file: Option<&'a dyn LogFile>,
    throttle: &'a mut dyn Throttle,
    read: u64,
}

impl Evicting<'_> {
    /// Drops the first `len` bytes of the file from the page cache, or all.
    fn evict(&self, len: Option<NonZeroU64>) {
        if let Some(file) = self.file.and_then(LogFile::as_std_file) {
            // If the system ignores this, the scrub checks the cached bytes instead of those on the disk.
            klamm_os::evict(file, 0, len);
        }
    }
}

impl Throttle for Evicting<'_> {
    fn on_bytes(&mut self, bytes: u64) -> Result<(), Aborted> {
        let before = self.read;
        self.read += bytes;
        if self.read / EVICTION_BYTES > before / EVICTION_BYTES {
            self.evict(NonZeroU64::new(self.read));
        }
        self.throttle.on_bytes(bytes)
    }
}

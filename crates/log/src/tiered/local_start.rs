//! The file `<offset>.local-start`: the segments below this offset are absent on purpose, because they were
//! trimmed. The file also keeps the leader epochs and producers at that offset (a `CutState`), since the
//! batches that they came from are not on the disk.
//!
//! ```text
//!   owner u32 | log start i64 | CRC-32C u32 of both | the CutState at the offset
//! ```
//!
//! The name alone records a trim, so that a full disk can be trimmed by a rename. The content then stays that
//! of an earlier offset, or is empty. Each fact in the file has a second copy: the offset in `segment-list`,
//! the log start in its checkpoint, the epochs in theirs, the producers in a snapshot.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _};
use klamm_types::{EpochEntry, LeaderEpochCache, Offset};

use super::CutState;
use crate::damage::segment_list::SegmentList;
use crate::disk::fs::{LogFs, OpenMode, put_file, read_file};
use crate::disk::log_dir::OffsetKind;
use crate::disk::partition_dir::PartitionDir;
use crate::error::{Describe as _, LogError, StorageError};
use crate::producers::Producers;
use crate::read::reader::LogReader;
use crate::segment::Segment;

const SUFFIX: &str = ".local-start";
const HEADER_LEN: usize = 16;
/// The largest file that is read. It is the limit of a producer snapshot, since the file contains one.
const FILE_LEN_MAX: u64 = 1 << 30;

/// The content of the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LocalStart {
    /// The checksum of the topic's id and the partition's index, as in `segment-list`; 0 if the id is
    /// unknown.
    pub(crate) owner: u32,
    pub(crate) log_start: Offset,
    pub(crate) state: CutState,
}

impl LocalStart {
    pub(super) fn new(log: &LogReader, log_start: Offset, state: CutState) -> Self {
        let owner = SegmentList::owner_of(log.topic_id, log.partition().partition).unwrap_or(0);
        Self { owner, log_start, state }
    }

    /// The content of the file for the current local start of `log`, if it is sound.
    pub(crate) fn current(log: &LogReader) -> Result<Option<Self>, StorageError> {
        match log.remote_offsets() {
            Some(remote) => Self::read(log.dir.fs(), &log.dir.path(), remote.end),
            None => Ok(None),
        }
    }

    pub(crate) fn file_name(offset: Offset) -> String {
        format!("{:020}{SUFFIX}", offset.0)
    }

    pub(crate) fn parse_name(name: &str) -> Option<Offset> {
        let offset = Offset(name.strip_suffix(SUFFIX)?.parse().ok()?);
        (offset >= Offset::ZERO && Self::file_name(offset) == name).then_some(offset)
    }

    /// Reads the file for `offset` in `dir`. `None` if there is none, or if it is empty or damaged.
    pub(crate) fn read(fs: &dyn LogFs, dir: &Path, offset: Offset) -> Result<Option<Self>, StorageError> {
        let path = dir.join(Self::file_name(offset));
        match read_file(fs, &path, FILE_LEN_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound || klamm_os::is_corruption(&error) => {
                Ok(None)
            }
            read => {
                let found = Self::decode(&read.describe("read", &path)?);
                Ok(found.filter(|found| found.state.offset() <= offset))
            }
        }
    }

    /// Loads the producers at `offset`, if the log has been trimmed there and the file has them.
    pub(crate) fn load_producers(
        dir: &PartitionDir,
        offset: Offset,
        producers: &mut Producers,
    ) -> Result<bool, StorageError> {
        // Compaction may have removed the marker of a transaction that is open there.
        if offset == Offset::ZERO || dir.log_dir().offset_in(OffsetKind::Cleaned, &dir.partition) > offset {
            return Ok(false);
        }
        let found = Self::read(dir.fs(), &dir.path(), offset)?.filter(|found| found.state.offset() == offset);
        Ok(found.inspect(|found| found.state.load_into(producers)).is_some())
    }

    /// The epochs of this file, followed by those of `later` from its offset on.
    pub(crate) fn continued_by(&self, later: &LeaderEpochCache) -> LeaderEpochCache {
        let mut epochs = self.state.epochs().clone();
        let mut later = later.clone();
        later.truncate_from_start(self.state.offset());
        for EpochEntry { epoch, start_offset } in later.entries() {
            epochs.assign(*epoch, *start_offset);
        }
        epochs
    }

    /// Creates the file, which is durable after the next sync of the directory.
    pub(super) fn write(&self, dir: &PartitionDir) -> Result<(), StorageError> {
        let mut bytes = Vec::new();
        bytes.put_u32(self.owner);
        bytes.put_i64(self.log_start.0);
        bytes.put_u32(crc32c::crc32c(&bytes));
        bytes.put_slice(&self.state.to_bytes());
        let path = dir.file(&Self::file_name(self.state.offset()));
        let written = put_file(dir.fs(), &path, &bytes).describe("replace", &path);
        if written.as_ref().is_err_and(StorageError::is_full) {
            // Each attempt has another name, so no later one would replace this temporary file.
            _ = dir.fs().remove_file(&path.with_added_extension("tmp"));
        }
        written
    }

    /// Records `offset` in the file's name alone, which needs no space. The name is durable after the next
    /// sync of the directory.
    pub(super) fn write_name(dir: &PartitionDir, offset: Offset) -> Result<(), StorageError> {
        let path = dir.file(&Self::file_name(offset));
        match Self::list(dir)?.into_iter().max() {
            Some(earlier) if earlier == offset => Ok(()),
            Some(earlier) => {
                dir.fs().rename(&dir.file(&Self::file_name(earlier)), &path).describe("rename", &path)
            }
            None => dir.fs().open(&path, OpenMode::Truncate).map(drop).describe("create", &path),
        }
    }

    /// Removes the files for all offsets but `kept`. Returns whether there were any.
    pub(crate) fn remove_others(dir: &PartitionDir, kept: Offset) -> Result<bool, StorageError> {
        let mut others = Self::list(dir)?;
        others.retain(|offset| *offset != kept);
        for offset in &others {
            let path = dir.file(&Self::file_name(*offset));
            dir.fs().remove_file(&path).describe("remove", &path)?;
        }
        Ok(!others.is_empty())
    }

    /// Durably removes the record of trimming, once the log has no remote offsets.
    pub(crate) fn remove_all(dir: &PartitionDir) -> Result<(), LogError> {
        let removed = Self::remove_others(dir, Offset(-1)).map_err(LogError::from);
        if dir.log_dir().fail_on_disk_error(removed)? {
            dir.sync()?;
        }
        Ok(())
    }

    fn list(dir: &PartitionDir) -> Result<Vec<Offset>, StorageError> {
        let path = dir.path();
        let entries = dir.fs().list(&path).describe("list", &path)?;
        Ok(entries.iter().filter_map(|entry| Self::parse_name(&entry.name)).collect())
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut header, state) = bytes.split_at_checked(HEADER_LEN)?;
        let checksum = crc32c::crc32c(&header[..HEADER_LEN - 4]);
        let owner = header.get_u32();
        let log_start = Offset(header.get_i64());
        (header.get_u32() == checksum).then_some(())?;
        Some(Self { owner, log_start, state: CutState::from_bytes(state).ok()? })
    }
}

/// What the files of a log say about trimming, when it is opened.
#[derive(Debug, Default)]
pub(crate) struct FoundStart {
    /// Segments below this offset may be absent; 0 if the log has never been trimmed.
    pub(crate) trimmed_end: Offset,
    pub(crate) stored: Option<LocalStart>,
}

impl FoundStart {
    /// Reads the newest sound `.local-start` file. `named` has the offsets in the names of these files, and
    /// `listed` is the end of trimming according to `segment-list`.
    pub(crate) fn read(
        fs: &dyn LogFs,
        dir: &Path,
        owner: Option<u32>,
        named: &[Offset],
        listed: Offset,
    ) -> Result<Self, StorageError> {
        let mut found = Self { trimmed_end: listed, stored: None };
        for offset in named.iter().rev() {
            let stored = LocalStart::read(fs, dir, *offset)?;
            // A file that was copied from another log says nothing about this one.
            if stored.as_ref().is_some_and(|stored| owner.is_some_and(|owner| stored.owner != owner)) {
                continue;
            }
            found.trimmed_end = found.trimmed_end.max(*offset);
            if stored.is_some() {
                found.stored = stored;
                break;
            }
        }
        Ok(found)
    }

    /// Whether a crash interrupted `restart_with_state` after it had written the `.local-start` file.
    /// `segments` are base offsets and sizes.
    pub(crate) fn is_restart_pending(&self, mut segments: impl Iterator<Item = (Offset, u64)>) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.state.offset() == self.trimmed_end)
            && segments.all(|(base_offset, size)| base_offset < self.trimmed_end && size == 0)
    }

    /// The log start, given the one in the checkpoint and the first segment. The checkpoint may be older than
    /// this file.
    pub(crate) fn log_start(&self, checkpointed: Offset, first: Offset) -> Offset {
        if first > self.trimmed_end {
            // Retention has removed the segments before the first one.
            return checkpointed.max(first);
        }
        checkpointed.max(self.stored.as_ref().map_or(Offset::ZERO, |stored| stored.log_start))
    }
}

/// Replaces the empty segments at `old` by one at `offset`.
pub(crate) fn finish_restart(
    dir: &Arc<PartitionDir>,
    old: &[Offset],
    offset: Offset,
) -> Result<(), LogError> {
    for base_offset in old {
        Segment::load(dir, *base_offset, 0).remove_files()?;
    }
    // The old and the new segments together would look like a log with a gap.
    dir.sync()?;
    Segment::create_file(dir, offset)?;
    Ok(dir.sync()?)
}

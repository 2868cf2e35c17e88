//! Indexes of a segment: sorted entries of fixed size, in a file and an unwritten tail.
//!
//! An index can always be rebuilt from the batches of the log file. New entries are collected in memory and
//! written in blocks, when the segment is sealed, or when the partition becomes idle. Readers search the tail
//! under a lock that is never held during I/O, and the file without a lock.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use klamm_types::Offset;
use parking_lot::{RwLock, RwLockWriteGuard};

use crate::disk::cached_file::CachedFile;
use crate::disk::fs::{OpenMode, read_exact_at, write_all_at};
use crate::disk::names::FileKind;
use crate::disk::partition_dir::PartitionDir;
use crate::error::{Describe as _, StorageError};

mod entries;

pub use entries::{AbortedTxn, OffsetEntry, TimeEntry};

/// An entry of an index.
pub(crate) trait IndexEntry: Copy + Debug + Send + Sync {
    /// The kind of file with such entries.
    const KIND: FileKind;
    /// Bytes an entry takes in the file.
    const LEN: usize;
    /// Appends the entry's bytes.
    fn encode(&self, bytes: &mut Vec<u8>);
    /// Reads an entry from its `LEN` bytes. `None` if they cannot be one.
    fn decode(bytes: &[u8]) -> Option<Self>;
    /// Whether the entry may come right after `previous`.
    fn follows(&self, previous: &Self) -> bool;
}

/// An index of entries `E`.
#[derive(Debug)]
pub(crate) struct Index<E> {
    file: Arc<CachedFile>,
    state: RwLock<State<E>>,
}

#[derive(Debug)]
struct State<E> {
    /// The number of entries in the file; `None` until needed.
    stored: Option<u32>,
    /// Entries that come after those of the file.
    tail: Vec<E>,
}

impl<E: IndexEntry> Index<E> {
    /// Entries in memory before they are written out: one page of offset entries.
    const TAIL_MAX: usize = 512;
    /// Entries that a scan reads at once.
    const BLOCK: u32 = 256;
    /// Once a binary search has narrowed to this many entries (16 KiB), it reads them all at once. That takes
    /// no longer than reading a single entry.
    const SEARCHED_BLOCK: u32 = (16 << 10) / E::LEN as u32;

    /// The index of a new segment. A file that already exists under its name is emptied at the first write.
    pub(crate) fn create(dir: &Arc<PartitionDir>, base_offset: Offset) -> Self {
        Self::with_stored(dir, base_offset, Some(0))
    }

    /// The index of a segment that exists. Nothing is read yet.
    pub(crate) fn load(dir: &Arc<PartitionDir>, base_offset: Offset) -> Self {
        Self::with_stored(dir, base_offset, None)
    }

    fn with_stored(dir: &Arc<PartitionDir>, base_offset: Offset, stored: Option<u32>) -> Self {
        let file = CachedFile::new(Arc::clone(dir), base_offset, E::KIND);
        Self { file, state: RwLock::new(State { stored, tail: Vec::new() }) }
    }

    pub(crate) fn file(&self) -> &Arc<CachedFile> {
        &self.file
    }

    /// How many entries there are.
    pub(crate) fn len(&self) -> Result<u32, StorageError> {
        let stored = self.stored()?;
        let state = self.state.read();
        Ok(state.stored.unwrap_or(stored) + state.tail.len() as u32)
    }

    pub(crate) fn last(&self) -> Result<Option<E>, StorageError> {
        {
            let state = self.state.read();
            if let Some(last) = state.tail.last() {
                return Ok(Some(*last));
            }
        }
        match self.stored()?.checked_sub(1) {
            Some(last) => self.get(last),
            None => Ok(None),
        }
    }

    /// Adds an entry. An entry that does not follow the newest one is dropped, since it would break the
    /// order.
    pub(crate) fn append(&self, entry: E) -> Result<(), StorageError> {
        if self.last()?.is_some_and(|last| !entry.follows(&last)) {
            return Ok(());
        }
        let mut state = self.write_lock();
        state.tail.push(entry);
        if state.tail.len() < Self::TAIL_MAX {
            return Ok(());
        }
        drop(state);
        self.spill()
    }

    /// Writes the tail to the file, creating it if there is none. Only the log's one writer calls this.
    pub(crate) fn spill(&self) -> Result<(), StorageError> {
        let stored = self.stored()?;
        let mut bytes = Vec::new();
        let count = {
            let state = self.state.read();
            state.tail.iter().for_each(|entry| entry.encode(&mut bytes));
            state.tail.len()
        };
        if count == 0 && (stored > 0 || E::KIND == FileKind::TxnIndex) {
            return Ok(());
        }
        let file = if stored == 0 { self.file.open_empty()? } else { self.file.open(OpenMode::Write)? };
        if stored == 0 && count > 0 {
            // A shutdown creates empty indexes without syncing their names.
            self.file.mark_created();
        }
        write_all_at(file.as_ref(), &bytes, u64::from(stored) * E::LEN as u64)
            .describe("write", &self.file.path())?;
        self.file.mark_written(&file);
        let mut state = self.write_lock();
        state.stored = Some(stored + count as u32);
        state.tail.drain(..count);
        state.tail.shrink_to_fit();
        Ok(())
    }

    /// Like [`spill`](Self::spill), but creates no file for an index without entries.
    pub(crate) fn spill_if_used(&self) -> Result<(), StorageError> {
        // A file of an earlier segment with this name must be emptied.
        if self.len()? == 0 && !self.file.exists()? { Ok(()) } else { self.spill() }
    }

    /// The last entry for which `wanted` is true. `wanted` must be true for a prefix of the entries only.
    pub(crate) fn floor(&self, wanted: impl Fn(&E) -> bool) -> Result<Option<E>, StorageError> {
        Ok(self.search(wanted)?.1)
    }

    /// The first entry for which `wanted` is false. `wanted` must be true for a prefix of the entries only.
    pub(crate) fn ceiling(&self, wanted: impl Fn(&E) -> bool) -> Result<Option<E>, StorageError> {
        let found = self.partition_point(wanted)?;
        self.get(found)
    }

    /// The number of entries before the first one for which `wanted` is false.
    pub(crate) fn partition_point(&self, wanted: impl Fn(&E) -> bool) -> Result<u32, StorageError> {
        Ok(self.search(wanted)?.0)
    }

    /// The number of wanted entries, and the last of them. An invalid entry is not wanted.
    fn search(&self, wanted: impl Fn(&E) -> bool) -> Result<(u32, Option<E>), StorageError> {
        let stored = self.stored()?;
        {
            let state = self.state.read();
            let in_tail = state.tail.partition_point(&wanted);
            if in_tail > 0 {
                return Ok((state.stored.unwrap_or(stored) + in_tail as u32, Some(state.tail[in_tail - 1])));
            }
        }
        let mut low = 0;
        let mut high = self.stored()?;
        let mut last = None;
        let mut block = None;
        while low < high {
            let middle = low + (high - low) / 2;
            if block.is_none() && high - low <= Self::SEARCHED_BLOCK {
                block = Some((low, self.read_bytes(low, high - low)?));
            }
            let entry = match &block {
                Some((first, bytes)) => {
                    bytes.chunks_exact(E::LEN).nth((middle - first) as usize).and_then(E::decode)
                }
                None => self.read_block(middle, 1)?.pop(),
            };
            match entry.filter(&wanted) {
                Some(entry) => {
                    low = middle + 1;
                    last = Some(entry);
                }
                None => high = middle,
            }
        }
        Ok((low, last))
    }

    fn get(&self, at: u32) -> Result<Option<E>, StorageError> {
        let stored = self.stored()?;
        if at >= stored {
            let state = self.state.read();
            let stored = state.stored.unwrap_or(stored);
            if let Some(in_tail) = at.checked_sub(stored) {
                return Ok(state.tail.get(in_tail as usize).copied());
            }
        }
        Ok(self.read_block(at, 1)?.first().copied())
    }

    /// Some entries from number `at` on; none at the end.
    pub(crate) fn block_from(&self, at: u32) -> Result<Vec<E>, StorageError> {
        match self.stored()?.saturating_sub(at) {
            0 => Ok(self.get(at)?.into_iter().collect()),
            left => self.read_block(at, left.min(Self::BLOCK)),
        }
    }

    /// All entries, oldest first; up to where they stop being in order, if the file is damaged.
    pub(crate) fn entries(&self) -> Result<Vec<E>, StorageError> {
        let mut entries = self.read_block(0, self.stored()?)?;
        let state = self.state.read();
        entries.extend_from_slice(&state.tail);
        let ordered = entries.windows(2).take_while(|pair| pair[1].follows(&pair[0])).count();
        entries.truncate(ordered + 1);
        Ok(entries)
    }

    /// Keeps the first `count` entries.
    pub(crate) fn truncate(&self, count: u32) -> Result<(), StorageError> {
        let stored = self.stored()?;
        let mut state = self.write_lock();
        state.tail.truncate(count.saturating_sub(stored) as usize);
        if count < stored {
            state.stored = Some(count);
        }
        drop(state);
        if count < stored
            && let Some(file) = self.file.open_existing()?
        {
            file.set_len(u64::from(count) * E::LEN as u64).describe("truncate", &self.file.path())?;
            self.file.mark_written(&file);
        }
        Ok(())
    }

    /// Removes all entries from the first one for which `wanted` is false.
    pub(crate) fn truncate_where(&self, wanted: impl Fn(&E) -> bool) -> Result<(), StorageError> {
        let count = self.partition_point(wanted)?;
        self.truncate(count)
    }

    /// Drops everything, in memory and in the file.
    pub(crate) fn reset(&self) -> Result<(), StorageError> {
        self.truncate(0)
    }

    /// Like [`reset`](Self::reset), but also replaces a file that was lost or has a bad sector.
    pub(crate) fn recreate(&self) -> Result<(), StorageError> {
        *self.write_lock() = State { stored: Some(0), tail: Vec::new() };
        self.file.remove()
    }

    fn stored(&self) -> Result<u32, StorageError> {
        if let Some(stored) = self.state.read().stored {
            return Ok(stored);
        }
        let len = match self.file.open_existing()? {
            Some(file) => file.len().describe("stat", &self.file.path())?,
            None => 0,
        };
        let stored = u32::try_from(len / E::LEN as u64).unwrap_or(u32::MAX);
        Ok(*self.write_lock().stored.get_or_insert(stored))
    }

    /// Up to `count` entries of the file from number `at`; fewer at the end of the file or at an invalid
    /// entry.
    fn read_block(&self, at: u32, count: u32) -> Result<Vec<E>, StorageError> {
        Ok(self.read_bytes(at, count)?.chunks_exact(E::LEN).map_while(E::decode).collect())
    }

    /// The bytes of `count` entries from number `at`; none if the file is too short.
    fn read_bytes(&self, at: u32, count: u32) -> Result<Vec<u8>, StorageError> {
        if count == 0 {
            return Ok(Vec::new());
        }
        let Some(file) = self.file.open_existing()? else { return Ok(Vec::new()) };
        let mut bytes = vec![0; count as usize * E::LEN];
        match read_exact_at(file.as_ref(), &mut bytes, u64::from(at) * E::LEN as u64) {
            // Truncated since `stored` was read.
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(Vec::new()),
            read => read.describe_with("read", || self.file.path())?,
        }
        Ok(bytes)
    }

    fn write_lock(&self) -> RwLockWriteGuard<'_, State<E>> {
        self.state.write()
    }
}

/// Treats an index that the disk cannot read as an empty one, so that the caller finds it damaged.
pub(crate) fn or_none_if_unreadable<E>(
    entries: Result<Vec<E>, StorageError>,
) -> Result<Vec<E>, StorageError> {
    match entries {
        Err(error) if klamm_os::is_corruption(&error.source) => Ok(Vec::new()),
        entries => entries,
    }
}

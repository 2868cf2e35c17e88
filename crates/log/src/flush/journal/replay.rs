//! Writes the bytes of a journal to their segments after a crash. The journal holds copies of small appends
//! that were acknowledged before their segments were synced. A replay may be interrupted and run again.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::format::{HEADER_LEN, HeaderError, Lap, has_flipped_bit, parse_frame, parse_header};
use super::{JOURNAL_FILE, LENGTH_FILE, SYNC_THREADS};
use crate::disk::fs::{LogFs, OpenMode, read_file, write_all_at};
use crate::disk::names::{FileKind, segment_file_name};
use crate::disk::parallel::in_parallel;
use crate::error::{Describe as _, LogError, StorageError};

/// A larger file is not a journal.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// What the replay of a journal found.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct JournalReplay {
    /// The number of segments with bytes in the journal.
    pub segments: usize,
    /// Synced parts of the journal were missing or unreadable, so any log of the directory may lack flushed
    /// records.
    pub is_damaged: bool,
}

/// The bytes for one segment with their positions, in the order of writing.
type Writes<'a> = Vec<(u64, &'a [u8])>;

/// Replays the journal of `dir`, if there is one, and syncs the segments.
pub(super) fn replay(fs: &dyn LogFs, dir: &Path) -> Result<JournalReplay, LogError> {
    let path = dir.join(JOURNAL_FILE);
    let file = read_or_empty(fs, &path)?;
    // An earlier version writes no length file. A missing or unreadable length does not mean that the journal
    // has lost bytes, so it is no damage.
    let recorded = String::from_utf8(read_or_empty(fs, &dir.join(LENGTH_FILE))?).unwrap_or_default();
    let is_short = recorded.trim_end().parse().is_ok_and(|len: usize| file.len() < len);
    let laps = match parse_header(&file) {
        Ok(laps) => laps,
        // Frames are written only after the header is durable.
        Err(HeaderError::Invalid) => {
            return Ok(JournalReplay { segments: 0, is_damaged: is_short || file.len() as u64 > HEADER_LEN });
        }
        Err(HeaderError::UnknownVersion(version)) => {
            let reason = format!("it has format version {version}; start the newer Klamm that wrote it");
            return Err(LogError::Damaged { path, reason });
        }
    };
    let mut segments: BTreeMap<PathBuf, Writes<'_>> = BTreeMap::new();
    let mut is_damaged = is_short;
    if let Some(previous) = laps.previous {
        let end = previous.end as usize;
        is_damaged |= collect(&file[..end.min(file.len())], previous, dir, &mut segments) != (end, false);
    }
    // Only the last frame can be torn, so invalid bytes before a valid frame are damage.
    let (end, has_gap) = collect(&file, laps.current, dir, &mut segments);
    is_damaged |= has_gap || has_flipped_bit(&file, end, laps.current.salt);
    let replayed = JournalReplay { segments: segments.len(), is_damaged };
    let restore = |(path, writes): &(PathBuf, Writes<'_>)| restore_segment(fs, path, writes);
    let restored = in_parallel(segments.into_iter().collect(), SYNC_THREADS, restore);
    restored.into_iter().try_for_each(|(_, result)| result)?;
    Ok(replayed)
}

/// Adds the entries of `lap` to `segments`. Returns where its last valid frame ends, and whether one before is invalid.
fn collect<'a>(
    file: &'a [u8],
    lap: Lap,
    dir: &Path,
    segments: &mut BTreeMap<PathBuf, Writes<'a>>,
) -> (usize, bool) {
    let mut position = lap.start as usize;
    let mut has_gap = false;
    let frame_at = |position| Some((position, parse_frame(file, position, lap.salt)?));
    while let Some((start, frame)) = lap.salt.positions_in(file, position).find_map(frame_at) {
        has_gap |= start != position;
        position = frame.end;
        for (entry, bytes) in frame.entries {
            let name = segment_file_name(entry.base_offset, FileKind::Log);
            let segment = dir.join(entry.partition.to_string()).join(name);
            segments.entry(segment).or_default().push((entry.position, bytes));
        }
    }
    (position, has_gap)
}

fn read_or_empty(fs: &dyn LogFs, path: &Path) -> Result<Vec<u8>, StorageError> {
    match read_file(fs, path, FILE_BYTES_MAX) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        read => read.describe("read", path),
    }
}

fn restore_segment(fs: &dyn LogFs, path: &Path, writes: &Writes<'_>) -> Result<(), StorageError> {
    let file = match fs.open(path, OpenMode::Write) {
        // An operator has removed the segment.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened.describe("open", path)?,
    };
    for (position, bytes) in writes {
        write_all_at(file.as_ref(), bytes, *position).describe("write", path)?;
    }
    file.sync_data().describe("sync", path)
}

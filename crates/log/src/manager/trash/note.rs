//! `trash-note`: the file in which a log in the trash (that of a deleted topic that can still come back)
//! keeps its entries of the log directory's checkpoints. The checkpoints are keyed by name, and that name may
//! belong to a new partition.
//!
//! The file also has the *evidence*, a line that the broker passes to `LogManager::move_to_trash`.

use std::io;
use std::path::Path;

use klamm_types::Offset;

use crate::disk::checkpoint::read_text;
use crate::disk::fs::{LogFs, replace_file, write_file};
use crate::disk::log_dir::OffsetKind;
use crate::log::Log;

pub(super) const FILE: &str = "trash-note";

/// The checkpoints that a note has entries of. A log gets a checkpoint before it goes to the trash, so its recovery point
/// is its flushed end.
const KINDS: [OffsetKind; 5] = [
    OffsetKind::RecoveryPoint,
    OffsetKind::HighWatermark,
    OffsetKind::LogStart,
    OffsetKind::Cleaned,
    OffsetKind::Fingerprint,
];

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Note {
    /// The entries, in the order of [`KINDS`].
    offsets: [Offset; KINDS.len()],
    pub(super) evidence: String,
}

impl Note {
    pub(super) fn of(log: &Log, evidence: &str) -> Self {
        Self { offsets: KINDS.map(|kind| log.checkpoint_entry(kind)), evidence: evidence.to_owned() }
    }

    pub(super) fn offset(&self, kind: OffsetKind) -> Offset {
        let mut entries = KINDS.into_iter().zip(self.offsets);
        entries.find(|(other, _)| *other == kind).map_or(Offset::ZERO, |(_, offset)| offset)
    }

    /// Writes the note into the directory of its log. It is synced only with `is_durable`, since the note of
    /// an empty log is not worth a sync.
    pub(super) fn write(&self, fs: &dyn LogFs, log_path: &Path, is_durable: bool) -> io::Result<()> {
        let path = log_path.join(FILE);
        let text = self.render();
        if is_durable {
            replace_file(fs, &path, text.as_bytes())
        } else {
            write_file(fs, &path, text.as_bytes())
        }
    }

    /// Returns `None` if the file is missing or damaged.
    pub(super) fn read(fs: &dyn LogFs, log_path: &Path) -> Option<Self> {
        let text = read_text(fs, &log_path.join(FILE)).ok()??;
        let mut values = text.lines().skip(1).filter_map(|line| Some(line.split_once(": ")?.1));
        let mut offsets = [Offset::ZERO; KINDS.len()];
        for offset in &mut offsets {
            *offset = Offset(values.next()?.parse().ok()?);
        }
        let note = Self { offsets, evidence: values.next()?.to_owned() };
        (note.render() == text).then_some(note)
    }

    fn render(&self) -> String {
        let entries = KINDS.map(|kind| format!("{}: {}\n", kind.file(), self.offset(kind).0));
        let text = format!("version: 0\n{}evidence: {}\n", entries.concat(), self.evidence);
        format!("{text}checksum: {}\n", crc32c::crc32c(text.as_bytes()))
    }
}

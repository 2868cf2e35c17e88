//! Keeps readers from seeing deleted values in an *old copy* of a compacted log: files that show an earlier
//! state of the replica, as after a restore from a backup.
//!
//! Compaction removes a tombstone or a marker once every assigned replica has compacted its log past it. An
//! old copy may still have the deleted value or the open transaction, and no leader can send it the tombstone
//! or marker any more.
//!
//! - If the log ends where the copy did, its replica finds out from the leader's [`LogReader::removed_end`].
//! - If only the partition's directory is old, the log ends at its recovery point, and what it lacks is
//!   damage. The records before that damage cannot be read until the log is copied again.

use klamm_types::Offset;

use crate::disk::log_dir::OffsetKind;
use crate::error::ReadError;
use crate::read::offsets::DamagedRange;
use crate::read::reader::LogReader;

impl LogReader {
    /// Finds out, when the log is opened, whether its files are older than the cleaner's last pass. They are
    /// older if the cleaner's checkpoint is beyond some damaged offset, and also beyond `listed_end`, the end
    /// of the sealed segments in the segment list.
    pub(crate) fn compare_with_cleaner(&self, listed_end: Offset) {
        let cleaned = self.dir.log_dir().offset_in(OffsetKind::Cleaned, self.partition());
        if listed_end < cleaned && self.is_damaged_in(Offset::ZERO, cleaned) {
            self.damage.raise_outdated_end(cleaned);
        }
    }

    /// Fails if a record at `offset` may have been deleted by a tombstone that no replica has any more.
    pub(crate) fn check_not_outdated(&self, offset: Offset) -> Result<(), ReadError> {
        let end = self.damage.outdated_end();
        if offset >= end {
            return Ok(());
        }
        let may_hide_tombstone = |range: &DamagedRange| offset < range.start && range.start < end;
        let found = self.damage.find(may_hide_tombstone);
        found.map_or(Ok(()), |range| Err(ReadError::Damaged { offset, range }))
    }
}

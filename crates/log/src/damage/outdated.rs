//! Finds a compacted log that was restored from an old copy.
//!
//! Compaction removes a tombstone or a marker once every replica has compacted its log past it. A log that is restored
//! afterwards has the deleted value or the open transaction again, and no leader sends it what is missing. So each log
//! remembers the end of what it has removed, and a log that ended below that at its start is copied again.

use std::sync::atomic::Ordering;

use klamm_types::Offset;

use crate::log::Log;
use crate::read::offsets::{DamagedRange, Offsets};

/// What a log has removed, and whether it has everything that other replicas have removed.
#[derive(Clone, Copy, Debug)]
pub struct Freshness<'a>(pub &'a Log);

impl Freshness<'_> {
    /// The end of the last tombstone or marker that compaction has removed from this log.
    #[must_use]
    pub fn removed_end(self) -> Offset {
        Offsets::load(&self.0.offsets.removed_end)
    }

    pub(crate) fn note_removed(self, end: Offset) {
        self.0.offsets.removed_end.fetch_max(end.0, Ordering::AcqRel);
    }

    /// The end of the records that the log had at its start, while they may be outdated.
    #[must_use]
    pub fn unconfirmed_end(self) -> Option<Offset> {
        Some(Offsets::load(&self.0.offsets.unconfirmed_end)).filter(|end| *end > self.0.log_start_offset())
    }

    /// Reports that no other replica has removed anything after [`unconfirmed_end`](Self::unconfirmed_end).
    pub fn confirm_up_to_date(self) {
        Offsets::store(&self.0.offsets.unconfirmed_end, Offset::ZERO);
    }

    /// Compares the log with the [`removed_end`](Self::removed_end) of another replica. If it has missed a
    /// tombstone or a marker, its old records count as damaged, so that [`repair`](Log::repair) copies the log again.
    /// Returns their offsets.
    #[must_use]
    pub fn check_outdated(self, removed_end: Offset) -> Option<DamagedRange> {
        let _writer = self.0.writer();
        let end = self.unconfirmed_end().filter(|end| *end < removed_end)?;
        let range = DamagedRange { start: self.0.log_start_offset(), end };
        self.0.set_damage_in(range.start, end, &[range]);
        self.0.note_replay(range.start);
        Some(range)
    }
}

//! The part of a log whose files must be intact.

use klamm_types::Offset;

/// How far the files of a log are known to be settled: written out, flushed, and not to be recovered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Settled {
    /// All of them: the directory was closed cleanly, or nothing is known to the contrary.
    All,
    /// Everything below this offset, the recovery point. After it a crash may have left anything.
    Below(Offset),
}

impl Settled {
    /// Whether the data at `offset` must be intact.
    pub(super) fn covers(self, offset: Offset) -> bool {
        match self {
            Self::All => true,
            Self::Below(recovery_point) => offset < recovery_point,
        }
    }

    /// How far files that are not synced, such as indexes and producer snapshots, are settled: not at all,
    /// unless the whole log is.
    pub(super) fn of_unsynced(self) -> Self {
        match self {
            Self::All => Self::All,
            Self::Below(_) => Self::Below(Offset(i64::MIN)),
        }
    }

    /// The state within a segment that is followed by one at `next_base`: its indexes are settled only if the
    /// whole segment is.
    pub(super) fn within(self, next_base: Option<Offset>) -> Self {
        match (self, next_base) {
            (Self::Below(recovery_point), Some(next_base)) if next_base <= recovery_point => Self::All,
            _ => self,
        }
    }
}

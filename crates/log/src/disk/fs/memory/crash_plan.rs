//! The operations that no sync covers yet, and what a power cut does to each of them.

use std::sync::Arc;

/// What a power cut does to a pending operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// It never reached the disk. After a lost name operation, all later ones in the same directory are lost
    /// as well.
    Lost,
    /// It reached the disk completely, if the operations it depends on did.
    Kept,
    /// Of a write, some sectors reached the disk; any other operation is lost.
    Torn {
        /// Bit `i % 64` is set if the `i`th sector (of 512 bytes, aligned in the file) reached the disk.
        sectors: u64,
        /// Whether the file's length covers the whole write, or ends with the last sector that did. What is
        /// inside the length and did not reach the disk reads as the bytes that were there before, or as
        /// zeros.
        extends: bool,
    },
}

/// Which operations survive a power cut: a fate for each one, in the order of [`CrashPoint::pending`]. Every
/// plan is valid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CrashPlan {
    fates: Vec<Fate>,
    rest: Fate,
}

impl CrashPlan {
    /// Only the changes that a sync covers survive.
    pub fn nothing_pending() -> Self {
        Self { fates: Vec::new(), rest: Fate::Lost }
    }

    /// All survives, except what a failed sync lost.
    pub fn everything_pending() -> Self {
        Self { fates: Vec::new(), rest: Fate::Kept }
    }

    /// The first `count` pending operations survive.
    pub fn first(count: usize) -> Self {
        Self { fates: vec![Fate::Kept; count], rest: Fate::Lost }
    }

    /// The pending operations whose bit in `mask` is set survive; those after the 64th are lost.
    pub fn masked(mask: u64) -> Self {
        let fate = |bit: u32| if mask >> bit & 1 == 1 { Fate::Kept } else { Fate::Lost };
        Self { fates: (0..u64::BITS).map(fate).collect(), rest: Fate::Lost }
    }

    /// The given fates, then `rest` for all further operations.
    pub fn chosen(fates: Vec<Fate>, rest: Fate) -> Self {
        Self { fates, rest }
    }

    /// The same plan with another fate for the pending operation `index`.
    #[must_use]
    pub fn with(mut self, index: usize, fate: Fate) -> Self {
        if self.fates.len() <= index {
            self.fates.resize(index + 1, self.rest);
        }
        self.fates[index] = fate;
        self
    }

    /// The fate of the pending operation `index`.
    pub fn fate(&self, index: usize) -> Fate {
        self.fates.get(index).copied().unwrap_or(self.rest)
    }
}

/// A change that no sync covers yet.
#[derive(Clone, PartialEq, Eq, Debug, derive_more::Display)]
#[display("{position} {kind:?} {path}")]
pub struct PendingOperation {
    /// Its place in the journal, from 0.
    pub position: u64,
    /// The path of the file or directory that was changed, created, renamed or removed.
    pub path: Arc<str>,
    pub kind: PendingKind,
}

/// The kind of a pending operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PendingKind {
    /// Writes to this many sectors.
    Write {
        /// Sectors that are touched, at least one.
        sectors: u64,
    },
    /// Sets a file's length.
    SetLen,
    /// Creates a file or directory.
    Create,
    /// Removes a file or directory.
    Remove,
    /// Renames a file or directory.
    Rename,
}

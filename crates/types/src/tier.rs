//! What the metadata log knows of a partition's records in the object store.
//!
//! Each tiered partition has a *pointer* (`TierPointer`), and an upload counts once the metadata has a
//! pointer that names its segment.

use crate::{LeaderEpoch, Offset, Timestamp};

/// The name of a remote segment within its partition. No two uploads have the same.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SegmentName {
    /// The sequence of the pointer that commits the segment.
    pub sequence: u64,
    /// The epoch of the leader that uploaded the segment.
    pub leader_epoch: LeaderEpoch,
    /// A random number, since a leader's upload that timed out may still arrive after its next one.
    pub nonce: u64,
}

/// Where the parts of a remote segment are: its batches, then its trailer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentRef {
    pub name: SegmentName,
    pub batches_len: u64,
    pub trailer_len: u32,
}

/// The committed state of a partition in the object store. The trailer of its newest segment lists the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TierPointer {
    /// Rises by one with each change.
    pub sequence: u64,
    /// `None` if the store has no records of the partition. Then `start` equals `end`.
    pub newest: Option<SegmentRef>,
    /// The first offset that is kept. It may lie inside a segment.
    pub start: Offset,
    /// The offset after the last uploaded one.
    pub end: Offset,
    /// The leader epoch of the offset before `end`.
    pub last_epoch: LeaderEpoch,
    /// The size of the batches in the segments that end above `start`.
    pub bytes: u64,
    /// The largest timestamp of the oldest of those segments, which tells when retention is due.
    pub oldest_timestamp: Timestamp,
    /// The largest timestamp of all of them.
    pub max_timestamp: Timestamp,
    /// Whether the store only has a copy of a compacted log, for a restore. Replicas then keep all their records.
    pub is_copy: bool,
    /// The highest `end` that the pointer had when tiering was turned off, which discards the store's
    /// records. Records below it may be missing both from the store and from a replica's disk.
    pub discarded_end: Offset,
}

impl TierPointer {
    /// The state before the first commit.
    pub const EMPTY: Self = Self {
        sequence: 0,
        newest: None,
        start: Offset::ZERO,
        end: Offset::ZERO,
        last_epoch: LeaderEpoch::NONE,
        bytes: 0,
        oldest_timestamp: Timestamp::NONE,
        max_timestamp: Timestamp::NONE,
        is_copy: false,
        discarded_end: Offset::ZERO,
    };

    /// Whether the store has no records of the partition.
    pub const fn is_empty(&self) -> bool {
        self.newest.is_none()
    }

    /// Whether the offsets fit each other and the newest segment.
    pub fn is_valid(&self) -> bool {
        let fits = match self.newest {
            Some(newest) => self.start < self.end && newest.name.sequence <= self.sequence,
            None => self.start == self.end && self.bytes == 0,
        };
        fits && self.start >= Offset::ZERO
    }

    /// The next pointer, with nothing else changed.
    #[must_use]
    pub const fn next(&self) -> Self {
        Self { sequence: self.sequence.saturating_add(1), ..*self }
    }

    /// The next pointer, without records, at `start`.
    #[must_use]
    pub const fn emptied_at(&self, start: Offset) -> Self {
        let Self { sequence, is_copy, discarded_end, .. } = self.next();
        Self { sequence, start, end: start, is_copy, discarded_end, ..Self::EMPTY }
    }
}

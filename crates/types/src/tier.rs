//! What the metadata log knows of a partition's records in the object store.

use crate::{LeaderEpoch, Offset, Timestamp};

/// The name of a remote segment within its partition. No two uploads have the same.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SegmentName {
    /// That of the pointer which commits the segment.
    pub sequence: u64,
    /// That of the leader which uploaded it.
    pub leader_epoch: LeaderEpoch,
    /// Random: a leader's upload that timed out may still arrive after its next one.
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
}

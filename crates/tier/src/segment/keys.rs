//! The keys of objects: `<topic id>/<partition>/<sequence>-<leader epoch>-<nonce>.<piece>`.
//!
//! The pieces of a remote segment are numbered from 0. The sequence, the leader epoch and the nonce are its
//! `SegmentName`, which is unique to one upload.

use std::ops::Range;

use klamm_types::{LeaderEpoch, PartitionId, SegmentName, TopicId};

/// The size of every object of a segment except the last.
pub const PIECE_BYTES: u64 = 16 << 20;

/// Identifies a partition in the store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, derive_more::Display)]
#[display("{topic}/{partition}")]
pub struct PartitionKey {
    pub topic: TopicId,
    pub partition: PartitionId,
}

/// A range of bytes in one object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PieceRange {
    pub key: String,
    pub bytes: Range<u64>,
}

impl PartitionKey {
    pub fn new(topic: TopicId, partition: PartitionId) -> Self {
        Self { topic, partition }
    }

    /// The common prefix of the keys of all partitions of `topic`.
    pub fn topic_prefix(topic: TopicId) -> String {
        format!("{topic}/")
    }

    /// The common prefix of this partition's keys.
    pub fn prefix(&self) -> String {
        format!("{self}/")
    }

    /// The key of a piece. The sequence is padded, so that a listing is in the order of the uploads.
    pub fn key(&self, name: SegmentName, piece: u64) -> String {
        let SegmentName { sequence, leader_epoch, nonce } = name;
        format!("{self}/{sequence:012}-{leader_epoch}-{nonce:016x}.{piece}")
    }

    /// Reverses [`key`](Self::key). Returns `None` for any key that it cannot have produced.
    pub fn parse(key: &str) -> Option<(Self, SegmentName, u64)> {
        let (topic, rest) = key.split_once('/')?;
        let (partition, rest) = rest.split_once('/')?;
        let (sequence, rest) = rest.split_once('-')?;
        let (leader_epoch, rest) = rest.rsplit_once('-')?;
        let (nonce, piece) = rest.split_once('.')?;
        let partition = Self::new(topic.parse().ok()?, PartitionId(partition.parse().ok()?));
        let name = SegmentName {
            sequence: sequence.parse().ok()?,
            leader_epoch: LeaderEpoch(leader_epoch.parse().ok()?),
            nonce: u64::from_str_radix(nonce, 16).ok()?,
        };
        let piece = piece.parse().ok()?;
        (partition.key(name, piece) == key).then_some((partition, name, piece))
    }

    /// Returns the objects and ranges that hold these `bytes` of a segment, in order.
    pub fn locate(&self, name: SegmentName, bytes: Range<u64>) -> Vec<PieceRange> {
        let mut ranges = Vec::new();
        let mut position = bytes.start;
        while position < bytes.end {
            let start = position % PIECE_BYTES;
            let len = (PIECE_BYTES - start).min(bytes.end - position);
            ranges
                .push(PieceRange { key: self.key(name, position / PIECE_BYTES), bytes: start..start + len });
            position += len;
        }
        ranges
    }
}

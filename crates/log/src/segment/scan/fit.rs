//! What is known about a batch before it is read. No checksum covers its base offset and leader epoch, so a
//! scan past damage compares them with these expectations.

use klamm_record::BatchHeader;
use klamm_types::{LeaderEpoch, Offset};

/// What the next batch must be consistent with.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fit {
    /// Its base offset is not below this.
    pub(crate) expected: Offset,
    /// Nor is its leader epoch below this.
    pub(crate) epoch: LeaderEpoch,
    /// Its last offset is below this, the base of the next segment.
    pub(crate) end: Option<Offset>,
}

impl Fit {
    pub(super) fn takes(&self, header: &BatchHeader) -> bool {
        header.base_offset() >= self.expected
            && header.leader_epoch() >= self.epoch
            && self.end.is_none_or(|end| header.last_offset() < end)
    }

    pub(super) fn after(&self, header: &BatchHeader) -> Self {
        Self { expected: header.next_offset(), epoch: header.leader_epoch(), end: self.end }
    }

    pub(super) fn is_continued_by(&self, header: &BatchHeader) -> bool {
        header.base_offset() == self.expected
            && (header.leader_epoch() == self.epoch || self.epoch == LeaderEpoch::NONE)
    }
}

/// Which bytes had been flushed, so that damage to them is never taken for a torn tail.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Promise {
    Everything,
    /// The batches below this offset.
    Below(Offset),
    /// The recovery point is lost, so bytes count as flushed only if complete batches follow them.
    IfFollowed,
}

//! Pending requests of a leader: appends that wait for the high watermark, deletions that wait for the
//! followers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use klamm_types::{Offset, Timestamp};

use crate::event::{AppendId, DeletionId};

/// An append that waits for the high watermark.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct PendingAppend {
    base_offset: Offset,
    /// The request's deadline, which applies once this replica has the records itself.
    deadline: Timestamp,
    /// The later deadline that applies while this replica's own flush is outstanding.
    own_deadline: Timestamp,
}

/// Milliseconds added to an append's deadline until this replica has flushed the records itself.
const OWN_SYNC_MS_MAX: i64 = 5_000;

/// The `acks=all` appends that wait for the high watermark, ordered by end offset. The caller bounds their
/// number when it admits requests.
///
/// A deadline limits the wait for followers, as in Kafka, where the leader has written the append before the
/// wait begins. It therefore applies only once this replica has the records itself. If it has passed by then
/// and no other replica is required, the append still succeeds. Until then the limit is five seconds longer,
/// so that a client gets an error even when the disk is full or stuck.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct PendingAcks {
    by_end: BTreeMap<(Offset, AppendId), PendingAppend>,
    /// The same appends, ordered by the deadline that applies to each now.
    by_deadline: BTreeSet<(Timestamp, Offset, AppendId)>,
    /// Up to here, the local log is as durable as an acknowledgement requires.
    held_end: Offset,
}

/// An append whose records are committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Released {
    pub(crate) id: AppendId,
    pub(crate) base_offset: Offset,
}

impl PendingAcks {
    /// Adds the append of `base_offset..end_offset`.
    pub(crate) fn defer(&mut self, id: AppendId, range: std::ops::Range<Offset>, deadline: Timestamp) {
        let own_deadline = deadline.plus_millis(OWN_SYNC_MS_MAX);
        let pending = PendingAppend { base_offset: range.start, deadline, own_deadline };
        let earlier = self.by_end.insert((range.end, id), pending);
        assert!(earlier.is_none(), "append {id:?} is pending twice");
        self.by_deadline.insert((self.deadline_of(range.end, &pending), range.end, id));
    }

    fn deadline_of(&self, end_offset: Offset, pending: &PendingAppend) -> Timestamp {
        if end_offset <= self.held_end { pending.deadline } else { pending.own_deadline }
    }

    /// Records that the local log is durable enough up to `end`. For the appends up to there, `deadline`
    /// replaces the later `own_deadline`.
    pub(crate) fn on_held(&mut self, end: Offset) {
        let before = self.held_end;
        if !self.held_end.advance_to(end) {
            return;
        }
        let last = AppendId(u64::MAX);
        let newly = self.by_end.range((Bound::Excluded((before, last)), Bound::Included((end, last))));
        for (&(end, id), pending) in newly {
            let was_there = self.by_deadline.remove(&(pending.own_deadline, end, id));
            assert!(was_there, "append {id:?} has no deadline");
            self.by_deadline.insert((pending.deadline, end, id));
        }
    }

    /// Removes the first append whose records all lie below `high_watermark`.
    pub(crate) fn pop_committed(&mut self, high_watermark: Offset) -> Option<Released> {
        let (&(end_offset, id), &pending) = self.by_end.first_key_value()?;
        if end_offset > high_watermark {
            return None;
        }
        self.remove(end_offset, id, self.deadline_of(end_offset, &pending));
        Some(Released { id, base_offset: pending.base_offset })
    }

    /// Removes the append whose deadline passed first, if any has passed.
    pub(crate) fn pop_expired(&mut self, now: Timestamp) -> Option<AppendId> {
        let &(deadline, end_offset, id) = self.by_deadline.first()?;
        if deadline > now {
            return None;
        }
        self.remove(end_offset, id, deadline);
        Some(id)
    }

    /// Removes the append with the lowest end offset.
    pub(crate) fn pop_any(&mut self) -> Option<AppendId> {
        let (&(end_offset, id), pending) = self.by_end.first_key_value()?;
        let deadline = self.deadline_of(end_offset, pending);
        self.remove(end_offset, id, deadline);
        Some(id)
    }

    /// The earliest deadline.
    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        self.by_deadline.first().map(|&(deadline, ..)| deadline)
    }

    /// The lowest end offset of a pending append.
    pub(crate) fn first_end(&self) -> Option<Offset> {
        self.by_end.first_key_value().map(|(&(end_offset, _), _)| end_offset)
    }

    pub(crate) fn len(&self) -> usize {
        debug_assert_eq!(self.by_end.len(), self.by_deadline.len());
        self.by_end.len()
    }

    fn remove(&mut self, end_offset: Offset, id: AppendId, deadline: Timestamp) {
        let by_end = self.by_end.remove(&(end_offset, id));
        let by_deadline = self.by_deadline.remove(&(deadline, end_offset, id));
        assert!(by_end.is_some() && by_deadline, "append {id:?} is pending by half");
        if self.by_end.is_empty() {
            // An emptied tree keeps its last node, and most partitions of a large broker are idle.
            (self.by_end, self.by_deadline) = Default::default();
        }
    }
}

/// Deletions that wait until the replicas have flushed a log start at their offset or later. There are few: only
/// administrators request them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct PendingDeletions {
    by_offset: BTreeMap<(Offset, DeletionId), Timestamp>,
}

impl PendingDeletions {
    pub(crate) fn defer(&mut self, id: DeletionId, offset: Offset, deadline: Timestamp) {
        self.by_offset.insert((offset, id), deadline);
    }

    /// Removes the first deletion that `log_start_offset` satisfies.
    pub(crate) fn pop_done(&mut self, log_start_offset: Offset) -> Option<DeletionId> {
        let (&(offset, id), _) = self.by_offset.first_key_value()?;
        if offset > log_start_offset {
            return None;
        }
        self.by_offset.pop_first().map(|_| id)
    }

    /// Removes one deletion whose deadline has passed.
    pub(crate) fn pop_expired(&mut self, now: Timestamp) -> Option<DeletionId> {
        let (&key, _) = self.by_offset.iter().find(|&(_, &deadline)| deadline <= now)?;
        self.by_offset.remove(&key).map(|_| key.1)
    }

    pub(crate) fn pop_any(&mut self) -> Option<DeletionId> {
        self.by_offset.pop_first().map(|((_, id), _)| id)
    }

    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        self.by_offset.values().min().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_offset.is_empty()
    }
}

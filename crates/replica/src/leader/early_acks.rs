//! The records that a leader acknowledges with `acks=1`, before they are committed (`planned-change-loses-nothing`).
//!
//! A leader that stops hands them over in a [transfer](super::transfer). That needs the controller quorum, which may be
//! stopped first. Members of the ELR could then be elected without these records, so the leader clears the ELR before it
//! acknowledges any. Partitions that are written only with `acks=all` keep it.

use std::ops::Range;

use klamm_types::{BrokerId, Offset};

use super::{Leader, acknowledgement};
use crate::acks::PendingAcks;
use crate::event::AppendRequest;
use crate::partition::{Partition, Step};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct EarlyAcks {
    /// The end of the records that may have been acknowledged.
    end_offset: Offset,
    origin: Origin,
    /// The appends that wait until the ELR is cleared. `end_offset` includes them.
    pub(super) deferred: PendingAcks,
}

/// Who has acknowledged the newest of these records.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Origin {
    /// An earlier leader, if any has. This replica has copied them from the named one.
    Inherited(Option<BrokerId>),
    Own,
}

impl EarlyAcks {
    pub(super) fn inherited(end_offset: Offset, source: Option<BrokerId>) -> Self {
        Self { end_offset, origin: Origin::Inherited(source), deferred: PendingAcks::default() }
    }
}

impl Leader {
    pub(super) fn acknowledge_early(
        &mut self,
        request: AppendRequest,
        records: Range<Offset>,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        self.on_acknowledged_early(records.end);
        if self.must_clear_elr(partition) {
            self.early.deferred.defer(request.id, records, request.deadline);
            self.maybe_propose(partition, step);
        } else {
            step.push(acknowledgement(request.id, records.start, partition));
        }
    }

    pub(crate) fn on_acknowledged_early(&mut self, end_offset: Offset) {
        assert!(self.drain.is_none(), "planned-change-loses-nothing: acks=1 during a transfer");
        self.early.end_offset.advance_to(end_offset);
        self.early.origin = Origin::Own;
    }

    /// Acknowledges the deferred appends if no member of the ELR can lack them.
    pub(super) fn release_early_acks(&mut self, partition: &Partition, step: &mut Step<'_>) {
        if self.must_clear_elr(partition) {
            return;
        }
        while let Some(released) = self.early.deferred.pop_committed(self.early.end_offset) {
            step.push(acknowledgement(released.id, released.base_offset, partition));
        }
    }

    pub(crate) fn has_elr(&self, partition: &Partition) -> bool {
        self.isr.committed().len() < partition.required_in_sync()
            && partition.registration.as_ref().is_some_and(|registration| registration.has_elr)
    }

    pub(super) fn must_clear_elr(&self, partition: &Partition) -> bool {
        self.early.origin == Origin::Own
            && self.early.end_offset > partition.log.high_watermark
            && self.has_elr(partition)
    }

    /// Whether the replica may be elected without this leader's consent, and lacks records with `acks=1`.
    pub(crate) fn waits_for(&self, broker: BrokerId, partition: &Partition) -> bool {
        let is_eligible = self.isr.maximal().contains(&broker) || self.has_elr(partition);
        is_eligible && !self.is_drained_to(broker, partition)
    }

    /// Whether the replica, if it may be elected, has all records that were acknowledged with `acks=1`. They need not
    /// be flushed: `acks=1` promises no more, and a broker that stops flushes them.
    pub(crate) fn is_drained_to(&self, broker: BrokerId, partition: &Partition) -> bool {
        let fetched = self.followers.get(broker).and_then(|progress| progress.fetched());
        broker == partition.broker
            || self.early.origin == Origin::Inherited(Some(broker))
            || self.early.end_offset <= partition.log.high_watermark
            || fetched.is_some_and(|fetched| fetched.log_end_offset >= self.early.end_offset)
    }
}

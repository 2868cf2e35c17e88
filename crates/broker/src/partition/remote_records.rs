//! What a replica knows about its records in the object store: which of them it has seen there, and which it
//! cannot serve. The partition and its task of tiered storage share this without the partition's lock.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwapOption;
use klamm_log::DamagedRange;
use klamm_replica::Event;
use klamm_replica::tier::{DiscardedGap, Evidence, Restart, Sighting};
use klamm_types::{Offset, TierPointer};
use tokio::sync::Notify;

use super::{PartitionHandle, PartitionReader, State};

#[derive(Debug, Default)]
pub(crate) struct RemoteRecords {
    /// What the replica's last look at the store has found.
    pub(crate) sighting: ArcSwapOption<Sighting>,
    /// A follower's request to empty its log and continue at a later offset. It is put off until the follower
    /// has seen the records in the store.
    pub(crate) deferred_restart: ArcSwapOption<Restart>,
    /// Wakes the replica's task of tiered storage before its next interval.
    pub(crate) needs_poll: Notify,
    /// Whether this broker cannot read the store, although others can.
    pub(crate) lacks_store: AtomicBool,
}

impl PartitionReader {
    /// The offsets that this replica has trimmed and the store has discarded.
    pub(crate) fn discarded_gap(&self) -> Option<DiscardedGap> {
        DiscardedGap::find(self.log.remote_offsets()?, &self.tier_pointer()?)
    }

    /// The offsets of a discarded gap that the repair is copying back.
    pub(crate) fn refilled_offsets(&self) -> Option<DamagedRange> {
        let discarded_end = self.tier_pointer()?.discarded_end;
        self.log.lost_start().filter(|lost| lost.end <= discarded_end)
    }

    /// The offsets from the log start on that this replica has left to the store, and cannot get from there.
    pub(crate) fn lacked_offsets(&self) -> Option<Range<Offset>> {
        let Some(remote) = self.log.remote_offsets() else {
            return self.refilled_offsets().map(|lost| lost.start..lost.end);
        };
        let is_stored = self.tier_pointer().is_some_and(|pointer| pointer.end >= remote.end);
        (!is_stored || self.remote_records.lacks_store.load(Ordering::Relaxed)).then_some(remote)
    }
}

impl PartitionHandle {
    /// Passes a change of the [lacked offsets](PartitionReader::lacked_offsets) to the state machine.
    pub(super) fn update_lack(&self, state: &mut State) {
        let until = self.lacked_offsets().map_or(Offset::ZERO, |lacked| lacked.end);
        if until != state.replica.lacks_until() {
            self.run_event(state, Event::LackChanged { until });
        }
    }

    /// Whether this follower may empty its log and continue at `offset`. If it must first see the records in
    /// the store, its tiering task is woken to look, and the leader's next responses repeat this check.
    pub(super) fn may_restart_at(&self, offset: Offset, log_start_offset: Offset) -> bool {
        let role = self.role.load();
        let end = self.log.log_end_offset();
        let restart = Restart {
            local: self.log.local_start_offset().max(log_start_offset).min(end)..end,
            offset,
            is_needed: role.in_sync_replicas.len() < role.min_in_sync_replicas,
        };
        let shared = &self.remote_records;
        let sighting = shared.sighting.load_full();
        let pointer = self.tier_pointer().unwrap_or(TierPointer::EMPTY);
        let evidence = Evidence { now: self.now(), pointer, sighting: sighting.as_deref() };
        if evidence.allows(&restart) {
            shared.deferred_restart.store(None);
            return true;
        }
        if evidence.may_allow(&restart) && shared.deferred_restart.swap(Some(Arc::new(restart))).is_none() {
            shared.needs_poll.notify_one();
        }
        false
    }
}

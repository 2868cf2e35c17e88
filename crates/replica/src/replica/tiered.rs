//! Handles the events that say how a replica's log relates to the object store.
//!
//! The records in the store are final, so no leader may write others at their offsets. An elected replica
//! therefore waits until its log *continues* them: it agrees with them and reaches their end. While it waits,
//! it is a follower without a leader, so it neither serves nor fetches, and the caller may change its log.

use klamm_types::Offset;

use super::{Replica, Role};
use crate::log_position::LogPosition;
use crate::partition::Step;

impl Replica {
    /// Whether this replica is elected, and its log must first be brought in line with the object store.
    pub fn awaits_tiered_records(&self) -> bool {
        matches!(self.role, Role::Follower(_)) && self.partition.awaited_epoch == Some(self.leader_epoch())
    }

    /// The value of the last [`Event::TieredCompared`](crate::Event::TieredCompared).
    pub fn continues_tiered(&self) -> bool {
        self.partition.continues_tiered
    }

    /// The offset below which this replica cannot serve records, from the last
    /// [`Event::LackChanged`](crate::Event::LackChanged).
    pub fn lacks_until(&self) -> Offset {
        self.partition.lacks_until
    }

    pub(super) fn on_lack_changed(&mut self, until: Offset, step: &mut Step<'_>) {
        self.expect_no_operation();
        self.partition.lacks_until = until;
        match &mut self.role {
            Role::Leader(leader) => leader.on_brokers_changed(&mut self.partition, step),
            Role::Follower(follower) => follower.fetch_again(&mut self.partition, step),
            Role::Unassigned | Role::Failed => {}
        }
    }

    pub(super) fn on_tiered_compared(&mut self, continues: bool, step: &mut Step<'_>) {
        self.expect_no_operation();
        self.partition.continues_tiered = continues;
        if !continues || !self.awaits_tiered_records() {
            return;
        }
        let Some(registration) = self.partition.registration.clone() else { return };
        self.partition.awaited_epoch = None;
        self.lead(&registration, step);
        self.partition.request_flush(step);
    }

    pub(super) fn on_log_replaced(&mut self, log: LogPosition) {
        self.expect_no_operation();
        assert!(self.awaits_tiered_records(), "one-fetch-in-flight: a log in use was replaced");
        let generation = self.partition.log.generation + 1;
        self.partition.log = LogPosition { generation, ..log };
    }
}

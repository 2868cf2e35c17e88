//! Ends the wait of an append with `acks=1` as soon as its leader is sure of its lease again.
//!
//! While the leader is in doubt, such an append waits for the followers. Behind a backlog, that can take minutes.

use std::time::Duration;

use klamm_replica::{Acks, Event};
use klamm_types::{LeaderEpoch, Offset};

use super::PartitionHandle;
use super::append::Appended;

const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct HeldAck {
    pub(super) partition: PartitionHandle,
    pub(super) epoch: LeaderEpoch,
    pub(super) appended: Appended,
    /// The offset after the append's records.
    pub(super) end: Offset,
}

impl HeldAck {
    /// Never returns if the leader epoch has changed.
    pub(super) async fn released(&self) -> Appended {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.try_release() {
                return self.appended;
            }
        }
    }

    /// The conditions are those for a new append. The lease comes first, because the doubt may be about this lock.
    fn try_release(&self) -> bool {
        let partition = &self.partition;
        partition.lease_for(Acks::Leader).0 == Acks::Leader
            && partition.enter().is_ok_and(|mut state| {
                let leads = partition.check_leads(self.epoch).is_ok()
                    && state.replica.may_acknowledge_early()
                    && state.successor_epoch <= self.epoch;
                if leads {
                    partition.run_event(&mut state, Event::AcknowledgedEarly(self.end));
                }
                leads
            })
    }
}

//! Ends the wait of an append with `acks=1` as soon as its leader is sure of its lease again.
//!
//! While the leader is in doubt, such an append waits for the followers. Behind a backlog, that can take minutes.

use std::time::Duration;

use klamm_replica::Acks;
use klamm_types::{LeaderEpoch, Offset};

use super::append::Appended;
use super::{PartitionHandle, State};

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
                let leads = partition.check_leads(self.epoch).is_ok() && !partition.is_leaving(&state);
                if leads {
                    partition.note_unreplicated_ack(&mut state, self.end);
                }
                leads
            })
    }
}

impl PartitionHandle {
    /// Makes a handover wait until the successor has the records before `end`.
    pub(super) fn note_unreplicated_ack(&self, state: &mut State, end: Offset) {
        // A truncation may have left the old value beyond the log.
        state.unreplicated_end = state.unreplicated_end.min(self.log().log_end_offset()).max(end);
        self.context.metrics.unreplicated_acks.add(1);
    }
}

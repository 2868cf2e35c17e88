//! Recognises a late copy of a marker that does not bump the producer's epoch.
//!
//! The next transaction of an older client has the same epoch, so a log would end it with such a copy. A copy
//! exists if a marker was sent more than once, and a different rule rejects it in each case:
//!
//! | the marker was sent again | the copy has an older |
//! | --- | --- |
//! | by another coordinator | coordinator epoch, which the log checks |
//! | to another leader | leader epoch |
//! | to the same leader, after a request without a response | [`MarkerGeneration`] |
//!
//! The rules hold only if the newest attempt is the one that completes the transaction. So a sender must have
//! one request at a time in flight for a marker and a leader, and must ignore the response of a leader that
//! has been replaced.

use std::collections::BTreeMap;

use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch};

/// Orders the requests of one sender to one leader. It rises whenever the sender stops waiting for a
/// response.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MarkerGeneration {
    /// The sender's broker epoch, because the count starts at 0 after a restart.
    pub broker_epoch: BrokerEpoch,
    pub lost_requests: u64,
}

/// One attempt to write a marker to a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MarkerAttempt {
    pub sender: BrokerId,
    pub generation: MarkerGeneration,
    /// The partition's leader epoch in the sender's metadata.
    pub leader_epoch: LeaderEpoch,
}

/// The newest generation that a broker has received from each sender. The fence is not stored, because a
/// restart changes the leader epochs.
#[derive(Default, Debug)]
pub struct MarkerFence(BTreeMap<BrokerId, MarkerGeneration>);

impl MarkerFence {
    /// Whether [`advance_to`](Self::advance_to) would change the fence.
    pub fn is_behind(&self, attempt: &MarkerAttempt) -> bool {
        self.0.get(&attempt.sender) < Some(&attempt.generation)
    }

    /// Records the generation of `attempt`. Call this before [`admits`](Self::admits).
    pub fn advance_to(&mut self, attempt: &MarkerAttempt) {
        if self.is_behind(attempt) {
            self.0.insert(attempt.sender, attempt.generation);
        }
    }

    /// Whether the marker may be appended in `leader_epoch`. The fence must not advance until the marker is
    /// appended.
    pub fn admits(&self, attempt: &MarkerAttempt, leader_epoch: LeaderEpoch) -> bool {
        attempt.leader_epoch == leader_epoch && self.0.get(&attempt.sender) == Some(&attempt.generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_generation_of_a_sender_is_admitted_in_its_leader_epoch() {
        let mut fence = MarkerFence::default();
        let mut arrives = |sender, (broker_epoch, lost_requests), leader_epoch| {
            let generation = MarkerGeneration { broker_epoch: BrokerEpoch(broker_epoch), lost_requests };
            let attempt = MarkerAttempt {
                sender: BrokerId(sender),
                generation,
                leader_epoch: LeaderEpoch(leader_epoch),
            };
            fence.advance_to(&attempt);
            fence.admits(&attempt, LeaderEpoch(4))
        };
        assert!(arrives(1, (7, 1), 4));
        assert!(arrives(1, (7, 1), 4), "another request of the same generation");
        assert!(!arrives(1, (7, 0), 4), "the request that the sender gave up");
        assert!(arrives(2, (3, 0), 4), "another sender");
        assert!(!arrives(1, (7, 1), 2), "for an earlier leadership of this broker");
        assert!(arrives(1, (8, 0), 4), "the sender has restarted");
        assert!(!arrives(1, (7, 9), 4));
    }
}

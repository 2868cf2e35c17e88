//! Lets a leader without a controller session prove that it has not been replaced. The followers that must
//! confirm this are its *witnesses*.
//!
//! While the committed in-sync set has at least `min.insync.replicas` members, the controller can elect only
//! members of the *maximal* set, which adds those of a pending proposal (`maximal-isr-has-candidates`). The
//! set grows only by a leader's proposals. So the first replica that takes over is one of them, and it knows
//! a newer leader epoch from then on. If all of them confirm the leader's epoch, none has taken over
//! (`confirmed-leader-is-current`).

use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Timestamp};

use super::Leader;
use crate::partition::Partition;

/// How long a leader may serve after the time for which its epoch is confirmed, in milliseconds.
pub const CONFIRMED_LEASE_MS: i64 = 2_000;

/// What another replica has answered when it was asked for its leader epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Confirmation {
    /// When the question was sent, on the leader's clock.
    pub asked_at: Timestamp,
    /// The epoch of the process that has answered. A later process may have older metadata.
    pub broker_epoch: BrokerEpoch,
    /// The newest leader epoch that the replica knew.
    pub leader_epoch: LeaderEpoch,
}

/// The replicas that can confirm a leader's epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Witnesses {
    epoch: LeaderEpoch,
    /// The other replicas, each with its broker epoch if it is in the maximal in-sync set.
    followers: Vec<(BrokerId, Option<BrokerEpoch>)>,
}

impl Witnesses {
    /// The latest time at which no other replica had taken over; `None` if the answers do not show one.
    ///
    /// A replica outside the set need not answer. But if it knows a newer epoch, there was an unclean
    /// election.
    pub fn confirmed_at(
        &self,
        now: Timestamp,
        answer_of: impl Fn(BrokerId) -> Option<Confirmation>,
    ) -> Option<Timestamp> {
        let mut confirmed_at = now;
        for &(broker, member_epoch) in &self.followers {
            let answer = answer_of(broker);
            if answer.is_some_and(|answer| answer.leader_epoch > self.epoch) {
                return None;
            }
            if let Some(broker_epoch) = member_epoch {
                let confirms = |answer: &Confirmation| {
                    (answer.broker_epoch, answer.leader_epoch) == (broker_epoch, self.epoch)
                };
                confirmed_at = confirmed_at.min(answer.filter(confirms)?.asked_at);
            }
        }
        Some(confirmed_at)
    }
}

impl Leader {
    /// Returns `None` while the in-sync set is below its minimum, since replicas outside it may then be
    /// elected too.
    pub(crate) fn witnesses(&self, partition: &Partition) -> Option<Witnesses> {
        if self.isr.committed().len() < partition.required_in_sync() {
            return None;
        }
        let follower = |broker: &BrokerId| match self.isr.maximal().contains(broker) {
            true => Some((*broker, Some(partition.brokers.get(*broker)?.epoch))),
            false => Some((*broker, None)),
        };
        let followers = self.followers.keys().map(follower).collect::<Option<_>>()?;
        Some(Witnesses { epoch: self.epoch, followers })
    }
}

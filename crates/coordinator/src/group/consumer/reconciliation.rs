//! Moves a member step by step from its current to its target assignment.
//!
//! ```text
//!   Stable ──new target──▶ partitions to revoke? ──yes──▶ Unrevoked: keeps its epoch until the client reports
//!     ▲                             │ no                      │      that it has revoked them
//!     │                             ▼                         │
//!     └──none missing── epoch := assignment epoch, ◀──────────┘
//!                       gets unowned partitions ──some missing──▶ Unreleased: tries again with each heartbeat
//! ```

use std::collections::BTreeSet;

use klamm_types::{PartitionId, TopicId};

use crate::group::{CurrentAssignmentValue, PartitionsByTopic};

/// The partitions that a client reports as owned.
pub(super) type Owned = BTreeSet<(TopicId, PartitionId)>;

/// The state of a member between two assignments. It is stored as a number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MemberState {
    /// The member owns its target assignment.
    Stable,
    /// The member first has to revoke partitions.
    Unrevoked,
    /// The member waits for partitions that other members have to revoke.
    Unreleased,
    /// A state that a newer version of Kafka wrote.
    Unknown,
}

impl MemberState {
    pub(super) fn from_code(code: i8) -> Self {
        match code {
            0 => Self::Stable,
            1 => Self::Unrevoked,
            2 => Self::Unreleased,
            _ => Self::Unknown,
        }
    }

    pub(super) fn code(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::Unrevoked => 1,
            Self::Unreleased => 2,
            Self::Unknown => 127,
        }
    }
}

/// The inputs for a member's next assignment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reconciliation<'a> {
    pub(super) current: &'a CurrentAssignmentValue,
    pub(super) target_epoch: i32,
    /// The target assignment of the member in that epoch.
    pub(super) target: &'a PartitionsByTopic,
    /// The topics that the member subscribes to now. The target may be based on an older subscription.
    pub(super) subscribed: &'a BTreeSet<TopicId>,
    /// Whether the current request changed the subscription.
    pub(super) subscription_changed: bool,
    /// The partitions that the client reports as owned. `None` means that it may still own all of them.
    pub(super) owned: Option<&'a Owned>,
}

impl Reconciliation<'_> {
    /// Computes the member's next assignment. `is_free` returns whether no other member owns a partition.
    pub(super) fn next(&self, is_free: impl Fn(&(TopicId, PartitionId)) -> bool) -> CurrentAssignmentValue {
        let current = self.current;
        let epoch = match MemberState::from_code(current.state) {
            MemberState::Stable if current.epoch == self.target_epoch && !self.subscription_changed => {
                return current.clone();
            }
            MemberState::Stable | MemberState::Unreleased => current.epoch,
            MemberState::Unrevoked if self.still_owns(current.revoking.keys()) => {
                return if self.subscription_changed { self.without_unsubscribed() } else { current.clone() };
            }
            // The client has revoked these partitions. If there are more, they get another epoch with its own
            // timeout.
            MemberState::Unrevoked => self.target_epoch.min(current.epoch.saturating_add(1)),
            MemberState::Unknown => self.target_epoch,
        };
        let (kept, lost): (Vec<_>, Vec<_>) =
            current.assigned.iter().map(|(p, since)| (*p, *since)).partition(|(p, _)| self.is_wanted(p));
        if self.still_owns(lost.iter().map(|(partition, _)| partition)) {
            let next = CurrentAssignmentValue {
                state: MemberState::Unrevoked.code(),
                assigned: kept.into_iter().collect(),
                revoking: lost.into_iter().collect(),
                ..CurrentAssignmentValue::default()
            };
            return self.with_epoch(next, epoch);
        }
        let mut next = CurrentAssignmentValue {
            assigned: kept.into_iter().collect(),
            ..CurrentAssignmentValue::default()
        };
        for (topic, partitions) in self.target.iter().filter(|(topic, _)| self.subscribed.contains(topic)) {
            for partition in partitions.iter().map(|partition| (*topic, *partition)) {
                if next.assigned.contains_key(&partition) {
                    continue;
                }
                if is_free(&partition) {
                    next.assigned.insert(partition, self.target_epoch);
                } else {
                    next.state = MemberState::Unreleased.code();
                }
            }
        }
        self.with_epoch(next, self.target_epoch)
    }

    fn is_wanted(&self, (topic, partition): &(TopicId, PartitionId)) -> bool {
        let in_target = |partitions: &Vec<PartitionId>| partitions.binary_search(partition).is_ok();
        self.subscribed.contains(topic) && self.target.get(topic).is_some_and(in_target)
    }

    fn still_owns<'p>(&self, mut partitions: impl Iterator<Item = &'p (TopicId, PartitionId)>) -> bool {
        partitions.any(|partition| self.owned.is_none_or(|owned| owned.contains(partition)))
    }

    /// While the member still has partitions to revoke, adds those of topics that it no longer subscribes to.
    fn without_unsubscribed(&self) -> CurrentAssignmentValue {
        let mut next = self.current.clone();
        let (kept, lost) =
            next.assigned.into_iter().partition(|((topic, _), _)| self.subscribed.contains(topic));
        next.assigned = kept;
        next.revoking.extend::<std::collections::BTreeMap<_, _>>(lost);
        next
    }

    /// Keeps the previous epoch while the current one lasts. If the response with the new epoch was lost, the
    /// client sends the old epoch again, even if its partitions have changed several times since.
    fn with_epoch(&self, mut next: CurrentAssignmentValue, epoch: i32) -> CurrentAssignmentValue {
        let current = self.current;
        next.epoch = epoch;
        next.previous_epoch = if current.epoch == epoch { current.previous_epoch } else { current.epoch };
        next
    }
}

#[cfg(test)]
mod tests {
    use super::MemberState::{Stable, Unreleased, Unrevoked};
    use super::*;

    const TOPIC: TopicId = TopicId([1; 16]);
    const OTHER: TopicId = TopicId([2; 16]);

    fn slots(topic: TopicId, numbers: &[i32]) -> Owned {
        numbers.iter().map(|number| (topic, PartitionId(*number))).collect()
    }

    fn target(numbers: &[i32]) -> PartitionsByTopic {
        PartitionsByTopic::from([(TOPIC, numbers.iter().copied().map(PartitionId).collect())])
    }

    fn has(
        state: MemberState,
        epochs: (i32, i32),
        assigned: &[(i32, i32)],
        revoking: &[(i32, i32)],
    ) -> CurrentAssignmentValue {
        let stamped = |partitions: &[(i32, i32)]| {
            partitions.iter().map(|(number, since)| ((TOPIC, PartitionId(*number)), *since)).collect()
        };
        CurrentAssignmentValue {
            epoch: epochs.0,
            previous_epoch: epochs.1,
            state: state.code(),
            assigned: stamped(assigned),
            revoking: stamped(revoking),
        }
    }

    /// The member's next assignment if other members own `taken`.
    fn next(
        current: &CurrentAssignmentValue,
        (target_epoch, numbers): (i32, &[i32]),
        owned: Option<&[i32]>,
        taken: &[i32],
    ) -> CurrentAssignmentValue {
        let owned = owned.map(|numbers| slots(TOPIC, numbers));
        let reconciliation = Reconciliation {
            current,
            target_epoch,
            target: &target(numbers),
            subscribed: &BTreeSet::from([TOPIC]),
            subscription_changed: false,
            owned: owned.as_ref(),
        };
        reconciliation.next(|partition| !slots(TOPIC, taken).contains(partition))
    }

    #[test]
    fn a_member_gives_back_before_its_epoch_moves() {
        let stable = has(Stable, (5, 4), &[(0, 3), (1, 5)], &[]);
        let revoking = has(Unrevoked, (5, 4), &[(0, 3)], &[(1, 5)]);
        assert_eq!(next(&stable, (6, &[0, 2]), None, &[]), revoking, "its client says nothing: it has all");
        assert_eq!(next(&revoking, (8, &[2]), None, &[]), revoking);
        assert_eq!(next(&revoking, (8, &[2]), Some(&[0, 1]), &[]), revoking, "even if the target is newer");
        let more = has(Unrevoked, (6, 5), &[], &[(0, 3)]);
        assert_eq!(next(&revoking, (8, &[2]), Some(&[0]), &[]), more, "it has to give back more");
        let less = has(Stable, (6, 5), &[(0, 3)], &[]);
        assert_eq!(
            next(&stable, (6, &[0]), Some(&[0]), &[]),
            less,
            "it never had what the target takes away"
        );
    }

    #[test]
    fn a_member_takes_what_no_other_has() {
        let stable = has(Stable, (5, 4), &[(0, 3)], &[]);
        assert_eq!(next(&stable, (5, &[0]), None, &[]), stable);
        assert_eq!(
            next(&stable, (7, &[0]), None, &[]),
            has(Stable, (7, 5), &[(0, 3)], &[]),
            "only the epoch is new"
        );

        let revoking = has(Unrevoked, (5, 4), &[(0, 3)], &[(1, 5)]);
        let waiting = has(Unreleased, (6, 5), &[(0, 3), (2, 6)], &[]);
        assert_eq!(next(&revoking, (6, &[0, 2, 3]), Some(&[0]), &[3]), waiting);
        let complete = has(Stable, (6, 5), &[(0, 3), (2, 6), (3, 6)], &[]);
        assert_eq!(next(&waiting, (6, &[0, 2, 3]), None, &[]), complete, "the epoch before stays known");
        let again = has(Stable, (7, 5), &[(0, 3), (1, 7)], &[]);
        assert_eq!(
            next(&revoking, (7, &[0, 1]), Some(&[0]), &[]),
            again,
            "it gets back what it has just given back"
        );

        let joined = has(Unreleased, (6, 0), &[], &[]);
        assert_eq!(next(&CurrentAssignmentValue::default(), (6, &[0]), Some(&[]), &[0]), joined);
    }

    #[test]
    fn a_changed_subscription_counts_before_there_is_a_target_for_it() {
        let current = has(Stable, (5, 4), &[(0, 3)], &[]);
        let target = target(&[0]);
        let subscribed = BTreeSet::from([OTHER]);
        let mut reconciliation = Reconciliation {
            current: &current,
            target_epoch: 5,
            target: &target,
            subscribed: &subscribed,
            subscription_changed: true,
            owned: None,
        };
        let next = reconciliation.next(|_| true);
        assert_eq!(next, has(Unrevoked, (5, 4), &[], &[(0, 3)]));
        reconciliation.current = &next;
        let owned = Owned::new();
        reconciliation.owned = Some(&owned);
        reconciliation.subscription_changed = false;
        assert_eq!(reconciliation.next(|_| true), has(Stable, (5, 4), &[], &[]));

        let waiting = has(Unrevoked, (5, 4), &[(1, 5)], &[(0, 3)]);
        let reconciliation =
            Reconciliation { current: &waiting, owned: None, subscription_changed: true, ..reconciliation };
        assert_eq!(reconciliation.next(|_| true), has(Unrevoked, (5, 4), &[], &[(0, 3), (1, 5)]));
    }
}

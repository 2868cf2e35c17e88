//! Moves a member step by step from its current to its target assignment, with the states of consumer groups.
//!
//! A task that stays with a member changes its role in one step, so that the client keeps the store open: a
//! copy stays until the active task replaces it, and an active task becomes a copy in the response that
//! revokes it.

use std::collections::BTreeSet;

use super::record::{Assignment, MemberState, Role, Task, Tasks};
use crate::collect::CollectSmall as _;

/// The tasks that a client reports as owned.
pub(super) type Owned = BTreeSet<(Task, Role)>;

/// The inputs for a member's next assignment.
pub(super) struct Reconciliation<'a> {
    pub(super) current: &'a Assignment,
    /// The epoch in the member's request.
    pub(super) known_epoch: i32,
    pub(super) target_epoch: i32,
    pub(super) target: &'a Tasks,
    /// `None` means that the client may still own all its tasks.
    pub(super) owned: Option<&'a Owned>,
}

impl Reconciliation<'_> {
    /// Computes the member's next assignment. `is_free` returns whether the member may have a task in a role,
    /// given the tasks of the other members.
    pub(super) fn next(&self, is_free: impl Fn(&Task, Role) -> bool) -> Assignment {
        let current = self.current;
        let revocation_epoch = match current.state {
            MemberState::Stable | MemberState::Unreleased => current.epoch,
            MemberState::Unrevoked if self.still_owns(&current.revoking) => return current.clone(),
            // If the member has more tasks to revoke, that revocation gets another epoch with its own
            // timeout.
            MemberState::Unrevoked => self.target_epoch.min(current.epoch.saturating_add(1)),
            MemberState::Unknown => self.target_epoch,
        };
        let mut next = Assignment::default();
        for (task, role) in &current.assigned {
            let wanted = self.target.get(task).copied();
            if wanted.is_none() || *role == Role::Active && wanted != Some(Role::Active) {
                next.revoking.insert(task.clone(), *role);
            }
            if let Some(wanted) = wanted {
                next.assigned.insert(task.clone(), if wanted == Role::Active { *role } else { wanted });
            }
        }
        if self.still_owns(&next.revoking) {
            next.state = MemberState::Unrevoked;
            return self.with_epochs(next, revocation_epoch);
        }
        next.revoking.clear();
        for (task, role) in self.target {
            if next.assigned.get(task) == Some(role) {
                continue;
            }
            if is_free(task, *role) {
                next.assigned.insert(task.clone(), *role);
            } else {
                next.state = MemberState::Unreleased;
            }
        }
        self.with_epochs(next, self.target_epoch)
    }

    /// A client that has missed a change of role reports the earlier role. So a copy counts as revoked only
    /// when the client reports it in no role. An active task counts as revoked as soon as the client no
    /// longer reports it as active.
    fn still_owns(&self, tasks: &Tasks) -> bool {
        tasks.iter().any(|(task, role)| {
            let roles = if *role == Role::Active { &[Role::Active][..] } else { &Role::ALL };
            self.owned.is_none_or(|owned| roles.iter().any(|role| owned.contains(&(task.clone(), *role))))
        })
    }

    fn with_epochs(&self, mut next: Assignment, epoch: i32) -> Assignment {
        let current = self.current;
        next.epoch = epoch;
        next.previous_epoch = if current.epoch == epoch { current.previous_epoch } else { self.known_epoch };
        let since = |task: &Task| {
            let is_kept = current.assigned.get(task) == Some(&Role::Active);
            current.active_since.get(task).copied().filter(|_| is_kept).unwrap_or(epoch)
        };
        let active = next.held().filter(|(_, role)| *role == Role::Active);
        next.active_since = active.map(|(task, _)| (task.clone(), since(task))).collect_small();
        next
    }
}

//! Moves replicas between brokers.
//!
//! ```text
//!   [1,2,3] --wanted [3,4,5]--> replicas [3,4,5,1,2], adding [4,5], removing [1,2]
//!           4 and 5 catch up and join the ISR, and enough of the ISR remains without 1 and 2
//!           --> replicas [3,4,5]
//! ```
//! Replicas are removed only in the last step, so the replication factor never falls below the smaller of the
//! old and the new one.

use std::collections::BTreeSet;

use klamm_metadata::{Goal, MetadataRecord, NodeGoal, PartitionRegistration, PlannerFlags};
use klamm_types::{BrokerId, ErrorCode, TopicPartition};

use crate::decision::draft::Draft;
use crate::goals::{is_reached_factor, withdraw};
use crate::partitions::partition_change::{Election, Replacement};
use crate::partitions::replication_control::{LeaderEligibility, Located, is_unfenced};
use crate::{ControlResult, HasErrorCode, ReplicationControl};

/// The reassignment of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reassignment {
    pub partition: TopicPartition,
    /// The new replicas; `None` cancels the current reassignment.
    pub replicas: Option<Vec<BrokerId>>,
}

/// Why a partition is not reassigned.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReassignmentError {
    /// `UNKNOWN_TOPIC_OR_PARTITION`.
    #[error("the partition does not exist")]
    UnknownPartition,
    /// `NO_REASSIGNMENT_IN_PROGRESS`.
    #[error("there is no reassignment to cancel")]
    NotInProgress,
    /// `INVALID_REPLICA_ASSIGNMENT`.
    #[error("a partition needs replicas")]
    NoReplicas,
    /// `INVALID_REPLICA_ASSIGNMENT`: a replica is listed twice, not registered, or cordoned.
    #[error("broker {broker} cannot get a replica: it is unknown, listed twice, cordoned or being drained")]
    BadReplica { broker: BrokerId },
    /// `INVALID_REPLICATION_FACTOR`: the request does not allow a change of the number of replicas (KIP-860).
    #[error("the reassignment would change the replication factor from {current} to {wanted}")]
    ReplicationFactorChange {
        /// The current number, without replicas being added.
        current: usize,
        /// The requested number.
        wanted: usize,
    },
    /// `INVALID_REPLICA_ASSIGNMENT`: all replicas in sync would be removed at once.
    #[error("no remaining replica would have all committed records")]
    NothingLeft,
}

impl HasErrorCode for ReassignmentError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
            Self::NotInProgress => ErrorCode::NoReassignmentInProgress,
            Self::ReplicationFactorChange { .. } => ErrorCode::InvalidReplicationFactor,
            Self::NoReplicas | Self::BadReplica { .. } | Self::NothingLeft => {
                ErrorCode::InvalidReplicaAssignment
            }
        }
    }
}

impl ReplicationControl<'_> {
    /// Starts, changes or cancels reassignments. Each partition succeeds or fails independently, and is
    /// pinned then.
    pub fn alter_reassignments(
        &self,
        wanted: &[Reassignment],
        allow_replication_factor_change: bool,
    ) -> ControlResult<Vec<Result<(), ReassignmentError>>> {
        let mut draft = Draft::new(self.image);
        // The planner ends such a goal only in its next step, in which it would undo these reassignments.
        let reached = self.image.goals().filter(|goal| is_reached_factor(self.image, *goal));
        reached.for_each(|goal| draft.push(withdraw(goal)));
        let outcomes = wanted
            .iter()
            .map(|reassignment| self.reassign(&mut draft, reassignment, allow_replication_factor_change));
        let outcomes = outcomes.collect();
        ControlResult::stepwise(draft.records, outcomes)
    }

    fn reassign(
        &self,
        draft: &mut Draft,
        wanted: &Reassignment,
        allow_change: bool,
    ) -> Result<(), ReassignmentError> {
        let mut trial = Draft::new(draft.image());
        end_drains(&mut trial, wanted.replicas.as_deref().unwrap_or_default());
        let image = trial.image().clone();
        let control = ReplicationControl::new(&image, self.config);
        let located = control.locate(&wanted.partition.topic, wanted.partition.partition);
        let located = located.map_err(|_| ReassignmentError::UnknownPartition)?;
        let target = match &wanted.replicas {
            None => cancelled(located.registration)?,
            Some(replicas) => control.redirected(located.registration, replicas, allow_change)?,
        };
        trial
            .records
            .into_iter()
            .chain(control.change_to(located, target, crate::goals::PINNED))
            .for_each(|record| draft.push(record));
        Ok(())
    }

    /// The record that gives a partition the replicas of `target`, and `planner_flags`.
    pub(crate) fn change_to(
        self,
        located: Located<'_>,
        target: PartitionRegistration,
        planner_flags: PlannerFlags,
    ) -> Option<MetadataRecord> {
        let may_lead = |broker| self.image.cluster.is_active(broker);
        let may_stay = |broker| is_unfenced(self.image, broker);
        let mut builder =
            self.builder(located, &LeaderEligibility { may_lead: &may_lead, may_stay: &may_stay });
        builder.election = Election::Clean;
        let planned_move = planner_flags.planned_move.filter(|_| target.is_reassigning());
        builder.target =
            PartitionRegistration { planner_flags: PlannerFlags { planned_move, ..planner_flags }, ..target };
        let old = located.registration;
        let target = &mut builder.target;
        if (&target.replicas, &target.removing) != (&old.replicas, &old.removing) {
            target.transfer = None;
        }
        // A replica that was being added may lead already. It is removed when it has drained.
        if let Some(leader) = old.leader.filter(|leader| !target.replicas.contains(leader))
            && builder.replacement != Replacement::Immediate
        {
            for set in [&mut target.replicas, &mut target.isr, &mut target.removing] {
                set.push(leader);
            }
        }
        builder.build()
    }

    pub(crate) fn redirected(
        &self,
        old: &PartitionRegistration,
        wanted: &[BrokerId],
        allow_change: bool,
    ) -> Result<PartitionRegistration, ReassignmentError> {
        if wanted.is_empty() {
            return Err(ReassignmentError::NoReplicas);
        }
        let base = without(&old.replicas, &old.adding);
        if let Some(broker) = repeated(wanted).or_else(|| self.first_bad_replica(&without(wanted, &base))) {
            return Err(ReassignmentError::BadReplica { broker });
        }
        if !allow_change && base.len() != wanted.len() {
            let (current, wanted) = (base.len(), wanted.len());
            return Err(ReassignmentError::ReplicationFactorChange { current, wanted });
        }
        let removing = without(&base, wanted);
        let adding = without(wanted, &base);
        let replicas = wanted.iter().chain(&removing).copied().collect();
        narrowed(old, PartitionRegistration { replicas, adding, removing, ..old.clone() })
    }
}

/// An operator who moves a replica to a broker whose drain is complete wants to use that broker again.
fn end_drains(draft: &mut Draft, brokers: &[BrokerId]) {
    for &broker in brokers {
        let goal = Goal::Node(broker, NodeGoal::Drain);
        if draft.image().topics.load(broker).replicas == 0 && draft.image().goals().any(|known| known == goal)
        {
            draft.push(withdraw(goal));
        }
    }
}

/// Restores the replicas that the partition had before the reassignment.
pub(crate) fn cancelled(old: &PartitionRegistration) -> Result<PartitionRegistration, ReassignmentError> {
    if !old.is_reassigning() {
        return Err(ReassignmentError::NotInProgress);
    }
    let replicas = without(&old.replicas, &old.adding);
    let (adding, removing) = (Vec::new(), Vec::new());
    narrowed(old, PartitionRegistration { replicas, adding, removing, ..old.clone() })
}

/// Removes from the ISR what is no longer a replica, unless no complete replica would remain.
fn narrowed(
    old: &PartitionRegistration,
    mut target: PartitionRegistration,
) -> Result<PartitionRegistration, ReassignmentError> {
    let remains = |set: &[BrokerId]| set.iter().any(|broker| target.replicas.contains(broker));
    let isr_lost = !old.isr.is_empty() && !remains(&old.isr);
    let elr_lost = old.isr.is_empty() && !old.elr.is_empty() && !remains(&old.elr);
    let all_lost = !remains(&old.isr) && !remains(&old.elr) && !remains(&old.last_known_elr);
    if isr_lost || elr_lost || all_lost {
        return Err(ReassignmentError::NothingLeft);
    }
    let replicas = target.replicas.clone();
    let sets = [&mut target.isr, &mut target.elr, &mut target.last_known_elr];
    sets.into_iter().for_each(|set| set.retain(|broker| replicas.contains(broker)));
    Ok(target)
}

pub(crate) fn without(brokers: &[BrokerId], others: &[BrokerId]) -> Vec<BrokerId> {
    brokers.iter().copied().filter(|broker| !others.contains(broker)).collect()
}

fn repeated(brokers: &[BrokerId]) -> Option<BrokerId> {
    let mut seen = BTreeSet::new();
    brokers.iter().copied().find(|broker| !seen.insert(*broker))
}

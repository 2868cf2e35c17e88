//! Describes a move, and examines those that are under way: how much they have copied, what keeps them from
//! ending, and whether they are still wanted. The planner cancels unwanted moves and reports obstacles.

use klamm_metadata::{MoveReason, PartitionRegistration};
use klamm_types::{BrokerId, PartitionId, TopicId};

use super::situation::Situation;
use crate::partitions::reassignment::without;
use crate::partitions::replication_control::Located;

/// A copy counts as stalled when it has not grown for this long.
const STALLED_AFTER_MS: i64 = 60_000;

/// One change of the replicas of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Move {
    pub topic: TopicId,
    pub partition: PartitionId,
    pub from: Vec<BrokerId>,
    pub to: Vec<BrokerId>,
    /// The planner's reason, or `None` for an operator's reassignment.
    pub reason: Option<MoveReason>,
    /// The bytes to copy, for all new replicas together.
    pub bytes: u64,
    pub copied_bytes: u64,
}

impl Move {
    /// Whether the move keeps the same brokers, and so changes only the preferred leader.
    pub fn only_reorders(&self) -> bool {
        self.from.len() == self.to.len() && self.to.iter().all(|broker| self.from.contains(broker))
    }
}

/// Why a partition does not move, or its move does not end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Obstacle {
    #[error("it needs {needed} {}, and only {usable} can have replicas", if *needed == 1 { "broker" } else { "brokers" })]
    NoTarget { needed: usize, usable: usize },
    #[error("no other broker has room for its {bytes} bytes")]
    NoRoom { bytes: u64 },
    #[error("it has no leader to copy from; start one of its brokers")]
    NoLeader,
    #[error("its target broker {broker} is down")]
    TargetDown { broker: BrokerId },
    #[error("its target broker {broker} is cordoned")]
    TargetCordoned { broker: BrokerId },
    #[error("its new replica on broker {broker} is offline")]
    TargetOffline { broker: BrokerId },
    #[error("its replica on broker {broker} is not in sync, and min.insync.replicas needs it")]
    TooFewInSync { broker: BrokerId },
    #[error("its copy on broker {broker} has not grown for a minute")]
    Stalled { broker: BrokerId },
}

impl Obstacle {
    /// Returns the obstacle's name for scripts, which must not change.
    pub fn code(self) -> &'static str {
        match self {
            Self::NoTarget { .. } => "no-target",
            Self::NoRoom { .. } => "no-room",
            Self::NoLeader => "no-leader",
            Self::TargetDown { .. } => "target-down",
            Self::TargetCordoned { .. } => "target-cordoned",
            Self::TargetOffline { .. } => "target-offline",
            Self::TooFewInSync { .. } => "too-few-in-sync",
            Self::Stalled { .. } => "stalled",
        }
    }

    pub fn broker(self) -> Option<BrokerId> {
        match self {
            Self::NoTarget { .. } | Self::NoRoom { .. } | Self::NoLeader => None,
            Self::TargetDown { broker }
            | Self::TargetCordoned { broker }
            | Self::TargetOffline { broker }
            | Self::TooFewInSync { broker }
            | Self::Stalled { broker } => Some(broker),
        }
    }
}

/// A partition that has to move but cannot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Blocked {
    pub topic: TopicId,
    pub partition: PartitionId,
    /// The brokers that the partition has to leave.
    pub leaving: Vec<BrokerId>,
    pub obstacle: Obstacle,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct UnderWay {
    pub(super) planned: Move,
    pub(super) obstacle: Option<Obstacle>,
    /// Whether the planner started this move and would no longer start it now.
    pub(super) is_unwanted: bool,
}

impl UnderWay {
    /// Examines the reassignment of `located`, a partition whose log has the size `bytes`.
    pub(super) fn new(situation: &Situation<'_>, located: Located<'_>, bytes: u64) -> Self {
        let known = located.registration;
        let copied = known.adding.iter().map(|broker| copied_bytes(situation, located, *broker, bytes));
        let planned = Move {
            topic: located.topic.id,
            partition: located.partition,
            from: without(&known.replicas, &known.adding),
            to: known.target_replicas(),
            reason: known.planner_flags.planned_move,
            bytes: bytes.saturating_mul(known.adding.len() as u64),
            copied_bytes: copied.fold(0, u64::saturating_add),
        };
        Self {
            planned,
            obstacle: obstacle(situation, located),
            is_unwanted: is_unwanted(situation, located.topic.id, known),
        }
    }
}

/// Returns how much of the partition's `bytes` the new replica on `broker` has copied.
pub(super) fn copied_bytes(
    situation: &Situation<'_>,
    located: Located<'_>,
    broker: BrokerId,
    bytes: u64,
) -> u64 {
    let copy = situation.planner.loads.copy((located.topic.id, located.partition), broker);
    copy.map_or(0, |copy| copy.bytes.min(bytes))
}

fn obstacle(situation: &Situation<'_>, located: Located<'_>) -> Option<Obstacle> {
    let image = situation.control.image;
    let known = located.registration;
    if known.leader.is_none() {
        return Some(Obstacle::NoLeader);
    }
    let key = (located.topic.id, located.partition);
    let behind = without(&known.adding, &known.isr);
    if behind.is_empty() {
        // All new replicas are in sync, so the move would have ended if enough of the old ones were.
        return without(&known.target_replicas(), &known.isr)
            .first()
            .map(|&broker| Obstacle::TooFewInSync { broker });
    }
    behind.into_iter().find_map(|broker| {
        let copy = situation.planner.loads.copy(key, broker);
        if !image.cluster.is_active(broker) {
            Some(Obstacle::TargetDown { broker })
        } else if image.offline.contains(broker, key.0, key.1) {
            Some(Obstacle::TargetOffline { broker })
        } else {
            let is_stalled =
                copy.is_some_and(|copy| situation.now.millis_since(copy.changed_at) >= STALLED_AFTER_MS);
            is_stalled.then_some(Obstacle::Stalled { broker })
        }
    })
}

fn is_unwanted(situation: &Situation<'_>, topic: TopicId, known: &PartitionRegistration) -> bool {
    let Some(reason) = known.planner_flags.planned_move else { return false };
    let is_leaving = |broker: &BrokerId| situation.leaving.contains_key(broker);
    let has_reason = match reason {
        MoveReason::Drain | MoveReason::Rebuild => known.removing.iter().any(is_leaving),
        MoveReason::Factor => situation.factors.get(&topic) == Some(&known.target_replicas().len()),
        MoveReason::Rack | MoveReason::Disk | MoveReason::Balance => situation.may_balance(),
    };
    !has_reason || known.adding.iter().any(|broker| is_leaving(broker) || situation.is_long_down(*broker))
}

//! Runs the planner to its end, for `--dry-run` and for the status.

use std::collections::BTreeMap;

use klamm_metadata::MoveReason;
use klamm_types::BrokerId;

use super::layout::{Layout, Move, Slots};
use super::situation::{Situation, Wait};
use super::under_way::Blocked;
use crate::partitions::reassignment::without;

/// A forecast ends after this many rounds. Only exchanges for size need one each.
const ROUNDS_MAX: usize = 200;

/// One broker, now and when all moves have ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeForecast {
    /// It has been down for so long that its replicas are rebuilt elsewhere.
    pub is_given_up: bool,
    /// With the moves under way at their targets.
    pub log_bytes: u64,
    /// 0 if unknown.
    pub capacity_bytes: u64,
    pub free_bytes: u64,
    pub final_replicas: u32,
    pub final_preferred_leaders: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Forecast {
    pub is_automatic: bool,
    pub nodes: BTreeMap<BrokerId, NodeForecast>,
    pub under_way: Vec<Move>,
    /// In their order. A partition may have several.
    pub queued: Vec<Move>,
    pub blocked: Vec<Blocked>,
    /// Set only if balancing is wanted.
    pub wait: Option<Wait>,
    pub bytes_per_second: u64,
}

impl Forecast {
    pub(super) fn new(situation: &Situation<'_>) -> Self {
        let mut layout = Layout::new(situation, Slots::Unlimited);
        let before = layout.nodes.clone();
        let mut blocked = Vec::new();
        let mut under_way = Vec::new();
        for one in std::mem::take(&mut layout.under_way) {
            let Move { topic, partition, ref from, ref to, .. } = one.planned;
            blocked.extend(one.obstacle.map(|obstacle| Blocked {
                topic,
                partition,
                leaving: without(from, to),
                obstacle,
            }));
            under_way.push(one.planned);
        }
        // What would be planned without a broker that is down says little: the planner waits for it.
        let may_balance = super::is_available(situation.control.image)
            && situation.may_balance()
            && !matches!(situation.wait, Some(Wait::Down(_)));
        let mut queued = Vec::new();
        for _ in 0..ROUNDS_MAX {
            layout.end_moves();
            layout.improve(may_balance);
            let moves = layout.take_moves();
            if moves.is_empty() {
                break;
            }
            queued.extend(moves);
        }
        blocked.append(&mut layout.blocked);
        let nodes = before.iter().zip(&layout.nodes).map(|(now, last)| {
            let node = NodeForecast {
                is_given_up: now.leaving == Some(MoveReason::Rebuild),
                log_bytes: now.log_bytes,
                capacity_bytes: now.capacity,
                free_bytes: situation.memory.loads.disk(now.id).unwrap_or_default().free,
                final_replicas: last.replicas,
                final_preferred_leaders: last.preferred,
            };
            (now.id, node)
        });
        Self {
            is_automatic: situation.is_automatic,
            nodes: nodes.collect(),
            under_way,
            queued,
            blocked,
            wait: situation.wait.filter(|_| situation.may_balance()),
            bytes_per_second: situation.memory.loads.bytes_per_second(situation.now),
        }
    }
}

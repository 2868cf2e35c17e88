//! Applies the planner's rules until nothing moves any more, without changing the cluster. The result is what
//! `--dry-run` and the planner's status show.

use std::collections::BTreeMap;

use klamm_metadata::MoveReason;
use klamm_types::BrokerId;

use super::layout::{Layout, Slots};
use super::rules;
use super::situation::{Situation, Wait};
use super::under_way::{Blocked, Move};
use crate::partitions::reassignment::without;

/// A forecast ends after this many rounds. Most rules finish in one round, but each exchange of partitions by
/// size takes its own.
const ROUNDS_MAX: usize = 200;

/// One broker, now and when all moves have ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeForecast {
    /// Whether the broker has been down for so long that its replicas are rebuilt elsewhere.
    pub is_given_up: bool,
    /// The size of the broker's logs once the moves under way have ended.
    pub log_bytes: u64,
    /// The size of the broker's disks, or 0 if it is unknown.
    pub capacity_bytes: u64,
    pub free_bytes: u64,
    pub final_replicas: u32,
    pub final_preferred_leaders: u32,
}

/// What the planner is doing, and what it will do if no load changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Forecast {
    pub is_automatic: bool,
    pub nodes: BTreeMap<BrokerId, NodeForecast>,
    pub under_way: Vec<Move>,
    /// The moves that have not started yet, in their order. A partition may have several.
    pub queued: Vec<Move>,
    pub blocked: Vec<Blocked>,
    /// What delays balancing. It is set only if balancing is wanted.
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
        // The planner waits for a broker that is down, so a plan without that broker would mislead.
        let may_balance = situation.may_balance() && !matches!(situation.wait, Some(Wait::Down(_)));
        let mut queued = Vec::new();
        for _ in 0..ROUNDS_MAX {
            layout.end_moves();
            rules::improve(&mut layout, may_balance);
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
                free_bytes: situation.planner.loads.disk(now.id).unwrap_or_default().free,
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
            bytes_per_second: situation.planner.loads.bytes_per_second(situation.now),
        }
    }
}

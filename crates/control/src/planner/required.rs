//! The planner's rules that look at one partition at a time: they move replicas off brokers that leave,
//! change the replication factor, and separate replicas that share a rack.

use std::cmp::Reverse;

use klamm_metadata::MoveReason;

use super::disks::{added_overflow, has_room};
use super::layout::{Condition, Layout, Progress};
use super::under_way::{Blocked, Obstacle};

/// A rule stops searching once this many of its moves must wait, mostly because too many others are under way
/// ([`Layout::has_slot`]).
const QUEUED_MAX: usize = 2_000;
/// An index that matches no node.
const NO_NODE: usize = usize::MAX;

/// Starts the moves that goals and dead brokers require. A blocked partition does not make the result
/// `Pending`, so it does not hold up the later rules.
pub(super) fn begin(layout: &mut Layout) -> Progress {
    let has_leaving = layout.nodes.iter().any(|node| node.leaving.is_some() && node.replicas > 0);
    let mut progress = Progress::Balanced;
    let mut queued = 0;
    for topic in 0..layout.topics.len() {
        let factor = layout.topics[topic].requested_factor;
        for index in layout.topics[topic].partitions.clone().filter(|_| has_leaving || factor.is_some()) {
            let partition = &layout.partitions[index];
            let leaving = partition.replicas.iter().filter_map(|node| layout.nodes[*node].leaving).min();
            let factor = factor.unwrap_or(partition.replicas.len());
            let Some(reason) = leaving.or((factor != partition.replicas.len()).then_some(MoveReason::Factor))
            else {
                continue;
            };
            if partition.condition == Condition::Moving {
                progress = Progress::Pending;
                continue;
            }
            match choose(layout, index, factor) {
                Ok(to) => {
                    progress = Progress::Pending;
                    queued += usize::from(!layout.try_start(index, to, reason));
                }
                Err(obstacle) => block(layout, index, obstacle),
            }
            if queued >= QUEUED_MAX {
                return progress;
            }
        }
    }
    progress
}

fn block(layout: &mut Layout, index: usize, obstacle: Obstacle) {
    let (topic, partition) = layout.key(index);
    let nodes = layout.partitions[index].replicas.iter().map(|node| &layout.nodes[*node]);
    let leaving = nodes.filter(|node| node.leaving.is_some()).map(|node| node.id).collect();
    layout.blocked.push(Blocked { topic, partition, leaving, obstacle });
}

/// Chooses the next replicas of a partition, or says why it cannot come closer to `factor` replicas on
/// brokers that stay. One move replaces all leaving replicas: if two are dead, a move that replaces only one
/// might never have enough replicas in sync.
fn choose(layout: &Layout, index: usize, factor: usize) -> Result<Vec<usize>, Obstacle> {
    let partition = &layout.partitions[index];
    if partition.condition == Condition::Leaderless {
        return Err(Obstacle::NoLeader);
    }
    let mut to = partition.replicas.clone();
    while to.len() > factor {
        let rank = |position: &usize| {
            let node = to[*position];
            let rack = layout.nodes[to[*position]].rack;
            let is_spare = (layout.nodes[node].leaving.is_some(), partition.lagging.contains(&node));
            (is_spare, layout.in_rack(&to, rack, node), load(layout, index, node), *position)
        };
        let in_sync = to.iter().filter(|node| !partition.lagging.contains(node)).count();
        let may_go = |position: &usize| in_sync > 1 || partition.lagging.contains(&to[*position]);
        let Some(position) = (0..to.len()).filter(may_go).max_by_key(rank) else { break };
        to.remove(position);
    }
    let mut obstacle = None;
    for position in 0..factor {
        let old = to.get(position).copied();
        if old.is_some_and(|node| layout.nodes[node].leaving.is_none()) {
            continue;
        }
        match (best_target(layout, index, &to, old.unwrap_or(NO_NODE), factor), old) {
            (Ok(node), Some(_)) => to[position] = node,
            (Ok(node), None) => to.push(node),
            (Err(found), _) => obstacle = Some(found),
        }
    }
    obstacle.filter(|_| to == partition.replicas).map_or(Ok(to), Err)
}

/// Returns the node's number of replicas of the partition's topic, and of all topics.
fn load(layout: &Layout, partition: usize, node: usize) -> (u32, u32) {
    (layout.topic_count(layout.partitions[partition].topic, node), layout.nodes[node].replicas)
}

/// Chooses the node to add to `replicas` in the place of `old`, for a partition that needs `factor` replicas.
/// It prefers, in this order, a rack with few of the replicas, the named replacement, a disk that does not
/// get too full, and few replicas.
fn best_target(
    layout: &Layout,
    index: usize,
    replicas: &[usize],
    old: usize,
    factor: usize,
) -> Result<usize, Obstacle> {
    let partition = &layout.partitions[index];
    let is_new = |node: &usize| !replicas.contains(node) && !partition.replicas.contains(node);
    let replacement = layout.nodes.get(old).and_then(|node| node.replacement).filter(is_new);
    if let Some(node) =
        replacement.map(|node| &layout.nodes[node]).filter(|node| !node.is_target && node.leaving.is_none())
    {
        let broker = node.id;
        return Err(if node.is_active {
            Obstacle::TargetCordoned { broker }
        } else {
            Obstacle::TargetDown { broker }
        });
    }
    let rank = |&node: &usize| {
        let shared = layout.in_rack(replicas, layout.nodes[node].rack, old);
        (
            shared,
            Some(node) != replacement,
            added_overflow(&layout.nodes[node], partition.bytes()),
            load(layout, index, node),
        )
    };
    let new = || layout.targets.iter().copied().filter(is_new);
    let best = new().filter(|node| has_room(&layout.nodes[*node], partition.bytes())).min_by_key(rank);
    best.ok_or_else(|| match new().next() {
        Some(_) => Obstacle::NoRoom { bytes: partition.bytes() },
        None => {
            let staying = replicas.iter().filter(|node| layout.nodes[**node].leaving.is_none());
            Obstacle::NoTarget { needed: factor, usable: staying.count() }
        }
    })
}

/// Moves a replica out of a rack that it shares, if another rack has fewer replicas of its partition.
pub(super) fn spread_over_racks(layout: &mut Layout) -> Progress {
    let mut progress = Progress::Balanced;
    let mut one_per_rack = layout.targets.clone();
    one_per_rack.sort_by_key(|node| layout.nodes[*node].rack);
    one_per_rack.dedup_by_key(|node| layout.nodes[*node].rack);
    let mut queued = 0;
    for index in 0..layout.partitions.len() {
        let partition = &layout.partitions[index];
        let replicas = &partition.replicas;
        let shared = |node: usize| layout.in_rack(replicas, layout.nodes[node].rack, node);
        let most = replicas.iter().map(|node| shared(*node)).max().unwrap_or(0);
        let has_better_rack = || {
            one_per_rack.iter().any(|node| layout.in_rack(replicas, layout.nodes[*node].rack, NO_NODE) < most)
        };
        if partition.is_fixed || most == 0 || !has_better_rack() {
            continue;
        }
        let rank = |node: &usize| Reverse((shared(*node), load(layout, index, *node)));
        let Some(from) = replicas.iter().copied().min_by_key(rank) else { continue };
        let to = best_target(layout, index, replicas, from, replicas.len()).ok();
        let Some(to) = to.filter(|to| layout.in_rack(replicas, layout.nodes[*to].rack, from) < most) else {
            continue;
        };
        progress = Progress::Pending;
        let has_begun = partition.condition == Condition::InSync
            && layout.try_start(index, layout.replaced(index, from, to), MoveReason::Rack);
        queued += usize::from(!has_begun);
        if queued >= QUEUED_MAX {
            break;
        }
    }
    progress
}

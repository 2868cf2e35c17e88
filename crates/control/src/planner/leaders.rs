//! The planner's rules that make each broker the preferred leader of equally many partitions: first of each topic, and
//! then of all topics together. They only reorder replicas; the [`LeaderBalancer`](crate::LeaderBalancer) then moves
//! the leaderships.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use klamm_metadata::MoveReason;

use super::layout::{Condition, Layout, Progress};

pub(super) fn level_topics(layout: &mut Layout) -> Progress {
    let is_moving = layout.is_moving();
    let mut progress = Progress::Balanced;
    for topic in 0..layout.topics.len() {
        let partitions = layout.topics[topic].partitions.clone();
        if partitions.len() > 1 && level(layout, partitions, Some(topic), is_moving) == Progress::Pending {
            progress = Progress::Pending;
        }
    }
    progress
}

pub(super) fn level_totals(layout: &mut Layout) -> Progress {
    level(layout, 0..layout.partitions.len(), None, layout.is_moving())
}

/// Passes `partitions` on until the counts differ by one at most. Only the leaders of `topic` count, if it is given.
fn level(layout: &mut Layout, partitions: Range<usize>, topic: Option<usize>, is_moving: bool) -> Progress {
    let count = |layout: &Layout, node: usize| {
        topic.map_or(layout.nodes[node].preferred, |topic| layout.topic_leaders(topic, node))
    };
    let least = |layout: &Layout| layout.targets.iter().map(|node| count(layout, *node)).min().unwrap_or(0);
    let limit = least(layout) + 1;
    if layout.targets.iter().all(|node| count(layout, *node) <= limit) {
        return Progress::Balanced;
    }
    if is_moving {
        return Progress::Pending;
    }
    let mut handovers = Handovers::new(layout, partitions, topic.is_none());
    let mut sources = layout.targets.clone();
    let mut progress = Progress::Balanced;
    while let Some(position) = (0..sources.len()).min_by_key(|at| Reverse(count(layout, sources[*at])))
        && count(layout, sources[position]) > least(layout) + 1
    {
        let Some(chain) = handovers.chain(layout, sources[position], |node| count(layout, node)) else {
            sources.remove(position);
            continue;
        };
        progress = Progress::Pending;
        for (index, leader) in chain {
            let mut to = layout.partitions[index].replicas.clone();
            to.sort_by_key(|node| *node != leader);
            if !layout.try_start(index, to, MoveReason::Balance) {
                return progress;
            }
        }
    }
    progress
}

/// The partitions whose preferred leader may change.
struct Handovers {
    /// By their preferred leader, and by each other replica that may lead.
    partitions: BTreeMap<usize, BTreeMap<usize, Vec<usize>>>,
    /// Whether a partition may go only to a node that leads less of its topic, so that no topic gets less even.
    keeps_topics_even: bool,
}

impl Handovers {
    fn new(layout: &Layout, indexes: Range<usize>, keeps_topics_even: bool) -> Self {
        let mut partitions: BTreeMap<_, BTreeMap<_, Vec<_>>> = BTreeMap::new();
        for index in indexes.filter(|index| !layout.partitions[*index].is_fixed) {
            let Some((first, others)) = layout.partitions[index].replicas.split_first() else { continue };
            for other in others.iter().filter(|other| layout.nodes[**other].is_target) {
                partitions.entry(*first).or_default().entry(*other).or_default().push(index);
            }
        }
        Self { partitions, keeps_topics_even }
    }

    /// Each node that can take a partition from `from`, with that partition.
    fn takers(&mut self, layout: &Layout, from: usize) -> Vec<(usize, usize)> {
        let taker = |(&to, list): (&usize, &mut Vec<usize>)| {
            let may_move = |index: usize| {
                let partition = &layout.partitions[index];
                let leaders = |node| layout.topic_leaders(partition.topic, node);
                partition.condition == Condition::InSync
                    && (!self.keeps_topics_even || leaders(from) > leaders(to))
            };
            while list.pop_if(|index| !may_move(*index)).is_some() {}
            Some((to, *list.last()?))
        };
        self.partitions.get_mut(&from).into_iter().flatten().filter_map(taker).collect()
    }

    /// Finds a shortest chain of handovers from `source` to a node whose `count` is lower by two or more. Returns each
    /// partition of the chain with its new leader. A chain is needed when the two nodes share no partition; the nodes
    /// in between keep their counts.
    fn chain(
        &mut self,
        layout: &Layout,
        source: usize,
        count: impl Fn(usize) -> u32,
    ) -> Option<Vec<(usize, usize)>> {
        let mut reached = BTreeMap::new();
        let mut frontier = vec![source];
        loop {
            let mut next = Vec::new();
            for from in frontier {
                for (to, partition) in self.takers(layout, from) {
                    if to != source && !reached.contains_key(&to) {
                        reached.insert(to, (from, partition));
                        next.push(to);
                    }
                }
            }
            let emptiest =
                next.iter().copied().min_by_key(|node| (count(*node), layout.nodes[*node].preferred))?;
            if count(emptiest) + 2 <= count(source) {
                let nodes = std::iter::successors(Some(emptiest), |node| Some(reached.get(node)?.0));
                return Some(nodes.filter_map(|node| Some((reached.get(&node)?.1, node))).collect());
            }
            frontier = next;
        }
    }
}

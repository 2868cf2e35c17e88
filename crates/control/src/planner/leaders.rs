//! The planner's rule that makes each broker the preferred leader of equally many partitions. It only
//! reorders replicas; the [`LeaderBalancer`](crate::LeaderBalancer) then moves the leaderships.

use std::cmp::Reverse;
use std::collections::VecDeque;

use klamm_metadata::MoveReason;

use super::layout::{Condition, Layout, Progress};

/// For each pair of nodes, the partitions whose preferred leader is the first node and that have a replica on
/// the second.
struct Handovers {
    nodes: usize,
    partitions: Vec<Vec<usize>>,
}

impl Handovers {
    fn new(layout: &Layout) -> Self {
        let nodes = layout.nodes.len();
        let mut partitions = vec![Vec::new(); nodes * nodes];
        for (index, partition) in
            layout.partitions.iter().enumerate().filter(|(_, partition)| !partition.is_fixed)
        {
            if let Some((first, others)) = partition.replicas.split_first() {
                others.iter().for_each(|other| partitions[first * nodes + other].push(index));
            }
        }
        Self { nodes, partitions }
    }

    fn next(&mut self, layout: &Layout, from: usize, to: usize) -> Option<usize> {
        let list = &mut self.partitions[from * self.nodes + to];
        while list.pop_if(|index| layout.partitions[*index].condition != Condition::InSync).is_some() {}
        list.last().copied()
    }

    /// Finds the shortest chain of handovers from `source` to a node that is the preferred leader of at least
    /// two partitions fewer. Returns each partition of the chain with its new leader. A chain is needed when
    /// the two nodes share no partition; the nodes in between keep their counts.
    fn chain(
        &mut self,
        layout: &Layout,
        source: usize,
        emptiest_first: &[usize],
    ) -> Option<Vec<(usize, usize)>> {
        let mut reached: Vec<Option<(usize, usize)>> = vec![None; self.nodes];
        let mut queue = VecDeque::from([source]);
        while let Some(from) = queue.pop_front() {
            for &to in emptiest_first.iter().filter(|to| **to != source) {
                let Some(partition) = self.next(layout, from, to).filter(|_| reached[to].is_none()) else {
                    continue;
                };
                reached[to] = Some((from, partition));
                if layout.nodes[to].preferred + 2 <= layout.nodes[source].preferred {
                    let nodes =
                        std::iter::successors(Some(to), |node| reached[*node].map(|(before, _)| before));
                    return Some(nodes.filter_map(|node| Some((reached[node]?.1, node))).collect());
                }
                queue.push_back(to);
            }
        }
        None
    }
}

pub(super) fn level(layout: &mut Layout) -> Progress {
    let counts = || layout.targets.iter().map(|node| layout.nodes[*node].preferred);
    if counts().max().unwrap_or(0) <= counts().min().unwrap_or(0) + 1 {
        return Progress::Balanced;
    }
    if layout.is_moving() {
        return Progress::Pending;
    }
    let mut handovers = Handovers::new(layout);
    let mut order = layout.targets.clone();
    let mut sources = layout.targets.clone();
    let mut progress = Progress::Balanced;
    while let Some(position) =
        (0..sources.len()).min_by_key(|position| Reverse(layout.nodes[sources[*position]].preferred))
    {
        order.sort_by_key(|node| (layout.nodes[*node].preferred, *node));
        let Some(chain) = handovers.chain(layout, sources[position], &order) else {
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

//! The planner's rules that give all brokers equal numbers of replicas: first of each topic, so that a busy
//! topic does not overload one broker, and then of all topics together.

use std::cmp::Reverse;
use std::ops::Range;

use klamm_metadata::MoveReason;

use super::disks::may_balance_onto;
use super::layout::{Condition, Layout, Progress};

pub(super) fn level_topics(layout: &mut Layout) -> Progress {
    let mut progress = Progress::Balanced;
    for topic in 0..layout.topics.len() {
        let partitions = layout.topics[topic].partitions.clone();
        if partitions.len() > 1 && level(layout, partitions, Some(topic)) == Progress::Pending {
            progress = Progress::Pending;
        }
    }
    progress
}

pub(super) fn level_totals(layout: &mut Layout) -> Progress {
    level(layout, 0..layout.partitions.len(), None)
}

/// Moves replicas of `partitions` from the node with the most to the node with the fewest, until the counts
/// differ by one at most. Only the replicas of `topic` count, if it is given. If the best move has to wait,
/// no other is taken in its place, because that one would have to be corrected later.
fn level(layout: &mut Layout, partitions: Range<usize>, topic: Option<usize>) -> Progress {
    let count = |layout: &Layout, node: usize| {
        topic.map_or(layout.nodes[node].replicas, |topic| layout.topic_count(topic, node))
    };
    let counts = || layout.targets.iter().map(|node| count(layout, *node));
    if counts().max().unwrap_or(0) <= counts().min().unwrap_or(0) + 1 {
        return Progress::Balanced;
    }
    let mut candidates = Candidates::new(layout, partitions);
    let mut order = layout.targets.clone();
    let mut progress = Progress::Balanced;
    loop {
        order.sort_by_key(|node| (Reverse((count(layout, *node), layout.nodes[*node].replicas)), *node));
        let mut pairs = order.iter().flat_map(|&from| {
            let limit = count(layout, from);
            let layout = &*layout;
            order
                .iter()
                .rev()
                .take_while(move |to| count(layout, **to) + 2 <= limit)
                .map(move |&to| (from, to))
        });
        let found = pairs.find_map(|(from, to)| Some((from, to, candidates.find(layout, from, to)?)));
        match found {
            None => return progress,
            Some((from, to, Found::Ready(index)))
                if layout.has_slot(index, &layout.replaced(index, from, to)) =>
            {
                layout.try_start(index, layout.replaced(index, from, to), MoveReason::Balance);
                progress = Progress::Pending;
            }
            Some(_) => return Progress::Pending,
        }
    }
}

enum Found {
    /// This partition can move now.
    Ready(usize),
    /// The only suitable partitions are moving or not in sync.
    Later,
}

/// The partitions that could leave each node. It remembers where each search stopped, so that no list is
/// searched twice for the same target.
struct Candidates {
    by_node: Vec<Vec<usize>>,
    /// For each source and target node: the next position in the source's list, and whether a partition
    /// before that position could move later.
    cursors: Vec<(usize, bool)>,
    /// For each source node and rack: the position of the first partition that may move to the rack. This
    /// saves repeating the search for each node of the rack.
    rack_starts: Vec<Option<usize>>,
}

impl Candidates {
    fn new(layout: &Layout, partitions: Range<usize>) -> Self {
        let nodes = layout.nodes.len();
        let mut by_node = vec![Vec::new(); nodes];
        for index in partitions.filter(|index| !layout.partitions[*index].is_fixed) {
            layout.partitions[index].replicas.iter().for_each(|node| by_node[*node].push(index));
        }
        Self { by_node, cursors: vec![(0, false); nodes * nodes], rack_starts: vec![None; nodes * nodes] }
    }

    /// Finds a partition whose replica can move from the node `from` to the node `to`.
    fn find(&mut self, layout: &Layout, from: usize, to: usize) -> Option<Found> {
        let list = &self.by_node[from];
        let rack = layout.nodes[to].rack;
        let row = from * layout.nodes.len();
        let keeps_racks = |index: usize| layout.keeps_racks(index, from, rack);
        let first = || list.iter().position(|index| keeps_racks(*index)).unwrap_or(list.len());
        let start = *self.rack_starts[row + rack].get_or_insert_with(first);
        let (cursor, has_later) = &mut self.cursors[row + to];
        *cursor = start.max(*cursor);
        while let Some(&index) = list.get(*cursor) {
            let partition = &layout.partitions[index];
            let may_go = partition.replicas.contains(&from)
                && !partition.replicas.contains(&to)
                && layout.topic_count(partition.topic, from) > layout.topic_count(partition.topic, to)
                && keeps_racks(index)
                && may_balance_onto(&layout.nodes[from], &layout.nodes[to], partition.bytes());
            if may_go && partition.condition == Condition::InSync {
                return Some(Found::Ready(index));
            }
            *has_later |= may_go;
            *cursor += 1;
        }
        has_later.then_some(Found::Later)
    }
}

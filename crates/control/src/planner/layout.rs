//! The planner's working copy of the cluster, as it will be when the moves under way have ended.
//!
//! The rules read the counts and sizes here and call `Layout::try_start`, which updates them at once, so each
//! move takes the earlier ones into account. To keep that cheap, nodes, racks, topics and partitions are
//! identified by indexes, not by ids.

use std::collections::BTreeSet;
use std::ops::Range;

use klamm_metadata::{MoveReason, TopicImage};
use klamm_types::{BrokerId, PartitionId, TopicId};

use super::Key;
use super::situation::Situation;
use super::under_way::{Blocked, Move, UnderWay, copied_bytes};
use crate::partitions::replication_control::Located;
use crate::partitions::settings::min_insync_replicas;

/// The highest total weight of the moves into one broker, and also of the moves out of it. A move that fits
/// within these limits *has a slot*.
const WEIGHT_PER_BROKER: u32 = 256;
/// A move weighs one for each MiB, up to this limit. So a broker copies four large partitions at a time, or
/// many small ones.
const WEIGHT_MAX: u32 = 64;
/// The most moves that one step begins.
const MOVES_PER_STEP: usize = 1_000;

/// Whether the number of moves at a time is limited. A forecast has no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Slots {
    Limited,
    Unlimited,
}

/// The result of applying a rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Progress {
    /// No move improves anything.
    Balanced,
    /// Moves have begun, or wait for their turn.
    Pending,
}

#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) id: BrokerId,
    /// The index of the rack. All brokers without a rack count as one rack.
    pub(super) rack: usize,
    pub(super) is_active: bool,
    /// Whether the broker is active and may get new replicas.
    pub(super) is_target: bool,
    /// Why the broker must lose its replicas, if it must.
    pub(super) leaving: Option<MoveReason>,
    /// The node that an operator has named to take over this node's replicas.
    pub(super) replacement: Option<usize>,
    /// The size of the node's disks in bytes, or 0 if it is unknown.
    pub(super) capacity: u64,
    /// Bytes used on the node's disks, including other programs' files.
    pub(super) used: u64,
    pub(super) log_bytes: u64,
    pub(super) replicas: u32,
    /// The number of partitions whose preferred leader is this node.
    pub(super) preferred: u32,
    /// The total weights of the moves into and out of the node.
    incoming: u32,
    outgoing: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition {
    /// All replicas are in sync.
    InSync,
    Degraded,
    Leaderless,
    Moving,
}

#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub(super) topic: usize,
    pub(super) id: PartitionId,
    pub(super) replicas: Vec<usize>,
    /// The replicas that are not in sync.
    pub(super) lagging: Vec<usize>,
    bytes: Option<u64>,
    pub(super) condition: Condition,
    /// Whether balancing leaves the partition alone, because it is pinned (an operator has chosen its
    /// replicas) or has fewer replicas than `min.insync.replicas`. In the second case an added replica would
    /// raise the effective minimum, so `acks=all` would fail during the copy.
    pub(super) is_fixed: bool,
    /// Whether the partition was recently moved because of its size.
    pub(super) is_cooling: bool,
}

impl Partition {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.unwrap_or(0)
    }

    fn weight(&self) -> u32 {
        self.bytes
            .and_then(|bytes| u32::try_from(bytes >> 20).ok())
            .map_or(WEIGHT_MAX, |mib| mib.clamp(1, WEIGHT_MAX))
    }
}

#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) id: TopicId,
    pub(super) partitions: Range<usize>,
    pub(super) requested_factor: Option<usize>,
}

#[derive(Clone, Debug)]
pub(super) struct Layout {
    /// The nodes, sorted by broker id.
    pub(super) nodes: Vec<Node>,
    pub(super) topics: Vec<Topic>,
    pub(super) partitions: Vec<Partition>,
    /// The nodes that take new replicas.
    pub(super) targets: Vec<usize>,
    /// The number of replicas of each topic on each node, in one row per topic.
    topic_counts: Vec<u32>,
    /// The same for preferred leaders.
    topic_leaders: Vec<u32>,
    pub(super) slots: Slots,
    pub(super) under_way: Vec<UnderWay>,
    pub(super) blocked: Vec<Blocked>,
    pub(super) moved_for_size: Vec<Key>,
    /// The moves that rules have started on this layout.
    moves: Vec<Move>,
}

impl Layout {
    pub(super) fn new(situation: &Situation<'_>, slots: Slots) -> Self {
        let topics = &situation.control.image.topics;
        let nodes = nodes(situation);
        let mut this = Self {
            targets: (0..nodes.len()).filter(|node| nodes[*node].is_target).collect(),
            topic_counts: vec![0; nodes.len() * topics.topic_count()],
            topic_leaders: vec![0; nodes.len() * topics.topic_count()],
            nodes,
            topics: Vec::with_capacity(topics.topic_count()),
            partitions: Vec::with_capacity(topics.partition_count()),
            slots,
            under_way: Vec::new(),
            blocked: Vec::new(),
            moved_for_size: Vec::new(),
            moves: Vec::new(),
        };
        topics.topics().for_each(|topic| this.add_topic(situation, topic));
        this
    }

    fn add_topic(&mut self, situation: &Situation<'_>, topic: &std::sync::Arc<TopicImage>) {
        let min_isr = min_insync_replicas(situation.control.image, situation.control.config, &topic.name);
        let sizes = situation.planner.loads.sizes(topic.id);
        let first = self.partitions.len();
        for (index, (id, known)) in topic.partitions().enumerate() {
            let staying = || known.replicas.iter().filter(|broker| !known.removing.contains(broker));
            let mut replicas = Vec::with_capacity(known.replicas.len());
            replicas.extend(staying().map(|broker| self.index_of(*broker)));
            let condition = match known.leader {
                _ if known.is_reassigning() => Condition::Moving,
                None => Condition::Leaderless,
                Some(_) if known.isr.len() < known.replicas.len() => Condition::Degraded,
                Some(_) => Condition::InSync,
            };
            let lagging =
                staying().filter(|broker| condition == Condition::Degraded && !known.isr.contains(broker));
            self.partitions.push(Partition {
                topic: self.topics.len(),
                id,
                is_fixed: (known.planner_flags.is_pinned && !situation.unpins)
                    || replicas.len() < min_isr.for_factor(replicas.len()),
                replicas,
                lagging: lagging.map(|broker| self.index_of(*broker)).collect(),
                bytes: sizes.get(index).copied().flatten(),
                condition,
                is_cooling: situation.planner.cooling.contains_key(&(topic.id, id)),
            });
            self.count(first + index, 1);
            if condition == Condition::Moving {
                self.add_under_way(
                    situation,
                    Located { topic, partition: id, registration: known, min_isr },
                    first + index,
                );
            }
        }
        let requested_factor = situation.factors.get(&topic.id).copied();
        self.topics.push(Topic { id: topic.id, partitions: first..self.partitions.len(), requested_factor });
    }

    /// Accounts for a reassignment that is under way. A blocked move takes no slot, so that it delays no
    /// other move.
    fn add_under_way(&mut self, situation: &Situation<'_>, located: Located<'_>, partition: usize) {
        let bytes = self.partitions[partition].bytes();
        let under_way = UnderWay::new(situation, located, bytes);
        let weight = if under_way.obstacle.is_some() { 0 } else { self.partitions[partition].weight() };
        for &broker in &located.registration.adding {
            let node = self.index_of(broker);
            let node = &mut self.nodes[node];
            node.incoming += weight;
            node.used = node.used.saturating_add(bytes - copied_bytes(situation, located, broker, bytes));
        }
        for &broker in &located.registration.removing {
            let node = self.index_of(broker);
            let node = &mut self.nodes[node];
            node.outgoing += weight;
            node.used = node.used.saturating_sub(bytes);
        }
        self.under_way.push(under_way);
    }

    fn index_of(&self, broker: BrokerId) -> usize {
        self.nodes.partition_point(|node| node.id < broker)
    }

    /// Adds the replicas of a partition to the counts of their nodes, or with a `sign` of -1 removes them.
    fn count(&mut self, partition: usize, sign: i32) {
        let partition = &self.partitions[partition];
        let row = partition.topic * self.nodes.len();
        let bytes = i64::try_from(partition.bytes()).unwrap_or(i64::MAX) * i64::from(sign);
        for (position, &index) in partition.replicas.iter().enumerate() {
            let node = &mut self.nodes[index];
            node.replicas = node.replicas.saturating_add_signed(sign);
            let leaders = sign * i32::from(position == 0);
            node.preferred = node.preferred.saturating_add_signed(leaders);
            self.topic_leaders[row + index] = self.topic_leaders[row + index].saturating_add_signed(leaders);
            node.log_bytes = node.log_bytes.saturating_add_signed(bytes);
            self.topic_counts[row + index] = self.topic_counts[row + index].saturating_add_signed(sign);
        }
    }

    /// Whether the planner has moves under way.
    pub(super) fn is_moving(&self) -> bool {
        !self.moves.is_empty() || self.under_way.iter().any(|one| one.planned.reason.is_some())
    }

    pub(super) fn topic_count(&self, topic: usize, node: usize) -> u32 {
        self.topic_counts[topic * self.nodes.len() + node]
    }

    pub(super) fn topic_leaders(&self, topic: usize, node: usize) -> u32 {
        self.topic_leaders[topic * self.nodes.len() + node]
    }

    /// Counts the `replicas` that are in `rack`, apart from the one on the node `except`.
    pub(super) fn in_rack(&self, replicas: &[usize], rack: usize, except: usize) -> usize {
        replicas.iter().filter(|node| **node != except && self.nodes[**node].rack == rack).count()
    }

    /// Whether the replica on `from` can move to `rack` without sharing a rack with more of the partition's
    /// other replicas than it does now.
    pub(super) fn keeps_racks(&self, partition: usize, from: usize, rack: usize) -> bool {
        let replicas = &self.partitions[partition].replicas;
        let own = self.nodes[from].rack;
        own == rack || self.in_rack(replicas, rack, from) <= self.in_rack(replicas, own, from)
    }

    /// Returns the replicas of a partition with `to` in the place of `from`.
    pub(super) fn replaced(&self, partition: usize, from: usize, to: usize) -> Vec<usize> {
        self.partitions[partition]
            .replicas
            .iter()
            .map(|node| if *node == from { to } else { *node })
            .collect()
    }

    /// Whether a move of `partition` to the replicas `to` may begin now.
    pub(super) fn has_slot(&self, partition: usize, to: &[usize]) -> bool {
        let partition = &self.partitions[partition];
        let fits = |taken: u32| taken + partition.weight() <= WEIGHT_PER_BROKER;
        let mut added =
            to.iter().filter(|node| !partition.replicas.contains(node)).map(|node| &self.nodes[*node]);
        let mut removed =
            partition.replicas.iter().filter(|node| !to.contains(node)).map(|node| &self.nodes[*node]);
        self.slots == Slots::Unlimited
            || (self.moves.len() < MOVES_PER_STEP
                && added.all(|node| fits(node.incoming))
                && removed.all(|node| fits(node.outgoing) || node.leaving == Some(MoveReason::Rebuild)))
    }

    /// Starts moving the partition `index` to the replicas `to` if the move has a slot. Returns whether it
    /// started.
    pub(super) fn try_start(&mut self, index: usize, to: Vec<usize>, reason: MoveReason) -> bool {
        if !self.has_slot(index, &to) {
            return false;
        }
        self.count(index, -1);
        let partition = &mut self.partitions[index];
        let bytes = partition.bytes();
        let weight = partition.weight();
        let from = std::mem::replace(&mut partition.replicas, to);
        partition.condition = Condition::Moving;
        let mut copied = 0_u64;
        for &node in partition.replicas.iter().filter(|node| !from.contains(node)) {
            let node = &mut self.nodes[node];
            (node.incoming, node.used) =
                (node.incoming.saturating_add(weight), node.used.saturating_add(bytes));
            copied = copied.saturating_add(bytes);
        }
        for &node in from.iter().filter(|node| !partition.replicas.contains(node)) {
            let node = &mut self.nodes[node];
            (node.outgoing, node.used) =
                (node.outgoing.saturating_add(weight), node.used.saturating_sub(bytes));
        }
        self.count(index, 1);
        let (topic, partition) = self.key(index);
        let from = self.ids(&from);
        let to = self.ids(&self.partitions[index].replicas);
        self.moves.push(Move {
            topic,
            partition,
            from,
            to,
            reason: Some(reason),
            bytes: copied,
            copied_bytes: 0,
        });
        true
    }

    /// Keeps a partition from being moved because of its size again soon.
    pub(super) fn start_cool_down(&mut self, partition: usize) {
        self.partitions[partition].is_cooling = true;
        self.moved_for_size.push(self.key(partition));
    }

    pub(super) fn key(&self, partition: usize) -> Key {
        let partition = &self.partitions[partition];
        (self.topics[partition.topic].id, partition.id)
    }

    pub(super) fn ids(&self, nodes: &[usize]) -> Vec<BrokerId> {
        nodes.iter().map(|node| self.nodes[*node].id).collect()
    }

    pub(super) fn take_moves(&mut self) -> Vec<Move> {
        std::mem::take(&mut self.moves)
    }

    /// Changes the layout as if all moves had ended, for the next round of a forecast.
    pub(super) fn end_moves(&mut self) {
        self.under_way.clear();
        self.blocked.clear();
        for partition in
            self.partitions.iter_mut().filter(|partition| partition.condition == Condition::Moving)
        {
            partition.lagging.retain(|node| partition.replicas.contains(node));
            partition.condition =
                if partition.lagging.is_empty() { Condition::InSync } else { Condition::Degraded };
        }
    }
}

/// Returns the registered brokers, and also unregistered ones that have replicas or are named as a
/// replacement.
fn nodes(situation: &Situation<'_>) -> Vec<Node> {
    let image = situation.control.image;
    let registered = image.cluster.brokers().map(|broker| broker.id);
    let ids: BTreeSet<_> = registered
        .chain(image.topics.loaded_brokers())
        .chain(situation.replacements.values().copied())
        .collect();
    let rack_of = |id: BrokerId| image.cluster.broker(id).and_then(|broker| broker.rack.as_deref());
    let racks: BTreeSet<_> = ids.iter().map(|id| rack_of(*id)).collect();
    let node = |&id: &BrokerId| {
        let disk = situation.planner.loads.disk(id).unwrap_or_default();
        Node {
            id,
            rack: racks.range(..rack_of(id)).count(),
            is_active: image.cluster.is_active(id),
            is_target: image.cluster.is_active(id) && image.takes_replicas(id),
            leaving: situation.leaving.get(&id).copied(),
            replacement: situation.replacements.get(&id).map(|other| ids.range(..*other).count()),
            capacity: disk.capacity,
            used: disk.capacity.saturating_sub(disk.free),
            log_bytes: 0,
            replicas: 0,
            preferred: 0,
            incoming: 0,
            outgoing: 0,
        }
    };
    ids.iter().map(node).collect()
}

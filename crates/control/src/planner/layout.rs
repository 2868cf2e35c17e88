//! The cluster as it will be when the moves under way have ended, in a form that is cheap to change.
//!
//! Nodes, racks, topics and partitions are named by their indexes.

use std::collections::BTreeSet;
use std::ops::Range;

use klamm_metadata::{MoveReason, TopicImage};
use klamm_types::{BrokerId, PartitionId, TopicId};

use super::situation::Situation;
use super::under_way::{Blocked, UnderWay, copied_bytes};
use super::{Key, counts, disks, leaders, required};
use crate::partitions::replication_control::Located;
use crate::partitions::settings::min_insync_replicas;

/// The moves into a broker may weigh this much together, and so may those out of it.
const WEIGHT_PER_BROKER: u32 = 256;
/// A move weighs one for each MiB, up to this. So four large partitions move at a time, or many small ones.
const WEIGHT_MAX: u32 = 64;
/// The most moves that one step begins.
const MOVES_PER_STEP: usize = 1_000;

/// One change of the replicas of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Move {
    pub topic: TopicId,
    pub partition: PartitionId,
    pub from: Vec<BrokerId>,
    pub to: Vec<BrokerId>,
    /// `None` for an operator's reassignment.
    pub reason: Option<MoveReason>,
    /// For all new replicas together.
    pub bytes: u64,
    pub copied_bytes: u64,
}

impl Move {
    /// Whether it changes only the preferred leader.
    pub fn only_reorders(&self) -> bool {
        self.from.len() == self.to.len() && self.to.iter().all(|broker| self.from.contains(broker))
    }
}

/// Whether the number of moves at a time is limited. A forecast has no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Slots {
    Limited,
    Unlimited,
}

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
    /// Brokers without a rack share one.
    pub(super) rack: usize,
    pub(super) is_active: bool,
    /// It is active and takes new replicas.
    pub(super) is_target: bool,
    pub(super) leaving: Option<MoveReason>,
    pub(super) replacement: Option<usize>,
    /// 0 if unknown.
    pub(super) capacity: u64,
    /// Of its disks, by anything.
    pub(super) used: u64,
    pub(super) log_bytes: u64,
    pub(super) replicas: u32,
    pub(super) preferred: u32,
    incoming: u32,
    outgoing: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition {
    /// All replicas are in sync.
    Whole,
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
    /// It moves only if it must: it is pinned, or has fewer replicas than `min.insync.replicas`. One more replica raises
    /// the effective minimum of the latter, so `acks=all` fails while it is copied.
    pub(super) stays: bool,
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
    pub(super) wished_factor: Option<usize>,
}

#[derive(Clone, Debug)]
pub(super) struct Layout {
    /// By id.
    pub(super) nodes: Vec<Node>,
    pub(super) topics: Vec<Topic>,
    pub(super) partitions: Vec<Partition>,
    /// The nodes that take new replicas.
    pub(super) targets: Vec<usize>,
    /// The replicas of each topic on each node.
    topic_counts: Vec<u32>,
    pub(super) slots: Slots,
    pub(super) under_way: Vec<UnderWay>,
    pub(super) blocked: Vec<Blocked>,
    pub(super) moved_for_size: Vec<Key>,
    moves: Vec<Move>,
}

impl Layout {
    pub(super) fn new(situation: &Situation<'_>, slots: Slots) -> Self {
        let topics = &situation.control.image.topics;
        let nodes = nodes(situation);
        let mut this = Self {
            targets: (0..nodes.len()).filter(|node| nodes[*node].is_target).collect(),
            topic_counts: vec![0; nodes.len() * topics.topic_count()],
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
        let sizes = situation.memory.loads.sizes(topic.id);
        let first = self.partitions.len();
        for (index, (id, known)) in topic.partitions().enumerate() {
            let staying = || known.replicas.iter().filter(|broker| !known.removing.contains(broker));
            let mut replicas = Vec::with_capacity(known.replicas.len());
            replicas.extend(staying().map(|broker| self.index_of(*broker)));
            let condition = match known.leader {
                _ if known.is_reassigning() => Condition::Moving,
                None => Condition::Leaderless,
                Some(_) if known.isr.len() < known.replicas.len() => Condition::Degraded,
                Some(_) => Condition::Whole,
            };
            let lagging =
                staying().filter(|broker| condition == Condition::Degraded && !known.isr.contains(broker));
            self.partitions.push(Partition {
                topic: self.topics.len(),
                id,
                stays: (known.marks.is_pinned && !situation.unpins) || replicas.len() < min_isr,
                replicas,
                lagging: lagging.map(|broker| self.index_of(*broker)).collect(),
                bytes: sizes.get(index).copied().flatten(),
                condition,
                is_cooling: situation.memory.cooling.contains_key(&(topic.id, id)),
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
        let wished_factor = situation.factors.get(&topic.id).copied();
        self.topics.push(Topic { id: topic.id, partitions: first..self.partitions.len(), wished_factor });
    }

    /// A move that is blocked takes no slot, so that it holds up no other.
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
            node.preferred = node.preferred.saturating_add_signed(sign * i32::from(position == 0));
            node.log_bytes = node.log_bytes.saturating_add_signed(bytes);
            self.topic_counts[row + index] = self.topic_counts[row + index].saturating_add_signed(sign);
        }
    }

    /// Begins moves, the most urgent first. Each rule is applied only when those before it have nothing left to do, and
    /// worsens nothing that they care about. So the moves come to an end.
    pub(super) fn improve(&mut self, may_balance: bool) -> Progress {
        let optional: [fn(&mut Self) -> Progress; 6] = [
            required::spread_over_racks,
            disks::relieve,
            counts::level_topics,
            counts::level_totals,
            disks::level_bytes,
            leaders::level,
        ];
        let is_done = required::begin(self) == Progress::Balanced
            && may_balance
            && optional.into_iter().all(|rule| rule(self) == Progress::Balanced)
            && !self.is_moving();
        if is_done { Progress::Balanced } else { Progress::Pending }
    }

    /// Whether the planner has moves under way.
    pub(super) fn is_moving(&self) -> bool {
        !self.moves.is_empty() || self.under_way.iter().any(|one| one.planned.reason.is_some())
    }

    pub(super) fn topic_count(&self, topic: usize, node: usize) -> u32 {
        self.topic_counts[topic * self.nodes.len() + node]
    }

    /// How many of `replicas` are in `rack`, without the one on `except`.
    pub(super) fn in_rack(&self, replicas: &[usize], rack: usize, except: usize) -> usize {
        replicas.iter().filter(|node| **node != except && self.nodes[**node].rack == rack).count()
    }

    /// Whether the replica on `from` can go to `rack` without sharing a rack with more of the others than now.
    pub(super) fn keeps_racks(&self, partition: usize, from: usize, rack: usize) -> bool {
        let replicas = &self.partitions[partition].replicas;
        let own = self.nodes[from].rack;
        own == rack || self.in_rack(replicas, rack, from) <= self.in_rack(replicas, own, from)
    }

    /// The replicas of a partition with `to` in the place of `from`.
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

    /// Begins a move if there is a slot for it, and returns whether there was.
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

    /// Keeps a partition from being moved for its size again.
    pub(super) fn cool(&mut self, partition: usize) {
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

    /// Assumes that all moves have ended.
    pub(super) fn end_moves(&mut self) {
        self.under_way.clear();
        self.blocked.clear();
        for partition in
            self.partitions.iter_mut().filter(|partition| partition.condition == Condition::Moving)
        {
            partition.lagging.retain(|node| partition.replicas.contains(node));
            partition.condition =
                if partition.lagging.is_empty() { Condition::Whole } else { Condition::Degraded };
        }
    }
}

/// The registered brokers, and those that only have replicas or are named as a replacement.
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
        let disk = situation.memory.loads.disk(id).unwrap_or_default();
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

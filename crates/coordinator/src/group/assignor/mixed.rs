//! The `uniform` assignor for members that subscribe to different topics.

use std::collections::{BTreeMap, BTreeSet};

use super::assignable::{Assignable, Owners};
use crate::group::PartitionsByTopic;

/// The maximum number of balancing rounds over all topics. Usually two or three are enough.
const ROUNDS_MAX: usize = 16;

/// Members keep their partitions. Unassigned partitions go to the least loaded subscriber. Then partitions
/// move one by one to a member with at least two fewer than the owner, until there is no such pair.
pub(super) fn assign(input: &Assignable<'_>) -> Vec<PartitionsByTopic> {
    let mut sharing = Sharing::new(input);
    // Assign the topics with the fewest subscribers first; the others can balance the result.
    let mut topics: Vec<usize> = (0..input.topics.len()).collect();
    topics.sort_by_key(|topic| sharing.subscribers(*topic));
    for topic in &topics {
        sharing.deal(*topic);
    }
    for _ in 0..ROUNDS_MAX {
        let moves: usize = topics.iter().map(|topic| sharing.level(*topic)).sum();
        if moves == 0 {
            break;
        }
    }
    sharing.owners.into_assignments(input)
}

/// The least loaded member of each subscription that includes a given topic, as (load, member).
type Candidates = BTreeSet<(usize, usize)>;

struct Sharing<'a> {
    input: &'a Assignable<'a>,
    owners: Owners,
    /// The number of partitions of each member.
    loads: Vec<usize>,
    /// The members of each subscription, as (load, member).
    by_subscription: Vec<BTreeSet<(usize, usize)>>,
    /// The subscriptions that include each topic.
    subscriptions_of: Vec<Vec<usize>>,
}

impl<'a> Sharing<'a> {
    fn new(input: &'a Assignable<'a>) -> Self {
        let owners = Owners::retained(input);
        let mut loads = vec![0; input.members.len()];
        for owner in owners.0.iter().flatten().flatten() {
            loads[*owner] += 1;
        }
        let mut by_subscription = vec![BTreeSet::new(); input.subscriptions.len()];
        for (index, member) in input.members.iter().enumerate() {
            by_subscription[member.subscription].insert((loads[index], index));
        }
        let mut subscriptions_of = vec![Vec::new(); input.topics.len()];
        for (subscription, topics) in input.subscriptions.iter().enumerate() {
            for topic in topics {
                subscriptions_of[*topic].push(subscription);
            }
        }
        Self { input, owners, loads, by_subscription, subscriptions_of }
    }

    fn subscribers(&self, topic: usize) -> usize {
        self.subscriptions_of[topic]
            .iter()
            .map(|subscription| self.by_subscription[*subscription].len())
            .sum()
    }

    fn candidates(&self, topic: usize) -> Candidates {
        let least = |subscription: &usize| self.by_subscription[*subscription].first().copied();
        self.subscriptions_of[topic].iter().filter_map(least).collect()
    }

    /// Assigns the unassigned partitions of `topic` to the least loaded subscribers.
    fn deal(&mut self, topic: usize) {
        let mut candidates = self.candidates(topic);
        for partition in 0..self.owners.0[topic].len() {
            if self.owners.0[topic][partition].is_some() {
                continue;
            }
            let Some(&(load, taker)) = candidates.first() else { return };
            self.owners.0[topic][partition] = Some(taker);
            self.set_load(taker, load + 1, &mut candidates);
        }
    }

    /// Moves partitions of `topic` from the most to the least loaded members. Returns the number of moves.
    fn level(&mut self, topic: usize) -> usize {
        let mut holders: BTreeMap<(usize, usize), Vec<usize>> = BTreeMap::new();
        for (partition, owner) in self.owners.0[topic].iter().enumerate() {
            if let Some(owner) = owner {
                holders.entry((self.loads[*owner], *owner)).or_default().push(partition);
            }
        }
        let mut candidates = self.candidates(topic);
        let mut moves = 0;
        while let (Some(entry), Some(&(least, taker))) = (holders.last_entry(), candidates.first()) {
            let (most, giver) = *entry.key();
            if most < least + 2 {
                break;
            }
            let mut given = entry.remove();
            let Some(partition) = given.pop() else { break };
            let mut taken = holders.remove(&(least, taker)).unwrap_or_default();
            taken.push(partition);
            self.owners.0[topic][partition] = Some(taker);
            self.set_load(giver, most - 1, &mut candidates);
            self.set_load(taker, least + 1, &mut candidates);
            holders.insert((least + 1, taker), taken);
            if !given.is_empty() {
                holders.insert((most - 1, giver), given);
            }
            moves += 1;
        }
        moves
    }

    /// Updates the load of a member, whose subscription must include the topic of `candidates`.
    fn set_load(&mut self, member: usize, load: usize, candidates: &mut Candidates) {
        let peers = &mut self.by_subscription[self.input.members[member].subscription];
        if let Some(least) = peers.first() {
            candidates.remove(least);
        }
        peers.remove(&(self.loads[member], member));
        peers.insert((load, member));
        self.loads[member] = load;
        candidates.extend(peers.first());
    }
}

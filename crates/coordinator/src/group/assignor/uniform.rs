//! The `uniform` assignor for members that all subscribe to the same topics.

use std::collections::VecDeque;

use super::assignable::{Assignable, Owners};
use crate::group::PartitionsByTopic;

/// Gives each member `partitions / members` partitions. The remainder goes first to members that already have
/// more than that, so that a balanced group does not change. Only partitions above a member's share move.
pub(super) fn assign(input: &Assignable<'_>) -> Vec<PartitionsByTopic> {
    let mut owners = Owners::retained(input);
    let mut held: Vec<Vec<(usize, usize)>> = vec![Vec::new(); input.members.len()];
    for (topic, partitions) in owners.0.iter().enumerate() {
        for (partition, owner) in partitions.iter().enumerate() {
            if let Some(owner) = owner {
                held[*owner].push((topic, partition));
            }
        }
    }

    let total: usize = input.topics.iter().map(|(_, partitions)| partitions).sum();
    let share = total / input.members.len();
    let mut extra = total % input.members.len();
    let mut rooms = Vec::with_capacity(held.len());
    for held in &mut held {
        let room = if held.len() > share && extra > 0 { share + 1 } else { share };
        extra -= room - share;
        for (topic, partition) in surplus(held, room) {
            owners.0[topic][partition] = None;
        }
        rooms.push(room - held.len().min(room));
    }
    for (room, held) in rooms.iter_mut().zip(&held) {
        if extra > 0 && *room + held.len() == share {
            *room += 1;
            extra -= 1;
        }
    }

    // Assign one partition per member in turn. Otherwise one member could get all partitions of a busy topic.
    let mut takers: VecDeque<(usize, usize)> =
        rooms.into_iter().enumerate().filter(|(_, room)| *room > 0).collect();
    for owner in owners.0.iter_mut().flatten().filter(|owner| owner.is_none()) {
        let (member, room) = takers.pop_front().expect("the members have room for all partitions");
        *owner = Some(member);
        if room > 1 {
            takers.push_back((member, room - 1));
        }
    }
    owners.into_assignments(input)
}

/// Removes and returns the partitions in `held` that exceed `room`, evenly from all topics.
fn surplus(held: &mut Vec<(usize, usize)>, room: usize) -> Vec<(usize, usize)> {
    if held.len() <= room {
        return Vec::new();
    }
    let mut ranked = Vec::with_capacity(held.len());
    let mut rank = 0;
    for (index, (topic, partition)) in held.iter().enumerate() {
        rank = if index > 0 && held[index - 1].0 == *topic { rank + 1 } else { 0 };
        ranked.push((rank, *topic, *partition));
    }
    ranked.sort_unstable();
    *held = ranked.drain(..room).map(|(_, topic, partition)| (topic, partition)).collect();
    ranked.into_iter().map(|(_, topic, partition)| (topic, partition)).collect()
}

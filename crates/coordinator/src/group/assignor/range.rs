//! The `range` assignor: contiguous blocks of each topic.

use klamm_types::PartitionId;

use super::assignable::Assignable;
use crate::group::PartitionsByTopic;

/// Divides each topic among its subscribers in a fixed order: static members by instance id, then the others
/// by member id. So members with equal subscriptions get the same partition numbers of topics of equal size.
pub(super) fn assign(input: &Assignable<'_>) -> Vec<PartitionsByTopic> {
    let mut order: Vec<usize> = (0..input.members.len()).collect();
    order.sort_by_key(|index| {
        let member = &input.members[*index];
        (member.instance.is_none(), member.instance, member.id)
    });
    let mut sizes = vec![0; input.subscriptions.len()];
    for member in &input.members {
        sizes[member.subscription] += 1;
    }

    let mut assignments = vec![PartitionsByTopic::new(); input.members.len()];
    for (topic, (id, partitions)) in input.topics.iter().enumerate() {
        let subscribes: Vec<bool> =
            input.subscriptions.iter().map(|topics| topics.binary_search(&topic).is_ok()).collect();
        let subscribers: usize =
            sizes.iter().zip(&subscribes).filter(|(_, subscribes)| **subscribes).map(|(size, _)| size).sum();
        if subscribers == 0 {
            continue;
        }
        let (share, larger) = (partitions / subscribers, partitions % subscribers);
        // With fewer partitions than subscribers, the last subscribers get none.
        let receivers = order
            .iter()
            .filter(|member| subscribes[input.members[**member].subscription])
            .take(subscribers.min(*partitions));
        let mut next = 0;
        for (position, member) in receivers.enumerate() {
            let end = next + share + usize::from(position < larger);
            let block = (next..end).filter_map(|number| i32::try_from(number).ok()).map(PartitionId);
            assignments[*member].insert(*id, block.collect());
            next = end;
        }
    }
    assignments
}

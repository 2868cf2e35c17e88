//! The members and topics that an assignor works on, and the owners that it chooses.

use klamm_types::{PartitionId, TopicId};

use crate::group::PartitionsByTopic;

/// The input of an assignor.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::group) struct Assignable<'a> {
    /// The subscribed topics, each with its number of partitions. They must be sorted by id.
    pub(in crate::group) topics: Vec<(TopicId, usize)>,
    /// The distinct, non-empty topic sets that members subscribe to, as sorted indexes into `topics`.
    pub(in crate::group) subscriptions: Vec<Vec<usize>>,
    /// Members with a subscription, ordered by id.
    pub(in crate::group) members: Vec<AssignableMember<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::group) struct AssignableMember<'a> {
    pub(in crate::group) id: &'a str,
    /// `group.instance.id` of a static member.
    pub(in crate::group) instance: Option<&'a str>,
    /// An index into [`Assignable::subscriptions`].
    pub(in crate::group) subscription: usize,
    /// The member's current target assignment, which the assignor's result replaces.
    pub(in crate::group) current: Option<&'a PartitionsByTopic>,
}

/// The owner of every partition, by topic index and partition number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Owners(pub(super) Vec<Vec<Option<usize>>>);

impl Owners {
    /// Lets every member keep its partitions that still exist and whose topic it still subscribes to.
    pub(super) fn retained(input: &Assignable<'_>) -> Self {
        let mut owners: Vec<Vec<Option<usize>>> =
            input.topics.iter().map(|(_, partitions)| vec![None; *partitions]).collect();
        for (index, member) in input.members.iter().enumerate() {
            let subscription = &input.subscriptions[member.subscription];
            for (id, partitions) in member.current.into_iter().flatten() {
                let Ok(topic) = input.topics.binary_search_by_key(id, |(id, _)| *id) else { continue };
                if subscription.binary_search(&topic).is_err() {
                    continue;
                }
                for partition in partitions {
                    let owner =
                        usize::try_from(partition.0).ok().and_then(|number| owners[topic].get_mut(number));
                    if let Some(owner @ None) = owner {
                        *owner = Some(index);
                    }
                }
            }
        }
        Self(owners)
    }

    pub(super) fn into_assignments(self, input: &Assignable<'_>) -> Vec<PartitionsByTopic> {
        let mut assignments = vec![PartitionsByTopic::new(); input.members.len()];
        for ((id, _), owners) in input.topics.iter().zip(self.0) {
            for (partition, owner) in (0..).zip(owners) {
                if let Some(owner) = owner {
                    assignments[owner].entry(*id).or_default().push(PartitionId(partition));
                }
            }
        }
        assignments
    }
}

//! The assignor `simple`, which computes the target assignment of a share group.
//!
//! With M members and P partitions, each partition gets ceil(M / P) members, and the members' numbers of
//! partitions differ by at most one. Members keep their partitions as far as that allows. If subscriptions
//! differ, this holds for each topic.
//!
//! A [wide](Breadth::Wide) assignment gives each partition more members, so that all of them can work
//! whichever partition has records. A group gets one if it limits the record locks of each member.

use std::collections::BTreeSet;

use klamm_types::{PartitionId, TopicId};

use crate::collect::CollectSmall as _;
use crate::group::PartitionsByTopic;

pub(super) const NAME: &str = "simple";

/// A wide assignment has at most this many pairs of a member and a partition. Each pair is stored, and costs
/// time in every fetch of its member.
const PAIRS_MAX: usize = 10_000;

/// How many members a partition gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Breadth {
    /// As few as keep all members assigned, as in Kafka.
    Narrow,
    /// All its subscribers, or as many as [`PAIRS_MAX`] allows, but never fewer than in a narrow assignment.
    Wide,
}

/// A member as the assignor sees it.
pub(super) struct Subscriber<'a> {
    /// The subscribed topics that have partitions to assign.
    pub(super) topics: BTreeSet<TopicId>,
    /// The member's previous target assignment.
    pub(super) current: &'a PartitionsByTopic,
}

/// Computes the partitions of each member, in the order of `members`.
pub(super) fn assign(
    partitions: &PartitionsByTopic,
    members: &[Subscriber<'_>],
    breadth: Breadth,
) -> Vec<PartitionsByTopic> {
    let subscriptions: BTreeSet<&BTreeSet<TopicId>> =
        members.iter().map(|member| &member.topics).filter(|topics| !topics.is_empty()).collect_small();
    // The sets of topics whose partitions are distributed together.
    let pools: Vec<Vec<TopicId>> = match subscriptions.first() {
        Some(topics) if subscriptions.len() == 1 => vec![topics.iter().copied().collect()],
        _ => partitions.keys().map(|topic| vec![*topic]).collect(),
    };
    let sharers_max = match breadth {
        Breadth::Narrow => 0,
        Breadth::Wide => {
            let subscribed =
                partitions.iter().filter(|(id, _)| subscriptions.iter().any(|topics| topics.contains(*id)));
            PAIRS_MAX / subscribed.map(|(_, partitions)| partitions.len()).sum::<usize>().max(1)
        }
    };
    let mut targets = vec![PartitionsByTopic::new(); members.len()];
    let mut loads = vec![0; members.len()];
    for topics in pools {
        let pool =
            topics.iter().flat_map(|topic| partitions[topic].iter().map(|partition| (*topic, *partition)));
        let pool: Vec<(TopicId, PartitionId)> = pool.collect();
        let mut subscribers: Vec<usize> =
            (0..members.len()).filter(|member| members[*member].topics.contains(&topics[0])).collect();
        // If the partitions do not divide evenly, the rest goes to the members that have the fewest
        // partitions of other topics.
        subscribers.sort_by_key(|member| loads[*member]);
        let current = subscribers.iter().map(|member| {
            let held = topics.iter().filter_map(|topic| members[*member].current.get_key_value(topic));
            let held = held.flat_map(|(topic, held)| held.iter().map(|partition| (*topic, *partition)));
            held.filter_map(|partition| pool.binary_search(&partition).ok()).collect()
        });
        let current: Vec<Vec<usize>> = current.collect();
        let sharers = sharers_max.min(subscribers.len());
        let shares = if sharers > subscribers.len().div_ceil(pool.len().max(1)) {
            deal(pool.len(), sharers, subscribers.len())
        } else {
            distribute(pool.len(), &current)
        };
        for (member, mut held) in subscribers.into_iter().zip(shares) {
            loads[member] += held.len();
            held.sort_unstable();
            for (topic, partition) in held.into_iter().map(|index| pool[index]) {
                targets[member].entry(topic).or_default().push(partition);
            }
        }
    }
    targets
}

/// Deals each of the partitions `0..partition_count` to the next `sharers` members in turn. A member may lose
/// partitions by this, but it keeps its locks in them.
fn deal(partition_count: usize, sharers: usize, member_count: usize) -> Vec<Vec<usize>> {
    let mut held = vec![Vec::new(); member_count];
    for pair in 0..partition_count * sharers {
        held[pair % member_count].push(pair / sharers);
    }
    held
}

/// Distributes the partitions `0..partition_count` among members whose present partitions are `current`.
fn distribute(partition_count: usize, current: &[Vec<usize>]) -> Vec<Vec<usize>> {
    let mut held = vec![Vec::new(); current.len()];
    if partition_count == 0 || current.is_empty() {
        return held;
    }
    let sharers = current.len().div_ceil(partition_count);
    let quota = sharers * partition_count / current.len();
    // How many members get one partition more than the quota.
    let mut extras = sharers * partition_count % current.len();
    let mut vacancies = vec![sharers; partition_count];

    for (held, current) in held.iter_mut().zip(current) {
        for partition in current {
            if vacancies[*partition] == 0 {
                continue;
            }
            if held.len() == quota && extras > 0 {
                extras -= 1;
            } else if held.len() >= quota {
                break;
            }
            vacancies[*partition] -= 1;
            held.push(*partition);
        }
    }

    let open = vacancies.into_iter().enumerate();
    let mut open = open.flat_map(|(partition, count)| std::iter::repeat_n(partition, count));
    // If partitions are shared, the quota is 1. So no member gets a partition twice here.
    for held in &mut held {
        held.extend(open.by_ref().take(quota.saturating_sub(held.len())));
    }
    for partition in open {
        let taker = held.iter_mut().find(|held| held.len() == quota && !held.contains(&partition));
        taker.expect("more members are at their quota than share a partition").push(partition);
    }
    held
}

#[cfg(test)]
mod tests {
    use klamm_types::SplitMix64;

    use super::*;

    fn counts(held: &[Vec<usize>]) -> Vec<usize> {
        held.iter().map(Vec::len).collect()
    }

    fn assert_balanced(partition_count: usize, held: &[Vec<usize>]) {
        for partition in 0..partition_count {
            let sharers = held.iter().filter(|held| held.contains(&partition)).count();
            assert_eq!(sharers, held.len().div_ceil(partition_count), "{held:?}");
        }
        let counts = counts(held);
        assert_eq!(counts.iter().sum::<usize>(), held.len().div_ceil(partition_count) * partition_count);
        assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{held:?}");
    }

    #[test]
    fn any_previous_assignment_gives_a_balanced_one_that_then_stays() {
        let mut random = SplitMix64::new(1);
        for member_count in 1..=20 {
            for partition_count in 1..=20 {
                for rarity in [1, 2, 5, 20, 1_000] {
                    let mut some = || (0..partition_count).filter(|_| random.below(rarity) == 0).collect();
                    let current: Vec<Vec<usize>> = (0..member_count).map(|_| some()).collect();
                    let held = distribute(partition_count, &current);
                    assert_balanced(partition_count, &held);
                    assert_eq!(distribute(partition_count, &held), held);
                }
            }
        }
    }

    #[test]
    fn a_new_member_gets_only_the_excess_of_the_others() {
        let held = distribute(6, &[vec![0, 1, 2], vec![3, 4, 5], vec![]]);
        assert_eq!(held, [vec![0, 1], vec![3, 4], vec![2, 5]]);
        assert_eq!(counts(&distribute(2, &[vec![0], vec![1], vec![]])), [2, 1, 1]);
    }

    #[test]
    fn a_wide_assignment_gives_a_partition_as_many_members_as_the_bound_allows() {
        let topic = TopicId([1; 16]);
        let current = &PartitionsByTopic::new();
        for (member_count, partition_count, sharers) in
            [(3, 3, 3), (200, 50, 200), (200, 51, 196), (7, 3_000, 3), (5, 10_001, 1)]
        {
            let partitions =
                PartitionsByTopic::from([(topic, (0..partition_count).map(PartitionId).collect())]);
            let members: Vec<_> =
                (0..member_count).map(|_| Subscriber { topics: BTreeSet::from([topic]), current }).collect();
            let targets = assign(&partitions, &members, Breadth::Wide);
            for partition in &partitions[&topic] {
                let holders = targets.iter().filter(|target| target[&topic].binary_search(partition).is_ok());
                assert_eq!(holders.count(), sharers, "{member_count} members, {partition_count} partitions");
            }
            let loads = || targets.iter().map(|target| target[&topic].len());
            assert!(loads().max().unwrap() - loads().min().unwrap() <= 1);
        }
    }

    #[test]
    fn topics_are_pooled_only_if_all_members_have_the_same() {
        let [a, b] = [1, 2].map(|byte| TopicId([byte; 16]));
        let first = vec![PartitionId(0)];
        let partitions = PartitionsByTopic::from([(a, first.clone()), (b, first.clone())]);
        let current = &PartitionsByTopic::new();
        let topics_for = |subscriptions: &[&[TopicId]]| -> Vec<Vec<TopicId>> {
            let members = subscriptions.iter().map(|topics| topics.iter().copied().collect());
            let members: Vec<_> = members.map(|topics| Subscriber { topics, current }).collect();
            assign(&partitions, &members, Breadth::Narrow)
                .into_iter()
                .map(|target| target.into_keys().collect())
                .collect()
        };
        assert_eq!(topics_for(&[&[a, b], &[a, b], &[]]), [vec![a], vec![b], vec![]]);
        assert_eq!(topics_for(&[&[a, b], &[b], &[]]), [vec![a, b], vec![b], vec![]]);
        assert_eq!(topics_for(&[&[]]), [vec![]]);
    }
}

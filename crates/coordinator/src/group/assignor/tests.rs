use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{PartitionId, TopicId};
use proptest::prelude::*;

use super::*;

fn topic_id(number: usize) -> TopicId {
    TopicId((number as u128 + 1).to_be_bytes())
}

/// A test group: the number of partitions of each topic, and the topics of each member.
#[derive(Clone, Debug)]
struct Scene {
    topics: Vec<usize>,
    members: BTreeMap<String, BTreeSet<usize>>,
    current: BTreeMap<String, PartitionsByTopic>,
}

impl Scene {
    fn new(topics: &[usize], members: &[(&str, &[usize])]) -> Self {
        let members =
            members.iter().map(|(id, topics)| ((*id).to_owned(), topics.iter().copied().collect())).collect();
        Self { topics: topics.to_vec(), members, current: BTreeMap::new() }
    }

    fn input(&self) -> Assignable<'_> {
        let subscribed: BTreeSet<usize> = self.members.values().flatten().copied().collect();
        let size = |topic: usize| if subscribed.contains(&topic) { self.topics[topic] } else { 0 };
        let topics = (0..self.topics.len()).map(|topic| (topic_id(topic), size(topic))).collect();
        let mut input = Assignable { topics, ..Assignable::default() };
        for (id, topics) in self.members.iter().filter(|(_, topics)| !topics.is_empty()) {
            let topics: Vec<usize> = topics.iter().copied().collect();
            let found = input.subscriptions.iter().position(|known| *known == topics);
            let subscription = found.unwrap_or_else(|| {
                input.subscriptions.push(topics);
                input.subscriptions.len() - 1
            });
            let current = self.current.get(id);
            input.members.push(AssignableMember { id, instance: None, subscription, current });
        }
        input
    }

    /// Runs the assignor and applies the result. Returns how many partitions changed their owner.
    fn assign(&mut self, assignor: Assignor) -> usize {
        let input = self.input();
        let assignments = if input.members.is_empty() { Vec::new() } else { assignor.assign(&input) };
        let new: BTreeMap<String, PartitionsByTopic> =
            input.members.iter().map(|member| member.id.to_owned()).zip(assignments).collect();
        let before = owners(&self.current);
        let has_moved = |(slot, owner): &((TopicId, PartitionId), &str)| {
            let old = before.binary_search_by_key(slot, |(slot, _)| *slot);
            old.is_ok_and(|old| before[old].1 != *owner)
        };
        let moved = owners(&new).into_iter().filter(has_moved).count();
        self.current = new;
        moved
    }

    fn load(&self, member: &str) -> usize {
        self.current.get(member).map_or(0, |partitions| partitions.values().map(Vec::len).sum())
    }

    /// Checks that every partition of a subscribed topic has one owner, and that the owner subscribes to the
    /// topic.
    fn check_ownership(&self) {
        let mut seen = BTreeSet::new();
        for (member, assignment) in &self.current {
            for (id, partitions) in assignment {
                let topic = (0..self.topics.len()).find(|topic| topic_id(*topic) == *id).unwrap();
                assert!(
                    self.members[member].contains(&topic),
                    "{member} does not subscribe to topic {topic}"
                );
                assert!(partitions.is_sorted());
                for partition in partitions {
                    assert!((partition.0 as usize) < self.topics[topic]);
                    assert!(seen.insert((topic, *partition)), "two owners");
                }
            }
        }
        let subscribed: BTreeSet<usize> = self.members.values().flatten().copied().collect();
        assert_eq!(seen.len(), subscribed.iter().map(|topic| self.topics[*topic]).sum::<usize>());
    }

    /// Checks that no partition could move to a member with at least two fewer than its owner.
    fn check_balance(&self) {
        for topic in 0..self.topics.len() {
            let holds = |member: &&String| self.current[*member].contains_key(&topic_id(topic));
            let most = self.current.keys().filter(holds).map(|member| self.load(member)).max();
            let subscribers = self.members.iter().filter(|(_, topics)| topics.contains(&topic));
            let least = subscribers.map(|(member, _)| self.load(member)).min();
            let balanced = most.is_none() || most < least.map(|least| least + 2);
            assert!(balanced, "topic {topic} could move: {most:?}, {least:?}");
        }
    }
}

/// The owner of each partition, ordered by partition.
fn owners(current: &BTreeMap<String, PartitionsByTopic>) -> Vec<((TopicId, PartitionId), &str)> {
    let mut owners = Vec::new();
    for (member, assignment) in current {
        for (id, partitions) in assignment {
            owners.extend(partitions.iter().map(|partition| ((*id, *partition), member.as_str())));
        }
    }
    owners.sort_unstable();
    owners
}

#[test]
fn range_gives_blocks_to_static_members_first() {
    let scene = Scene::new(&[7, 3], &[("a", &[0, 1]), ("b", &[0, 1]), ("c", &[0])]);
    let mut input = scene.input();
    input.members[2].instance = Some("z");
    let assignments = Assignor::Range.assign(&input);
    let numbers = |member: usize, topic: usize| -> Vec<i32> {
        let partitions = assignments[member].get(&topic_id(topic)).cloned().unwrap_or_default();
        partitions.into_iter().map(|partition| partition.0).collect()
    };
    assert_eq!(numbers(2, 0), [0, 1, 2], "the static member comes first and has the larger block");
    assert_eq!((numbers(0, 0), numbers(1, 0)), (vec![3, 4], vec![5, 6]));
    assert_eq!((numbers(0, 1), numbers(1, 1)), (vec![0, 1], vec![2]));
    assert!(numbers(2, 1).is_empty());
}

#[test]
fn range_leaves_the_last_members_without_a_partition() {
    let mut scene = Scene::new(&[2], &[("a", &[0]), ("b", &[0]), ("c", &[0])]);
    scene.assign(Assignor::Range);
    assert_eq!((scene.load("a"), scene.load("b"), scene.load("c")), (1, 1, 0));
}

#[test]
fn uniform_spreads_each_topic() {
    let mut scene = Scene::new(&[10, 10], &[("a", &[0, 1]), ("b", &[0, 1])]);
    scene.assign(Assignor::Uniform);
    for member in ["a", "b"] {
        let sizes: Vec<usize> = scene.current[member].values().map(Vec::len).collect();
        assert_eq!(sizes, [5, 5], "one topic is as busy as the other for {member}");
    }
    scene.members.insert("c".to_owned(), BTreeSet::from([0, 1]));
    assert_eq!(scene.assign(Assignor::Uniform), 6, "only the share of the new member moves");
    assert!(scene.current["c"].len() == 2);
}

#[test]
fn uniform_moves_nothing_in_a_balanced_group() {
    let mut scene = Scene::new(&[5], &[("a", &[0]), ("b", &[0])]);
    // The second member has the odd partition, and must keep it.
    let partitions = |numbers: &[i32]| {
        PartitionsByTopic::from([(topic_id(0), numbers.iter().copied().map(PartitionId).collect())])
    };
    scene.current =
        BTreeMap::from([("a".to_owned(), partitions(&[0, 1])), ("b".to_owned(), partitions(&[2, 3, 4]))]);
    let before = scene.current.clone();
    assert_eq!(scene.assign(Assignor::Uniform), 0);
    assert_eq!(scene.current, before);
}

#[test]
fn ten_thousand_members_share_a_hundred_thousand_partitions() {
    let ids: Vec<String> = (0..10_000).map(|number| format!("member-{number:05}")).collect();
    let all: BTreeSet<usize> = (0..20).collect();
    let members = ids.iter().map(|id| (id.clone(), all.clone())).collect();
    let mut scene = Scene { topics: vec![5_000; 20], members, current: BTreeMap::new() };
    scene.assign(Assignor::Uniform);
    assert!(ids.iter().all(|id| scene.load(id) == 10));
    scene.members.remove(&ids[77]);
    scene.current.remove(&ids[77]);
    assert_eq!(scene.assign(Assignor::Uniform), 0, "what a member leaves is shared, nothing else moves");
    // A thousand members drop half of the topics.
    for id in ids.iter().skip(100).take(1_000) {
        scene.members.insert(id.clone(), (0..20).step_by(2).collect());
    }
    scene.assign(Assignor::Uniform);
    scene.check_balance();
}

/// A change to a group between two assignments.
#[derive(Clone, Debug)]
enum Change {
    Join(u8, Vec<usize>),
    Leave(u8),
    Grow(usize, usize),
    Nothing,
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        3 => (0..12u8, prop::collection::vec(0..5usize, 1..5)).prop_map(|(id, topics)| Change::Join(id, topics)),
        2 => (0..12u8).prop_map(Change::Leave),
        1 => (0..5usize, 1..9usize).prop_map(|(topic, more)| Change::Grow(topic, more)),
        1 => Just(Change::Nothing),
    ]
}

proptest! {
    #[test]
    fn partitions_stay_owned_and_balanced(changes in prop::collection::vec(change(), 1..30)) {
        let mut scene = Scene { topics: vec![3, 8, 1, 13, 5], members: BTreeMap::new(), current: BTreeMap::new() };
        for change in changes {
            match change {
                Change::Join(id, topics) => {
                    scene.members.insert(format!("m{id:02}"), topics.into_iter().collect());
                }
                Change::Leave(id) => {
                    scene.members.remove(&format!("m{id:02}"));
                    scene.current.remove(&format!("m{id:02}"));
                }
                Change::Grow(topic, more) => scene.topics[topic] += more,
                Change::Nothing => {}
            }
            let mut ranged = scene.clone();
            ranged.assign(Assignor::Range);
            ranged.check_ownership();
            scene.assign(Assignor::Uniform);
            scene.check_ownership();
            scene.check_balance();
            let settled = scene.current.clone();
            prop_assert_eq!(scene.assign(Assignor::Uniform), 0, "a second run moves nothing");
            prop_assert_eq!(&scene.current, &settled);
        }
    }

    #[test]
    fn equal_subscriptions_differ_by_one_partition_and_move_the_least(
        topics in prop::collection::vec(0..20usize, 1..6),
        sizes in prop::collection::vec(1..15usize, 2..6),
    ) {
        let all: BTreeSet<usize> = (0..topics.len()).collect();
        let total: usize = topics.iter().sum();
        let mut scene = Scene { topics, members: BTreeMap::new(), current: BTreeMap::new() };
        for size in sizes {
            let before = scene.members.len();
            scene.members = (0..size).map(|id| (format!("m{id:02}"), all.clone())).collect();
            scene.current.retain(|id, _| scene.members.contains_key(id));
            let (share, larger) = (total / size, total % size);
            let kept: usize = {
                let mut loads: Vec<usize> = scene.members.keys().map(|id| scene.load(id)).collect();
                loads.sort_unstable_by(|a, b| b.cmp(a));
                loads.iter().enumerate().map(|(rank, load)| (*load).min(share + usize::from(rank < larger))).sum()
            };
            let held: usize = scene.members.keys().map(|id| scene.load(id)).sum();
            let moved = scene.assign(Assignor::Uniform);
            scene.check_ownership();
            prop_assert_eq!(moved, held - kept, "from {} to {} members", before, size);
            let loads: Vec<usize> = scene.members.keys().map(|id| scene.load(id)).collect();
            prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1);
        }
    }
}

//! Random clusters come to rest, and a large one survives the loss of a rack.

use klamm_control::NewTopic;
use klamm_control::planner::Planner;
use klamm_metadata::{Goal, NodeGoal};
use klamm_types::BrokerId;

use super::world::{GIB, World, copies, spread};

fn below(world: &mut World, end: i32) -> i32 {
    i32::try_from(world.chance.below(end.unsigned_abs().into())).unwrap()
}

/// Half of the clusters are *plain*: without racks and tight disks, so that all counts can become equal.
fn come_to_rest(seed: u64) {
    let mut world = World::new(seed, &[]);
    let is_plain = seed.is_multiple_of(2);
    let racks = if is_plain { 1 } else { 1 + below(&mut world, 4) };
    let add = |world: &mut World, id: i32| {
        let rack = below(world, racks).to_string();
        world.add_broker(id, &rack);
        if !is_plain {
            let capacity = (100 + world.chance.below(400)) * GIB;
            world.capacities.insert(BrokerId(id), capacity);
        }
    };
    let first = 1 + below(&mut world, 6);
    (1..=first).for_each(|id| add(&mut world, id));
    let mut topics = Vec::new();
    for number in 0..=below(&mut world, 5) {
        let (partitions, factor) =
            (Some(1 + below(&mut world, 20)), Some(1 + below(&mut world, first.min(3))));
        let topic = NewTopic {
            name: format!("t{number}"),
            partitions,
            replication_factor: factor,
            ..NewTopic::default()
        };
        topics.push(world.create(topic, |chance| chance.below(4 * GIB) << chance.below(3)));
    }
    let all = first + below(&mut world, 4);
    (first + 1..=all).for_each(|id| add(&mut world, id));
    let drained = (all > 3 && below(&mut world, 2) == 0).then(|| BrokerId(1 + below(&mut world, all)));
    drained.into_iter().for_each(|id| world.goal(Goal::Node(id, NodeGoal::Drain)));
    if below(&mut world, 3) == 0 {
        let factor = 1 + below(&mut world, all.min(3));
        world.goal(Goal::Replicas(topics[0], u16::try_from(factor).unwrap()));
    }
    world.speed = 20 + world.chance.below(80);
    for _ in 0..below(&mut world, 4) {
        world.wait(60_000);
        world.step();
        let victim = 1 + below(&mut world, all);
        let rack = world.image.cluster.broker(BrokerId(victim)).unwrap().rack.clone().unwrap();
        world.kill(victim);
        world.wait(50_000 * i64::from(victim % 3));
        world.step();
        world.add_broker(victim, &rack);
        world.planner = Planner::default();
    }
    world.settle();
    // Partitions that were moved for their size may move again after an hour.
    let has_rested = (0..20).any(|_| {
        world.wait(3_600_000);
        let before = world.started.len();
        world.settle();
        world.started.len() == before
    });
    assert!(has_rested, "seed {seed}");
    world.planner = Planner::default();
    assert_eq!(world.settle(), [], "seed {seed}: a second run");
    check_end(&mut world, seed, drained, is_plain);
}

fn check_end(world: &mut World, seed: u64, drained: Option<BrokerId>, is_plain: bool) {
    let forecast = world.forecast();
    assert_eq!((forecast.under_way.len(), forecast.queued.len()), (0, 0), "seed {seed}");
    let left = drained.map_or(0, |id| world.image.topics.load(id).replicas);
    let blocked = forecast.blocked.iter().filter(|one| !one.leaving.is_empty()).count();
    assert_eq!(left as usize, blocked, "seed {seed}: a replica that must move is blocked with a reason");
    if is_plain {
        let staying = world.image.cluster.brokers().map(|broker| broker.id).filter(|id| Some(*id) != drained);
        let counts: Vec<_> = staying.map(|id| world.image.topics.load(id).replicas).collect();
        assert!(spread(&counts) <= 1 && forecast.blocked.is_empty(), "seed {seed}: {counts:?}");
    }
}

#[test]
fn random_clusters_come_to_rest() {
    (0..100).for_each(come_to_rest);
}

#[ignore = "a long campaign"]
#[test]
fn ten_thousand_random_clusters_come_to_rest() {
    (0..10_000).for_each(come_to_rest);
}

#[test]
fn each_topic_has_even_leaders_after_growing_from_3_to_12_brokers() {
    for (seed, racks) in [["a", "b", "c"], ["a"; 3]].into_iter().cycle().take(6).enumerate() {
        let mut world = World::new(seed as u64, &racks);
        for partitions in [1, 3, 6, 12, 13, 24, 30, 50, 100] {
            let topic = NewTopic {
                name: format!("t{partitions}"),
                partitions: Some(partitions),
                replication_factor: Some(3),
                ..NewTopic::default()
            };
            world.create(topic, |_| GIB);
        }
        (4..=12).for_each(|id| world.add_broker(id, racks[(id as usize - 4) / 3]));
        world.settle();
        for topic in world.image.topics.topics() {
            let led_by =
                |id| topic.partitions().filter(|(_, known)| known.replicas[0] == BrokerId(id)).count() as u32;
            let leaders: Vec<_> = (1..=12).map(led_by).collect();
            assert!(spread(&leaders) <= 1, "{racks:?}, {}: {leaders:?}", topic.name);
        }
        assert!(spread(&world.preferred()) <= 1, "{racks:?}: {:?}", world.preferred());
    }
}

/// Ten brokers in each of three racks. The third is lost, and ten new brokers take its place.
fn lose_a_rack(topics: i32) {
    let racks: Vec<_> = ["a", "b", "c"].into_iter().flat_map(|rack| [rack; 10]).collect();
    let mut world = World::new(1, &racks);
    for number in 0..topics {
        let topic = NewTopic {
            name: format!("t{number}"),
            partitions: Some(100),
            replication_factor: Some(3),
            ..NewTopic::default()
        };
        world.create(topic, |chance| chance.below(2 << 20));
    }
    world.settle();
    (21..=30).for_each(|id| world.kill(id));
    (31..=40).for_each(|id| world.add_broker(id, "c"));
    assert_eq!(world.settle(), [], "the rack may return");
    world.wait(900_000);
    let share = topics.unsigned_abs() * 10;
    assert_eq!(copies(&world.settle()), share * 10, "each lost replica is copied once");
    assert_eq!(world.counts(), [[share; 20].as_slice(), &[0; 10], &[share; 10]].concat());
    assert!(
        world
            .image
            .topics
            .partitions()
            .all(|(_, _, known)| world.racks_of(&known.replicas) == 3 && known.isr.len() == 3)
    );
    (21..=30).for_each(|id| world.goal(Goal::Node(BrokerId(id), NodeGoal::Remove)));
    world.settle();
    assert!(world.counts().len() == 30 && spread(&world.preferred()) <= 1, "{:?}", world.preferred());
}

#[test]
fn a_lost_rack_is_replaced() {
    lose_a_rack(10);
}

#[ignore = "a long campaign"]
#[test]
fn a_lost_rack_of_300_000_replicas_is_replaced() {
    lose_a_rack(1_000);
}

//! One situation at a time. Many are bugs of Cruise Control (CC), Redpanda (RP) and Kafka.

use klamm_control::planner::{LoadReport, Obstacle, Planner, Wait};
use klamm_control::{NewTopic, Reassignment, Voters};
use klamm_metadata::{ConfigResource, Goal, MoveReason, NodeGoal};
use klamm_types::{BrokerId, PartitionId, TopicName, TopicPartition};

use super::world::{GIB, World, copies, ids, spread};

fn drain(id: i32) -> Goal {
    Goal::Node(BrokerId(id), NodeGoal::Drain)
}

fn turn_off(world: &mut World) {
    world.set(ConfigResource::BrokerDefault, "klamm.planner.enable", Some("false")).unwrap();
}

fn reassign(world: &mut World, partition: i32, replicas: &[i32]) -> bool {
    let partition = TopicPartition::new(TopicName::new("t").unwrap(), PartitionId(partition));
    let result = world
        .control()
        .alter_reassignments(&[Reassignment { partition, replicas: Some(ids(replicas)) }], true);
    world.commit(result)[0].is_ok()
}

/// RP 29241: moves under way were not counted. RP 9261: a new node got the partitions of one topic. CC 233: a
/// restart forgot the rest.
#[test]
fn two_new_brokers_get_their_share_of_each_topic_with_no_needless_copy() {
    let mut world = World::new(1, &["", "", ""]);
    let topics = [world.topic("a", 50, 3), world.topic("b", 7, 3), world.topic("c", 12, 2)];
    (4..=5).for_each(|id| world.add_broker(id, ""));
    world.speed = 30;
    assert_eq!(world.step().started, [], "a broker may be followed by another");
    let forecast = world.forecast();
    assert!(matches!(forecast.wait, Some(Wait::Settling { .. })));
    world.wait(60_000);
    assert_eq!(world.step().started.len(), 8, "four large partitions into each");
    world.planner = Planner::default();
    world.settle();
    let counts = world.counts();
    assert_eq!((spread(&counts), spread(&world.preferred())), (0, 1), "{counts:?}");
    assert_eq!(
        (copies(&world.started), copies(&forecast.queued)),
        (counts[3] + counts[4], counts[3] + counts[4])
    );
    for topic in topics.map(|id| world.image.topics.topic(id).unwrap()) {
        let count = |id| {
            topic.partitions().filter(|(_, known)| known.replicas.contains(&BrokerId(id))).map(|_| 1).sum()
        };
        assert!(spread(&[1, 2, 3, 4, 5].map(count)) <= 1, "{}", topic.name);
    }
    assert_eq!(world.settle(), []);
}

#[test]
fn an_older_cluster_or_one_that_is_turned_off_moves_only_on_request() {
    for is_older in [true, false] {
        let mut world = World::new(2, &["", ""]);
        world.topic("t", 6, 1);
        match is_older {
            true => world.set(ConfigResource::Planner, "automatic", None).unwrap(),
            false => turn_off(&mut world),
        }
        world.add_broker(3, "");
        assert_eq!(world.settle(), []);
        world.goal(Goal::Balance { unpins: false });
        world.settle();
        assert_eq!((world.counts(), world.open_goals()), (vec![2, 2, 2], vec![]));
    }
}

#[test]
fn replicas_that_were_placed_by_hand_stay_unless_their_broker_leaves() {
    let mut world = World::new(4, &["", "", ""]);
    let topic = world.pinned_topic("t", &[&[1], &[1], &[1], &[1], &[1], &[1]]);
    assert_eq!(world.settle(), []);
    world.goal(drain(1));
    world.settle();
    assert_eq!(world.counts(), [0, 3, 3]);
    assert!(reassign(&mut world, 0, &[1]), "a move by hand ends a drain that is complete");
    world.settle();
    assert_eq!((world.replicas(topic, 0), world.counts()[0], world.open_goals()), (vec![1], 1, vec![]));
    world.goal(Goal::Balance { unpins: true });
    world.settle();
    assert_eq!((world.counts(), world.open_goals()), (vec![2, 2, 2], vec![]));
}

#[test]
fn a_drain_that_is_repeated_keeps_the_factor_and_its_broker_gets_nothing_new() {
    let mut world = World::new(5, &["", "", "", "", ""]);
    let topic = world.pinned_topic("t", &[&[1, 2, 3], &[1, 2, 4]]);
    world.speed = 0;
    for _ in 0..3 {
        world.goal(drain(3));
        world.step();
    }
    assert!(!reassign(&mut world, 1, &[1, 2, 3]));
    world.topic("later", 10, 3);
    world.speed = 100;
    world.settle();
    assert_eq!((world.replicas(topic, 0).len(), world.counts()[2]), (3, 0));
}

/// RP 11899: it hung and reported nothing.
#[test]
fn a_drain_without_a_target_is_blocked_with_its_reason() {
    let mut world = World::new(6, &["", "", ""]);
    world.topic("t", 2, 3);
    world.goal(drain(3));
    assert_eq!(world.settle(), []);
    let obstacles: Vec<_> =
        world.forecast().blocked.into_iter().map(|one| (one.leaving, one.obstacle)).collect();
    assert_eq!(obstacles, vec![(ids(&[3]), Obstacle::NoTarget { needed: 3, usable: 2 }); 2]);
    world.add_broker(4, "");
    world.capacities.insert(BrokerId(4), GIB * 3 / 2);
    world.settle();
    assert_eq!(
        (world.counts()[2], world.forecast().blocked[0].obstacle),
        (1, Obstacle::NoRoom { bytes: GIB })
    );
}

#[test]
fn moves_that_stall_hold_up_no_others() {
    let mut world = World::new(7, &["", "", ""]);
    world.pinned_topic("t", &[&[1][..]; 20]);
    world.stuck.insert(BrokerId(2));
    world.goal(drain(1));
    (0..400).for_each(|_| _ = world.step());
    let blocked = world.forecast().blocked;
    assert_eq!(world.counts(), [10, 10, 10]);
    assert!(
        blocked.len() == 10
            && blocked.iter().all(|one| one.obstacle == Obstacle::Stalled { broker: BrokerId(2) })
    );
}

#[test]
fn the_planner_cancels_only_its_own_moves() {
    let mut world = World::new(8, &["", "", "", ""]);
    let topic = world.pinned_topic("t", &[&[1, 2], &[1, 2]]);
    world.speed = 0;
    assert!(reassign(&mut world, 1, &[3, 2]));
    world.goal(drain(1));
    assert_eq!(world.step().started[0].to, ids(&[4, 2]));
    world.kill(4);
    world.wait(60_000);
    assert_eq!(
        (world.step().cancelled, &world.step().started[0].to),
        (1, &ids(&[2, 3])),
        "its target has stayed away"
    );
    world.set(ConfigResource::Planner, "node/1", None).unwrap();
    assert_eq!(world.forecast().under_way.len(), 1, "a forecast leaves out what the next step cancels");
    assert_eq!((world.step().cancelled, world.step().cancelled), (1, 0));
    assert_eq!((world.replicas(topic, 0), world.replicas(topic, 1)), (vec![2, 1], vec![3, 2, 1]));
}

/// RP 5894: after a change of the controller, all nodes counted as unavailable.
#[test]
fn a_dead_broker_is_rebuilt_after_a_quarter_of_an_hour_that_this_controller_has_seen() {
    let mut world = World::new(9, &["", "", "", "", ""]);
    world.topic("t", 20, 3);
    world.kill(5);
    world.wait(890_000);
    assert_eq!(world.step().started, []);
    world.planner = Planner::default();
    world.wait(890_000);
    assert_eq!(world.step().started, []);
    world.speed = 0;
    world.wait(10_000);
    assert_eq!(world.step().started[0].reason, Some(MoveReason::Rebuild));
    world.planner = Planner::default();
    assert_eq!(world.step().cancelled, 0, "its successor goes on");
    world.speed = 100;
    world.settle();
    assert_eq!(world.counts(), [15, 15, 15, 15, 0]);
}

#[test]
fn half_of_the_brokers_are_given_up_only_if_they_are_a_rack() {
    for (racks, rebuilt) in [(["a", "a", "b", "b"], [4, 4, 0, 0]), (["", "", "", ""], [2, 2, 2, 2])] {
        let mut world = World::new(10, &racks);
        world.pinned_topic("t", &[&[1, 3], &[2, 4], &[1, 4], &[2, 3]]);
        (3..=4).for_each(|id| world.kill(id));
        world.wait(900_000);
        world.settle();
        assert_eq!(world.counts(), rebuilt);
    }
}

#[test]
fn a_replacement_gets_each_replica_once_and_the_old_node_goes_step_by_step() {
    let mut world = World::new(11, &["", "", "", ""]);
    world.topic("t", 12, 2);
    let voters = |all: &[i32], up: &[i32]| Voters {
        all: ids(all).into_iter().collect(),
        up_to_date: ids(up).into_iter().collect(),
    };
    world.voters = voters(&[1, 2, 3], &[1, 2]);
    world.add_broker(7, "");
    world.goal(Goal::Node(BrokerId(1), NodeGoal::Replace(BrokerId(7))));
    assert_eq!((copies(&world.settle()), world.counts()), (6, vec![0, 6, 6, 6, 6]));
    assert_eq!(world.step().vote_to_remove, None, "2 alone is no majority of 2 and 3");
    world.voters = voters(&[1, 2, 3], &[1, 2, 3]);
    assert_eq!(world.step().vote_to_remove, Some(BrokerId(1)));
    world.voters = voters(&[2, 3], &[2, 3]);
    world.settle();
    assert_eq!(world.counts().len(), 5, "it still runs");
    world.kill(1);
    world.settle();
    assert_eq!((world.counts().len(), world.open_goals()), (4, vec![]));
}

#[test]
fn a_dead_node_loses_its_vote_although_a_partition_cannot_leave_it() {
    let mut world = World::new(13, &["", "", ""]);
    world.pinned_topic("t", &[&[1]]);
    world.voters =
        Voters { all: ids(&[1, 2, 3]).into_iter().collect(), up_to_date: ids(&[2, 3]).into_iter().collect() };
    world.kill(1);
    world.goal(Goal::Node(BrokerId(1), NodeGoal::Remove));
    assert_eq!(world.step().vote_to_remove, Some(BrokerId(1)));
    assert_eq!(world.forecast().blocked[0].obstacle, Obstacle::NoLeader);
}

#[test]
fn the_factor_rises_over_racks_and_falls_to_replicas_in_sync() {
    let mut world = World::new(12, &["a", "a", "b", "b", "c"]);
    let topic = world.topic("t", 10, 1);
    world.goal(Goal::Replicas(topic, 3));
    world.settle();
    assert!((0..10).all(|partition| world.racks_of(&ids(&world.replicas(topic, partition))) == 3));
    world.kill(5);
    world.goal(Goal::Replicas(topic, 2));
    world.settle();
    assert_eq!((world.counts(), world.open_goals()), (vec![5, 5, 5, 5, 0], vec![]));
}

#[test]
fn a_factor_that_is_reached_does_not_undo_a_reassignment() {
    let mut world = World::new(12, &["", ""]);
    let topic = world.topic("t", 1, 2);
    world.goal(Goal::Replicas(topic, 2));
    assert!(reassign(&mut world, 0, &[1]));
    world.settle();
    assert_eq!((world.counts(), world.open_goals()), (vec![1, 0], vec![]));
}

#[test]
fn the_factor_of_a_renamed_topic_is_set_by_its_public_id() {
    let mut world = World::new(12, &["", ""]);
    let topic = world.topic("t", 1, 1);
    let stored = world.image.topics.topic(topic).unwrap().clone();
    for record in world.image.records_of_renaming(&stored, &TopicName::new("u").unwrap()) {
        world.record(record);
    }
    world.goal(Goal::Replicas(topic.renamed("t", "u"), 2));
    world.settle();
    assert_eq!((world.counts(), world.open_goals()), (vec![1, 1], vec![]));
}

#[test]
fn a_partition_whose_move_would_stop_its_producers_is_not_balanced() {
    let mut world = World::new(13, &[""]);
    world.config.min_insync_replicas = Some(2);
    world.topic("t", 4, 1);
    world.add_broker(2, "");
    assert_eq!(world.settle(), []);
}

#[test]
fn a_full_disk_is_relieved_and_unequal_sizes_are_exchanged() {
    let mut full = World::new(14, &["", ""]);
    full.topic("t", 20, 1);
    full.capacities.insert(BrokerId(1), 10 * GIB);
    assert!(full.settle().iter().any(|one| one.reason == Some(MoveReason::Disk)));
    assert!((7..=8).contains(&full.counts()[0]), "{:?}", full.counts());
    full.wait(3_600_000);
    assert_eq!(full.settle(), []);

    let mut uneven = World::new(15, &["", ""]);
    let new = NewTopic {
        name: "t".to_owned(),
        partitions: Some(8),
        replication_factor: Some(1),
        ..NewTopic::default()
    };
    let topic = uneven.create(new, |_| GIB);
    (1..=2).for_each(|id| _ = uneven.capacities.insert(BrokerId(id), 100 * GIB));
    let on_first = |world: &World| -> Vec<_> {
        (0..8).filter(|partition| world.replicas(topic, *partition) == [1]).collect()
    };
    for partition in on_first(&uneven) {
        uneven.sizes.insert((topic, PartitionId(partition)), 15 * GIB);
    }
    assert_eq!(copies(&uneven.settle()), 4);
    let first: u64 =
        on_first(&uneven).iter().map(|partition| uneven.sizes[&(topic, PartitionId(*partition))]).sum();
    assert_eq!((first / GIB, uneven.counts()), (32, vec![4, 4]));
}

#[test]
fn a_brokers_own_move_rate_overrides_the_clusters() {
    let mut world = World::new(12, &["", ""]);
    let key = "klamm.planner.move.bytes.per.second";
    world.set(ConfigResource::BrokerDefault, key, Some("100")).unwrap();
    world.set(ConfigResource::Broker(BrokerId(2)), key, Some("7")).unwrap();
    let rate = |id| {
        let report = LoadReport {
            broker: BrokerId(id),
            capacity_bytes: GIB,
            free_bytes: GIB,
            is_complete: true,
            sizes: Vec::new(),
            window_ms: 1_000,
            copied_bytes: 0,
        };
        Planner::default().on_load(world.control(), &report, world.now)
    };
    assert_eq!([1, 2].map(rate), [100, 7]);
}

//! When a node may stop.

use klamm_control::{StopCheck, StopRequests, Voters};
use klamm_types::BrokerId;

use super::world::{World, ids};

/// Three combined nodes with `min.insync.replicas=2`.
fn world(assignments: &[&[i32]]) -> World {
    let mut world = World::new(1, &["", "", ""]);
    world.config.min_insync_replicas = Some(2);
    world.pinned_topic("t", assignments);
    let all = || ids(&[1, 2, 3]).into_iter().collect();
    world.voters = Voters { all: all(), up_to_date: all() };
    world
}

fn check(world: &World, id: i32) -> StopCheck {
    StopRequests::default()
        .check(world.control(), &world.voters, world.now)
        .remove(&BrokerId(id))
        .unwrap_or_default()
}

fn may_stop(world: &mut World, requests: &mut StopRequests, id: i32) -> bool {
    world.commit(requests.request(world.control(), &world.voters, BrokerId(id), world.now)).is_empty()
}

#[test]
fn a_node_waits_until_the_one_before_it_is_in_sync() {
    let mut world = world(&[&[1, 2, 3], &[2, 3, 1]]);
    assert_eq!(check(&world, 2), StopCheck::default());
    world.kill(1);
    world.add_broker(1, "");
    let obstacle = "t-0 and 1 more partitions would fall below min.insync.replicas, since another replica is not in sync";
    assert_eq!(
        (check(&world, 2).obstacles, check(&world, 1)),
        (vec![obstacle.to_owned()], StopCheck::default())
    );
    world.catch_up();
    assert_eq!(check(&world, 2), StopCheck::default());
}

/// Strimzi's issue 2964: such a topic blocked every restart.
#[test]
fn a_partition_without_a_spare_replica_only_warns() {
    for replicas in [&[1][..], &[1, 2]] {
        let found = check(&world(&[replicas]), 1);
        assert_eq!((found.obstacles.len(), found.warnings.len()), (0, 1));
    }
}

#[test]
fn the_quorum_keeps_its_majority() {
    let mut world = world(&[&[1, 2, 3]]);
    world.voters.up_to_date.remove(&BrokerId(3));
    assert_eq!((check(&world, 1).obstacles.len(), check(&world, 3).obstacles.len()), (1, 0));
    world.voters.all.remove(&BrokerId(3));
    assert_eq!((check(&world, 1).obstacles.len(), check(&world, 1).warnings.len()), (0, 1));
}

#[test]
fn two_stops_do_not_race_but_all_nodes_may_stop_together() {
    let mut world = world(&[&[1, 2, 3]]);
    let mut requests = StopRequests::default();
    assert!(may_stop(&mut world, &mut requests, 1) && may_stop(&mut world, &mut requests, 1));
    assert!(!may_stop(&mut world, &mut requests, 2));
    assert!(!may_stop(&mut world, &mut StopRequests::default(), 2), "also after a change of the controller");
    assert!(may_stop(&mut world, &mut requests, 3));
    assert!(world.image.cluster.brokers().all(|broker| broker.shutting_down), "also 2, before it asks again");
    assert!(may_stop(&mut world, &mut requests, 2));
}

#[test]
fn a_node_that_has_started_again_does_not_stop_with_the_others() {
    let mut world = world(&[&[1, 2, 3]]);
    let mut requests = StopRequests::default();
    assert!(may_stop(&mut world, &mut requests, 1));
    world.kill(1);
    world.add_broker(1, "");
    assert!(!may_stop(&mut world, &mut requests, 2) && !may_stop(&mut world, &mut requests, 3));
    assert!(world.image.cluster.brokers().all(|broker| broker.is_active()));
}

#[test]
fn controllers_without_a_broker_take_turns_too() {
    let mut world = world(&[&[1, 2, 3]]);
    let mut requests = StopRequests::default();
    let all = || ids(&[11, 12, 13]).into_iter().collect();
    world.voters = Voters { all: all(), up_to_date: all() };
    assert!(may_stop(&mut world, &mut requests, 11) && !may_stop(&mut world, &mut requests, 12));
    assert!(may_stop(&mut world, &mut requests, 1));
}

//! Planned changes of leader, which wait until the leader has drained.

use klamm_control::*;
use klamm_types::*;

use crate::context::*;

/// Four brokers, and the topic `t` on the first three.
fn cluster(min_isr: u16) -> Cluster {
    let mut cluster = Cluster::new(4);
    cluster.finalize();
    cluster.topic("t", min_isr, &[&[1, 2, 3]]);
    cluster
}

/// The successor, and whether the leader must leave the ISR.
fn transfer(cluster: &Cluster) -> Option<(Option<i32>, bool)> {
    cluster.partition("t", 0).transfer.map(|it| (it.successor.map(|id| id.0), it.leaves_isr))
}

fn drain(cluster: &mut Cluster, drained: &[i32]) -> (Option<i32>, Vec<i32>, Vec<i32>, Vec<i32>) {
    let mut request = cluster.proposal("t", &[]);
    request.proposals[0].drained = ids(drained);
    let result = cluster.replication().alter_partition(&request).expect("the leader is registered");
    cluster.commit(result);
    state(&cluster.partition("t", 0))
}

/// Repeats the request of a broker to shut down, and returns whether it may exit.
fn stop(cluster: &mut Cluster, id: i32) -> bool {
    (0..3).any(|_| {
        let unfenced: Vec<_> =
            cluster.image.cluster.brokers().filter(|it| !it.fenced).map(|it| it.id.0).collect();
        unfenced.into_iter().for_each(|other| _ = cluster.heartbeat(other));
        cluster.heartbeat_as(id, cluster.epoch(id), false, true).expect("it is registered").may_shut_down
    })
}

/// Broker 2 leads, and the preferred leader is in sync again.
fn astray() -> Cluster {
    let mut cluster = cluster(2);
    cluster.start(1);
    cluster.set_isr("t", &[1, 2, 3]);
    cluster
}

#[test]
fn a_leader_stops_only_after_it_has_drained() {
    for (drained, leader) in [(&[1, 2, 3][..], 2), (&[1, 3], 3)] {
        let mut cluster = cluster(2);
        assert!(!stop(&mut cluster, 1));
        assert_eq!(transfer(&cluster), Some((Some(2), true)));
        let waiting = cluster.partition("t", 0);
        assert_eq!(state(&waiting), (Some(1), vec![1, 2, 3], vec![], vec![]));
        assert_eq!(waiting.partition_epoch, PartitionEpoch(1), "later heartbeats change nothing");
        assert_eq!(drain(&mut cluster, drained), (Some(leader), vec![2, 3], vec![], vec![]));
        assert_eq!(transfer(&cluster), None);
        let may_exit = cluster.heartbeat_as(1, cluster.epoch(1), false, true).unwrap().may_shut_down;
        assert!(!may_exit, "the others have not applied the election");
        assert!(stop(&mut cluster, 1));
    }
}

#[test]
fn the_successors_of_a_broker_are_spread() {
    let mut cluster = Cluster::new(3);
    cluster.finalize();
    let partitions = Some(30);
    let replication_factor = Some(3);
    cluster
        .create(NewTopic { name: "t".to_owned(), partitions, replication_factor, ..NewTopic::default() })
        .unwrap();
    assert!(!stop(&mut cluster, 1));
    let successors = cluster.image.topics.partitions().filter_map(|(_, _, it)| it.transfer?.successor);
    assert_eq!(successors.filter(|id| *id == b(2)).count(), 5);
}

#[test]
fn a_successor_that_stops_is_replaced() {
    let mut cluster = cluster(2);
    stop(&mut cluster, 1);
    for _ in 0..3 {
        cluster.heartbeat(3);
        cluster.heartbeat(4);
        let response = cluster.heartbeat_as(2, cluster.epoch(2), false, true).expect("it is registered");
        assert!(!response.may_shut_down, "the leader, which stops too, still counts on it");
    }
    assert!(stop(&mut cluster, 2));
    assert!(!stop(&mut cluster, 1));
    assert_eq!(transfer(&cluster), Some((Some(3), true)));
    assert_eq!(drain(&mut cluster, &[1, 2, 3]), (Some(3), vec![3], vec![1], vec![]));
}

#[test]
fn a_last_leader_stays_the_only_choice_if_no_other_replica_has_its_records() {
    for (drained, elr, first_leader) in [(&[1][..], vec![1], None), (&[1, 2, 3], vec![1, 3], Some(b(3)))] {
        let mut cluster = cluster(2);
        assert!(stop(&mut cluster, 2) && stop(&mut cluster, 3));
        assert!(!stop(&mut cluster, 1));
        assert_eq!(transfer(&cluster), Some((None, true)));
        let (leader, _, eligible, _) = drain(&mut cluster, drained);
        assert_eq!((leader, eligible), (None, elr));
        assert!(stop(&mut cluster, 1));
        cluster.start(2);
        cluster.start(3);
        assert_eq!(cluster.partition("t", 0).leader, first_leader);
        cluster.start(1);
        assert_eq!(cluster.partition("t", 0).leader, first_leader.or(Some(b(1))));
    }
}

#[test]
fn a_leader_that_has_cleared_the_elr_stays_the_only_choice_after_a_stop_without_approval() {
    let mut cluster = cluster(2);
    assert!(stop(&mut cluster, 2) && stop(&mut cluster, 3));
    assert_eq!(drain(&mut cluster, &[1]), (Some(1), vec![1], vec![], vec![3]));
    cluster.fence(1);
    cluster.start(3);
    assert_eq!(cluster.partition("t", 0).leader, None);
    cluster.start(1);
    assert_eq!(cluster.partition("t", 0).leader, Some(b(1)));
}

#[test]
fn a_leader_without_rivals_stops_without_a_drain() {
    let mut cluster = cluster(1);
    assert!(stop(&mut cluster, 2) && stop(&mut cluster, 3) && stop(&mut cluster, 1));
    assert_eq!(state(&cluster.partition("t", 0)), (None, vec![], vec![1], vec![]));
}

#[test]
fn a_leader_that_stops_resigns_if_no_follower_fetches() {
    let mut cluster = cluster(2);
    stop(&mut cluster, 1);
    assert_eq!(drain(&mut cluster, &[1]), (None, vec![], vec![1], vec![2, 3]));
}

#[test]
fn a_preferred_election_takes_no_other_successor() {
    let mut cluster = astray();
    for (drained, leader) in [(&[2, 3][..], 2), (&[1, 2], 1)] {
        for _ in 0..2 {
            assert_eq!(cluster.elect(ElectionKind::Preferred, "t"), Ok(()));
            assert_eq!(transfer(&cluster), Some((Some(1), false)));
        }
        assert_eq!(drain(&mut cluster, drained), (Some(leader), vec![1, 2, 3], vec![], vec![]));
        assert_eq!(transfer(&cluster), None);
    }
}

#[test]
fn the_balancer_pauses_after_a_cancelled_transfer() {
    let mut cluster = astray();
    let mut balancer = LeaderBalancer::new();
    let mut millis_until_transfer = |cluster: &mut Cluster| {
        (0..1_000).map(|tick| tick * 100).find(|_| {
            cluster.now = cluster.now.plus_millis(100);
            let moved = balancer.tick(&cluster.replication(), &cluster.config, cluster.now);
            cluster.commit(moved) > 0
        })
    };
    assert!(millis_until_transfer(&mut cluster).is_some());
    assert_eq!(millis_until_transfer(&mut cluster), None, "it is under way");
    drain(&mut cluster, &[2]);
    assert_eq!(millis_until_transfer(&mut cluster), Some(cluster.config.rebalance_settle_ms));
}

#[test]
fn a_reassignment_removes_the_leader_when_it_has_drained() {
    let mut cluster = cluster(2);
    cluster.reassign("t", Some(&[4, 2, 3])).unwrap();
    cluster.set_isr("t", &[1, 2, 3, 4]);
    assert_eq!(transfer(&cluster), Some((Some(4), true)));
    assert_eq!(drain(&mut cluster, &[1]).0, Some(1));
    assert_eq!(transfer(&cluster), Some((Some(4), true)), "it is tried again");
    assert_eq!(drain(&mut cluster, &[1, 4]), (Some(4), vec![2, 3, 4], vec![], vec![]));
    assert_eq!(cluster.partition("t", 0).replicas, ids(&[4, 2, 3]));
}

#[test]
fn a_leader_that_loses_its_replica_while_it_drains_completes_the_reassignment() {
    let mut cluster = cluster(2);
    cluster.reassign("t", Some(&[4, 2, 3])).unwrap();
    cluster.set_isr("t", &[1, 2, 3, 4]);
    assert_eq!(cluster.lose(1, &[("t", 0)]), 0, "no replica is left to mark as offline");
    let partition = cluster.partition("t", 0);
    assert_eq!((partition.leader, &partition.replicas), (Some(b(4)), &ids(&[4, 2, 3])));
}

#[test]
fn a_cancelled_reassignment_drains_an_added_replica_that_leads() {
    let mut cluster = cluster(2);
    cluster.start(5);
    cluster.reassign("t", Some(&[4, 5, 3])).unwrap();
    cluster.set_isr("t", &[1, 2, 3, 4]);
    cluster.elect(ElectionKind::Preferred, "t").unwrap();
    assert_eq!(drain(&mut cluster, &[1, 4]).0, Some(4));
    cluster.reassign("t", None).unwrap();
    assert_eq!(cluster.partition("t", 0).leader, Some(b(4)));
    assert_eq!(drain(&mut cluster, &[2, 4]), (Some(2), vec![1, 2, 3], vec![], vec![]));
    assert_eq!(cluster.partition("t", 0).replicas.len(), 3);
}

#[test]
fn a_demoted_leader_drains_unless_its_writes_hang() {
    let mut cluster = cluster(2);
    for (is_stuck, leader, expected) in [(false, 1, Some((Some(2), true))), (true, 2, None)] {
        let mut report = cluster.offline_report(1, &[("t", 0)]);
        report.full =
            report.replicas.drain(..).map(|replica| OfflineReplica { is_stuck, ..replica }).collect();
        let result = cluster.replication().replicas_offline(&report, &[]).unwrap();
        cluster.commit(result);
        assert_eq!((cluster.partition("t", 0).leader, transfer(&cluster)), (Some(b(leader)), expected));
    }
}

#[test]
fn a_leader_that_dies_is_replaced_at_once() {
    let mut cluster = astray();
    cluster.elect(ElectionKind::Preferred, "t").unwrap();
    cluster.die(2);
    assert_eq!((cluster.partition("t", 0).leader, transfer(&cluster)), (Some(b(1)), None));
}

#[test]
fn a_new_controller_is_settled_for_brokers_that_know_which_others_have_stopped() {
    let mut cluster = cluster(2);
    cluster.liveness = Liveness::take_over(&cluster.image, &cluster.config, cluster.now);
    assert_eq!([1, 2, 4].map(|id| cluster.heartbeat(id).is_settled), [false; 3], "3 may have stopped");
    // It may have given up before it got this response.
    cluster.heartbeat_as(3, cluster.epoch(3), false, true).expect("it is registered");
    assert!(!cluster.heartbeat(1).is_settled);

    let applied = cluster.image.provenance.last_offset;
    cluster.die(3);
    let epoch = cluster.epoch(1);
    let behind = HeartbeatRequest { broker: b(1), epoch, applied, want_fence: false, want_shutdown: false };
    assert!(!cluster.send_heartbeat(&behind).expect("it is registered").is_settled, "it still counts on 3");
    assert!(cluster.heartbeat(1).is_settled);

    let mut renewals = Renewals::default();
    renewals.sync(&mut cluster.liveness, &cluster.image, cluster.now);
    let current = HeartbeatRequest { applied: cluster.image.provenance.last_offset, ..behind };
    let routine = [behind, current].map(|request| {
        let response =
            renewals.on_heartbeat(&cluster.image, &request, BrokerCondition::default(), cluster.now);
        response.expect("it is routine").is_settled
    });
    assert_eq!(routine, [false, true]);
}

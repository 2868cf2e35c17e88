//! Which controller becomes leader, and which must not.

use std::time::Duration;

use klamm_controller::RaftTiming;
use klamm_log::fs::CrashPlan;
use klamm_metadata::MetadataImage;
use klamm_rpc::RpcError;

use crate::fixture::*;

#[test]
fn a_leader_whose_process_is_gone_is_replaced_without_waiting_for_its_silence() {
    // By timeout alone it would take longer than this test waits for a response.
    let mut cluster = Cluster::start_with(3, |options| {
        options.timing.election_timeout_min_ms = 60_000;
        options.timing.election_timeout_max_ms = 120_000;
    });
    for _ in 0..3 {
        accepted(cluster.submit(set("m", "k", "v")));
        // A follower must know its leader to watch it.
        for id in 1..=3 {
            cluster.wait_for(id, |status| status.leader.is_some() && status.is_ready);
        }
        let active = cluster.active();
        cluster.kill(active);
        accepted(cluster.submit(set("m", "without", &active.to_string())));
        cluster.start_node(active);
    }
}

#[test]
fn a_leader_is_elected_although_saving_a_vote_outlasts_the_election_timeout() {
    for voters in [3, 5] {
        let mut cluster =
            Cluster::start_with(voters, |options| options.timing = RaftTiming::of_election_timeout(500));
        let last = accepted(cluster.submit(set("m", "k", "v")));
        for id in 1..=voters {
            cluster.wait_for(id, |status| status.committed_end_offset > last);
        }
        *cluster.vote_delay.lock() = Duration::from_secs(1);
        cluster.kill(cluster.active());
        accepted(cluster.submit(set("m", "k", "after")));
        *cluster.vote_delay.lock() = Duration::ZERO;
    }
}

#[test]
fn the_first_election_is_repeated_if_the_other_founders_were_not_ready_for_it() {
    let mut cluster = Cluster::planned(3, |options| {
        options.timing.election_timeout_min_ms = 60_000;
        options.timing.election_timeout_max_ms = 120_000;
    });
    for id in [2, 3] {
        cluster.start_node(id);
    }
    for id in [2, 3] {
        cluster.wait_for(id, |status| status.awaited.len() == 1);
    }
    // Their pauses between two calls grow, so the first founder asks for their votes during one of them.
    std::thread::sleep(Duration::from_millis(400));
    cluster.start_node(1);
    let active = cluster.active();
    assert_eq!(cluster.wait_for(active, |status| status.is_active).failure, None);
}

#[test]
fn a_returning_follower_does_not_depose_the_leader() {
    let cluster = Cluster::start(3);
    accepted(cluster.submit(set("m", "k", "v")));
    let active = cluster.active();
    let follower = (1..=3).find(|id| *id != active).unwrap();
    let term = cluster.wait_for(active, |status| status.is_active).term;
    // Longer than twice the maximum election timeout.
    cluster.nodes[&follower].pause(Duration::from_millis(2_500));
    let last = accepted(cluster.submit(set("m", "k", "2")));
    cluster.wait_for(follower, |status| status.committed_end_offset > last);
    for _ in 0..20 {
        accepted(cluster.submit(set("m", "k", "3")));
    }
    assert_eq!(cluster.active(), active);
    assert_eq!(cluster.wait_for(active, |status| status.is_active).term, term);
}

#[test]
fn a_follower_that_comes_back_without_its_disk_is_filled_again_and_harms_no_leader() {
    let mut cluster = Cluster::start(3);
    for n in 0..20 {
        accepted(cluster.submit(set("m", "k", &n.to_string())));
    }
    let active = cluster.active();
    let follower = (1..=3).find(|id| *id != active).unwrap();
    cluster.kill(follower);
    let meanwhile = accepted(cluster.submit(set("m", "k", "meanwhile")));
    cluster.disks.insert(follower, disk());
    cluster.start_node(follower);
    cluster.wait_for(follower, |status| status.committed_end_offset > meanwhile);
    let last = accepted(cluster.submit(set("m", "k", "after")));
    for id in 1..=3 {
        let status = cluster.wait_for(id, |status| status.committed_end_offset > last);
        assert_eq!(status.failure, None, "node {id}");
    }
    let images: Vec<_> =
        (1..=3).map(|id| bytes(&cluster.image(id, MetadataImage::empty(), last).0)).collect();
    assert!(images.iter().all(|image| *image == images[0]));
}

#[test]
fn a_leader_that_reaches_no_quorum_resigns() {
    let mut cluster = Cluster::start(3);
    accepted(cluster.submit(set("m", "k", "v")));
    let active = cluster.active();
    let followers: Vec<i32> = (1..=3).filter(|id| *id != active).collect();
    for follower in &followers {
        cluster.kill(*follower);
    }
    cluster.wait_for(active, |status| !status.is_active);
    let error = cluster.submit_to(active, set("m", "k", "2")).unwrap_err();
    assert!(matches!(error, RpcError::NotActiveController { .. }), "{error}");
    cluster.start_node(followers[0]);
    let offset = accepted(cluster.submit(set("m", "k", "3")));
    let (image, _) = cluster.image(cluster.active(), MetadataImage::empty(), offset);
    assert_eq!(value(&image, "m", "k"), Some("3"));
}

#[test]
fn a_change_that_a_leader_alone_appended_is_not_acknowledged() {
    let mut cluster = Cluster::start(3);
    accepted(cluster.submit(set("m", "k", "v")));
    let active = cluster.active();
    let followers: Vec<i32> = (1..=3).filter(|id| *id != active).collect();
    for follower in &followers {
        cluster.kill(*follower);
    }
    // Either it was appended and may still be committed, or it was not appended.
    let error = cluster.submit_to(active, set("m", "alone", "v")).unwrap_err();
    assert!(
        matches!(error, RpcError::Lost { .. } | RpcError::TimedOut | RpcError::NotActiveController { .. }),
        "{error}"
    );
}

/// After a power cut the disk may have entries that the node does not know to be committed. It must not
/// decide before they are applied.
#[test]
fn a_leader_that_starts_again_decides_on_all_that_was_committed() {
    let mut cluster = Cluster::start(1);
    for item in 0..40 {
        accepted(cluster.submit(append("m", &item.to_string())));
    }
    let cut = cluster.disks[&1].crash_point().power_cut(&CrashPlan::nothing_pending());
    cluster.kill(1);
    cluster.disks.insert(1, cut);
    cluster.start_node(1);
    let offset = accepted(cluster.submit(append("m", "last")));
    let (image, _) = cluster.image(1, MetadataImage::empty(), offset);
    let expected: Vec<String> = (0..40).map(|item| item.to_string()).chain(["last".to_owned()]).collect();
    assert_eq!(value(&image, "m", "list"), Some(expected.join(",").as_str()));
}

#[test]
fn what_was_accepted_outlives_a_power_cut_of_all() {
    let mut cluster = Cluster::start(3);
    let mut last = accepted(cluster.submit(append("m", "0")));
    for item in 1..20 {
        last = accepted(cluster.submit(append("m", &item.to_string())));
    }
    let cuts: Vec<_> = (1..=3)
        .map(|id| (id, cluster.disks[&id].crash_point().power_cut(&CrashPlan::nothing_pending())))
        .collect();
    for (id, cut) in cuts {
        cluster.kill(id);
        cluster.disks.insert(id, cut);
    }
    for id in 1..=3 {
        cluster.start_node(id);
    }
    let offset = accepted(cluster.submit(append("m", "20")));
    assert!(offset > last);
    let expected: Vec<String> = (0..=20).map(|item| item.to_string()).collect();
    for id in 1..=3 {
        let (image, _) = cluster.image(id, MetadataImage::empty(), offset);
        assert_eq!(value(&image, "m", "list"), Some(expected.join(",").as_str()), "node {id}");
    }
}

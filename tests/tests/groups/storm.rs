//! Many members at once: how long a group takes to settle, and what moves without need.

use std::sync::Arc;
use std::time::Duration;

use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::distribution::Distribution;
use klamm_tests::light_group::{LightGroup, Protocol, Running, leave_all};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::create;

/// Members of the large group, and partitions of its topic.
const MEMBERS: usize = 500;
const GROUPS: usize = 100;
const GROUP_MEMBERS: usize = 4;
/// Members of the large group that restart in a settled group, before all restart.
const RESTARTS: usize = 3;
/// The time between two restarts when all members restart.
const RESTART_INTERVAL: Duration = Duration::from_millis(20);
/// No storm may last longer. An idle machine needs a few seconds.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);

#[ignore = "takes too much of the time that all tests have"]
#[tokio::test(flavor = "multi_thread")]
async fn storms_of_members_settle() {
    let spec = ClusterSpec::default()
        .with("offsets.topic.num.partitions", "6")
        .with("group.consumer.min.heartbeat.interval.ms", "1000")
        .with("group.consumer.heartbeat.interval.ms", "1000");
    let cluster = Cluster::start(&spec).await.unwrap();
    create(&cluster, "large", i32::try_from(MEMBERS).unwrap(), 1).await;
    create(&cluster, "small", i32::try_from(GROUP_MEMBERS).unwrap(), 1).await;
    for protocol in [Protocol::Classic, Protocol::Consumer] {
        let group = group(&cluster, format!("{protocol:?}-large"), "large", protocol).await;
        large_group(&group).await;
        many_groups(&cluster, protocol).await;
    }
}

async fn group(cluster: &Cluster, id: String, topic: &str, protocol: Protocol) -> Arc<LightGroup> {
    Arc::new(LightGroup::new(cluster.client(), id, topic, protocol).await.unwrap())
}

/// All members join at once; then they restart.
async fn large_group(group: &Arc<LightGroup>) {
    let begun = Instant::now();
    let mut members: Vec<_> = (0..MEMBERS).map(|number| group.join(number)).collect();
    group.shared(MEMBERS, MEMBERS).await.unwrap();
    let joined = begun.elapsed();
    let moved_before = group.view.borrow().moves;

    let mut settled = Distribution::default();
    for number in 0..RESTARTS {
        let begun = Instant::now();
        members.remove(0).leave().await;
        members.push(group.join(MEMBERS + number));
        group.shared(MEMBERS, MEMBERS).await.unwrap();
        settled.add(begun.elapsed());
    }
    let moves = group.view.borrow().moves - moved_before;
    println!(
        "{}: {MEMBERS} members share after {:.1} s, and after a restart: {settled}; {RESTARTS} restarts moved {moves} partitions",
        group.id,
        joined.as_secs_f64()
    );
    assert!(joined < SETTLED_WITHIN && settled.max() < SETTLED_WITHIN, "{joined:?}, {settled}");
    // The partition of a member that leaves goes to another one, and one comes back from there.
    if group.protocol == Protocol::Consumer {
        assert!(moves <= 2 * RESTARTS, "{moves} partitions have moved in {RESTARTS} restarts");
    }
    let members = restart_all(group, members).await;
    leave(group, members).await;
}

/// Restarts the members one by one, without waiting for the group in between, as a rolling deployment does.
async fn restart_all(group: &Arc<LightGroup>, members: Vec<Running>) -> Vec<Running> {
    let moved_before = group.view.borrow().moves;
    let (mut restarted, mut turns) = (Vec::new(), tokio::time::interval(RESTART_INTERVAL));
    for (number, member) in (MEMBERS + RESTARTS..).zip(members) {
        turns.tick().await;
        member.leave().await;
        restarted.push(group.join(number));
    }
    let ended = Instant::now();
    group.shared(MEMBERS, MEMBERS).await.unwrap();
    // Each partition has to move once, to a new member.
    let needless = group.view.borrow().moves - moved_before - MEMBERS;
    let (id, time) = (&group.id, ended.elapsed());
    println!("{id}: settled {time:.1?} after the last of {MEMBERS} restarts; {needless} moves without need");
    restarted
}

async fn many_groups(cluster: &Cluster, protocol: Protocol) {
    let mut groups = Vec::new();
    for number in 0..GROUPS {
        groups.push(group(cluster, format!("{protocol:?}-{number}"), "small", protocol).await);
    }
    let begun = Instant::now();
    let members: Vec<Vec<_>> =
        groups.iter().map(|group| (0..GROUP_MEMBERS).map(|number| group.join(number)).collect()).collect();
    let waiting = groups.iter().cloned().map(|group| async move {
        group.shared(GROUP_MEMBERS, GROUP_MEMBERS).await.unwrap();
        begun.elapsed()
    });
    let mut waiting: JoinSet<Duration> = waiting.collect();
    let mut settled = Distribution::default();
    while let Some(time) = waiting.join_next().await {
        settled.add(time.unwrap());
    }
    println!("{GROUPS} groups of {GROUP_MEMBERS} members ({protocol:?}) share: {settled}");
    assert!(settled.max() < SETTLED_WITHIN, "{settled}");
    for (group, members) in groups.iter().zip(members) {
        leave(group, members).await;
    }
}

/// Ends all members, and fails if a partition ever had two of them.
async fn leave(group: &LightGroup, members: Vec<Running>) {
    leave_all(members).await;
    let faults = group.view.borrow().faults.clone();
    assert!(faults.is_empty(), "{}: {faults:?}", group.id);
}

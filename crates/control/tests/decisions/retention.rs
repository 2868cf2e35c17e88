//! What the cluster deletes by: the longest of the brokers' defaults, and the time of most clocks.

use std::collections::BTreeSet;

use klamm_control::*;
use klamm_metadata::*;
use klamm_types::{BrokerEpoch, Offset, QuorumId, Timestamp};

use crate::context::*;

const RETENTION: &str = "log.retention.ms";

fn file(retention_ms: &str) -> DeletionDefaults {
    DeletionDefaults::of_file(|name| (name == RETENTION).then_some(retention_ms))
}

/// A cluster whose brokers, from 1 on, have these retentions in their files.
fn cluster(retentions: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(i32::try_from(retentions.len()).expect("there are few brokers"));
    cluster.set_level(PLANNER_LEVEL);
    (1..).zip(retentions).for_each(|(id, retention_ms)| report(&mut cluster, id, retention_ms));
    cluster
}

fn report(cluster: &mut Cluster, id: i32, retention_ms: &str) {
    cluster.commit(DefaultsControl::new(&cluster.image).report(b(id), cluster.epoch(id), file(retention_ms)));
    release(cluster);
}

fn release(cluster: &mut Cluster) {
    cluster.commit(DefaultsControl::new(&cluster.image).release_matched());
}

/// The retention that broker 1 applies if its file has `retention_ms`.
fn applied(cluster: &Cluster, retention_ms: &str) -> String {
    cluster.image.defaults_for(b(1), file(retention_ms)).get(RETENTION).expect("a file has every setting")
}

#[test]
fn the_longest_default_holds_through_a_rolling_change() {
    let mut cluster = cluster(&["9", "9"]);
    assert_eq!(applied(&cluster, "-1"), "-1", "a longer value counts before it is stored");
    report(&mut cluster, 1, "5");
    cluster.fence(2);
    assert_eq!(applied(&cluster, "5"), "9");
    let control = DefaultsControl::new(&cluster.image);
    assert_eq!(control.report(b(2), BrokerEpoch(0), file("5")).records, []);
    assert_eq!(control.report(b(1), cluster.epoch(1), file("5")).records, []);
    report(&mut cluster, 2, "5");
    assert_eq!(applied(&cluster, "5"), "5");
    assert_eq!(applied(&cluster, "4"), "5");
}

#[test]
fn only_a_dynamic_value_for_all_brokers_shortens_the_retention() {
    let mut cluster = cluster(&["9", "9"]);
    let set = |resource, value: &str| {
        let value = Some(value.to_owned());
        ControlResult::atomic(
            vec![MetadataRecord::ConfigChanged { resource, key: RETENTION.to_owned(), value }],
            (),
        )
    };
    cluster.commit(set(ConfigResource::Broker(b(1)), "2"));
    assert_eq!(applied(&cluster, "9"), "9");
    cluster.commit(set(ConfigResource::BrokerDefault, "3"));
    assert_eq!(applied(&cluster, "9"), "3");
    cluster.commit(set(ConfigResource::Broker(b(2)), "4"));
    assert_eq!(applied(&cluster, "9"), "4");
}

#[test]
fn the_default_of_a_removed_broker_holds_until_another_matches_it() {
    let mut cluster = cluster(&["5", "-1"]);
    let control = ClusterControl::new(&cluster.image, &cluster.config, cluster.next_offset(), cluster.now);
    let removal = control.unregister(&mut cluster.liveness, b(2)).unwrap();
    cluster.commit(removal);
    release(&mut cluster);
    assert_eq!(applied(&cluster, "5"), "-1");
    assert_eq!(cluster.image.stored_defaults_of(b(2)), Some("log.retention.ms=-1"));
    report(&mut cluster, 1, "-1");
    assert_eq!(cluster.image.stored_defaults_of(b(2)), None);
}

#[test]
fn the_defaults_of_a_backup_hold_for_new_brokers_with_the_same_ids() {
    let mut lost = cluster(&["5", "-1"]);
    let control = RestoreControl::new(&lost.image, Offset(1_000_000));
    let image = control.found_from_backup(QuorumId([7; 16]), &BTreeSet::new(), &mut lost.chance);
    assert_eq!(DefaultsControl::new(&image).release_matched().records, []);
    let mut cluster = cluster(&["5", "5"]);
    let records = image.stored_defaults().map(|(owner, values)| values.record(owner));
    cluster.commit(ControlResult::atomic(records.collect(), ()));
    report(&mut cluster, 2, "5");
    assert_eq!(applied(&cluster, "5"), "-1");
}

/// The verdict of controller 1, whose clock is the first. A broker without a clock is of an older release.
fn verdict(brokers: i32, clocks: &[Option<i64>], age_ms: i64) -> ClockVerdict {
    let mut poll = ClockPoll::default();
    (1..).zip(clocks).for_each(|(id, wall)| poll.on_heartbeat(b(id), Timestamp(0), wall.map(Timestamp)));
    poll.verdict(
        &Cluster::new(brokers).image,
        b(1),
        Timestamp(age_ms),
        Timestamp(clocks[0].expect("the controller has a clock") + age_ms),
    )
}

#[test]
fn the_earliest_clock_of_a_majority_is_the_clusters_time() {
    use ClockVerdict::{Agreed, Alone, Split, TooFew};
    let far = Some(1_000_000);
    assert_eq!(verdict(3, &[far, Some(70), Some(50)], 5), Agreed(Timestamp(55)));
    assert_eq!(verdict(3, &[Some(0), far, far], 0), Agreed(Timestamp(1_000_000)));
    assert_eq!(verdict(3, &[Some(70), Some(50)], 0), Agreed(Timestamp(50)));
    assert_eq!(verdict(2, &[far, Some(0)], 0), Split);
    assert_eq!(verdict(4, &[far, far, Some(0), Some(0)], 0), Split);
    assert_eq!(verdict(3, &[far], 0), TooFew);
    assert_eq!(verdict(2, &[far, far], 31_000), TooFew);
    assert_eq!(verdict(1, &[Some(7)], 0), Alone(Timestamp(7)));
    assert_eq!(verdict(3, &[Some(7), None, None], 0), Alone(Timestamp(7)));
}

#[test]
fn a_controller_and_a_broker_do_not_outvote_brokers_that_are_down() {
    let image = Cluster::new(3).image;
    let far = Timestamp(1_000_000);
    let mut poll = ClockPoll::default();
    let mut after = |id, wall| {
        poll.on_heartbeat(b(id), Timestamp(0), Some(wall));
        poll.verdict(&image, b(9), Timestamp(0), far)
    };
    assert_eq!(after(1, far), ClockVerdict::TooFew);
    assert_eq!(after(2, Timestamp(0)), ClockVerdict::TooFew);
    assert_eq!(after(3, Timestamp(0)), ClockVerdict::Split);
    assert_eq!(after(1, Timestamp(0)), ClockVerdict::Agreed(Timestamp(0)));
}

#[test]
fn no_replica_stays_eligible_behind_a_leader_with_a_lower_minimum() {
    let mut cluster = cluster(&["9", "9"]);
    cluster.config.min_insync_replicas = 2;
    let restart = |cluster: &mut Cluster, id, minimum| {
        let file = DeletionDefaults::of_file(|name| (name == MIN_INSYNC_REPLICAS).then_some(minimum));
        cluster.commit(DefaultsControl::new(&cluster.image).report(b(id), cluster.epoch(id), file));
        cluster.commit(DefaultsControl::new(&cluster.image).follow_files(&cluster.config));
    };
    restart(&mut cluster, 1, "2");
    restart(&mut cluster, 2, "2");
    cluster.topic("t", 2, &[&[1, 2]]);
    let resource = ConfigResource::Topic(name("t"));
    cluster.alter_config(AlterResource { resource, operations: Vec::new(), replace_all: true }).unwrap();
    cluster.fence(2);
    assert_eq!(cluster.partition("t", 0).elr, ids(&[2]));
    restart(&mut cluster, 1, "1");
    assert_eq!(cluster.partition("t", 0).elr, []);
    let of_second = DeletionDefaults::parse("min.insync.replicas=2");
    assert_eq!(cluster.image.defaults_for(b(2), of_second).min_insync_replicas(), Some(2));
    restart(&mut cluster, 1, "2");
    assert_eq!(cluster.image.lowest_min_isr(), None);
}

#[test]
fn the_files_allow_unclean_elections_only_together_and_brokers_show_what_holds() {
    let file = |allows: bool| DeletionDefaults::parse(&format!("{UNCLEAN_LEADER_ELECTION_ENABLE}={allows}"));
    for bits in 0..8 {
        let [controller, first, second] = [1, 2, 4].map(|bit| bits & bit != 0);
        let mut cluster = cluster(&["9", "9"]);
        cluster.config.unclean_leader_election_enable = controller;
        cluster.topic("t", 1, &[&[1, 2]]);
        let allows = |cluster: &Cluster| cluster.replication().allows_unclean_election(&name("t"));
        assert!(!allows(&cluster), "a new controller has not compared the files yet");
        for (id, allows) in [(1, first), (2, second)] {
            cluster.commit(DefaultsControl::new(&cluster.image).report(
                b(id),
                cluster.epoch(id),
                file(allows),
            ));
            cluster.commit(DefaultsControl::new(&cluster.image).follow_files(&cluster.config));
        }
        let shown =
            |cluster: &Cluster| cluster.image.defaults_for(b(1), file(first)).unclean_leader_election();
        assert_eq!((allows(&cluster), shown(&cluster)), (bits == 7, Some(bits == 7)), "{bits}");
        cluster.set_config(ConfigResource::BrokerDefault, UNCLEAN_LEADER_ELECTION_ENABLE, "true").unwrap();
        assert_eq!((allows(&cluster), shown(&cluster)), (true, Some(true)), "{bits}");
    }
}

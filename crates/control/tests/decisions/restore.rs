//! A quorum that has lost metadata takes it back from brokers.

use klamm_control::*;
use klamm_metadata::*;
use klamm_types::*;

use crate::context::{Cluster, b, ids, name, state, topic_partition};

/// Three brokers with the topic `t`.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(3);
    take_over(&mut cluster);
    cluster.topic("t", 2, &[&[1, 2, 3]]);
    cluster
}

fn take_over(cluster: &mut Cluster) {
    let control = RestoreControl::new(&cluster.image, cluster.next_offset());
    let started = control.start_timeline(&mut cluster.chance);
    cluster.commit(started);
    cluster.liveness = Liveness::take_over(&cluster.image, &cluster.config, cluster.now);
}

/// Replaces the quorum's metadata by `copy`, and returns the lost image.
fn restore(cluster: &mut Cluster, copy: &MetadataImage) -> MetadataImage {
    let lost = std::mem::replace(&mut cluster.image, copy.clone());
    take_over(cluster);
    lost
}

/// The offer of a broker without replicas.
fn offer(cluster: &mut Cluster, offered: &MetadataImage) -> Result<Adoption, RestoreError> {
    offer_by(cluster, 9, offered)
}

fn offer_by(cluster: &mut Cluster, broker: i32, offered: &MetadataImage) -> Result<Adoption, RestoreError> {
    loop {
        let control = RestoreControl::new(&cluster.image, cluster.next_offset());
        let state = (&mut cluster.liveness, &cluster.config, cluster.now);
        let result =
            control.adopt(Offer { broker: b(broker), image: offered }, state, &mut cluster.chance)?;
        match cluster.commit(result) {
            Adoption::AfterPadding(end) => cluster.image.provenance.last_offset = Offset(end.0 - 1),
            done => return Ok(done),
        }
    }
}

/// The leader of `t` after these reports of broker, last epoch and log end.
fn leader(cluster: &mut Cluster, logs: &[(i32, i32, i64)], wait_for_all: bool) -> Option<i32> {
    let leader_epoch = cluster.partition("t", 0).leader_epoch;
    let report = |&(id, last_epoch, end): &(i32, i32, i64)| {
        assert!(!cluster.heartbeat(id).fenced);
        let last_epoch = LeaderEpoch(last_epoch);
        let log_end_offset = Offset(end);
        (b(id), LogReport { leader_epoch, broker_epoch: cluster.epoch(id), last_epoch, log_end_offset })
    };
    let reports = logs.iter().map(report).collect();
    let result = cluster.replication().recover_partition(&topic_partition("t", 0), &reports, wait_for_all);
    result.ok().map(|result| result.response.0)
}

fn names(cluster: &Cluster) -> Vec<String> {
    cluster.image.topics.topics_by_name().map(|topic| topic.name.to_string()).collect()
}

#[test]
fn the_lost_edits_return_and_no_counter_repeats() {
    let mut cluster = cluster();
    let gone = cluster.topic("gone", 1, &[&[1]]);
    let copy = cluster.image.clone();
    cluster.commit(ControlResult::atomic(vec![MetadataRecord::TopicDeleted { id: gone }], ()));
    cluster.topic("later", 1, &[&[2]]);
    cluster.restart(1, RecoveryVerdict::Clean);
    let block = ProducerIdControl::new(&cluster.image).allocate(b(1), cluster.epoch(1)).unwrap();
    cluster.commit(block);
    let before = cluster.partition("t", 0);
    let epoch = cluster.epoch(1);
    let lost = restore(&mut cluster, &copy);
    assert!(cluster.image.producer_ids.end() > lost.producer_ids.end(), "even before a broker connects");
    assert!(!cluster.image.history.includes(lost.history.position()));
    let stale = cluster.image.clone();

    assert_eq!(offer(&mut cluster, &lost), Ok(Adoption::Adopted { leaderless: 2 }));
    assert_eq!(names(&cluster), ["later", "t"]);
    assert_eq!(cluster.image.configs, lost.configs);
    let after = cluster.partition("t", 0);
    assert_eq!(state(&after), (None, vec![], vec![], vec![2, 3]));
    assert!(after.leader_epoch > before.leader_epoch && after.partition_epoch > before.partition_epoch);
    cluster.restart(1, RecoveryVerdict::Clean);
    assert!(cluster.epoch(1) > epoch);
    for included in [&lost, &stale, &copy] {
        assert_eq!(offer(&mut cluster, included), Ok(Adoption::NotNeeded));
    }
    let parts = SnapshotWriter::new(&cluster.image).parts().collect();
    assert_eq!(SnapshotReader::read_all(parts).as_ref(), Ok(&cluster.image));
}

/// `t` after a restore, with the ISR that the lost metadata had.
fn restored_with(isr: &[i32]) -> Cluster {
    let mut cluster = cluster();
    let copy = cluster.image.clone();
    cluster
        .set_config(ConfigResource::Topic(name("t")), UNCLEAN_LEADER_ELECTION_ENABLE, "true")
        .expect("it is accepted");
    cluster.set_isr("t", isr);
    let lost = restore(&mut cluster, &copy);
    offer(&mut cluster, &lost).expect("it is accepted");
    cluster
}

#[test]
fn a_replica_that_only_the_copy_has_in_sync_does_not_lead() {
    let mut cluster = restored_with(&[1, 2]);
    assert_eq!(leader(&mut cluster, &[(3, 4, 10)], false), None);
    assert_eq!(cluster.partition("t", 0).leader, None, "although unclean elections are enabled");
    assert_eq!(leader(&mut cluster, &[(1, 0, 20), (2, 0, 21), (3, 4, 10)], true), Some(2));
    assert_eq!(leader(&mut cluster, &[(1, -1, 0), (2, -1, 0)], true), None, "they may be on new disks");
    assert_eq!(leader(&mut cluster, &[(1, -1, 0), (2, -1, 0), (3, 0, 10)], true), Some(3));
}

#[test]
fn a_dead_member_is_awaited_until_enough_others_have_reported() {
    let mut cluster = restored_with(&[1, 2, 3]);
    assert_eq!(leader(&mut cluster, &[(1, 0, 20), (2, 0, 30)], true), None);
    assert_eq!(leader(&mut cluster, &[(1, 0, 20), (2, 0, 30)], false), Some(2));
    assert_eq!(leader(&mut cluster, &[(1, 0, 20)], false), None);
    assert_eq!(leader(&mut cluster, &[(1, 0, 20), (2, -1, 0)], false), None);
    assert_eq!(leader(&mut cluster, &[(1, 0, 20), (2, 0, 20), (3, 0, 20)], true), Some(1));
}

#[test]
fn a_late_broker_adds_its_topics_and_disturbs_nothing_that_serves() {
    let mut cluster = cluster();
    let copy = cluster.image.clone();
    cluster.set_isr("t", &[1, 2]);
    let older = cluster.image.clone();
    cluster.topic("last", 1, &[&[3]]);
    let newer = restore(&mut cluster, &copy);
    offer(&mut cluster, &older).unwrap();
    (1..=2).for_each(|id| assert!(!cluster.heartbeat(id).fenced));
    cluster.elect(ElectionKind::Unclean, "t").unwrap();
    cluster.topic("since", 1, &[&[1]]);
    cluster.set_config(ConfigResource::Topic(name("t")), "retention.ms", "5").unwrap();
    let serving = cluster.partition("t", 0);

    assert_eq!(offer(&mut cluster, &newer), Ok(Adoption::Adopted { leaderless: 1 }));
    assert_eq!(names(&cluster), ["last", "since", "t"]);
    assert_eq!(cluster.partition("t", 0), serving);
    assert_eq!(cluster.partition("last", 0).last_known_elr, ids(&[3]));
    assert_eq!(cluster.image.configs.value(&ConfigResource::Topic(name("t")), "retention.ms"), Some("5"));
}

#[test]
fn a_history_that_most_brokers_serve_is_not_replaced() {
    let mut cluster = cluster();
    let copy = cluster.image.clone();
    cluster.topic("later", 1, &[&[3]]);
    let lost = restore(&mut cluster, &copy);
    (1..=2).for_each(|id| assert!(!cluster.heartbeat(id).fenced));
    assert_eq!(offer(&mut cluster, &lost), Err(RestoreError::AnotherHistory { serving: 2, brokers: 3 }));
    cluster.die(1);
    assert_eq!(offer(&mut cluster, &lost), Ok(Adoption::Adopted { leaderless: 2 }));
}

#[test]
fn a_history_in_which_one_broker_can_acknowledge_records_is_not_replaced() {
    let refused = Err(RestoreError::AnotherLeader { leader: b(3) });
    let adopted = Ok(Adoption::Adopted { leaderless: 3 });
    for (min_isr, expected) in [(1, refused), (2, adopted)] {
        let mut cluster = cluster();
        cluster.topic("other", min_isr, &[&[1, 2, 3]]);
        cluster.topic("alone", 1, &[&[3]]);
        let copy = cluster.image.clone();
        cluster.die(3);
        let lost = restore(&mut cluster, &copy);
        assert!(!cluster.heartbeat(3).fenced);
        (1..=2).for_each(|id| cluster.fence(id));
        assert_eq!(cluster.partition("other", 0).leader, Some(b(3)));
        assert_eq!(offer(&mut cluster, &lost), expected, "min.insync.replicas={min_isr}");
        if expected.is_err() {
            cluster.fence(3);
            assert_eq!(offer(&mut cluster, &lost), refused, "it has ended, but still has the records");
        }
    }
}

#[test]
fn a_history_stays_after_its_brokers_and_its_controller_have_restarted() {
    for (started, expected) in [
        (&[2, 3][..], Err(RestoreError::AnotherLeader { leader: b(2) })),
        (&[3][..], Ok(Adoption::Adopted { leaderless: 1 })),
    ] {
        let mut cluster = cluster();
        cluster.die(1);
        let copy = cluster.image.clone();
        cluster.start(1);
        cluster.set_isr("t", &[1, 2, 3]);
        let lost = restore(&mut cluster, &copy);
        started.iter().for_each(|id| cluster.start(*id));
        (2..=3).for_each(|id| cluster.fence(id));
        take_over(&mut cluster);
        assert_eq!(offer(&mut cluster, &lost), expected, "{started:?}");
    }
}

/// Broker 1 has become in sync after it had stored its image. All other nodes are rolled back.
#[test]
fn the_log_of_a_broker_whose_image_lags_is_neither_passed_over_nor_given_up() {
    for have_others_run in [false, true] {
        let mut cluster = cluster();
        cluster.die(1);
        let copy = cluster.image.clone();
        cluster.start(1);
        let lagging = restore(&mut cluster, &copy);
        if have_others_run {
            (2..=3).for_each(|id| cluster.start(id));
            (2..=3).for_each(|id| cluster.fence(id));
            let refused = Err(RestoreError::AnotherLeader { leader: b(2) });
            assert_eq!(offer_by(&mut cluster, 1, &lagging), refused);
            continue;
        }
        assert_eq!(offer_by(&mut cluster, 1, &lagging), Ok(Adoption::Adopted { leaderless: 1 }));
        assert_eq!(leader(&mut cluster, &[(2, 1, 10), (3, 1, 10)], true), None);
        assert_eq!(leader(&mut cluster, &[(1, 3, 20), (2, 1, 10), (3, 1, 10)], true), Some(1));
        assert_eq!(leader(&mut cluster, &[(1, 0, 5), (2, 1, 10), (3, 1, 10)], true), Some(2));
    }
}

#[test]
fn a_broker_that_offers_its_image_does_not_stand_in_for_the_only_complete_replica() {
    let mut cluster = cluster();
    let copy = cluster.image.clone();
    let topic = ConfigResource::Topic(name("t"));
    cluster.set_config(topic.clone(), MIN_INSYNC_REPLICAS, "1").unwrap();
    cluster.set_isr("t", &[1]);
    cluster.set_config(topic, MIN_INSYNC_REPLICAS, "2").unwrap();
    let lost = restore(&mut cluster, &copy);
    offer_by(&mut cluster, 2, &lost).unwrap();
    assert_eq!(leader(&mut cluster, &[(2, 0, 10), (3, 0, 10)], false), None);
}

#[test]
fn a_history_stays_after_a_broker_that_was_only_paused_has_ended() {
    for is_orderly in [true, false] {
        let mut cluster = cluster();
        cluster.topic("other", 1, &[&[1, 2, 3]]);
        let copy = cluster.image.clone();
        cluster.fence(3);
        let lost = restore(&mut cluster, &copy);
        assert!(!cluster.heartbeat(3).fenced);
        (1..=2).for_each(|id| cluster.fence(id));
        match is_orderly {
            true => _ = cluster.heartbeat_as(3, cluster.epoch(3), false, true).unwrap(),
            false => cluster.fence(3),
        }
        take_over(&mut cluster);
        let refused = Err(RestoreError::AnotherLeader { leader: b(3) });
        assert_eq!(offer(&mut cluster, &lost), refused, "orderly: {is_orderly}");
    }
}

#[test]
fn a_broker_that_leads_alone_in_the_copy_has_an_epoch_of_its_own() {
    let mut cluster = cluster();
    (1..=3).for_each(|id| cluster.fence(id));
    let copy = cluster.image.clone();
    cluster.start(2);
    let first = cluster.partition("t", 0);
    restore(&mut cluster, &copy);
    cluster.start(3);
    let second = cluster.partition("t", 0);
    assert_eq!((first.leader, second.leader), (Some(b(2)), Some(b(3))));
    assert_ne!(first.leader_epoch, second.leader_epoch);
}

#[test]
fn a_recovered_quorum_has_a_new_id_and_names_the_lost_one() {
    let mut cluster = cluster();
    let lost = QuorumId([1; 16]);
    cluster.commit(ControlResult::atomic(vec![MetadataRecord::QuorumFounded { id: lost }], ()));
    let image = RestoreControl::new(&cluster.image, Offset(1_000)).recover(&mut cluster.chance);
    check_image(&image, &cluster.config);
    assert!(image.quorum_id.is_some_and(|id| id != lost));
    assert_eq!(
        (image.history.replaced_quorums(), image.history.restored_at()),
        (vec![lost], Some(Offset(1_000)))
    );
    assert!(image.history.includes(cluster.image.history.position()));
}

#[test]
fn after_a_recovery_from_a_copy_one_old_replica_never_leads_alone() {
    let mut cluster = cluster();
    let copy = cluster.image.clone();
    cluster.set_isr("t", &[1, 2]);
    let lost = cluster.image.clone();
    let mut recovered = RestoreControl::new(&copy, Offset(1_000)).recover(&mut cluster.chance);
    // The controller stores the image as a snapshot that ends at that offset.
    recovered.provenance.last_offset = Offset(1_000);
    restore(&mut cluster, &recovered);
    assert_eq!(leader(&mut cluster, &[(3, 0, 10)], false), None);
    assert_eq!(cluster.partition("t", 0).leader, None);
    assert_eq!(offer(&mut cluster, &lost), Ok(Adoption::Adopted { leaderless: 1 }));
    assert_eq!(leader(&mut cluster, &[(1, 0, 20), (2, 0, 20), (3, 0, 10)], true), Some(1));
}

#[test]
fn a_delayed_registration_of_a_broker_that_was_heard_keeps_its_epoch() {
    let mut cluster = cluster();
    let request = cluster.register_request(4, RecoveryVerdict::Clean);
    let epoch = cluster.register(&request);
    assert!(!cluster.heartbeat(4).fenced);
    assert_eq!(cluster.register(&request), epoch);
}

#[test]
fn the_newest_tier_pointers_and_the_pending_sweeps_return() {
    let mut cluster = cluster();
    let kept = cluster.topic("kept", 1, &[&[1]]);
    let gone = cluster.topic("gone", 1, &[&[1]]);
    let partition = PartitionId(0);
    let tiered = |topic, pointer| MetadataRecord::PartitionTiered { topic, partition, pointer };
    let first = TierPointer::EMPTY.next();
    cluster.commit(ControlResult::atomic(vec![tiered(kept, first), tiered(gone, first)], ()));
    let copy = cluster.image.clone();
    let second = first.emptied_at(Offset(5));
    cluster.commit(ControlResult::atomic(
        vec![tiered(kept, second), MetadataRecord::TopicDeleted { id: gone }],
        (),
    ));
    let lost = restore(&mut cluster, &copy);
    offer(&mut cluster, &lost).unwrap();
    assert_eq!(cluster.image.tiers.pointers().collect::<Vec<_>>(), [(kept, partition, &second)]);
    assert_eq!(cluster.image.tiers.pending_sweeps().collect::<Vec<_>>(), [gone]);
}

fn founded(cluster: &mut Cluster, brokers: &[i32]) -> MetadataImage {
    let brokers = ids(brokers).into_iter().collect();
    let control = RestoreControl::new(&cluster.image, Offset(1_000_000));
    control.found_from_backup(QuorumId([7; 16]), &brokers, &mut cluster.chance)
}

#[test]
fn of_the_planners_keys_a_restore_keeps_the_schemas_and_merges_the_defaults() {
    let mut cluster = cluster();
    let kept = ["renamed/x", "schemas/floor", "schemas/id/t/.", "schemas/topic/t"];
    let dropped = [
        "automatic",
        "balance",
        "defaults/1",
        "lowest-min-isr",
        "node/1",
        "replicas/x",
        "store/s3://b",
        "unclean-default",
        "without-store/1",
    ];
    let records = kept.into_iter().chain(dropped).map(|key| {
        let (kind, _) = ClusterStateKey::parse(key).expect("release 0.4.0 stores this key");
        let value = if kind == ClusterStateKey::Defaults { "log.retention.ms=-1" } else { "7" };
        MetadataRecord::ConfigChanged {
            resource: ConfigResource::Planner,
            key: key.to_owned(),
            value: Some(value.to_owned()),
        }
    });
    cluster.commit(ControlResult::atomic(records.collect(), ()));
    let image = founded(&mut cluster, &[]);
    let keys = image.configs.resource(&ConfigResource::Planner).unwrap().keys();
    assert_eq!(Vec::from_iter(keys), [&["defaults/restored"][..], &kept].concat());
    assert_eq!(image.schema_id_floor(), 7);
}

#[test]
fn a_quorum_from_a_backup_has_no_lineage_and_nothing_of_the_lost_machines() {
    let mut cluster = cluster();
    let topic = ConfigResource::Topic(name("t"));
    cluster.set_config(topic.clone(), "retention.ms", "5").unwrap();
    cluster.set_config(ConfigResource::Broker(b(1)), "retention.ms", "6").unwrap();
    let lost = cluster.partition("t", 0);
    let image = founded(&mut cluster, &[]);
    assert_eq!((image.quorum_id, image.history.replaced_quorums()), (Some(QuorumId([7; 16])), Vec::new()));
    assert!(!image.history.includes(cluster.image.history.position()));
    assert_eq!(
        (image.cluster.broker_count(), image.configs.resource(&ConfigResource::Broker(b(1)))),
        (0, None)
    );
    assert_eq!(image.configs.value(&topic, "retention.ms"), Some("5"));
    assert!(image.producer_ids.end().0 >= cluster.image.producer_ids.end().0 + 1_000_000_000);
    cluster.image = image;
    let restored = cluster.partition("t", 0);
    assert!(restored.is_restored_without_leader() && restored.replicas == lost.replicas);
    assert!(restored.leader_epoch.0 >= lost.leader_epoch.0 + 1_000);
}

#[test]
fn a_restore_spreads_replicas_over_other_brokers_and_narrows_what_does_not_fit() {
    let mut cluster = cluster();
    cluster.topic("single", 1, &[&[1], &[1], &[1], &[1]]);
    cluster.image = founded(&mut cluster, &[8, 9]);
    let mut replicas = cluster.partition("t", 0).replicas;
    replicas.sort_unstable();
    assert_eq!(replicas, ids(&[8, 9]));
    assert_eq!([8, 9].map(|id| cluster.image.topics.load(b(id)).replicas), [3, 3]);
}

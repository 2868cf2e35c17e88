//! Deleted topics wait in the trash, and come back from it.

mod undo;

use std::collections::BTreeSet;

use klamm_control::*;
use klamm_metadata::*;
use klamm_types::*;

use crate::context::{Cluster, b, ids, name, state};

const DAY_MS: i64 = 86_400_000;
const NOON: Timestamp = Timestamp(1_800_000_000_000);

/// Three brokers with a trash, and the topic `t` on all of them.
fn cluster() -> (Cluster, TopicId) {
    let mut cluster = Cluster::new(3);
    let started =
        RestoreControl::new(&cluster.image, cluster.next_offset()).start_timeline(&mut cluster.chance);
    cluster.commit(started);
    let id = cluster.topic("t", 2, &[&[1, 2, 3]]);
    (cluster, id)
}

fn commit(cluster: &mut Cluster, record: MetadataRecord) {
    cluster.commit(ControlResult::atomic(vec![record], ()));
}

fn delete(cluster: &mut Cluster, topics: &[TopicId], now: Option<Timestamp>) {
    let wanted: Vec<_> = topics.iter().copied().map(TopicReference::Id).collect();
    let result = cluster.replication().delete_topics(&wanted, now);
    assert!(cluster.commit(result).iter().all(Result::is_ok));
}

fn undelete(cluster: &mut Cluster, id: TopicId, new_name: &str, accept_loss: bool) -> Result<(), TrashError> {
    let wanted = Undelete { new_name: name(new_name), accept_loss, ..Undelete::of(id, name("t")) };
    let result = cluster.replication().undelete_topic(&wanted, NOON)?;
    cluster.commit(result);
    Ok(())
}

fn expire(cluster: &mut Cluster, agreed: Option<Timestamp>) -> usize {
    let result = cluster.replication().expire_trash(agreed);
    cluster.commit(result);
    cluster.image.trash.topic_count()
}

fn give_objects(cluster: &mut Cluster, topic: TopicId) {
    let name = SegmentName { sequence: 1, leader_epoch: LeaderEpoch(0), nonce: 7 };
    let pointer = TierPointer {
        newest: Some(SegmentRef { name, batches_len: 100, trailer_len: 10 }),
        end: Offset(10),
        last_epoch: LeaderEpoch(0),
        bytes: 100,
        ..TierPointer::EMPTY.next()
    };
    commit(cluster, MetadataRecord::PartitionTiered { topic, partition: PartitionId(0), pointer });
}

/// The leader of `t` after these brokers have reported their log ends, in this order.
fn leader_after(cluster: &mut Cluster, ends: &[(i32, i64)]) -> Option<i32> {
    let topic = cluster.image.topics.topic_by_name(&name("t")).expect("it exists").id;
    let mut reports = LogReports::default();
    let leader_epoch = cluster.partition("t", 0).leader_epoch;
    ends.iter().find_map(|&(id, end)| {
        let log = LostLog {
            topic,
            partition: PartitionId(0),
            leader_epoch,
            last_epoch: if end == 0 { LeaderEpoch::NONE } else { LeaderEpoch(0) },
            log_end_offset: Offset(end),
            recent_epochs: LeaderEpochCache::default(),
            was_missing: false,
        };
        let logs = LostLogs { broker: b(id), epoch: cluster.epoch(id), logs: vec![log] };
        let result = cluster.replication().logs_reported(&mut reports, &logs, cluster.now);
        result.expect("it is registered").response.first().map(|recovered| recovered.leader.0)
    })
}

#[test]
fn a_topic_comes_back_with_its_id_settings_pointers_and_later_epochs() {
    let (mut cluster, id) = cluster();
    give_objects(&mut cluster, id);
    cluster.reassign("t", Some(&[1, 2])).expect("it is accepted");
    cluster.reassign("t", Some(&[1, 2, 3])).expect("it is accepted");
    let before = cluster.image.clone();
    let old = cluster.partition("t", 0);
    delete(&mut cluster, &[id], Some(NOON));
    assert_eq!((cluster.image.topics.topic_count(), cluster.image.tiers.pending_sweeps().count()), (0, 0));
    let second = cluster.topic("t", 1, &[&[2]]);
    delete(&mut cluster, &[second], Some(NOON));
    cluster.topic("t", 1, &[&[3]]);
    cluster.restart(3, RecoveryVerdict::Lossy);
    let parts = SnapshotWriter::new(&cluster.image).parts().collect();
    assert_eq!(SnapshotReader::read_all(parts).as_ref(), Ok(&cluster.image));

    assert_eq!(undelete(&mut cluster, id, "t", false), Err(TrashError::NameTaken { other: name("t") }));
    for reserved in ["__consumer_offsets", "_schemas"] {
        assert_eq!(
            undelete(&mut cluster, id, reserved, false),
            Err(TrashError::NameReserved { name: name(reserved) })
        );
    }
    assert_eq!(undelete(&mut cluster, id, "u", false), Ok(()));
    let new = cluster.partition("u", 0);
    assert_eq!(state(&new), (None, vec![], vec![1, 2], vec![]));
    assert_eq!((&new.unverified_elr, &new.adding), (&ids(&[1, 2]), &ids(&[3])));
    assert!(new.leader_epoch > old.leader_epoch && new.partition_epoch > old.partition_epoch);
    let settings =
        |image: &MetadataImage, topic| image.configs.resource(&ConfigResource::Topic(name(topic))).cloned();
    assert_eq!(settings(&cluster.image, "u"), settings(&before, "t"));
    assert_eq!(cluster.image.tiers, before.tiers);
    assert!(matches!(undelete(&mut cluster, id, "v", false), Err(TrashError::Unknown { .. })));
    assert_eq!(undelete(&mut cluster, id, "u", false), Ok(()), "the request is repeated");
    assert_eq!(cluster.partition("u", 0), new);
}

#[test]
fn a_new_topic_has_a_higher_leader_epoch_than_its_namesake_in_the_trash() {
    let (mut cluster, id) = cluster();
    cluster.reassign("t", Some(&[2, 3])).expect("it is accepted");
    let old = cluster.partition("t", 0).leader_epoch;
    delete(&mut cluster, &[id], Some(NOON));
    for new in ["t", "u"] {
        cluster.topic(new, 1, &[&[1]]);
    }
    assert!(old.0 > 0);
    assert_eq!(["t", "u"].map(|new| cluster.partition(new, 0).leader_epoch.0), [old.0 + 1, 0]);
}

#[test]
fn a_public_id_has_one_name() {
    let (mut cluster, topic) = cluster();
    let rename = |cluster: &mut Cluster, old: &str, new: &str| {
        delete(cluster, &[topic], None);
        let wanted = Undelete { new_name: name(new), accept_loss: true, ..Undelete::of(topic, name(old)) };
        let result = cluster.replication().undelete_topic(&wanted, NOON).unwrap();
        cluster.commit(result);
        cluster.image.public_id(topic)
    };
    assert_eq!(rename(&mut cluster, "t", "t"), topic);
    commit(&mut cluster, ClusterStateKey::Renamed.record(topic, Some("true".to_owned())));
    assert_eq!(cluster.image.public_id(topic), topic, "what 0.5.0 has stored keeps the id");

    let public = rename(&mut cluster, "t", "u");
    let found = [public, topic].map(|id| cluster.image.topic_by_public_id(id).map(|found| found.id));
    assert_eq!(found, [Some(topic), None]);
    assert_eq!(cluster.image.stored_id(public), topic);
    assert_eq!(rename(&mut cluster, "u", "t"), topic);
    assert_eq!(rename(&mut cluster, "t", "u"), public);
}

#[test]
fn an_empty_or_outdated_log_does_not_lead_after_an_undelete() {
    let (mut cluster, id) = cluster();
    delete(&mut cluster, &[id], Some(NOON));
    let deleted = cluster.image.clone();
    undelete(&mut cluster, id, "t", false).expect("all replicas are complete");
    assert_eq!(
        leader_after(&mut cluster, &[(1, 0), (2, 0), (3, 9)]),
        Some(3),
        "no broker knew of these losses"
    );

    cluster.image = MetadataImage { provenance: cluster.image.provenance, ..deleted };
    cluster.restart(1, RecoveryVerdict::Lossy);
    cluster.restart(2, RecoveryVerdict::Lossy);
    cluster.die(3);
    let down = TrashError::BrokerDown { partition: PartitionId(0), broker: b(3) };
    assert_eq!(undelete(&mut cluster, id, "t", false), Err(down));
    cluster.restart(3, RecoveryVerdict::CrashedDurable);
    undelete(&mut cluster, id, "t", false).expect("one replica is complete");
    assert_eq!(leader_after(&mut cluster, &[(1, 0), (2, 4), (3, 9)]), Some(3));
}

#[test]
fn without_a_complete_replica_a_topic_comes_back_only_on_request() {
    let (mut cluster, id) = cluster();
    cluster.set_isr("t", &[1, 2]);
    delete(&mut cluster, &[id], Some(NOON));
    cluster.restart(1, RecoveryVerdict::Lossy);
    cluster.die(2);
    let control = ClusterControl::new(&cluster.image, &cluster.config, cluster.next_offset(), cluster.now);
    let result = control.unregister(&mut cluster.liveness, b(2)).expect("it is registered");
    cluster.commit(result);
    let incomplete = TrashError::Incomplete { first: PartitionId(0), count: 1 };
    assert_eq!(undelete(&mut cluster, id, "t", false), Err(incomplete));
    assert_eq!(undelete(&mut cluster, id, "t", true), Ok(()));
    assert_eq!(leader_after(&mut cluster, &[(1, 0), (3, 4)]), Some(3));
}

#[test]
fn a_partition_whose_broker_was_removed_comes_back_on_another() {
    let (mut cluster, first) = cluster();
    delete(&mut cluster, &[first], Some(NOON));
    let id = cluster.topic("t", 1, &[&[3]]);
    delete(&mut cluster, &[id], Some(NOON));
    assert_eq!(cluster.image.trash.topic(id).expect("it is deleted").fewest_copies(), [(b(3), 1)].into());
    let goal = Goal::Node(b(3), NodeGoal::Remove);
    cluster.set_config(ConfigResource::Planner, &goal.key(), &goal.value()).expect("it is a goal");
    for _ in 0..3 {
        cluster.heartbeat_as(3, cluster.epoch(3), false, true).expect("it is registered");
        (1..=2).for_each(|broker| _ = cluster.heartbeat(broker));
    }
    let step = planner::Planner::default().step(cluster.replication(), &Voters::default(), cluster.now);
    cluster.commit(step);
    assert!(cluster.image.cluster.broker(b(3)).is_none());
    assert!(matches!(undelete(&mut cluster, id, "t", false), Err(TrashError::Incomplete { .. })));
    assert_eq!(undelete(&mut cluster, id, "t", true), Ok(()));
    assert_eq!(leader_after(&mut cluster, &[(1, 0)]), Some(1));
}

#[test]
fn the_grace_ends_only_by_the_agreed_time_and_leaves_a_pending_sweep() {
    let (mut cluster, id) = cluster();
    give_objects(&mut cluster, id);
    delete(&mut cluster, &[id], None);
    assert_eq!(expire(&mut cluster, None), 1);
    assert_eq!(expire(&mut cluster, Some(NOON)), 1, "its grace begins only now");
    assert_eq!(expire(&mut cluster, Some(NOON.plus_millis(DAY_MS - 1))), 1);
    assert_eq!(expire(&mut cluster, None), 1);
    assert_eq!(expire(&mut cluster, Some(NOON.plus_millis(DAY_MS))), 0);
    assert_eq!(cluster.image.tiers.pending_sweeps().collect::<Vec<_>>(), [id]);
}

#[test]
fn without_a_grace_a_deletion_is_final() {
    let (mut cluster, id) = cluster();
    delete(&mut cluster, &[id], Some(NOON));
    let key = "klamm.trash.retention.ms".to_owned();
    let value = Some("0".to_owned());
    commit(
        &mut cluster,
        MetadataRecord::ConfigChanged { resource: ConfigResource::BrokerDefault, key, value },
    );
    assert_eq!(expire(&mut cluster, None), 0);
    let id = cluster.topic("t", 1, &[&[1]]);
    delete(&mut cluster, &[id], Some(NOON));
    assert_eq!(cluster.log.last(), Some(&vec![MetadataRecord::TopicDeleted { id }]));
}

#[test]
fn a_topic_leaves_when_its_last_log_gives_way_unless_it_has_objects() {
    for has_objects in [false, true] {
        let (mut cluster, id) = cluster();
        if has_objects {
            give_objects(&mut cluster, id);
        }
        delete(&mut cluster, &[id], Some(NOON));
        for broker in 1..=3 {
            let result = cluster.replication().trashed_logs_lost(id, &name("t"), b(broker));
            cluster.commit(result.expect("logs that are missing may return"));
        }
        for broker in [1, 2, 2, 3] {
            assert_eq!(cluster.image.trash.topic_count(), 1);
            let result = cluster.replication().trashed_logs_given_up(id, &name("t"), b(broker));
            cluster.commit(result.expect("it is in the trash"));
        }
        assert_eq!(cluster.image.trash.topic_count(), usize::from(has_objects));
    }
}

#[test]
fn an_erasure_needs_the_name_that_belongs_to_the_id() {
    let (mut cluster, id) = cluster();
    assert!(cluster.replication().erase_topic(id, &name("mine")).is_err());
    delete(&mut cluster, &[id], Some(NOON));
    assert!(cluster.replication().erase_topic(id, &name("mine")).is_err());
    let live = cluster.topic("t", 1, &[&[1]]);
    for (erased, left) in [(live, 1), (id, 0)] {
        let result = cluster.replication().erase_topic(erased, &name("t")).expect("it is known");
        cluster.commit(result);
        assert_eq!((cluster.image.topics.topic_count(), cluster.image.trash.topic_count()), (0, left));
    }
}

/// Creates `count` topics, and deletes them in one request that is later than all others.
fn churn(cluster: &mut Cluster, count: usize) -> Vec<TopicId> {
    let topic = |number| NewTopic { name: format!("t{number}"), ..NewTopic::default() };
    let wanted: Vec<_> = (0..count).map(topic).collect();
    let offset = cluster.next_offset().0;
    let mut chance = SplitMix64::new(offset.unsigned_abs());
    let result = cluster.replication().create_topics(&wanted, &crate::context::Schema, &mut chance);
    let topics: Vec<_> = cluster.commit(result).into_iter().flatten().map(|created| created.id).collect();
    delete(cluster, &topics, Some(NOON.plus_millis(offset)));
    topics
}

/// The trash after an eviction, for which `brokers` have reported on all its topics.
fn evict(cluster: &mut Cluster, brokers: &[i32], has_records: impl Fn(i32, TopicId) -> bool) -> Vec<TopicId> {
    let trashed = |cluster: &Cluster| Vec::from_iter(cluster.image.trash.topics().map(|one| one.topic.id));
    let mut reports = TrashReports::default();
    for &broker in brokers {
        let content =
            |id| if has_records(broker, id) { TrashedContent::Records } else { TrashedContent::Empty };
        reports.on_report(b(broker), trashed(cluster).into_iter().map(|id| (id, content(id))).collect());
    }
    let result = reports.evict(&cluster.image);
    cluster.commit(result);
    trashed(cluster)
}

#[test]
fn the_trash_keeps_the_newest_deletions_whatever_the_brokers_report() {
    for has_records in [false, true] {
        let (mut cluster, _) = cluster();
        let mut deleted = Vec::new();
        for _ in 0..15 {
            deleted.extend(churn(&mut cluster, 100));
            let newest = &deleted[deleted.len().saturating_sub(TrashImage::TOPICS_MAX)..];
            assert_eq!(evict(&mut cluster, &[1, 2, 3], |_, _| has_records), newest);
        }
    }
}

#[test]
fn empty_topics_displace_only_those_that_are_known_to_be_empty() {
    let (mut cluster, written) = cluster();
    let tiered = cluster.topic("tiered", 1, &[&[1]]);
    give_objects(&mut cluster, tiered);
    let unreported = cluster.topic("unreported", 1, &[&[1], &[3]]);
    let empty = cluster.topic("empty", 1, &[&[1, 3]]);
    delete(&mut cluster, &[written, tiered, unreported, empty], Some(NOON));
    let flood = churn(&mut cluster, TrashImage::TOPICS_MAX);
    assert_eq!(evict(&mut cluster, &[], |_, _| false).len(), flood.len() + 4, "the controller is new");
    let left = evict(&mut cluster, &[1, 2], |broker, id| (broker, id) == (2, written));
    assert_eq!(left, [vec![written, tiered, unreported], flood].concat());
}

#[test]
fn one_request_stays_in_the_trash_beyond_the_limit() {
    let (mut cluster, earlier) = cluster();
    delete(&mut cluster, &[earlier], Some(NOON));
    let many = churn(&mut cluster, TrashImage::TOPICS_MAX + 5);
    assert_eq!(evict(&mut cluster, &[1], |_, _| true), many);
    let later = churn(&mut cluster, TrashImage::TOPICS_MAX + 4);
    assert!(evict(&mut cluster, &[1], |_, _| true).starts_with(&many));
    let last = churn(&mut cluster, 1);
    assert_eq!(evict(&mut cluster, &[1], |_, _| true), [later, last].concat());
}

#[test]
fn trashed_logs_go_only_on_evidence() {
    let (mut cluster, _) = cluster();
    let older = cluster.image.clone();
    let id = cluster.topic("u", 1, &[&[1]]);
    delete(&mut cluster, &[id], Some(NOON));
    let deleted = cluster.image.clone();
    let seen_at = deleted.history.position();
    let fate = |image: &MetadataImage, seen_at| {
        MetadataDelta::between(MetadataImage::empty(), image.clone()).fate_of_trashed_logs(id, seen_at)
    };
    assert_eq!(fate(&deleted, seen_at), TrashedLogFate::Keep);
    assert_eq!(fate(&older, seen_at), TrashedLogFate::SetAside);
    let recovered = RestoreControl::new(&older, Offset(100)).recover(&mut cluster.chance);
    assert_eq!(fate(&recovered, seen_at), TrashedLogFate::SetAside);

    expire(&mut cluster, Some(NOON.plus_millis(DAY_MS)));
    assert_eq!(fate(&cluster.image, seen_at), TrashedLogFate::Erase);
    assert_eq!(fate(&cluster.image, None), TrashedLogFate::SetAside);
    assert!(cluster.image.has_erased(id, &deleted) && !cluster.image.has_erased(id, &older));
    assert!(!older.has_erased(id, &deleted) && !recovered.has_erased(id, &deleted));
    assert!(cluster.image.erases_strays(id, &deleted, NOON) && !recovered.erases_strays(id, &deleted, NOON));
    assert!(!cluster.image.erases_strays(id, &deleted, NOON.plus_millis(DAY_MS - 1)), "time erases no stray");
    let mut step = MetadataDelta::new(deleted);
    step.replay(&MetadataRecord::TopicPurged { id }).expect("it is in the trash");
    assert_eq!(step.fate_of_trashed_logs(id, None), TrashedLogFate::Erase);
}

#[test]
fn a_recovery_keeps_the_trash_and_a_restore_keeps_its_tiered_topics() {
    let (mut cluster, tiered) = cluster();
    give_objects(&mut cluster, tiered);
    let plain = cluster.topic("plain", 1, &[&[1]]);
    delete(&mut cluster, &[tiered, plain], Some(NOON));
    cluster.topic("t", 1, &[&[1]]);
    let backup = cluster.image.clone();
    let control = RestoreControl::new(&backup, cluster.next_offset());
    let trashed = |image: &MetadataImage| image.trash.topics().map(|one| one.topic.id).collect::<Vec<_>>();
    let restored = control.found_from_backup(QuorumId([1; 16]), &BTreeSet::from([b(7)]), &mut cluster.chance);
    assert_eq!(trashed(&restored), [tiered]);
    assert_eq!(
        restored.trash.partition(tiered, PartitionId(0)).map(|one| one.replicas.clone()),
        Some(ids(&[7]))
    );
    assert_eq!(restored.tiers, backup.tiers);

    let recovered = control.recover(&mut cluster.chance);
    assert_eq!((trashed(&recovered), &recovered.tiers), (vec![tiered, plain], &backup.tiers));
    cluster.image = recovered;
    assert_eq!(expire(&mut cluster, Some(NOON.plus_millis(DAY_MS))), 2, "the grace begins anew");
    undelete(&mut cluster, tiered, "u", true).expect("it is in the trash");
    let partition = cluster.partition("u", 0);
    assert!(
        partition.is_restored_without_leader() && partition.leader_epoch > LeaderEpoch(1_000),
        "{partition:?}"
    );
}

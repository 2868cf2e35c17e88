//! An undelete takes the name back, restores ACLs, holds retention, and ends with leaders.

use super::*;

const MINUTE_MS: i64 = 60_000;
const DENY_EVE: &str = "User:eve\0*\0READ\0DENY";
const ALLOW_APP: &str = "User:app\0*\0READ\0ALLOW";

fn swap(id: TopicId) -> Undelete {
    Undelete { aside_name: Some(name("aside")), ..Undelete::of(id, name("t")) }
}

fn apply(cluster: &mut Cluster, wanted: &Undelete, now: Timestamp) -> Result<(), TrashError> {
    let result = cluster.replication().undelete_topic(wanted, now)?;
    cluster.commit(result);
    Ok(())
}

fn set_acl(cluster: &mut Cluster, pattern: &str, entry: &str, exists: bool) {
    let operation = if exists { ConfigOperation::Set(String::new()) } else { ConfigOperation::Delete };
    let resource = ConfigResource::Acls(format!("TOPIC/{pattern}"));
    let operations = vec![(entry.to_owned(), operation)];
    cluster.alter_config(AlterResource { resource, operations, replace_all: false }).expect("it is valid");
}

fn acls<'a>(cluster: &'a Cluster, topic: &str) -> Vec<&'a str> {
    cluster.image.acls_of_topic(&name(topic)).iter().map(|acl| acl.entry).collect()
}

#[test]
fn one_entry_puts_the_new_topic_aside_and_gives_the_old_one_higher_epochs() {
    let (mut cluster, old) = cluster();
    delete(&mut cluster, &[old], Some(NOON));
    let new = cluster.topic("t", 1, &[&[3]]);
    give_objects(&mut cluster, new);
    cluster.restart(3, RecoveryVerdict::CrashedDurable);
    let seen_epoch = cluster.partition("t", 0).leader_epoch;
    assert!(seen_epoch > LeaderEpoch(0));
    let onto_itself = Undelete { aside_name: Some(name("t")), ..swap(old) };
    assert_eq!(apply(&mut cluster, &onto_itself, NOON), Err(TrashError::NameTaken { other: name("t") }));

    let entries = cluster.log.len();
    apply(&mut cluster, &swap(old), NOON).unwrap();
    assert_eq!(cluster.log.len(), entries + 1);
    let image = cluster.image.clone();
    for (topic, id, min_isr) in [("t", old, "2"), ("aside", new, "1")] {
        assert_eq!(image.topics.topic_by_name(&name(topic)).unwrap().id, id);
        assert_eq!(
            image.configs.value(&ConfigResource::Topic(name(topic)), MIN_INSYNC_REPLICAS),
            Some(min_isr)
        );
        assert_eq!(image.public_id(id) == id, id == old);
        assert_eq!(image.undeletion(id).unwrap().name_was_reused, id == old);
        assert!(cluster.partition(topic, 0).leader_epoch > seen_epoch);
    }
    assert_eq!((image.trash.topic_count(), image.tiers.of_topic(new).count()), (0, 1));
    apply(&mut cluster, &swap(old), NOON).unwrap();
    assert_eq!(cluster.image.topics, image.topics, "the request is repeated");
}

#[test]
fn a_topic_that_came_back_under_another_name_can_still_take_its_first_one() {
    let (mut cluster, old) = cluster();
    delete(&mut cluster, &[old], Some(NOON));
    let new = cluster.topic("t", 1, &[&[3]]);
    undelete(&mut cluster, old, "look", false).unwrap();
    delete(&mut cluster, &[old], Some(NOON));
    apply(&mut cluster, &Undelete { name: name("look"), ..swap(old) }, NOON).unwrap();
    let id_of = |topic| cluster.image.topics.topic_by_name(&name(topic)).unwrap().id;
    assert_eq!([id_of("t"), id_of("aside")], [old, new]);
}

#[test]
fn a_pause_of_writes_ends_in_time_whatever_the_clock_does() {
    let (mut cluster, old) = cluster();
    delete(&mut cluster, &[old], Some(NOON));
    let new = cluster.topic("t", 1, &[&[3]]);
    let pause = |cluster: &mut Cluster| {
        let result = cluster.replication().pause_for_undelete(&swap(old), NOON, u32::MAX).unwrap();
        cluster.commit(result);
        expire(cluster, Some(NOON.plus_millis(MINUTE_MS)));
        assert!(cluster.image.pauses_writes(new));
    };
    for later in [Some(NOON.plus_millis(2 * MINUTE_MS)), Some(NOON.plus_millis(-DAY_MS)), None] {
        pause(&mut cluster);
        expire(&mut cluster, later);
        assert!(!cluster.image.pauses_writes(new), "{later:?}");
    }
    pause(&mut cluster);
    apply(&mut cluster, &swap(old), NOON).unwrap();
    assert!(!cluster.image.pauses_writes(new));
}

#[test]
fn retention_waits_for_the_lost_time_or_for_the_operator() {
    let (mut cluster, id) = cluster();
    let set_retention = |cluster: &mut Cluster, minutes: i64| {
        let value = (minutes * MINUTE_MS).to_string();
        cluster.set_config(ConfigResource::Topic(name("t")), "retention.ms", &value).unwrap();
    };
    for (retention, deleted, held) in [(1, 2, 15), (60, 600, 60), (6_000, 600, 600)] {
        set_retention(&mut cluster, retention);
        delete(&mut cluster, &[id], Some(NOON));
        apply(&mut cluster, &swap(id), NOON.plus_millis(deleted * MINUTE_MS)).unwrap();
        let end = NOON.plus_millis((deleted + held) * MINUTE_MS);
        set_retention(&mut cluster, 2 * retention);
        let soon = NOON.plus_millis(deleted * MINUTE_MS);
        delete(&mut cluster, &[id], Some(soon));
        apply(&mut cluster, &swap(id), soon).unwrap();
        expire(&mut cluster, None);
        expire(&mut cluster, Some(end.plus_millis(-1)));
        assert_eq!(cluster.image.retention_pause(id), Some(end));
        match retention {
            1 => set_retention(&mut cluster, 1),
            _ => _ = expire(&mut cluster, Some(end)),
        }
        assert_eq!(cluster.image.retention_pause(id), None);
    }
    delete(&mut cluster, &[id], Some(NOON));
    for _ in 0..2 {
        expire(&mut cluster, Some(NOON.plus_millis(DAY_MS)));
    }
    assert_eq!(cluster.image.undeletions().count(), 0);
}

#[test]
fn a_grace_of_zero_ends_the_hold_of_retention() {
    let (mut cluster, id) = cluster();
    delete(&mut cluster, &[id], Some(NOON));
    apply(&mut cluster, &swap(id), NOON).unwrap();
    assert!(cluster.image.retention_pause(id).is_some());
    let key = "klamm.trash.retention.ms".to_owned();
    let value = Some("0".to_owned());
    commit(
        &mut cluster,
        MetadataRecord::ConfigChanged { resource: ConfigResource::BrokerDefault, key, value },
    );
    expire(&mut cluster, Some(NOON));
    assert_eq!(cluster.image.retention_pause(id), None);
}

#[test]
fn acls_that_went_with_the_topic_come_back_for_it_alone_and_only_for_an_administrator() {
    for (new_name, policy) in [("t", AclPolicy::Restore), ("u", AclPolicy::Restore), ("t", AclPolicy::Keep)] {
        let (mut cluster, id) = cluster();
        let add_and_remove = |cluster: &mut Cluster, entry| {
            set_acl(cluster, "LITERAL/t", entry, true);
            set_acl(cluster, "LITERAL/t", entry, false);
        };
        add_and_remove(&mut cluster, "User:revoked\0*\0READ\0ALLOW");
        expire(&mut cluster, Some(NOON.plus_millis(-11 * MINUTE_MS)));
        set_acl(&mut cluster, "PREFIXED/t", ALLOW_APP, true);
        add_and_remove(&mut cluster, DENY_EVE);
        delete(&mut cluster, &[id], Some(NOON));
        set_acl(&mut cluster, "PREFIXED/t", ALLOW_APP, false);
        add_and_remove(&mut cluster, "User:guest\0*\0READ\0ALLOW");
        expire(&mut cluster, Some(NOON.plus_millis(DAY_MS - 1)));

        let wanted = |acls| Undelete { new_name: name(new_name), acls, ..swap(id) };
        assert_eq!(apply(&mut cluster, &wanted(AclPolicy::Restricted), NOON), Err(TrashError::AclsChanged));
        apply(&mut cluster, &wanted(policy), NOON).unwrap();
        let expected = if policy == AclPolicy::Keep { vec![] } else { vec![ALLOW_APP, DENY_EVE] };
        assert_eq!(acls(&cluster, new_name), expected);
        assert!(acls(&cluster, "t2").is_empty());
        expire(&mut cluster, Some(NOON.plus_millis(2 * DAY_MS)));
        assert_eq!(cluster.image.acl_changes().count(), 0);
    }
}

#[test]
fn recovered_records_stay_closed_to_denied_users() {
    let (mut cluster, id) = cluster();
    let allow_all = "User:eve\0*\0ALL\0ALLOW";
    set_acl(&mut cluster, "PREFIXED/shared", allow_all, true);
    set_acl(&mut cluster, "LITERAL/t", ALLOW_APP, true);
    set_acl(&mut cluster, "LITERAL/t", DENY_EVE, true);
    for (new_name, allowed) in [("open", ALLOW_APP), ("shared", allow_all)] {
        let configs = vec![(RECOVERY_SOURCE.to_owned(), id.to_string())];
        cluster
            .create(NewTopic {
                name: new_name.to_owned(),
                replication_factor: Some(1),
                configs,
                ..NewTopic::default()
            })
            .unwrap();
        let mut found = acls(&cluster, new_name);
        found.sort_unstable();
        assert_eq!(found, [allowed, DENY_EVE]);
    }
}

#[test]
fn a_denial_follows_a_topic_to_another_name_under_every_policy() {
    for policy in [AclPolicy::Restore, AclPolicy::Keep, AclPolicy::Restricted] {
        for (new_name, other) in [("t", "aside"), ("u", "u")] {
            let (mut cluster, id) = cluster();
            delete(&mut cluster, &[id], Some(NOON));
            cluster.topic("t", 1, &[&[1]]);
            set_acl(&mut cluster, "LITERAL/t", DENY_EVE, true);
            apply(&mut cluster, &Undelete { new_name: name(new_name), acls: policy, ..swap(id) }, NOON)
                .unwrap();
            assert_eq!(acls(&cluster, other), [DENY_EVE], "{policy:?}");
        }
    }
}

#[test]
fn a_tenant_gains_nothing_by_an_undelete() {
    let (mut cluster, id) = cluster();
    let allow_all = "User:eve\0*\0ALL\0ALLOW";
    set_acl(&mut cluster, "LITERAL/*", allow_all, true);
    set_acl(&mut cluster, "LITERAL/t", ALLOW_APP, true);
    set_acl(&mut cluster, "LITERAL/t", DENY_EVE, true);
    delete(&mut cluster, &[id], None);
    cluster.topic("t", 1, &[&[1]]);
    let wanted = Undelete { acls: AclPolicy::Restricted, ..swap(id) };
    let next_owner = "User:next\0*\0ALL\0ALLOW";
    set_acl(&mut cluster, "LITERAL/t", next_owner, true);
    expire(&mut cluster, Some(NOON));
    assert_eq!(apply(&mut cluster, &wanted, NOON), Err(TrashError::AclsChanged));
    set_acl(&mut cluster, "LITERAL/t", next_owner, false);
    apply(&mut cluster, &wanted, NOON).unwrap();
    assert_eq!(acls(&cluster, "aside"), [allow_all, DENY_EVE]);
}

#[test]
fn an_accepted_loss_waits_for_no_broker_that_is_down() {
    let cases: [(&[i32], &[i32]); 3] = [(&[2, 3], &[2, 3]), (&[2, 3, 1], &[2, 3]), (&[2, 3, 1], &[2, 3, 1])];
    for (replicas, isr) in cases {
        let (mut cluster, first) = cluster();
        delete(&mut cluster, &[first], Some(NOON));
        let id = cluster.topic("t", 2, &[replicas]);
        if isr != replicas {
            cluster.set_isr("t", isr);
        }
        delete(&mut cluster, &[id], Some(NOON));
        cluster.die(2);
        cluster.die(3);
        let down = TrashError::BrokerDown { partition: PartitionId(0), broker: b(2) };
        assert_eq!(undelete(&mut cluster, id, "t", false), Err(down));
        undelete(&mut cluster, id, "t", true).unwrap();
        assert_eq!(leader_after(&mut cluster, &[(1, 4)]), Some(1), "{replicas:?} {isr:?}");
    }
}

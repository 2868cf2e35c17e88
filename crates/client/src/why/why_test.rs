use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_protocol::Uuid;
use klamm_protocol::alarms::encode_fields;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use klamm_types::{
    Alarm, AlarmCode, AlarmFields, AlarmSeverity, LeaderEpoch, Offset, PartitionId, TopicName, TopicPartition,
};

use super::facts::{BrokerFacts, Missing, alarm_filter};
use super::*;
use crate::{
    BlockedPartition, BrokerAlarm, BrokerDescription, ClusterDescription, FollowerLags, LogDirDescription,
    PartitionView, Plan, QuorumDescription, QuorumReplica, Reassignment, TopicView,
};

const NOW: Timestamp = Timestamp(100_000);

fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// Three combined nodes that are well, and `t-0` with these replicas in sync.
fn facts(in_sync: &[i32]) -> Facts {
    let all = ids(&[1, 2, 3]);
    let broker = |&id: &BrokerId| BrokerDescription {
        id,
        host: "h".to_owned(),
        port: id.0,
        rack: None,
        is_fenced: false,
    };
    let voter = |&id: &BrokerId| QuorumReplica {
        id,
        directory_id: Uuid::ZERO,
        log_end_offset: None,
        last_fetch: Some(NOW),
        last_caught_up: None,
    };
    let partition = PartitionView {
        partition: PartitionId(0),
        leader: in_sync.first().copied().map(BrokerId),
        leader_epoch: LeaderEpoch(0),
        replicas: all.clone(),
        in_sync_replicas: ids(in_sync),
        offline_replicas: Vec::new(),
    };
    let topic = TopicView {
        name: "t".to_owned(),
        topic_id: Uuid::ZERO,
        is_internal: false,
        partitions: vec![partition],
    };
    let voters = all.iter().map(voter).collect();
    Facts {
        now: NOW,
        cluster: ClusterDescription {
            cluster_id: "c".to_owned(),
            controller: None,
            brokers: all.iter().map(broker).collect(),
        },
        topics: vec![Arc::new(topic)],
        reassignments: Vec::new(),
        quorum: Ok(QuorumDescription {
            leader: Some(BrokerId(1)),
            leader_epoch: 1,
            high_watermark: Offset(1),
            voters,
            observers: Vec::new(),
            nodes: Vec::new(),
        }),
        plan: Ok(Some(Plan::default())),
        brokers: all
            .iter()
            .map(|id| (*id, Ok(BrokerFacts { alarms: Vec::new(), dirs: Vec::new() })))
            .collect(),
        minimums: BTreeMap::from([("t".to_owned(), 2)]),
        lags: FollowerLags::new(),
        throttled: BTreeSet::new(),
        mirrors: Ok(Vec::new()),
    }
}

fn kill(facts: &mut Facts, id: usize) {
    facts.cluster.brokers[id - 1].is_fenced = true;
    facts.brokers.remove(&facts.cluster.brokers[id - 1].id);
    facts.quorum.as_mut().unwrap().voters[id - 1].last_fetch = Some(Timestamp(40_000));
}

fn broker(facts: &mut Facts, id: i32) -> &mut BrokerFacts {
    facts.brokers.get_mut(&BrokerId(id)).unwrap().as_mut().unwrap()
}

/// Adds an alarm, and returns its fields.
fn alarm<'a>(facts: &'a mut Facts, id: i32, code: &str, message: &str) -> &'a mut AlarmFields {
    let alarm = Alarm::new(AlarmCode::from_name(code).unwrap(), message.to_owned());
    let alarm = BrokerAlarm { since: Some(Timestamp(id.into())), ..alarm.into() };
    &mut broker(facts, id).alarms.push_mut(alarm).fields
}

fn full_dir() -> LogDirDescription {
    LogDirDescription {
        path: "/d".to_owned(),
        error: None,
        total_bytes: Some(1 << 40),
        usable_bytes: Some(1),
        replicas: Vec::new(),
    }
}

fn codes(facts: &Facts) -> Vec<String> {
    facts.findings().into_iter().map(|finding| finding.code).collect()
}

#[test]
fn a_dead_node_is_one_finding_with_all_its_effects() {
    let mut facts = facts(&[1, 2]);
    kill(&mut facts, 3);
    let blocked = BlockedPartition {
        topic: "t".to_owned(),
        code: "no-target".to_owned(),
        message: "why".to_owned(),
        leaving: vec![3],
        ..Default::default()
    };
    facts.plan = Ok(Some(Plan { blocked: vec![blocked], ..Plan::default() }));
    let [finding] = &facts.findings()[..] else { panic!("{:?}", facts.findings()) };
    assert_eq!(
        (finding.code.as_str(), finding.since, finding.severity),
        ("broker-down", Some(Timestamp(40_000)), Severity::AtRisk)
    );
    assert_eq!(finding.evidence, ["1 partition with a replica out of sync: t-0", "t-0 cannot move: why"]);
}

#[test]
fn dead_voters_are_part_of_the_lost_quorum() {
    let mut facts = facts(&[1, 2]);
    kill(&mut facts, 3);
    facts.brokers.insert(BrokerId(2), Err(Missing::Silent("refused".to_owned())));
    alarm(&mut facts, 1, "peer-unreachable", "cannot reach broker 2");
    alarm(&mut facts, 1, "clock-disagrees", "too few brokers run to confirm the time");
    let quorum = facts.quorum.as_mut().unwrap();
    quorum.leader = None;
    quorum.voters[1..].iter_mut().for_each(|voter| voter.last_fetch = None);
    assert_eq!(codes(&facts), ["no-quorum"]);
}

#[test]
fn the_only_replica_is_never_moved_away_or_removed() {
    for (in_sync, is_offered) in [(&[1, 2][..], true), (&[][..], false)] {
        let mut facts = facts(in_sync);
        alarm(&mut facts, 3, "replica-offline", "the replica of t-0 is offline").partition =
            TopicPartition::parse_dir_name("t-0");
        assert_eq!(facts.findings()[0].advice_text().contains("move t-0 out of"), is_offered);
        kill(&mut facts, 3);
        assert_eq!(facts.findings()[0].advice_text().contains("klamm node remove 3"), is_offered);
    }
}

#[test]
fn the_topics_of_users_are_named_before_internal_ones() {
    let mut facts = facts(&[1, 2]);
    let name = "__consumer_offsets".to_owned();
    let internal = TopicView { name, is_internal: true, ..TopicView::clone(&facts.topics[0]) };
    facts.topics.insert(0, Arc::new(internal));
    let evidence = &facts.findings()[0].evidence;
    assert_eq!(evidence[0], "2 partitions with a replica out of sync: t-0, __consumer_offsets-0");
}

#[test]
fn a_replica_is_behind_only_if_nothing_explains_it() {
    assert_eq!(codes(&facts(&[1, 2, 3])), [""; 0]);
    let mut lagging = facts(&[1, 2]);
    assert_eq!(codes(&lagging), ["replica-behind"]);
    broker(&mut lagging, 3).dirs.push(full_dir());
    assert_eq!(codes(&lagging), ["disk-full"]);

    let mut moving = facts(&[1, 2]);
    let partition = TopicPartition::new(TopicName::new("t").unwrap(), PartitionId(0));
    moving.reassignments.push(Reassignment {
        partition,
        replicas: ids(&[1, 2, 3]),
        adding: ids(&[3]),
        removing: Vec::new(),
    });
    assert_eq!(codes(&moving), [""; 0]);
    moving.minimums.insert("t".to_owned(), 3);
    assert_eq!(moving.findings()[0].severity, Severity::Failing, "producers wait for the new replica");
}

#[test]
fn a_cut_is_one_finding_for_both_ends() {
    let mut facts = facts(&[1, 2]);
    alarm(&mut facts, 3, "fetch-failing", "cannot fetch from broker 1");
    alarm(&mut facts, 3, "peer-unreachable", "cannot reach broker 1");
    alarm(&mut facts, 1, "peer-unreachable", "cannot reach broker 3");
    let [finding] = &facts.findings()[..] else { panic!("{:?}", facts.findings()) };
    assert_eq!(
        (finding.code.as_str(), finding.since, finding.nodes.len()),
        ("peer-unreachable", Some(Timestamp(1)), 2)
    );
}

#[test]
fn a_silent_broker_gets_more_time_only_if_it_seems_busy() {
    let mut facts = facts(&[1, 2, 3]);
    assert!(!facts.may_be_late());
    facts.brokers.insert(BrokerId(3), Err(Missing::Silent("no response".to_owned())));
    assert!(facts.may_be_late(), "the controller still hears it");
    facts.quorum.as_mut().unwrap().voters[2].last_fetch = Some(Timestamp(NOW.0 - 1_800));
    assert!(!facts.may_be_late());
    alarm(&mut facts, 1, "overloaded", "is at the limit of its processors");
    assert!(facts.may_be_late());
    facts.brokers.remove(&BrokerId(3));
    assert!(!facts.may_be_late(), "all have responded");
    facts.quorum = Err(Missing::Silent("no response".to_owned()));
    assert!(facts.may_be_late());
}

#[test]
fn a_late_response_of_an_overloaded_broker_is_no_lost_quorum() {
    let mut facts = facts(&[1, 2, 3]);
    facts.quorum = Err(Missing::Silent("no response".to_owned()));
    assert_eq!(facts.findings()[0].code, "no-quorum");
    alarm(&mut facts, 1, "overloaded", "is at the limit of its processors");
    assert!(facts.findings().iter().all(|finding| finding.code != "no-quorum"));
    assert!(facts.findings().contains(&Finding::unseen("the metadata quorum", "no response".to_owned())));
    facts.brokers.values_mut().for_each(|seen| *seen = Err(Missing::Silent("no response".to_owned())));
    assert!(facts.findings().iter().all(|finding| finding.code != "no-quorum"));
}

#[test]
fn an_alarm_with_fields_is_judged_by_them_and_not_by_its_text() {
    for (code, sent, shown) in [
        ("defaults-differ", AlarmSeverity::Warning, Severity::AtRisk),
        ("of-a-later-release", AlarmSeverity::Failing, Severity::Failing),
    ] {
        let fields = AlarmFields { command: Some("klamm quota list".to_owned()), ..AlarmFields::default() };
        let value = Some("see `klamm topic list`".to_owned());
        let entry =
            Entry { name: code.to_owned(), value, synonyms: encode_fields(sent, fields), ..Entry::default() };
        let mut facts = facts(&[1, 2, 3]);
        broker(&mut facts, 2).alarms.push(BrokerAlarm::from_entry(entry));
        let expected = Finding::new(code, "broker 2: see `klamm topic list`".to_owned(), "klamm quota list");
        let remedies = facts.findings().remove(0).remedies;
        assert_eq!(facts.findings(), [Finding { severity: shown, remedies, ..expected.on(BrokerId(2)) }]);
    }
}

#[test]
fn a_store_that_is_away_comes_before_the_disks_that_it_fills() {
    let mut facts = facts(&[1, 2, 3]);
    broker(&mut facts, 1).dirs.push(full_dir());
    assert!(facts.findings()[0].advice_text().contains("local.retention.bytes"));
    alarm(&mut facts, 3, "tiering-fails", "has failed to upload records of t-0");
    assert_eq!(codes(&facts), ["tiering-fails", "disk-full"]);
    let advice = facts.findings()[1].advice_text();
    assert!(advice.contains("fix object storage first") && !advice.contains("retention"), "{advice}");
}

#[test]
fn partitions_without_a_leader_are_blamed_on_the_brokers_that_are_gone() {
    let mut facts = facts(&[]);
    assert_eq!(codes(&facts), ["partition-offline"]);
    kill(&mut facts, 2);
    assert_eq!(codes(&facts), ["broker-down"]);
    assert_eq!(facts.findings()[0].severity, Severity::Failing);
}

#[test]
fn what_was_not_seen_is_never_healthy() {
    let silent = Missing::Silent("late".to_owned());
    let refused = Missing::Refused("denied".to_owned());
    let well = || facts(&[1, 2, 3]);
    assert_eq!(
        codes(&Facts { quorum: Err(silent.clone()), plan: Err(silent.clone()), ..well() }),
        ["no-quorum"]
    );
    assert_eq!(codes(&Facts { quorum: Err(refused.clone()), ..well() }), ["unseen"]);
    assert_eq!(codes(&Facts { plan: Err(silent.clone()), ..well() }), ["unseen"]);
    for (missing, code) in [(silent, "broker-unreachable"), (refused, "unseen")] {
        let mut facts = well();
        facts.brokers.insert(BrokerId(2), Err(missing));
        assert_eq!(codes(&facts), [code]);
    }
}

#[test]
fn alarms_about_other_groups_and_partitions_are_dropped() {
    use AlarmCode::{DeadLettersFailing, LogDamaged, TieringFails};
    let topics = facts(&[1, 2, 3]).topics;
    for (code, own_group, at, group, is_kept) in [
        (DeadLettersFailing, Some("mine"), Some("t-0"), Some("mine"), true),
        (DeadLettersFailing, Some("mine too"), Some("t-0"), Some("mine"), false),
        (DeadLettersFailing, Some("other"), Some("t-1"), None, true),
        (DeadLettersFailing, Some("other"), Some("u-0"), None, false),
        (DeadLettersFailing, None, None, Some("mine"), true),
        (LogDamaged, None, Some("t-0"), Some("mine"), true),
        (LogDamaged, None, Some("t-1"), Some("mine"), false),
        (TieringFails, None, Some("u-0"), None, true),
    ] {
        let partition = at.and_then(TopicPartition::parse_dir_name);
        let fields = AlarmFields { partition, group: own_group.map(str::to_owned), ..AlarmFields::default() };
        assert_eq!(alarm_filter(&topics, group).matches(code, &fields), is_kept, "{code:?} {fields:?}");
    }
}

#[test]
fn a_mirror_has_its_worst_finding_if_its_partition_is_asked_about() {
    use std::time::Duration;

    use crate::mirror::{MirrorPartition, MirrorState, MirrorStatus, MirrorTopic};
    let seconds = |seconds| Some(Duration::from_secs(seconds));
    let findings = |name: &str, state, partition: &MirrorPartition| {
        let name = TopicName::new(name).unwrap();
        let topic = MirrorTopic { name, id: Uuid::ZERO, source: "s".to_owned(), state, partition_count: 1 };
        let mirrors = Ok(vec![MirrorStatus { topic, partitions: vec![partition.clone()] }]);
        Facts { mirrors, ..facts(&[1, 2, 3]) }.findings()
    };
    let current = MirrorPartition {
        lag: seconds(59),
        silent_for: seconds(5),
        ..MirrorPartition::unknown(PartitionId(0))
    };
    let lagging = MirrorPartition { lag: seconds(61), ..current.clone() };
    let stalled = MirrorPartition { silent_for: seconds(70), ..lagging.clone() };
    let failed = MirrorPartition { failure: Some("diverged".to_owned()), ..stalled.clone() };
    assert_eq!(findings("t", MirrorState::Mirroring, &current), []);
    assert_eq!(findings("other", MirrorState::Mirroring, &failed), []);
    for (partition, code, since) in [
        (&lagging, "mirror-lagging", Some(Timestamp(39_000))),
        (&stalled, "mirror-stalled", Some(Timestamp(30_000))),
        (&failed, "mirror-failed", None),
    ] {
        let found = findings("t", MirrorState::Mirroring, partition);
        assert_eq!((found.len(), found[0].code.as_str(), found[0].since), (1, code, since));
    }
    assert_eq!(findings("t", MirrorState::Mirroring, &failed)[0].evidence, ["t-0: diverged"]);
    assert!(findings("t", MirrorState::Stopping, &stalled)[0].advice.contains("was interrupted"));
    let silent = Facts { mirrors: Err(Missing::Silent("no response".to_owned())), ..facts(&[1, 2, 3]) };
    assert_eq!(codes(&silent), ["unseen"]);
}

#[test]
fn a_topic_with_one_replica_is_a_notice_only_beside_other_brokers() {
    let mut facts = facts(&[1]);
    Arc::make_mut(&mut facts.topics[0]).partitions[0].replicas = ids(&[1]);
    let [finding] = &facts.findings()[..] else { panic!("one finding") };
    assert!(finding.is_notice());
    assert_eq!(finding.command, "klamm topic alter --replication-factor 3 -- t");
    facts.cluster.brokers.truncate(1);
    assert!(facts.findings().iter().all(|finding| finding.code != SINGLE_REPLICA));
}

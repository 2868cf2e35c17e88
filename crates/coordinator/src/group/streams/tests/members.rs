//! Members join, hand over tasks, and leave.

use klamm_protocol::messages::streams_group_heartbeat_request::{Endpoint, KeyValue, TaskOffset};

use super::*;

#[test]
fn records_are_in_the_order_of_kafka() {
    let mut test = Test::counting(2);
    assert_eq!(test.written(|test| drop(test.send(join("a")))), [19, 23, 17, 21, 20, 22]);
    let (_, assignment) = GroupShard::encode(test.coordinator.log.last().unwrap());
    // The version, epoch 2, previous epoch 0, and the state Stable.
    assert!(assignment.unwrap().starts_with(&[0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 1]));
    assert_eq!(test.written(Test::settle), []);
    assert_eq!(test.written(|test| drop(test.send(beat("a", -1)))), [-22, -21, -19, 17, 20]);
    let group = test.group();
    assert_eq!((group.state_name(), group.epoch(), group.assignment_epoch()), ("Empty", 3, 3));
    let deleted = test.written(|test| drop(test.call(GroupRequest::DeleteGroup(GROUP.into()))));
    assert_eq!(deleted, [-20, -17, -23]);
    assert!(test.coordinator.shard.group(GROUP).is_none());
    test.check_replay();
}

#[test]
fn invalid_requests_are_rejected() {
    let mut test = Test::with_config(StreamsConfig { size_max: 1, ..StreamsConfig::default() }, &[]);
    assert_eq!(test.error(beat("a", 1)), ErrorCode::GroupIdNotFound);
    let epoch = test.send(join("a")).member_epoch;
    let mut by_regex = counting();
    by_regex[0].source_topic_regex.push("in.*".to_owned());
    let invalid = [
        join_with("a", by_regex),
        beat(" ", epoch),
        beat("a", -3),
        beat("a", -2),
        Request { group_id: String::new(), ..join("a") },
        Request { instance_id: Some(String::new()), ..join("a") },
        Request { rack_id: Some(String::new()), ..join("a") },
        Request { rebalance_timeout_ms: -1, ..join("a") },
        Request { topology: None, ..join("a") },
        Request { standby_tasks: None, ..join("a") },
        Request { active_tasks: owning("a", 0, &tasks(&[0], &[])).active_tasks, ..join("a") },
        Request { warmup_tasks: Some(Vec::new()), ..beat("a", epoch) },
        Request { member_epoch: epoch, ..join("a") },
    ];
    for request in invalid {
        assert_eq!(test.error(request.clone()), ErrorCode::InvalidRequest, "{request:?}");
    }
    assert_eq!(test.error(join("b")), ErrorCode::GroupMaxSizeReached);
    assert_eq!(test.error(beat("b", epoch)), ErrorCode::UnknownMemberId);
    assert_eq!(test.error(beat("a", i32::MAX)), ErrorCode::FencedMemberEpoch);
    assert_eq!(test.send(join("a")).member_epoch, epoch, "a fenced member joins again");
}

#[test]
fn an_empty_group_waits_for_more_members() {
    let mut test = Test::with_config(StreamsConfig::default(), &[("in", 2), ("store", 2)]);
    let first = test.send(join("a"));
    assert_eq!((first.member_epoch, statuses(&first), received(&first)), (1, vec![5], Some(Tasks::new())));
    test.coordinator.pass(2_999);
    assert_eq!(statuses(&test.send(join("b"))), [5]);
    test.coordinator.pass(1);
    assert_eq!(received(&test.send(beat("a", 1))), Some(tasks(&[0], &[])));
    let second = test.send(beat("b", 1));
    assert_eq!((statuses(&second), received(&second)), (vec![], Some(tasks(&[1], &[]))));
    assert_eq!(statuses(&test.send(join("c"))), [5], "the assignment interval");
}

#[test]
fn a_task_changes_its_role_in_one_step() {
    let mut test = Test::counting(2);
    test.coordinator.set_group_config("streams.num.standby.replicas", "1");
    let epoch = test.send(join("a")).member_epoch;
    let joined = test.send(join("b"));
    assert_eq!((received(&joined), joined.heartbeat_interval_ms), (Some(tasks(&[], &[0])), 1_000));
    let demoted = test.send(beat("a", epoch));
    assert_eq!((demoted.member_epoch, received(&demoted)), (epoch, Some(tasks(&[0], &[1]))));
    assert_eq!(received(&test.confirm("b")), None, "`a` has not reported the revocation");
    assert_eq!(test.confirm("a").member_epoch, epoch + 1);
    assert_eq!(received(&test.confirm("b")), Some(tasks(&[1], &[0])));

    test.send(beat("b", -1));
    assert_eq!(received(&test.confirm("a")), Some(tasks(&[0, 1], &[])));
    test.check_replay();
}

#[test]
fn a_standby_stays_until_its_promotion() {
    let mut test = Test::counting(2);
    test.send(join("a"));
    test.send(join("b"));
    let mut current = test.group().assignment("b").as_ref().clone();
    current.assigned = tasks(&[], &[1]);
    let record = super::super::StreamsRecord::Assignment("b".into(), Some(Arc::new(current)));
    test.coordinator.log.push(GroupRecord::Streams { group: GROUP.into(), record });
    test.coordinator.fail_over();
    test.confirm("b");
    assert_eq!(test.group().assignment("b").assigned, tasks(&[], &[1]), "`a` still runs the task");
    test.confirm("a");
    test.confirm("a");
    assert_eq!(received(&test.confirm("b")), Some(tasks(&[1], &[])));
}

#[test]
fn tasks_are_repeated_until_the_member_reports_them() {
    let mut test = Test::counting(2);
    let epoch = test.send(join("a")).member_epoch;
    assert_eq!(received(&test.send(beat("a", epoch))), Some(tasks(&[0, 1], &[])));
    assert_eq!(received(&test.send(owning("a", epoch, &Tasks::new()))), Some(tasks(&[0, 1], &[])));
    assert_eq!(received(&test.confirm("a")), None);
    assert_eq!(received(&test.send(beat("a", epoch))), None);
}

#[test]
fn silent_members_and_those_that_do_not_revoke_are_removed() {
    let mut test = Test::counting(2);
    let epoch = test.send(join("a")).member_epoch;
    test.send(join("b"));
    test.send(beat("a", epoch));
    test.coordinator.fail_over();
    test.coordinator.pass(29_999);
    test.send(beat("a", epoch));
    test.coordinator.pass(1);
    assert_eq!(test.error(beat("a", epoch)), ErrorCode::UnknownMemberId);
    assert_eq!(received(&test.confirm("b")), Some(tasks(&[0, 1], &[])));
    test.coordinator.pass(45_000);
    assert!(test.group().is_empty());
}

#[test]
fn a_static_member_returns_to_its_tasks() {
    let mut test = Test::counting(4);
    let as_static = |request: Request| Request { instance_id: Some("i".to_owned()), ..request };
    test.send(join("a"));
    test.send(as_static(join("b1")));
    test.settle();
    let before = test.group();
    assert_eq!(test.error(as_static(join("b2"))), ErrorCode::UnreleasedInstanceId);
    test.send(as_static(beat("b1", -2)));
    let back = test.send(as_static(join("b2")));
    assert_eq!(received(&back).unwrap(), before.assignment("b1").assigned);
    assert_eq!((back.member_epoch, test.group().state_name()), (before.epoch(), "Stable"));
    assert_eq!(test.error(as_static(beat("b1", before.epoch()))), ErrorCode::FencedInstanceId);
    test.check_replay();
}

#[test]
fn a_shutdown_reaches_all_members_until_the_group_is_empty() {
    let mut test = Test::counting(2);
    test.send(join("a"));
    test.send(join("b"));
    test.send(Request { shutdown_application: true, ..beat("a", -1) });
    assert_eq!(statuses(&test.confirm("b")), [4]);
    test.send(beat("b", -1));
    assert_eq!(statuses(&test.send(join("a"))), []);
}

#[test]
fn a_shutdown_stops_a_static_member_again_until_its_session_has_ended() {
    let mut test = Test::counting(2);
    let as_static = |request: Request| Request { instance_id: Some("i".to_owned()), ..request };
    test.send(as_static(join("a1")));
    test.send(Request { shutdown_application: true, ..as_static(beat("a1", -2)) });
    // Each restart begins a new session, so together they last longer than one.
    for member in ["a2", "a3"] {
        test.coordinator.pass(30_000);
        assert_eq!(statuses(&test.send(as_static(join(member)))), [4]);
        test.send(as_static(beat(member, -2)));
    }
    test.coordinator.pass(45_000);
    assert!(test.group().is_empty());
    assert_eq!(statuses(&test.send(as_static(join("a4")))), []);
}

#[test]
fn only_new_clients_learn_of_missing_tags() {
    let mut test = Test::counting(2);
    test.coordinator.set_group_config("streams.rack.aware.assignment.tags", "zone");
    assert_eq!(statuses(&test.send(join("a"))), [6]);
    let client_tags = Some(vec![KeyValue { key: "zone".to_owned(), value: "1".to_owned() }]);
    assert_eq!(statuses(&test.send(Request { client_tags, ..join("b") })), []);
    test.version = 0;
    assert_eq!(statuses(&test.confirm("a")), []);
}

#[test]
fn endpoints_are_sent_when_their_tasks_change() {
    let mut test = Test::counting(2);
    let serving = |member: &str, port| Request {
        user_endpoint: Some(Endpoint { host: "h".to_owned(), port }),
        ..join(member)
    };
    let partitions = |response: &Response| {
        let endpoints = response.partitions_by_user_endpoint.as_ref()?.iter();
        let counts = endpoints
            .map(|at| at.active_partitions.iter().map(|topic| topic.partitions.len()).sum::<usize>());
        Some(counts.collect::<Vec<_>>())
    };
    let again = |test: &mut Test, last: &Response| {
        let request = beat("a1", test.group().assignment("a1").epoch);
        test.send(Request { endpoint_information_epoch: last.endpoint_information_epoch, ..request })
    };
    let first = test.send(serving("a1", 1));
    assert_eq!(partitions(&first), Some(vec![2]), "with the member that joins");
    assert_eq!(partitions(&again(&mut test, &first)), None);
    test.send(serving("a2", 1));
    test.send(serving("b", 2));
    test.settle();
    let shared = again(&mut test, &first);
    assert_eq!(partitions(&shared), Some(vec![1, 1]), "one entry for the threads of a process");
    test.send(beat("b", -1));
    let left = again(&mut test, &shared);
    assert_eq!(partitions(&left).unwrap().len(), 1);
    test.coordinator.fail_over();
    assert!(partitions(&again(&mut test, &left)).is_some());
}

#[test]
fn a_description_has_the_computed_counts_and_the_offsets_of_real_tasks() {
    let mut test = Test::counting(2);
    let offset = |partition| TaskOffset { subtopology_id: "0".to_owned(), partition, offset: 7 };
    test.send(Request { task_offsets: Some(vec![offset(1), offset(2), offset(-1)]), ..join("a") });
    let described = test.coordinator.shard.describe_streams_group(&test.coordinator.context(), GROUP);
    let subtopologies = described.topology.unwrap().subtopologies.unwrap();
    assert_eq!(subtopologies[0].state_changelog_topics[0].partitions, 2);
    let member = &described.members[0];
    assert_eq!(member.assignment.active_tasks[0].partitions, [0, 1]);
    assert_eq!(member.task_offsets.iter().map(|offset| offset.partition).collect::<Vec<_>>(), [1]);
    let listed = &test.coordinator.shard.list_groups(&[], &["streams".to_owned()])[0];
    assert_eq!((listed.protocol_type.as_str(), listed.group_state.as_str()), ("streams", "Stable"));
}

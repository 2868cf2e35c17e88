//! The offsets of Streams groups, which outlast a change of the protocol.

use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::{
    ConsumerGroupHeartbeatRequest, JoinGroupRequest, OffsetCommitRequest, join_group_request,
};
use klamm_types::TopicName;

use super::*;
use crate::group::caller::Committer;

impl Test {
    fn commit(&mut self, member: &str, epoch: i32, partition_index: i32) -> ErrorCode {
        let partitions = vec![OffsetCommitRequestPartition { partition_index, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: GROUP.to_owned(),
            member_id: member.to_owned(),
            generation_id_or_member_epoch: epoch,
            topics: vec![OffsetCommitRequestTopic {
                name: "in".to_owned(),
                partitions,
                ..Default::default()
            }],
            ..OffsetCommitRequest::default()
        };
        match self.call(GroupRequest::CommitOffsets(caller(9), request)) {
            GroupResponse::CommitOffsets(response) => {
                ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap()
            }
            other => panic!("{other:?}"),
        }
    }

    fn has_offsets(&self) -> bool {
        self.coordinator.shard.group(GROUP).is_some_and(|group| !group.offsets.is_empty())
    }
}

#[test]
fn a_member_commits_for_the_tasks_that_it_has_had_since_its_epoch() {
    let mut test = Test::counting(2);
    let old = test.send(join("a")).member_epoch;
    let new = test.send(join("b")).member_epoch;
    test.send(beat("a", old));
    assert_eq!(test.commit("a", old, 1), ErrorCode::None, "while it revokes the task");
    test.settle();
    test.coordinator.fail_over();
    assert_eq!(test.commit("a", old, 0), ErrorCode::None, "its epoch has just risen");
    assert_eq!(test.commit("b", new, 1), ErrorCode::None);
    for (member, epoch, partition) in [("a", old, 1), ("a", new, 1), ("b", old, 1), ("a", new + 1, 0)] {
        assert_eq!(test.commit(member, epoch, partition), ErrorCode::StaleMemberEpoch, "{member} {epoch}");
    }
    assert_eq!(test.commit("", -1, 0), ErrorCode::UnknownMemberId);

    let topic = TopicName::new("in").unwrap();
    for (version, error) in [(5, ErrorCode::IllegalGeneration), (6, ErrorCode::StaleMemberEpoch)] {
        let zombie = Committer { version, member: "a", instance: None, epoch: old, transactional: true };
        assert_eq!(test.group().check_commit(&zombie, &[(&topic, 0), (&topic, 1)]), Err(error));
    }
    assert_eq!(test.group().check_fetch(Some("a"), old), Err(ErrorCode::StaleMemberEpoch));
    assert_eq!(test.group().check_fetch(None, -1), Ok(()));
}

#[test]
fn offsets_expire_only_after_the_last_member_has_left() {
    const DAY_MS: i64 = 24 * 3_600 * 1_000;
    let mut config = StreamsConfig::default();
    config.defaults.session_timeout_ms = i32::MAX;
    let mut test = Test::with_config(config, &[("in", 1)]);
    assert_eq!(test.commit("", -1, 0), ErrorCode::None);
    test.send(join("a"));
    test.coordinator.pass(8 * DAY_MS);
    test.send(beat("a", -1));
    test.coordinator.pass(6 * DAY_MS);
    assert!(test.has_offsets());
    test.coordinator.pass(2 * DAY_MS);
    assert!(test.coordinator.shard.group(GROUP).is_none());
}

#[test]
fn an_empty_group_migrates_from_the_classic_protocol_and_back() {
    let mut test = Test::counting(1);
    let protocol =
        join_group_request::JoinGroupRequestProtocol { name: "stream".into(), metadata: "".into() };
    let classic = JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..JoinGroupRequest::default()
    };
    let join_group = || GroupRequest::Join(caller(3), classic.clone());
    test.commit("", -1, 0);
    test.coordinator.send(join_group());
    assert_eq!(test.error(join("a")), ErrorCode::GroupIdNotFound);
    test.coordinator.pass(60_000);
    assert_eq!(test.written(|test| drop(test.send(join("a"))))[..2], [-2, 19]);
    test.check_replay();

    let GroupResponse::Join(refused) = test.call(join_group()) else { panic!() };
    assert_eq!(refused.error_code, ErrorCode::InconsistentGroupProtocol.code());
    test.send(beat("a", -1));
    assert_eq!(test.written(|test| _ = test.coordinator.send(join_group()))[..4], [-20, -17, -23, 2]);
    test.coordinator.fail_over();
    assert!(test.coordinator.shard.classic_group(GROUP).is_some() && test.has_offsets());
}

#[test]
fn consumer_groups_convert_in_neither_direction() {
    let consume = |test: &mut Test, member_epoch| {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: "c".to_owned(),
            member_epoch,
            rebalance_timeout_ms: 1,
            subscribed_topic_names: Some(Vec::new()),
            topic_partitions: Some(Vec::new()),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        match test.call(GroupRequest::ConsumerHeartbeat(caller(1), request)) {
            GroupResponse::ConsumerHeartbeat(response) => response.error_code,
            other => panic!("{other:?}"),
        }
    };
    let mut test = Test::counting(1);
    test.send(join("a"));
    test.send(beat("a", -1));
    assert_eq!(consume(&mut test, 0), ErrorCode::GroupIdNotFound.code());
    test.call(GroupRequest::DeleteGroup(GROUP.into()));
    assert_eq!([consume(&mut test, 0), consume(&mut test, -1)], [0, 0]);
    assert_eq!(test.error(join("a")), ErrorCode::GroupIdNotFound);
}

#[test]
fn members_are_fenced_when_a_source_topic_comes_back() {
    let mut test = Test::counting(1);
    let old = test.send(join("a")).member_epoch;
    assert_eq!(test.commit("a", old, 0), ErrorCode::None);
    test.coordinator.delete_and_undelete("in");
    assert_eq!(test.error(beat("a", old)), ErrorCode::UnknownMemberId);
    assert!(test.has_offsets());
    let new = test.send(join("a")).member_epoch;
    assert_eq!(test.commit("a", old, 0), ErrorCode::StaleMemberEpoch);
    assert_eq!(test.commit("a", new, 0), ErrorCode::None);
}

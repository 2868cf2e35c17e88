//! Members join, get partitions and leave.

use klamm_metadata::ConfigResource;
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::{
    ConsumerGroupHeartbeatRequest, JoinGroupRequest, OffsetCommitRequest, OffsetDeleteRequest,
    join_group_request,
};

use super::*;
use crate::group::{ShareGroupConfig, ShareQuery};

fn error(test: &mut TestShard, request: ShareGroupHeartbeatRequest) -> ErrorCode {
    let written = test.log.len();
    let (response, change) = test.share_beat(request);
    assert_eq!((test.log.len(), change), (written, None), "a rejected request changes nothing");
    ErrorCode::from_code(response.error_code).unwrap()
}

#[test]
fn a_member_gets_partitions_once_they_are_initialized() {
    let mut test = shard();
    let (first, change) = test.share_beat(join("a", &["t"]));
    assert_eq!((first.member_epoch, assigned(&first), first.heartbeat_interval_ms), (2, Some(vec![]), 1_000));
    assert_eq!(test.record_types(0), [10, 11, 13, 12, 14, 15]);
    let (waiting, again) = test.share_beat(beat("a", 2));
    assert_eq!((assigned(&waiting), again), (None, None));

    test.succeed(&change.unwrap());
    let second = test.settle(beat("a", 2));
    assert_eq!(
        (second.member_epoch, assigned(&second), second.heartbeat_interval_ms),
        (3, Some(vec![0, 1]), 5_000)
    );
    assert_eq!(test.record_types(6), [15, 11, 13, 12, 14]);
    assert_eq!(assigned(&test.settle(beat("a", 3))), None);
    assert_eq!(test.log.len(), 11, "a heartbeat without a change writes nothing");

    assert_eq!(test.settle(beat("a", -1)).member_epoch, -1);
    assert_eq!(test.record_types(11), [-14, -13, -10, 11, 12]);
}

#[test]
fn three_members_share_two_partitions_without_a_revocation() {
    let mut test = shard();
    test.settle(join("a", &["t"]));
    for member in ["b", "c"] {
        let early = test.settle(join(member, &["t"]));
        assert_eq!(
            (early.member_epoch, assigned(&early), early.heartbeat_interval_ms),
            (3, Some(vec![]), 1_000)
        );
    }
    test.advance(1_000);
    let held = ["c", "b", "a"].map(|member| assigned(&test.settle(beat(member, 3))));
    assert_eq!(held, [Some(vec![1]), Some(vec![0]), None]);

    let ShareResponse::Describe(group) =
        test.shard.query_share_group(&test.image, GROUP, ShareQuery::Describe)
    else {
        panic!("not a description");
    };
    assert_eq!((group.group_state.as_str(), group.group_epoch, group.assignment_epoch), ("Stable", 5, 5));
    assert_eq!(group.members[0].assignment.topic_partitions[0].partitions, [0, 1]);
}

#[test]
fn a_member_may_repeat_its_previous_epoch_or_rejoin() {
    let mut test = shard();
    test.settle(join("a", &["t"]));
    for request in [beat("a", 2), join("a", &["t"])] {
        let response = test.settle(request);
        assert_eq!((response.member_epoch, assigned(&response)), (3, Some(vec![0, 1])));
    }
    assert_eq!(error(&mut test, beat("a", 1)), ErrorCode::FencedMemberEpoch);
    assert_eq!(error(&mut test, beat("a", 4)), ErrorCode::FencedMemberEpoch);
}

#[test]
fn bad_heartbeats_are_rejected() {
    let share = ShareGroupConfig { size_max: 1, ..ShareGroupConfig::default() };
    let mut test = shard_with(GroupConfig { share, ..GroupConfig::default() });
    for request in [
        join(" ", &["t"]),
        join(&"x".repeat(37), &["t"]),
        join("a", &[]),
        beat("a", 0),
        beat("a", -2),
        ShareGroupHeartbeatRequest { group_id: String::new(), ..join("a", &["t"]) },
        ShareGroupHeartbeatRequest { rack_id: Some(String::new()), ..join("a", &["t"]) },
    ] {
        assert_eq!(error(&mut test, request.clone()), ErrorCode::InvalidRequest, "{request:?}");
    }
    assert_eq!(error(&mut test, beat("a", 1)), ErrorCode::GroupIdNotFound);
    assert_eq!(error(&mut test, beat("a", -1)), ErrorCode::GroupIdNotFound);
    test.settle(join("a", &["t", "no/such topic"]));
    assert_eq!(error(&mut test, beat("b", 3)), ErrorCode::UnknownMemberId);
    assert_eq!(error(&mut test, beat("b", -1)), ErrorCode::UnknownMemberId);
    assert_eq!(error(&mut test, join("b", &["t"])), ErrorCode::GroupMaxSizeReached);
    assert_eq!(test.settle(join("a", &["t"])).error_code, 0, "a member of a full group may rejoin");
}

#[test]
fn a_silent_member_is_removed_but_the_group_never_expires() {
    let mut test = shard();
    test.settle(join("a", &["t"]));
    test.advance(44_000);
    test.fail_over();
    test.advance(44_999);
    assert_eq!(test.share_group().state_name(), "Stable", "a new coordinator gives a full session");
    test.advance(1);
    assert_eq!(test.share_group().state_name(), "Empty");
    test.now = test.now.plus_millis(2 * test.config().offsets_retention_ms);
    test.advance(0);
    let listed = test.shard.list_groups(&["empty".to_owned()], &["share".to_owned()]);
    assert_eq!((listed[0].group_id.as_str(), listed[0].protocol_type.as_str()), (GROUP, "share"));
}

#[test]
fn the_settings_of_the_group_apply_within_the_bounds() {
    let mut test = shard();
    let settings = [
        ("share.session.timeout.ms", "600000"),
        ("share.heartbeat.interval.ms", "7000"),
        ("share.assignment.interval.ms", "0"),
    ];
    let records = settings.map(|(key, value)| MetadataRecord::ConfigChanged {
        resource: ConfigResource::Group(GROUP.to_owned()),
        key: key.to_owned(),
        value: Some(value.to_owned()),
    });
    test.change_metadata(&records, &TopicChanges::default());
    test.settle(join("a", &["t"]));
    let second = test.settle(join("b", &["t"]));
    assert_eq!((assigned(&second), second.heartbeat_interval_ms), (Some(vec![1]), 7_000));
    test.advance(59_999);
    assert_eq!(test.share_group().members.len(), 2);
    test.advance(1);
    assert!(test.share_group().is_empty());
}

#[test]
fn all_members_get_all_partitions_while_their_locks_are_limited() {
    let mut test = shard();
    test.settle(join("a", &["t"]));
    test.settle(join("b", &["t"]));
    for (limit, expected) in [("1", [vec![0, 1], vec![0, 1]]), ("0", [vec![0], vec![1]])] {
        let record = MetadataRecord::ConfigChanged {
            resource: ConfigResource::Group(GROUP.to_owned()),
            key: "klamm.share.member.max.record.locks".to_owned(),
            value: Some(limit.to_owned()),
        };
        test.change_metadata(&[record], &TopicChanges::default());
        test.advance(1_000);
        let held = ["a", "b"].map(|member| assigned(&test.settle(join(member, &["t"]))));
        assert_eq!(held, expected.map(Some), "{limit}");
    }
}

#[test]
fn a_member_loses_a_topic_as_soon_as_it_unsubscribes() {
    let mut test = shard();
    test.settle(join("a", &["t"]));
    test.settle(join("b", &["t"]));
    let changed = test.settle(ShareGroupHeartbeatRequest { member_epoch: 3, ..join("a", &[]) });
    assert_eq!((changed.member_epoch, assigned(&changed)), (3, Some(vec![])));
    test.advance(1_000);
    assert_eq!(assigned(&test.settle(beat("b", 3))), Some(vec![0, 1]));
}

fn commit() -> GroupRequest {
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics = vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }];
    GroupRequest::CommitOffsets(
        caller(9),
        OffsetCommitRequest { group_id: GROUP.into(), topics, ..Default::default() },
    )
}

#[test]
fn a_group_of_another_type_takes_no_share_members() {
    let mut test = shard();
    test.call(commit());
    assert_eq!(error(&mut test, join("a", &["t"])), ErrorCode::GroupIdNotFound);
    let reset = test.share(ShareRequest::AlterOffsets(BTreeMap::new()));
    assert!(matches!(reset, ShareResponse::Begun(Err(ApiError { code: ErrorCode::GroupIdNotFound, .. }))));
}

#[test]
fn an_empty_share_group_takes_no_other_members_and_no_offsets() {
    let mut test = shard();
    test.settle(join("a", &["t"]));
    test.settle(beat("a", -1));
    let written = test.log.len();
    let classic = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![join_group_request::JoinGroupRequestProtocol::default()],
        ..JoinGroupRequest::default()
    };
    let consumer = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "a".into(),
        rebalance_timeout_ms: 1_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    let deletion = OffsetDeleteRequest { group_id: GROUP.into(), topics: Vec::new() };
    for (request, expected) in [
        (GroupRequest::Join(caller(3), classic), ErrorCode::InconsistentGroupProtocol),
        (GroupRequest::ConsumerHeartbeat(caller(1), consumer), ErrorCode::GroupIdNotFound),
        (commit(), ErrorCode::GroupIdNotFound),
        (GroupRequest::DeleteOffsets(caller(0), deletion), ErrorCode::GroupIdNotFound),
    ] {
        let code = match test.call(request) {
            GroupResponse::Join(response) => response.error_code,
            GroupResponse::ConsumerHeartbeat(response) => response.error_code,
            GroupResponse::CommitOffsets(response) => response.topics[0].partitions[0].error_code,
            GroupResponse::DeleteOffsets(response) => response.error_code,
            other => panic!("{other:?}"),
        };
        assert_eq!(code, expected.code());
    }
    assert_eq!(
        test.shard.describe_group(&caller(6), &GROUP.into()).error_code,
        ErrorCode::GroupIdNotFound.code()
    );
    assert_eq!(test.log.len(), written);
}

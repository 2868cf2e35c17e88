//! Groups: their coordinators, members and offsets.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::*;

use super::bed::{Bed, TOPIC, versions};

/// The group that stays, with one member.
const GROUP: &str = "kept";

pub(crate) async fn have_coordinators(bed: &mut Bed) {
    for version in versions::<FindCoordinatorRequest>() {
        let (key, coordinator_keys) =
            if version < 4 { ("g".to_owned(), Vec::new()) } else { (String::new(), vec!["g".to_owned()]) };
        let request = FindCoordinatorRequest { key, key_type: 0, coordinator_keys };
        let answer = bed.ask(version, &request).await;
        let (code, node) = match answer.coordinators.first() {
            Some(found) => (found.error_code, found.node_id),
            None => (answer.error_code, answer.node_id),
        };
        assert_eq!((code, node), (0, 1), "version {version}");
    }
}

/// Joins a new group and returns the member id and the generation.
async fn join(bed: &mut Bed, version: i16, group: &str) -> (String, i32) {
    let protocol = join_group_request::JoinGroupRequestProtocol {
        name: "range".to_owned(),
        metadata: vec![0, 1, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff].into(),
    };
    let mut request = JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: if version == 0 { -1 } else { 30_000 },
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol],
        ..JoinGroupRequest::default()
    };
    let mut answer = bed.ask(version, &request).await;
    if version >= 4 {
        assert_eq!(answer.error_code, ErrorCode::MemberIdRequired.code(), "version {version}");
        request.member_id.clone_from(&answer.member_id);
        answer = bed.ask(version, &request).await;
    }
    assert_eq!((answer.error_code, answer.members.len()), (0, 1), "version {version}");
    assert_eq!((&answer.leader, answer.protocol_name.as_deref()), (&answer.member_id, Some("range")));
    (answer.member_id, answer.generation_id)
}

pub(crate) async fn have_members(bed: &mut Bed) {
    for version in versions::<JoinGroupRequest>() {
        let group = format!("joined-{version}");
        let (member_id, generation_id) = join(bed, version, &group).await;
        let sync_version = version.min(SyncGroupRequest::VERSIONS.max());
        let assignment = sync_group_request::SyncGroupRequestAssignment {
            member_id: member_id.clone(),
            assignment: vec![1, 2, 3].into(),
        };
        let names_protocol = sync_version >= 5;
        let request = SyncGroupRequest {
            group_id: group.clone(),
            generation_id,
            member_id: member_id.clone(),
            protocol_type: names_protocol.then(|| "consumer".to_owned()),
            protocol_name: names_protocol.then(|| "range".to_owned()),
            assignments: vec![assignment],
            ..SyncGroupRequest::default()
        };
        let answer = bed.ask(sync_version, &request).await;
        assert_eq!((answer.error_code, &answer.assignment[..]), (0, &[1, 2, 3][..]), "version {version}");
        let heartbeat_version = version.min(HeartbeatRequest::VERSIONS.max());
        let request = HeartbeatRequest {
            group_id: group.clone(),
            generation_id,
            member_id: member_id.clone(),
            ..HeartbeatRequest::default()
        };
        assert_eq!(bed.ask(heartbeat_version, &request).await.error_code, 0, "version {version}");
        let describe_version = version.min(DescribeGroupsRequest::VERSIONS.max());
        let request = DescribeGroupsRequest {
            groups: vec![group.clone()],
            include_authorized_operations: describe_version >= 3,
        };
        let described = bed.ask(describe_version, &request).await.groups.remove(0);
        assert_eq!((described.error_code, &*described.group_state), (0, "Stable"), "version {version}");
        assert_eq!((&described.members[0].member_id, described.members.len()), (&member_id, 1));
        let leave_version = version.min(LeaveGroupRequest::VERSIONS.max());
        let member = leave_group_request::MemberIdentity { member_id, ..Default::default() };
        let request = match leave_version < 3 {
            true => LeaveGroupRequest { group_id: group, member_id: member.member_id, members: Vec::new() },
            false => LeaveGroupRequest { group_id: group, member_id: String::new(), members: vec![member] },
        };
        assert_eq!(bed.ask(leave_version, &request).await.error_code, 0, "version {version}");
    }
}

pub(crate) async fn have_offsets(bed: &mut Bed) {
    let topic_id = bed.topic_id;
    for version in versions::<OffsetCommitRequest>() {
        let partition = offset_commit_request::OffsetCommitRequestPartition {
            partition_index: 1,
            committed_offset: i64::from(version),
            committed_metadata: Some("text".to_owned()),
            ..Default::default()
        };
        let topic = offset_commit_request::OffsetCommitRequestTopic {
            name: if version < 10 { TOPIC.to_owned() } else { String::new() },
            topic_id: if version < 10 { klamm_protocol::Uuid::ZERO } else { topic_id },
            partitions: vec![partition],
        };
        let request = OffsetCommitRequest {
            group_id: GROUP.to_owned(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..OffsetCommitRequest::default()
        };
        let answer = bed.ask(version, &request).await;
        assert_eq!(answer.topics[0].partitions[0].error_code, 0, "version {version}");
    }
    for version in versions::<OffsetFetchRequest>() {
        let (code, offset) = if version < 8 {
            let topic = offset_fetch_request::OffsetFetchRequestTopic {
                name: TOPIC.to_owned(),
                partition_indexes: vec![1],
            };
            let request = OffsetFetchRequest {
                group_id: GROUP.to_owned(),
                topics: Some(vec![topic]),
                require_stable: version >= 7,
                ..OffsetFetchRequest::default()
            };
            let answer = bed.ask(version, &request).await;
            (answer.error_code, answer.topics[0].partitions[0].committed_offset)
        } else {
            let group = offset_fetch_request::OffsetFetchRequestGroup {
                group_id: GROUP.to_owned(),
                topics: None,
                ..Default::default()
            };
            let request = OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() };
            let answer = bed.ask(version, &request).await;
            (answer.groups[0].error_code, answer.groups[0].topics[0].partitions[0].committed_offset)
        };
        assert_eq!((code, offset), (0, 10), "version {version}");
    }
    for version in versions::<OffsetDeleteRequest>() {
        let partitions = [1, 99]
            .map(|partition_index| offset_delete_request::OffsetDeleteRequestPartition { partition_index })
            .into();
        let topic = offset_delete_request::OffsetDeleteRequestTopic { name: TOPIC.to_owned(), partitions };
        let request = OffsetDeleteRequest { group_id: GROUP.to_owned(), topics: vec![topic] };
        let answer = bed.ask(version, &request).await;
        let mut codes: Vec<_> =
            answer.topics[0].partitions.iter().map(|one| (one.partition_index, one.error_code)).collect();
        codes.sort_unstable();
        assert_eq!(
            (answer.error_code, codes),
            (0, vec![(1, 0), (99, ErrorCode::UnknownTopicOrPartition.code())])
        );
    }
}

pub(crate) async fn are_listed_and_deleted(bed: &mut Bed) {
    for version in versions::<ListGroupsRequest>() {
        let states_filter = if version < 4 { Vec::new() } else { vec!["empty".to_owned()] };
        let types_filter = if version < 5 { Vec::new() } else { vec!["Classic".to_owned()] };
        let request = ListGroupsRequest { states_filter, types_filter };
        let answer = bed.ask(version, &request).await;
        let is_listed = answer.groups.iter().any(|group| group.group_id == "joined-0");
        assert_eq!((answer.error_code, is_listed), (0, true), "version {version}: {:?}", answer.groups);
    }
    for version in versions::<DeleteGroupsRequest>() {
        let names = vec![format!("joined-{version}"), "none".to_owned()];
        let request = DeleteGroupsRequest { groups_names: names };
        let answer = bed.ask(version, &request).await;
        let codes: Vec<_> = answer.results.iter().map(|result| result.error_code).collect();
        assert_eq!(codes, [0, ErrorCode::GroupIdNotFound.code()], "version {version}");
    }
}

pub(crate) async fn are_assigned_by_the_coordinator(bed: &mut Bed) {
    for version in versions::<ConsumerGroupHeartbeatRequest>() {
        let group_id = format!("consumers-{version}");
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group_id.clone(),
            member_id: if version == 0 { String::new() } else { "AAAAAAAAAAAAAAAAAAAAAQ".to_owned() },
            rebalance_timeout_ms: 30_000,
            subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
            topic_partitions: Some(Vec::new()),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        let answer = bed.ask(version, &request).await;
        assert_eq!(answer.error_code, 0, "version {version}: {answer:?}");
        assert!(answer.member_epoch > 0 && answer.assignment.is_some(), "version {version}: {answer:?}");
        for version in versions::<ConsumerGroupDescribeRequest>() {
            let group_ids = vec![group_id.clone()];
            let request = ConsumerGroupDescribeRequest { group_ids, include_authorized_operations: true };
            let described = bed.ask(version, &request).await.groups.remove(0);
            let members: Vec<_> = described.members.iter().map(|member| &member.member_id).collect();
            assert_eq!((described.error_code, members), (0, vec![answer.member_id.as_ref().unwrap()]));
        }
    }
}

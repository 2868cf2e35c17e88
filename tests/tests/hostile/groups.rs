//! Members of groups with impossible sizes, ids and offsets.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use klamm_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use klamm_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use klamm_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use klamm_protocol::messages::{
    FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    OffsetCommitRequest, OffsetFetchRequest, SyncGroupRequest,
};
use klamm_protocol::{ApiKey, ApiMessage as _, ErrorCode, Writer};
use klamm_tests::cluster::wait_for;

use crate::hostile::bed::{Bed, PATIENCE};

/// The last version of JoinGroup in which a member joins without asking for its id first.
const JOIN_VERSION: i16 = 3;
/// The last versions of OffsetCommit and OffsetFetch that name topics.
const BY_NAME: i16 = 9;
/// The most that a string of the protocol can have.
const STRING_BYTES_MAX: usize = 32_767;
/// More than a record of the topic of groups can have.
const TOO_LARGE: usize = 2 << 20;

pub(crate) async fn send_all(bed: &mut Bed) {
    wait_for_coordinator(bed).await;
    large_subscriptions(bed).await;
    // Checks their memory separately: the later cases leave tens of megabytes of valid state.
    bed.restart().await;
    wait_for_coordinator(bed).await;
    invalid_assignments(bed).await;
    unknown_members(bed).await;
    consumer_groups(bed).await;
    old_member_epochs(bed).await;
    invalid_commits(bed).await;
    long_member_names(bed).await;
    long_names(bed).await;
}

async fn wait_for_coordinator(bed: &mut Bed) {
    let found = wait_for("the coordinator", PATIENCE, async || {
        let request = FindCoordinatorRequest { key: "g".to_owned(), ..FindCoordinatorRequest::default() };
        let found = bed.answered("group coordinator", 3, &request).await;
        let committed = commit(bed, "group coordinator", "g", vec![offset(0, 0, "")]).await;
        let codes = (found.error_code, committed);
        if codes == (0, vec![0]) { Ok(()) } else { Err(format!("{codes:?}")) }
    });
    found.await.unwrap();
}

fn protocol(name: &str, metadata: impl Into<Bytes>) -> JoinGroupRequestProtocol {
    JoinGroupRequestProtocol { name: name.to_owned(), metadata: metadata.into() }
}

fn joining(group: &str, protocols: Vec<JoinGroupRequestProtocol>) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: 6_000,
        rebalance_timeout_ms: 6_000,
        protocol_type: "consumer".to_owned(),
        protocols,
        ..JoinGroupRequest::default()
    }
}

async fn join(
    bed: &mut Bed,
    case: &str,
    group: &str,
    protocols: Vec<JoinGroupRequestProtocol>,
) -> JoinGroupResponse {
    bed.answered(case, JOIN_VERSION, &joining(group, protocols)).await
}

async fn large_subscriptions(bed: &mut Bed) {
    let case = "subscription of 100 MB";
    let mut writer = Writer::new();
    joining("huge", vec![protocol("range", vec![0; 100_000_000])])
        .encode_into(JOIN_VERSION, &mut writer)
        .unwrap();
    let body = writer.finish().unwrap().into_bytes().unwrap();
    bed.rejected(case, ApiKey::JoinGroup, JOIN_VERSION, &body).await;
    // Members that could never be stored must not fill the memory until their sessions end.
    for number in 0..8 {
        let case = "subscription of 30 MB";
        let large = vec![protocol("range", vec![0; 30 << 20])];
        let answer = join(bed, case, &format!("large-{number}"), large).await;
        bed.expect(case, &[answer.error_code], ErrorCode::UnknownServerError);
    }
    let long = |number: usize| protocol(&format!("{number:0>STRING_BYTES_MAX$}"), Bytes::new());
    let answer = join(bed, "protocol names of 10 MB", "long-names", (0..300).map(long).collect()).await;
    bed.expect("protocol names of 10 MB", &[answer.error_code], ErrorCode::UnknownServerError);
    let many: Vec<_> = (0..10_000).map(|number| protocol(&format!("p{number}"), Bytes::new())).collect();
    let answer = join(bed, "10,000 protocols", "many", many).await;
    bed.expect("10,000 protocols", &[answer.error_code], ErrorCode::None);
    for (case, protocols) in [("no protocol", vec![]), ("other protocols", vec![protocol("x", "")])] {
        let answer = join(bed, case, "many", protocols).await;
        bed.expect(case, &[answer.error_code], ErrorCode::InconsistentGroupProtocol);
    }
    let name = "n".repeat(STRING_BYTES_MAX);
    let answer = join(bed, "names of group and protocol of 32 KB", &name, vec![protocol(&name, "")]).await;
    bed.expect("names of group and protocol of 32 KB", &[answer.error_code], ErrorCode::None);
    let answer = join(bed, "empty group name", "", vec![protocol("range", "")]).await;
    bed.expect("empty group name", &[answer.error_code], ErrorCode::InvalidGroupId);
}

/// The coordinator compresses large records, so only such text exceeds its limit.
pub(crate) fn incompressible(len: usize) -> String {
    let digits = (0..len).map(|position| BuildHasherDefault::<DefaultHasher>::default().hash_one(position));
    digits.map(|digit| char::from(b'0' + (digit % 64) as u8)).collect()
}

/// The leader assigns something to strangers, and then too much.
async fn invalid_assignments(bed: &mut Bed) {
    for (case, len, expected) in [
        ("assignments to unknown members", 3, ErrorCode::None),
        ("huge assignment", TOO_LARGE, ErrorCode::UnknownServerError),
    ] {
        let joined = join(bed, case, case, vec![protocol("range", "")]).await;
        let mut assignments: Vec<_> = (0..10_000)
            .map(|number| SyncGroupRequestAssignment {
                member_id: format!("unknown-{number}"),
                assignment: Bytes::from_static(b"x"),
            })
            .collect();
        assignments.push(SyncGroupRequestAssignment {
            member_id: joined.member_id.clone(),
            assignment: incompressible(len).into(),
        });
        let request = SyncGroupRequest {
            group_id: case.to_owned(),
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            assignments,
            ..SyncGroupRequest::default()
        };
        let answer = bed.answered(case, 2, &request).await;
        bed.expect(case, &[answer.error_code], expected);
        let is_own = expected != ErrorCode::None || answer.assignment == incompressible(len).as_bytes();
        bed.expect_that(case, is_own, || format!("{:?}", answer.assignment));
    }
}

/// Requests in the names of members that do not exist, or no longer.
async fn unknown_members(bed: &mut Bed) {
    let group = || "known".to_owned();
    let joined = join(bed, "first member", "known", vec![protocol("range", "")]).await;
    let generation_id = joined.generation_id;
    for (case, member_id, generation_id, expected) in [
        ("unknown member", "unknown", generation_id, ErrorCode::UnknownMemberId),
        ("old generation", &*joined.member_id, generation_id - 1, ErrorCode::IllegalGeneration),
        ("later generation", &*joined.member_id, i32::MAX, ErrorCode::IllegalGeneration),
    ] {
        let member_id = member_id.to_owned();
        let heartbeat = HeartbeatRequest {
            group_id: group(),
            generation_id,
            member_id: member_id.clone(),
            ..HeartbeatRequest::default()
        };
        let answer = bed.answered(case, 2, &heartbeat).await;
        bed.expect(case, &[answer.error_code], expected);
        let sync = SyncGroupRequest {
            group_id: group(),
            generation_id,
            member_id: member_id.clone(),
            ..SyncGroupRequest::default()
        };
        let answer = bed.answered(case, 2, &sync).await;
        bed.expect(case, &[answer.error_code], expected);
        let commit = OffsetCommitRequest {
            generation_id_or_member_epoch: generation_id,
            member_id,
            ..commit_request("known", vec![offset(0, 1, "")])
        };
        let answer = bed.answered(case, BY_NAME, &commit).await;
        bed.expect(case, &[answer.topics[0].partitions[0].error_code], expected);
    }
    let leave = LeaveGroupRequest {
        group_id: group(),
        member_id: "unknown".to_owned(),
        ..LeaveGroupRequest::default()
    };
    let answer = bed.answered("LeaveGroup of an unknown member", 2, &leave).await;
    bed.expect("LeaveGroup of an unknown member", &[answer.error_code], ErrorCode::UnknownMemberId);
}

async fn consumer_groups(bed: &mut Bed) {
    let joining = joining_consumer_group("new", "member");
    let text = incompressible(TOO_LARGE);
    let long = |number: usize| format!("{:0>STRING_BYTES_MAX$}", &text[number * 2_000..][..2_000]);
    let regex = |text: &str| ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(text.to_owned()),
        ..joining.clone()
    };
    let cases = [
        ("unknown group", ConsumerGroupHeartbeatRequest { member_epoch: 5, ..joining.clone() }, {
            ErrorCode::GroupIdNotFound
        }),
        (
            "topic names of 32 MB",
            ConsumerGroupHeartbeatRequest {
                subscribed_topic_names: Some((0..1_000).map(long).collect()),
                ..joining.clone()
            },
            ErrorCode::UnknownServerError,
        ),
        (
            "regular expression of open brackets",
            regex(&"(".repeat(STRING_BYTES_MAX)),
            ErrorCode::InvalidRegularExpression,
        ),
        ("huge regular expression", regex("((a{100}){100}){100}"), ErrorCode::InvalidRegularExpression),
        ("new member", joining.clone(), ErrorCode::None),
        (
            "later member epoch",
            ConsumerGroupHeartbeatRequest { member_epoch: i32::MAX, ..joining.clone() },
            { ErrorCode::FencedMemberEpoch },
        ),
        (
            "unknown member",
            ConsumerGroupHeartbeatRequest {
                member_epoch: 1,
                member_id: "unknown".to_owned(),
                ..joining.clone()
            },
            ErrorCode::UnknownMemberId,
        ),
    ];
    for (case, request, expected) in cases {
        let answer = bed.answered(case, 1, &request).await;
        bed.expect(case, &[answer.error_code], expected);
    }
}

fn joining_consumer_group(group: &str, member: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: member.to_owned(),
        rebalance_timeout_ms: 6_000,
        subscribed_topic_names: Some(vec!["t".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    }
}

/// A member uses an epoch from before it got its partition.
async fn old_member_epochs(bed: &mut Bed) {
    let (case, joining) = ("old member epoch", joining_consumer_group("epochs", "member"));
    let epoch = bed.answered(case, 1, &joining).await.member_epoch;
    for (epoch, committed, expected) in
        [(epoch, 1, ErrorCode::None), (epoch - 1, 2, ErrorCode::StaleMemberEpoch)]
    {
        let commit = OffsetCommitRequest {
            generation_id_or_member_epoch: epoch,
            member_id: joining.member_id.clone(),
            ..commit_request("epochs", vec![offset(0, committed, "")])
        };
        let answer = bed.answered(case, BY_NAME, &commit).await;
        bed.expect(case, &[answer.topics[0].partitions[0].error_code], expected);
    }
    let answer =
        bed.answered(case, 1, &ConsumerGroupHeartbeatRequest { member_epoch: epoch - 1, ..joining }).await;
    bed.expect(case, &[answer.error_code], ErrorCode::FencedMemberEpoch);
    let found = committed(bed, case, "epochs").await;
    bed.expect_that(case, found.0 == 1, || format!("{found:?}"));
}

/// These names become parts of records, and a classic member's id is derived from its instance id.
async fn long_member_names(bed: &mut Bed) {
    let (case, name) = ("member, instance and rack of 32 KB", "m".repeat(STRING_BYTES_MAX));
    let request = ConsumerGroupHeartbeatRequest {
        instance_id: Some(name.clone()),
        rack_id: Some(name.clone()),
        ..joining_consumer_group("g-consumer", &name)
    };
    let answer = bed.answered(case, 1, &request).await;
    bed.expect(case, &[answer.error_code], ErrorCode::None);

    let case = "classic instance of 32 KB";
    let request = JoinGroupRequest {
        group_instance_id: Some(name.clone()),
        ..joining("g-classic", vec![protocol("range", "")])
    };
    let joined = bed.answered(case, 5, &request).await;
    let sync = SyncGroupRequest {
        group_id: request.group_id,
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        group_instance_id: Some(name),
        ..SyncGroupRequest::default()
    };
    let synced = bed.answered(case, 3, &sync).await;
    bed.expect(case, &[joined.error_code, synced.error_code], ErrorCode::None);
}

fn offset(partition: i32, offset: i64, metadata: &str) -> OffsetCommitRequestPartition {
    OffsetCommitRequestPartition {
        partition_index: partition,
        committed_offset: offset,
        committed_metadata: Some(metadata.to_owned()),
        ..OffsetCommitRequestPartition::default()
    }
}

fn commit_request(group: &str, partitions: Vec<OffsetCommitRequestPartition>) -> OffsetCommitRequest {
    let topic =
        OffsetCommitRequestTopic { name: "t".to_owned(), partitions, ..OffsetCommitRequestTopic::default() };
    OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    }
}

/// The error codes of a commit, by partition.
async fn commit(
    bed: &mut Bed,
    case: &str,
    group: &str,
    partitions: Vec<OffsetCommitRequestPartition>,
) -> Vec<i16> {
    let answer = bed.answered(case, BY_NAME, &commit_request(group, partitions)).await;
    answer.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code).collect()
}

async fn committed(bed: &mut Bed, case: &str, group: &str) -> (i64, Option<String>) {
    let topic = OffsetFetchRequestTopics {
        name: "t".to_owned(),
        partition_indexes: vec![0],
        ..OffsetFetchRequestTopics::default()
    };
    let group = OffsetFetchRequestGroup {
        group_id: group.to_owned(),
        topics: Some(vec![topic]),
        ..OffsetFetchRequestGroup::default()
    };
    let request = OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() };
    let answer = bed.answered(case, BY_NAME, &request).await;
    let partition = &answer.groups[0].topics[0].partitions[0];
    (partition.committed_offset, partition.metadata.clone())
}

async fn invalid_commits(bed: &mut Bed) {
    let case = "metadata of an offset";
    let longest = "m".repeat(4_096);
    let codes = commit(bed, case, "g", vec![offset(0, 3, &longest)]).await;
    bed.expect(case, &codes, ErrorCode::None);
    let codes = commit(bed, case, "g", vec![offset(0, 4, &"m".repeat(4_097))]).await;
    bed.expect(case, &codes, ErrorCode::OffsetMetadataTooLarge);
    let found = committed(bed, case, "g").await;
    bed.expect_that(case, found == (3, Some(longest)), || format!("{}", found.0));

    // Kafka keeps it, too, and clients read it as no offset.
    let codes = commit(bed, "offset -2", "minus", vec![offset(0, -2, "")]).await;
    bed.expect("offset -2", &codes, ErrorCode::None);
    let found = committed(bed, "offset -2", "minus").await;
    bed.expect_that("offset -2", found.0 == -2, || format!("{found:?}"));

    let case = "commit for 100,000 partitions";
    let codes =
        commit(bed, case, "g", (1..=100_000).map(|partition| offset(partition, 9, "")).collect()).await;
    bed.expect(case, &codes, ErrorCode::UnknownTopicOrPartition);
    bed.expect_that(case, codes.len() == 100_000, || format!("{} answers", codes.len()));
    let case = "commit for one partition 100,000 times";
    let text = incompressible(TOO_LARGE);
    let commits =
        (0..100_000).zip((0..).step_by(20)).map(|(number, at)| offset(0, number, &text[at..at + 20]));
    let codes = commit(bed, case, "g", commits.collect()).await;
    bed.expect(case, &codes, ErrorCode::UnknownServerError);
    let found = committed(bed, case, "g").await;
    bed.expect_that(case, found.0 == 3, || format!("{}", found.0));
}

/// A group with the longest possible name is one like others, also after a restart.
async fn long_names(bed: &mut Bed) {
    let (case, name) = ("group name of 32 KB", "g".repeat(STRING_BYTES_MAX));
    let codes = commit(bed, case, &name, vec![offset(0, 5, "")]).await;
    bed.expect(case, &codes, ErrorCode::None);
    bed.restart().await;
    wait_for_coordinator(bed).await;
    let found = committed(bed, case, &name).await;
    bed.expect_that(case, found.0 == 5, || format!("{found:?}"));
    // The groups of members with long names are loaded as well.
    for group in ["g-consumer", "g-classic"] {
        let found = committed(bed, case, group).await;
        bed.expect_that(group, found.0 == -1, || format!("{found:?}"));
    }
}

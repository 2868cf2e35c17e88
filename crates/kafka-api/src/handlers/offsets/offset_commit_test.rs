use klamm_broker_coordinators::CoordinatorError;
use klamm_coordinator::group::GroupResponse;
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};

use super::*;
use crate::fixtures::cluster::{TestCluster, answer, context_of, topic, topic_id};
use crate::fixtures::groups::{Asked as AskedOf, TestGroups};

fn wanted(name: &str, id: u8, partitions: &[i32]) -> OffsetCommitRequestTopic {
    let partitions = partitions.iter().map(|index| OffsetCommitRequestPartition {
        partition_index: *index,
        committed_offset: 5,
        ..OffsetCommitRequestPartition::default()
    });
    OffsetCommitRequestTopic {
        name: name.to_owned(),
        topic_id: Uuid([id; 16]),
        partitions: partitions.collect(),
    }
}

fn committed(name: &str, partitions: &[(i32, ErrorCode)]) -> GroupResponse {
    let partitions = partitions.iter().map(|(partition_index, code)| OffsetCommitResponsePartition {
        partition_index: *partition_index,
        error_code: code.code(),
    });
    let topic = OffsetCommitResponseTopic {
        name: name.to_owned(),
        topic_id: topic_id(1).into(),
        partitions: partitions.collect(),
    };
    GroupResponse::CommitOffsets(OffsetCommitResponse { throttle_time_ms: 0, topics: vec![topic] })
}

/// A topic's name and id, and the error codes of its partitions.
type TopicCodes = (String, Uuid, Vec<(i32, i16)>);

fn ask(groups: &Arc<TestGroups>, version: i16, topics: Vec<OffsetCommitRequestTopic>) -> Vec<TopicCodes> {
    let test = TestCluster::with_brokers(&[(1, false)]);
    test.learn(&topic(1, "t", &[&[1], &[1]]));
    let handler = OffsetCommitHandler::new(test.cluster(), groups.clone());
    let request = OffsetCommitRequest { group_id: "g".to_owned(), topics, ..OffsetCommitRequest::default() };
    let response = answer(handler.handle(context_of::<OffsetCommitRequest>(version), request));
    let code = |partition: &OffsetCommitResponsePartition| (partition.partition_index, partition.error_code);
    let topics = response.topics.into_iter();
    topics.map(|topic| (topic.name, topic.topic_id, topic.partitions.iter().map(code).collect())).collect()
}

#[test]
fn partitions_that_do_not_exist_are_refused_and_the_others_committed() {
    let groups = TestGroups::new();
    groups.reply(Ok(committed("t", &[(0, ErrorCode::None), (1, ErrorCode::OffsetMetadataTooLarge)])));
    let topics = vec![wanted("none", 0, &[0]), wanted("t", 0, &[1, 0, 7])];
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    let too_large = ErrorCode::OffsetMetadataTooLarge.code();
    let response = ask(&groups, 9, topics);
    assert_eq!(response[0], ("none".to_owned(), Uuid::ZERO, vec![(0, unknown)]));
    assert_eq!((&*response[1].0, &response[1].2), ("t", &vec![(1, too_large), (0, 0), (7, unknown)]));
    let asked = groups.asked.lock().unwrap();
    let [AskedOf::Request(group, GroupRequest::CommitOffsets(_, request))] = &asked[..] else {
        panic!("{asked:?}")
    };
    let [topic] = &request.topics[..] else { panic!("one topic exists") };
    assert_eq!((&**group, &*topic.name, topic.topic_id), ("g", "t", topic_id(1).into()));
    assert_eq!(topic.partitions.len(), 2);
}

#[test]
fn topics_are_known_by_their_ids_from_version_10_on() {
    let groups = TestGroups::new();
    groups.reply(Ok(committed("t", &[(0, ErrorCode::None)])));
    let response = ask(&groups, 10, vec![wanted("", 1, &[0]), wanted("", 9, &[0])]);
    assert_eq!(response[0], ("t".to_owned(), topic_id(1).into(), vec![(0, 0)]));
    assert_eq!(
        (response[1].1, &response[1].2),
        (Uuid([9; 16]), &vec![(0, ErrorCode::UnknownTopicId.code())])
    );
}

#[test]
fn a_refusal_by_the_coordinator_stands_at_every_partition_that_exists() {
    let groups = TestGroups::new();
    groups.reply(Err(CoordinatorError::Loading));
    let response = ask(&groups, 8, vec![wanted("t", 0, &[0, 1, 2])]);
    let loading = ErrorCode::CoordinatorLoadInProgress.code();
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert_eq!(response[0].2, [(0, loading), (1, loading), (2, unknown)]);
    assert!(ask(&groups, 8, Vec::new()).is_empty());
    assert_eq!(groups.asked.lock().unwrap().len(), 1, "an empty request is not forwarded");
}

#[test]
fn a_fenced_member_learns_that_from_a_partition_that_does_not_exist() {
    for (is_member, code) in [(true, ErrorCode::UnknownTopicOrPartition), (false, ErrorCode::UnknownMemberId)]
    {
        let test = TestCluster::with_brokers(&[(1, false)]);
        let groups = TestGroups::new();
        groups.reply(Ok(GroupResponse::HasMember(is_member)));
        let topics = vec![wanted("t", 0, &[1])];
        let request = OffsetCommitRequest { member_id: "m".to_owned(), topics, ..Default::default() };
        let handler = OffsetCommitHandler::new(test.cluster(), groups);
        let response = answer(handler.handle(context_of::<OffsetCommitRequest>(9), request));
        assert_eq!(response.topics[0].partitions[0].error_code, code.code());
    }
}

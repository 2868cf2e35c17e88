use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use klamm_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use klamm_protocol::messages::offset_fetch_response::OffsetFetchResponsePartitions;
use klamm_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use klamm_protocol::messages::{
    ConsumerGroupHeartbeatRequest, OffsetCommitRequest, OffsetDeleteRequest, TxnOffsetCommitRequest,
};
use klamm_types::{ProducerId, TopicId, TopicName};

use crate::TopicChanges;
use crate::group::test_shard::{TestShard, caller, image_with_topic};
use crate::group::{GroupConfig, GroupRequest, GroupResponse};

mod deletion;
mod expiry;
mod histories;
mod transactions;
mod trash;

const GROUP: &str = "g";
const PRODUCER: ProducerId = ProducerId(9);

fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

fn id(number: u8) -> TopicId {
    TopicId([number; 16])
}

fn commit_request(name: &str, partitions: &[(i32, i64)]) -> OffsetCommitRequest {
    let partitions = partitions.iter().map(|(partition, offset)| OffsetCommitRequestPartition {
        partition_index: *partition,
        committed_offset: *offset,
        ..OffsetCommitRequestPartition::default()
    });
    let topic = OffsetCommitRequestTopic {
        name: name.into(),
        topic_id: id(1).into(),
        partitions: partitions.collect(),
    };
    OffsetCommitRequest { group_id: GROUP.into(), topics: vec![topic], ..OffsetCommitRequest::default() }
}

fn fetch_request(topics: Option<&[(&str, TopicId)]>) -> OffsetFetchRequestGroup {
    let topics = topics.map(|topics| {
        let topics = topics.iter().map(|(name, id)| OffsetFetchRequestTopics {
            name: (*name).into(),
            topic_id: (*id).into(),
            partition_indexes: vec![0, 1],
        });
        topics.collect()
    });
    OffsetFetchRequestGroup { group_id: GROUP.into(), topics, ..OffsetFetchRequestGroup::default() }
}

fn transactional_request(
    producer: ProducerId,
    name: &str,
    partitions: &[(i32, i64)],
) -> TxnOffsetCommitRequest {
    let partitions = partitions.iter().map(|(partition, offset)| TxnOffsetCommitRequestPartition {
        partition_index: *partition,
        committed_offset: *offset,
        ..TxnOffsetCommitRequestPartition::default()
    });
    let topic = TxnOffsetCommitRequestTopic {
        name: name.into(),
        topic_id: id(1).into(),
        partitions: partitions.collect(),
    };
    TxnOffsetCommitRequest {
        group_id: GROUP.into(),
        producer_id: producer.0,
        topics: vec![topic],
        ..TxnOffsetCommitRequest::default()
    }
}

impl TestShard {
    /// Commits as a client that is not a member. Returns the error code of each partition.
    fn commit(&mut self, name: &str, partitions: &[(i32, i64)]) -> Vec<ErrorCode> {
        self.send_commit(9, commit_request(name, partitions))
    }

    /// Commits for a topic that this broker does not know yet.
    fn commit_for_other_topic(&mut self, name: &str, partitions: &[(i32, i64)]) {
        let mut request = commit_request(name, partitions);
        request.topics[0].topic_id = id(7).into();
        self.send_commit(9, request);
    }

    fn send_commit(&mut self, version: i16, request: OffsetCommitRequest) -> Vec<ErrorCode> {
        let GroupResponse::CommitOffsets(response) =
            self.call(GroupRequest::CommitOffsets(caller(version), request))
        else {
            panic!("another response")
        };
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| ErrorCode::from_code(partition.error_code).unwrap()).collect()
    }

    fn commit_in_transaction(&mut self, producer: ProducerId, name: &str, partitions: &[(i32, i64)]) {
        let request = transactional_request(producer, name, partitions);
        self.call(GroupRequest::CommitTransactionalOffsets(caller(3), request));
    }

    /// Fetches the offset of partition 0 of topic `t`.
    fn fetch(&self, stable: bool) -> Result<i64, ErrorCode> {
        let response = self.shard.fetch_offsets(&self.image, &fetch_request(Some(&[("t", id(1))])), stable);
        let partition = &response.topics[0].partitions[0];
        match ErrorCode::from_code(partition.error_code) {
            Some(ErrorCode::None) => Ok(partition.committed_offset),
            error => Err(error.unwrap()),
        }
    }

    /// All offsets of the group, as (topic, partition, offset).
    fn all_offsets(&self) -> Vec<(String, i32, i64)> {
        let response = self.shard.fetch_offsets(&self.image, &fetch_request(None), false);
        let offsets = response.topics.into_iter().flat_map(|topic| {
            let partitions = topic.partitions.into_iter();
            partitions.map(move |partition| {
                (topic.name.clone(), partition.partition_index, partition.committed_offset)
            })
        });
        offsets.collect()
    }
}

/// A group whose tombstones do not fit into one batch because of its long topic name.
fn large_group() -> (TestShard, String) {
    let mut test = TestShard::new(GroupConfig::default());
    let name = "t".repeat(TopicName::LEN_MAX);
    test.image = Arc::new(image_with_topic(&name, id(1)));
    let partitions: Vec<(i32, i64)> = (0..LARGE).map(|partition| (partition, 1)).collect();
    test.commit(&name, &partitions);
    (test, name)
}

const LARGE: i32 = 1_000;

#[test]
fn a_client_without_membership_commits_and_fetches() {
    let mut test = TestShard::new(GroupConfig::default());
    let mut request = commit_request("t", &[(0, 5)]);
    request.topics[0].partitions[0].committed_leader_epoch = 3;
    request.topics[0].partitions[0].committed_metadata = Some("note".into());
    assert_eq!(test.send_commit(9, request), [ErrorCode::None]);

    let nothing = |partition_index| OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        metadata: Some(String::new()),
        ..OffsetFetchResponsePartitions::default()
    };
    let offset = OffsetFetchResponsePartitions {
        partition_index: 0,
        committed_offset: 5,
        committed_leader_epoch: 3,
        metadata: Some("note".into()),
        error_code: 0,
    };
    for (name, topic_id, expected) in [
        ("t", id(1), [offset.clone(), nothing(1)]),
        ("t", TopicId::ZERO, [offset.clone(), nothing(1)]),
        ("former-name", id(1), [offset, nothing(1)]),
        ("t", id(2), [nothing(0), nothing(1)]),
        ("u", TopicId::ZERO, [nothing(0), nothing(1)]),
        ("no topic", TopicId::ZERO, [nothing(0), nothing(1)]),
    ] {
        let response = test.shard.fetch_offsets(&test.image, &fetch_request(Some(&[(name, topic_id)])), true);
        assert_eq!((response.error_code, &response.topics[0].partitions), (0, &expected.to_vec()));
    }
    test.commit_for_other_topic("s", &[(2, 7), (1, 8)]);
    let expected = [("s".to_owned(), 1, 8), ("s".to_owned(), 2, 7), ("t".to_owned(), 0, 5)];
    assert_eq!(test.all_offsets(), expected);

    let absent =
        OffsetFetchRequestGroup { group_id: "absent".into(), ..fetch_request(Some(&[("t", id(1))])) };
    let response = test.shard.fetch_offsets(&test.image, &absent, false);
    assert_eq!((response.error_code, &response.topics[0].partitions), (0, &vec![nothing(0), nothing(1)]));
}

#[test]
fn a_simple_group_becomes_a_consumer_group() {
    // Its offsets come before the records of its members in the log.
    let mut test = TestShard::new(GroupConfig::default());
    test.commit("t", &[(0, 5)]);
    let join = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    let response = test.call(GroupRequest::ConsumerHeartbeat(caller(1), join));
    let GroupResponse::ConsumerHeartbeat(response) = response else { panic!("{response:?}") };
    assert_eq!((response.error_code, response.member_epoch), (0, 2));
    test.fail_over();
    assert!(test.shard.consumer_group(GROUP).is_some());
    assert_eq!(test.fetch(false), Ok(5));
}

#[test]
fn a_member_of_an_absent_group_cannot_commit() {
    let mut test = TestShard::new(GroupConfig::default());
    let request = || OffsetCommitRequest {
        generation_id_or_member_epoch: 1,
        member_id: "m".into(),
        ..commit_request("t", &[(0, 5)])
    };
    assert_eq!(test.send_commit(9, request()), [ErrorCode::GroupIdNotFound]);
    assert_eq!(test.send_commit(8, request()), [ErrorCode::IllegalGeneration]);
    assert_eq!(test.commit("t", &[(0, 5)]), [ErrorCode::None]);
    assert_eq!(test.send_commit(9, request()), [ErrorCode::UnknownMemberId]);
}

#[test]
fn too_long_metadata_spoils_only_its_partition() {
    let mut test = TestShard::new(GroupConfig::default());
    let mut request = commit_request("t", &[(0, 5), (1, 6), (2, 7)]);
    // Kafka counts UTF-16 code units: this is 4,096 characters of two bytes each, and 4,097 of one byte.
    request.topics[0].partitions[0].committed_metadata = Some("é".repeat(4_096));
    request.topics[0].partitions[1].committed_metadata = Some("e".repeat(4_097));
    let errors = test.send_commit(9, request);
    assert_eq!(errors, [ErrorCode::None, ErrorCode::OffsetMetadataTooLarge, ErrorCode::None]);
    assert_eq!(test.all_offsets(), [("t".to_owned(), 0, 5), ("t".to_owned(), 2, 7)]);
}

#[test]
fn a_commit_by_name_gets_the_id_of_the_topic() {
    let mut test = TestShard::new(GroupConfig::default());
    let mut request = commit_request("t", &[(0, 5)]);
    request.topics[0].topic_id = TopicId::ZERO.into();
    test.send_commit(9, request);
    let all = test.shard.fetch_offsets(&test.image, &fetch_request(None), false);
    assert_eq!(TopicId::from(all.topics[0].topic_id), id(1));
}

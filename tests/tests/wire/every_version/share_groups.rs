//! Share groups: members, records and offsets.

use std::time::Duration;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::*;
use klamm_tests::cluster::wait_for;

use super::bed::{Bed, TOPIC, versions};

const GROUP: &str = "sharers";
const MEMBER: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
const ACCEPT: i8 = 1;

fn heartbeat(member_epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: MEMBER.to_owned(),
        member_epoch,
        rack_id: Some("here".to_owned()),
        subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
    }
}

pub(crate) async fn have_members(bed: &mut Bed) {
    let request = FindCoordinatorRequest { key: GROUP.to_owned(), ..FindCoordinatorRequest::default() };
    assert_eq!(bed.ask(0, &request).await.error_code, 0);
    for version in versions::<ShareGroupHeartbeatRequest>() {
        let assigned = wait_for("the member has partitions", Duration::from_secs(60), async || {
            let response = bed.ask(version, &heartbeat(0)).await;
            let topic =
                response.assignment.as_ref().and_then(|assignment| assignment.topic_partitions.first());
            topic.cloned().ok_or_else(|| format!("{response:?}"))
        });
        assert_eq!(assigned.await.unwrap().partitions, [0, 1]);
    }
    for version in versions::<ShareGroupDescribeRequest>() {
        let group_ids = vec![GROUP.to_owned(), "none".to_owned()];
        let request = ShareGroupDescribeRequest { group_ids, include_authorized_operations: true };
        let groups = bed.ask(version, &request).await.groups;
        assert_eq!(
            (groups[0].group_state.as_str(), groups[0].members[0].member_id.as_str()),
            ("Stable", MEMBER)
        );
        assert_eq!(groups[1].error_code, ErrorCode::GroupIdNotFound.code());
    }
    assert_eq!(bed.ask(1, &heartbeat(-1)).await.member_epoch, -1);
}

/// Sets the start offset of partition 0, and of one that does not exist.
async fn reset(bed: &mut Bed, version: i16, start_offset: i64) {
    use alter_share_group_offsets_request::*;
    let partitions = [0, 7]
        .map(|partition_index| AlterShareGroupOffsetsRequestPartition { partition_index, start_offset });
    let topic =
        AlterShareGroupOffsetsRequestTopic { topic_name: TOPIC.to_owned(), partitions: partitions.into() };
    let request = AlterShareGroupOffsetsRequest { group_id: GROUP.to_owned(), topics: vec![topic] };
    let response = bed.ask(version, &request).await;
    assert_eq!(response.error_code, 0, "{response:?}");
    let codes: Vec<_> =
        response.responses[0].partitions.iter().map(|partition| partition.error_code).collect();
    assert_eq!(codes, [0, ErrorCode::UnknownTopicOrPartition.code()]);
}

/// The start offset and the lag of partition 0.
async fn offsets(bed: &mut Bed, version: i16) -> (i64, i64) {
    use describe_share_group_offsets_request::*;
    let topic = DescribeShareGroupOffsetsRequestTopic { topic_name: TOPIC.to_owned(), partitions: vec![0] };
    let group =
        DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.to_owned(), topics: Some(vec![topic]) };
    let response = bed.ask(version, &DescribeShareGroupOffsetsRequest { groups: vec![group] }).await;
    assert_eq!(response.groups[0].error_code, 0, "{response:?}");
    let partition = &response.groups[0].topics[0].partitions[0];
    (partition.start_offset, partition.lag)
}

/// Opens a session, and returns the first offset that it acquires.
async fn acquire(bed: &mut Bed, version: i16) -> i64 {
    use share_fetch_request::*;
    let request = ShareFetchRequest {
        group_id: Some(GROUP.to_owned()),
        member_id: Some(MEMBER.to_owned()),
        max_wait_ms: 20_000,
        min_bytes: 1,
        max_records: 1,
        batch_size: 1,
        topics: vec![FetchTopic { topic_id: bed.topic_id, partitions: vec![FetchPartition::default()] }],
        ..ShareFetchRequest::default()
    };
    let response = bed.ask(version, &request).await;
    let partition = response.responses.first().and_then(|topic| topic.partitions.first());
    let acquired = partition.and_then(|partition| partition.acquired_records.first());
    acquired.unwrap_or_else(|| panic!("version {version}: {response:?}")).first_offset
}

/// Accepts `offset`, and closes the session.
async fn accept(bed: &mut Bed, version: i16, offset: i64) {
    use share_acknowledge_request::*;
    let batch =
        AcknowledgementBatch { first_offset: offset, last_offset: offset, acknowledge_types: vec![ACCEPT] };
    let partition = AcknowledgePartition { partition_index: 0, acknowledgement_batches: vec![batch] };
    let request = ShareAcknowledgeRequest {
        group_id: Some(GROUP.to_owned()),
        member_id: Some(MEMBER.to_owned()),
        share_session_epoch: -1,
        is_renew_ack: false,
        topics: vec![AcknowledgeTopic { topic_id: bed.topic_id, partitions: vec![partition] }],
    };
    let response = bed.ask(version, &request).await;
    assert_eq!((response.error_code, response.responses[0].partitions[0].error_code), (0, 0));
}

/// Needs records in partition 0 from offset 0 on.
pub(crate) async fn read_records(bed: &mut Bed) {
    for version in versions::<AlterShareGroupOffsetsRequest>() {
        reset(bed, version, 0).await;
    }
    let (start, lag) = offsets(bed, 1).await;
    assert!(start == 0 && lag > 2, "start offset {start}, lag {lag}");
    let pairs = versions::<ShareFetchRequest>().zip(versions::<ShareAcknowledgeRequest>());
    for (offset, (fetch_version, acknowledge_version)) in (0..).zip(pairs) {
        assert_eq!(acquire(bed, fetch_version).await, offset);
        accept(bed, acknowledge_version, offset).await;
    }
    for version in versions::<DescribeShareGroupOffsetsRequest>() {
        assert_eq!(offsets(bed, version).await, (2, if version < 1 { -1 } else { lag - 2 }));
    }
    reset(bed, 0, 1).await;
    assert_eq!(offsets(bed, 1).await, (1, lag - 1));

    for version in versions::<DeleteShareGroupOffsetsRequest>() {
        use delete_share_group_offsets_request::*;
        let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: TOPIC.to_owned() }];
        let request = DeleteShareGroupOffsetsRequest { group_id: GROUP.to_owned(), topics };
        for expected in [ErrorCode::None, ErrorCode::UnknownTopicOrPartition] {
            assert_eq!(bed.ask(version, &request).await.responses[0].error_code, expected.code());
        }
    }
    assert_eq!((offsets(bed, 1).await, stored_start(bed).await), ((-1, -1), -1));

    reset(bed, 0, 1).await;
    assert_eq!(stored_start(bed).await, 1);
    let deleted = bed.ask(2, &DeleteGroupsRequest { groups_names: vec![GROUP.to_owned()] }).await;
    assert_eq!((deleted.results[0].error_code, stored_start(bed).await), (0, -1));
}

/// The start offset of partition 0 in the share coordinator.
async fn stored_start(bed: &mut Bed) -> i64 {
    use read_share_group_state_summary_request::*;
    let topics =
        vec![ReadStateSummaryData { topic_id: bed.topic_id, partitions: vec![PartitionData::default()] }];
    let response =
        bed.ask(1, &ReadShareGroupStateSummaryRequest { group_id: GROUP.to_owned(), topics }).await;
    assert_eq!(response.results[0].partitions[0].error_code, 0, "{response:?}");
    response.results[0].partitions[0].start_offset
}

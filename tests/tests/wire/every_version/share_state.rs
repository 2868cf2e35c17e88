//! The APIs of the share coordinator.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::*;
use klamm_types::TopicId;

use super::bed::{Bed, versions};

const GROUP: &str = "stored";
const ACKNOWLEDGED: i8 = 2;

/// Sends a request for one topic of [`GROUP`], and returns the results of its partitions.
macro_rules! ask {
    ($bed:ident, $version:expr, $request:ident, $module:ident::$topic:ident, $partitions:expr) => {{
        let topics = vec![$module::$topic { topic_id: $bed.topic_id, partitions: $partitions }];
        $bed.ask($version, &$request { group_id: GROUP.to_owned(), topics })
            .await
            .results
            .remove(0)
            .partitions
    }};
}

pub(crate) async fn is_stored(bed: &mut Bed) {
    let coordinator_keys = vec![format!("{GROUP}:{}:0", TopicId::from(bed.topic_id))];
    let found =
        bed.ask(6, &FindCoordinatorRequest { key_type: 2, coordinator_keys, ..Default::default() }).await;
    assert_eq!((found.coordinators[0].error_code, found.coordinators[0].node_id), (0, 1));

    let codes = [ErrorCode::None, ErrorCode::InvalidRequest, ErrorCode::UnknownTopicOrPartition];
    assert_eq!(
        initialize(bed, &[0, 0, 9]).await,
        codes.map(ErrorCode::code),
        "a duplicate, and no partition"
    );
    assert_eq!(read(bed, 3).await.start_offset, 5);
    assert_eq!(read(bed, 2).await.error_code, ErrorCode::FencedLeaderEpoch.code());
    for version in versions::<WriteShareGroupStateRequest>() {
        assert_eq!(write(bed, version, 2, ACKNOWLEDGED).await, ErrorCode::FencedLeaderEpoch.code());
        assert_eq!(write(bed, version, 3, 9).await, ErrorCode::InvalidRequest.code());
        assert_eq!(write(bed, version, 3, ACKNOWLEDGED).await, 0);
    }
    let state = read(bed, 3).await;
    let batch = read_share_group_state_response::StateBatch {
        first_offset: 8,
        last_offset: 9,
        delivery_state: ACKNOWLEDGED,
        delivery_count: 1,
    };
    assert_eq!((state.state_epoch, state.start_offset, state.state_batches), (4, 6, vec![batch]));
    for version in versions::<ReadShareGroupStateSummaryRequest>() {
        let summary = summarize(bed, version).await;
        assert_eq!((summary.state_epoch, summary.leader_epoch, summary.start_offset), (4, 3, 6));
        assert_eq!(summary.delivery_complete_count, if version < 1 { -1 } else { 2 });
    }

    let partitions = vec![delete_share_group_state_request::PartitionData { partition: 0 }];
    let deleted = ask!(
        bed,
        0,
        DeleteShareGroupStateRequest,
        delete_share_group_state_request::DeleteStateData,
        partitions
    );
    assert_eq!(deleted[0].error_code, 0);
    let summary = summarize(bed, 1).await;
    assert_eq!((summary.error_code, summary.start_offset), (0, -1));
    assert_eq!(read(bed, 3).await.error_code, ErrorCode::InvalidRequest.code());
}

async fn initialize(bed: &mut Bed, partitions: &[i32]) -> Vec<i16> {
    use initialize_share_group_state_request as request;
    let data =
        |partition: &i32| request::PartitionData { partition: *partition, state_epoch: 4, start_offset: 5 };
    let partitions = partitions.iter().map(data).collect();
    let results = ask!(bed, 0, InitializeShareGroupStateRequest, request::InitializeStateData, partitions);
    results.iter().map(|result| result.error_code).collect()
}

async fn read(bed: &mut Bed, leader_epoch: i32) -> read_share_group_state_response::PartitionResult {
    use read_share_group_state_request as request;
    let partitions = vec![request::PartitionData { partition: 0, leader_epoch }];
    ask!(bed, 0, ReadShareGroupStateRequest, request::ReadStateData, partitions).remove(0)
}

async fn write(bed: &mut Bed, version: i16, leader_epoch: i32, delivery_state: i8) -> i16 {
    use write_share_group_state_request as request;
    let data = request::PartitionData {
        partition: 0,
        state_epoch: 4,
        leader_epoch,
        start_offset: 6,
        delivery_complete_count: 2,
        state_batches: vec![request::StateBatch {
            first_offset: 8,
            last_offset: 9,
            delivery_state,
            delivery_count: 1,
        }],
    };
    ask!(bed, version, WriteShareGroupStateRequest, request::WriteStateData, vec![data])[0].error_code
}

async fn summarize(bed: &mut Bed, version: i16) -> read_share_group_state_summary_response::PartitionResult {
    use read_share_group_state_summary_request as request;
    let partitions = vec![request::PartitionData { partition: 0, leader_epoch: 0 }];
    ask!(bed, version, ReadShareGroupStateSummaryRequest, request::ReadStateSummaryData, partitions).remove(0)
}

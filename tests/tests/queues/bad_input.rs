//! Invalid requests, lost connections and stale sessions of one member leave the others of its group unharmed.

use std::time::Duration;

use bytes::Bytes;
use klamm_client::{OwnedRecord, Producer, ProducerOptions};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use klamm_protocol::messages::share_fetch_request::FetchPartition;
use klamm_protocol::messages::{
    AlterShareGroupOffsetsRequest, ShareFetchRequest, ShareFetchResponse, ShareGroupHeartbeatRequest,
};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::requests::admin_page;
use klamm_tests::setup;
use klamm_tests::share_member::ShareMember;
use klamm_types::{PartitionId, TopicName, TopicPartition};

use crate::queues::{PATIENCE, create_queue};

const ACCEPT: &[i8] = &[1];

async fn produce(cluster: &Cluster, queue: &str) {
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let at = TopicPartition::new(TopicName::new(queue).unwrap(), PartitionId(0));
    let now = setup::now();
    let record = OwnedRecord::of_value(now, Bytes::from_static(b"job"));
    producer.send(&at, record).await.unwrap().wait().await.unwrap();
}

async fn join(cluster: &Cluster, queue: &str, id: &str) -> ShareMember {
    ShareMember::join(&cluster.client(), queue, id, queue).await.unwrap()
}

/// The error of the whole response, or else that of its acknowledgements.
fn code(response: &ShareFetchResponse) -> ErrorCode {
    let code = response
        .responses
        .first()
        .map_or(response.error_code, |topic| topic.partitions[0].acknowledge_error_code);
    ErrorCode::from_code(code).unwrap()
}

async fn until_metric(cluster: &Cluster, line: &str) {
    let shown = wait_for(line, PATIENCE, async || {
        let page =
            admin_page(&cluster.admin_endpoint(1), "/metrics").await.map_err(|error| error.to_string())?;
        let of_shares = page.lines().filter(|line| line.starts_with("klamm_share_"));
        let of_shares: Vec<_> = of_shares.collect();
        if of_shares.contains(&line) { Ok(()) } else { Err(of_shares.join("\n")) }
    });
    shown.await.unwrap();
}

pub(crate) async fn invalid_requests_and_lost_connections_harm_no_other_member(cluster: &Cluster) {
    let queue = "tasks";
    create_queue(cluster, queue, 1).await;
    let mut good = join(cluster, queue, "good").await;
    let mut bad = join(cluster, queue, "bad").await;
    produce(cluster, queue).await;
    assert_eq!(good.acquire().await.unwrap(), [(0, 0, 1)]);
    produce(cluster, queue).await;
    assert_eq!(bad.acquire().await.unwrap(), [(1, 1, 1)]);

    let many_types = vec![1; 900_000];
    let many_ranges = vec![(1, 1, ACCEPT); 10_000];
    for (ranges, expected) in [
        (&[(0, 0, ACCEPT)][..], ErrorCode::InvalidRecordState),
        (&[(0, 1, ACCEPT)], ErrorCode::InvalidRecordState),
        (&[(1, 1, ACCEPT), (1, 1, ACCEPT)], ErrorCode::InvalidRequest),
        (&[(1, i64::MAX, ACCEPT)], ErrorCode::InvalidRequest),
        (&[(1, 1, &[])], ErrorCode::InvalidRequest),
        (&[(1, 1, &[-1])], ErrorCode::InvalidRequest),
        (&[(1, 900_000, &many_types)], ErrorCode::InvalidRequest),
        (&many_ranges, ErrorCode::InvalidRequest),
    ] {
        let response = bad.send(&bad.request(0, ranges)).await.unwrap();
        assert_eq!(code(&response), expected, "{:?}", (ranges[0].0, ranges[0].1, ranges.len()));
    }
    let valid = bad.request(0, &[]);
    let mut flood =
        ShareFetchRequest { member_id: Some("flood".to_owned()), share_session_epoch: 0, ..valid.clone() };
    let unknown = (1..10_000).map(|partition_index| FetchPartition { partition_index, ..Default::default() });
    flood.topics[0].partitions.extend(unknown);
    for (request, expected) in [
        (
            ShareFetchRequest { share_session_epoch: i32::MAX, ..valid.clone() },
            ErrorCode::InvalidShareSessionEpoch,
        ),
        (
            ShareFetchRequest { member_id: Some("other".to_owned()), ..valid.clone() },
            ErrorCode::ShareSessionNotFound,
        ),
        (ShareFetchRequest { member_id: None, ..valid.clone() }, ErrorCode::InvalidRequest),
        (ShareFetchRequest { group_id: None, ..valid.clone() }, ErrorCode::InvalidRequest),
        (flood, ErrorCode::InvalidRequest),
    ] {
        assert_eq!(code(&bad.send(&request).await.unwrap()), expected);
    }
    until_metric(cluster, "klamm_share_sessions 2").await;
    until_metric(
        cluster,
        r#"klamm_share_records{group="tasks",topic="tasks",partition="0",state="acquired"} 2"#,
    )
    .await;

    // Its fetch still waits when its connection ends, and must not acquire the released record again.
    // The client closes its connection after a timeout.
    let fetch = bad.request(300_000, &[]);
    bad.connection().call_within(&fetch, Duration::from_millis(300)).await.unwrap_err();
    until_metric(cluster, "klamm_share_sessions 1").await;
    assert_eq!(good.acquire().await.unwrap(), [(1, 1, 2)]);
    assert_eq!(code(&good.send(&good.request(0, &[(0, 1, ACCEPT)])).await.unwrap()), ErrorCode::None);
    drop(good);
    until_metric(cluster, "klamm_share_partitions 0").await;
}

pub(crate) async fn the_session_of_a_former_member_cannot_undo_a_reset(cluster: &Cluster) {
    let queue = "resets";
    create_queue(cluster, queue, 1).await;
    let mut former = join(cluster, queue, "former").await;
    produce(cluster, queue).await;
    assert_eq!(former.acquire().await.unwrap(), [(0, 0, 1)]);

    let leave = ShareGroupHeartbeatRequest {
        group_id: queue.to_owned(),
        member_id: "former".to_owned(),
        member_epoch: -1,
        ..ShareGroupHeartbeatRequest::default()
    };
    assert_eq!(former.connection().call(&leave).await.unwrap().error_code, 0);
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 0 }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: queue.to_owned(), partitions }];
    let reset = AlterShareGroupOffsetsRequest { group_id: queue.to_owned(), topics };
    let response = former.connection().call(&reset).await.unwrap();
    assert_eq!((response.error_code, response.responses[0].partitions[0].error_code), (0, 0));

    let late = ShareFetchRequest { max_records: 0, ..former.request(0, &[(0, 0, ACCEPT)]) };
    assert_ne!(code(&former.send(&late).await.unwrap()), ErrorCode::None);
    assert_eq!(join(cluster, queue, "new").await.acquire().await.unwrap(), [(0, 0, 1)]);
}

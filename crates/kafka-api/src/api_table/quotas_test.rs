//! Which requests each quota throttles.

use std::time::Duration;

use klamm_protocol::ErrorCode;

use super::*;
use crate::quotas::Admission;

/// The window is so long that a stalled test sees the same usage.
async fn with_quota(entity: &str, key: &str, limit: &str) -> Whole {
    let test = TestBroker::new().await;
    test.test.start_with("quota.window.size.seconds", "100");
    test.test.learn(&[setting(ConfigResource::Quota(entity.to_owned()), key, limit)]);
    Whole::on(test)
}

/// Whether Produce, Fetch and Metadata are throttled in their newest versions.
async fn throttled(whole: Whole) -> [bool; 3] {
    let mut times = [0; 3];
    whole
        .sweep(
            |_| ProduceRequest { acks: 1, ..Default::default() },
            |_, response| times[0] = response.throttle_time_ms,
        )
        .await;
    whole.sweep(|_| FetchRequest::default(), |_, response| times[1] = response.throttle_time_ms).await;
    let metadata = |_| MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    whole.sweep(metadata, |_, response| times[2] = response.throttle_time_ms).await;
    times.map(|time| time > 0)
}

#[tokio::test]
async fn each_quota_throttles_its_own_requests_and_clients() {
    for (entity, key, expected) in [
        ("user", "producer_byte_rate", [true, false, false]),
        ("client-id", "consumer_byte_rate", [false, true, false]),
        ("user=ANONYMOUS", "request_percentage", [true; 3]),
        ("user=neighbour", "request_percentage", [false; 3]),
    ] {
        assert_eq!(throttled(with_quota(entity, key, "1e-12").await).await, expected, "{entity} {key}");
    }
}

#[tokio::test]
async fn share_fetches_count_towards_the_rate_of_consumers() {
    let whole = with_quota("user", "consumer_byte_rate", "1e-12").await;
    whole.sweep(|_| ShareFetchRequest::default(), |_, response| assert!(response.throttle_time_ms > 0)).await;
}

#[tokio::test]
async fn mutations_over_quota_are_throttled_in_old_versions_and_rejected_in_new_ones() {
    let whole = with_quota("user", "controller_mutation_rate", "0.001").await;
    for _ in 0..20 {
        whole.test.test.reply(Err(timed_out()));
    }
    let check = |is_rejected: bool, code: i16, throttle_time_ms: i32| {
        assert_eq!(code == ErrorCode::ThrottlingQuotaExceeded.code(), is_rejected);
        assert!(throttle_time_ms > 0);
    };
    let topic = create_topics_request::CreatableTopic {
        name: "new".to_owned(),
        num_partitions: -1,
        ..Default::default()
    };
    let request = |_| CreateTopicsRequest { topics: vec![topic.clone()], ..Default::default() };
    whole
        .sweep(request, |version, response| {
            check(version >= 6, response.topics[0].error_code, response.throttle_time_ms);
        })
        .await;
    let topic = create_partitions_request::CreatePartitionsTopic {
        name: "t".to_owned(),
        count: 9,
        assignments: None,
    };
    let request = |_| CreatePartitionsRequest { topics: vec![topic.clone()], ..Default::default() };
    whole
        .sweep(request, |version, response| {
            check(version >= 3, response.results[0].error_code, response.throttle_time_ms);
        })
        .await;
    let topic = delete_topics_request::DeleteTopicState {
        name: None,
        topic_id: whole.test.partition(0).topic_id().into(),
    };
    let request = |version| match version {
        ..6 => DeleteTopicsRequest { topic_names: vec!["t".to_owned()], ..Default::default() },
        _ => DeleteTopicsRequest { topics: vec![topic.clone()], ..Default::default() },
    };
    whole
        .sweep(request, |version, response| {
            check(version >= 5, response.responses[0].error_code, response.throttle_time_ms);
        })
        .await;
}

#[tokio::test]
async fn connections_are_limited_by_address_and_by_broker() {
    let whole = with_quota("ip=127.0.0.2", "connection_creation_rate", "1").await;
    tokio::time::pause();
    let last_of = |count, host: u8| {
        let quotas = whole.table.quotas.as_ref().unwrap();
        let admissions: Vec<_> =
            (0..count).map(|_| quotas.admit_connection([127, 0, 0, host].into())).collect();
        admissions[count - 1]
    };
    assert_eq!(last_of(1_100, 2), Admission::ServeAfter(Duration::ZERO));
    assert_eq!(last_of(5, 2), Admission::CloseAfter(Duration::from_secs(1)));
    assert_eq!(last_of(1_105, 3), Admission::ServeAfter(Duration::ZERO));
    whole.test.test.learn(&[setting(ConfigResource::BrokerDefault, "max.connection.creation.rate", "1")]);
    assert_eq!(last_of(1_105, 3), Admission::ServeAfter(Duration::from_secs(5)));
    assert_eq!(last_of(1, 3), Admission::CloseAfter(Duration::ZERO));
}

//! The epochs of share sessions, their end, and invalid requests.

use ErrorCode::{InvalidRequest, InvalidShareSessionEpoch, ShareSessionNotFound};
use klamm_protocol::messages::share_fetch_request::ForgottenTopic;

use super::*;

#[tokio::test]
async fn requests_follow_the_epochs_of_their_session() {
    let queue = Queue::new().await;
    let mut member = queue.member(1);
    for (epoch, expected) in [
        (1, ShareSessionNotFound),
        (-1, ShareSessionNotFound),
        (0, ErrorCode::None),
        (2, InvalidShareSessionEpoch),
        (-2, InvalidShareSessionEpoch),
        (1, ErrorCode::None),
        (1, InvalidShareSessionEpoch),
        (0, ErrorCode::None),
        (2, InvalidShareSessionEpoch),
        (-1, ErrorCode::None),
        (1, ShareSessionNotFound),
    ] {
        member.epoch = epoch;
        assert_eq!(member.send(without_wait()).await.code, expected, "epoch {epoch}");
    }
    member.epoch = 0;
    assert_eq!(member.acknowledge(0, 0, ACCEPT).await.unwrap(), InvalidShareSessionEpoch);
    assert_eq!(member.acknowledge(0, 0, ACCEPT).await.unwrap(), ShareSessionNotFound);
}

#[tokio::test]
async fn invalid_requests_open_no_session() {
    let queue = Queue::new().await;
    for request in [
        with_acks(fetch(), &[(0, 0, ACCEPT)]),
        ShareFetchRequest { is_renew_ack: true, ..fetch() },
        ShareFetchRequest { share_acquire_mode: 2, ..fetch() },
        fetch_from(&(3..1004).collect::<Vec<_>>()),
    ] {
        assert_eq!(queue.member(1).send(request).await.code, InvalidRequest);
    }
    for id in [String::new(), "x".repeat(37)] {
        assert_eq!(Member { id, ..queue.member(1) }.send(fetch()).await.code, InvalidRequest);
    }
    assert_eq!(queue.test.share_partitions.metrics().sessions(), 0);
    queue.test.learn(&[MetadataRecord::FeatureLevelSet { name: SHARE_VERSION.to_owned(), level: 0 }]).await;
    assert_eq!(queue.member(1).send(fetch()).await.code, ErrorCode::UnsupportedVersion);
}

#[tokio::test]
async fn a_client_over_the_limit_of_sessions_waits_for_its_error() {
    let queue = Queue::started_with(&[("group.share.max.share.sessions", "1")]).await;
    let mut first = queue.idle_member(1).await;
    let started = tokio::time::Instant::now();
    let rejected = queue.member(2).send(ShareFetchRequest { max_wait_ms: 30, ..fetch() }).await;
    assert_eq!(rejected.code, ErrorCode::ShareSessionLimitReached);
    assert!(started.elapsed() >= Duration::from_millis(30));
    first.epoch = 0;
    assert_eq!(first.send(without_wait()).await.code, ErrorCode::None, "a session may be replaced");
    first.disconnect();
    assert_eq!(queue.member(2).send(without_wait()).await.code, ErrorCode::None);
}

/// librdkafka 5414 (its mock broker) and KAFKA-17396.
#[tokio::test]
async fn the_closing_fetch_acknowledges_acquires_nothing_and_releases_the_rest() {
    let queue = Queue::new().await;
    queue.produce(4).await;
    let mut member = queue.member(1);
    assert_eq!(member.take().await, [(0, 3, 1)]);
    queue.produce(1).await;
    member.epoch = -1;
    assert_eq!(member.send(with_acks(fetch(), &[(0, 1, ACCEPT)])).await.acquired(), []);
    assert_eq!(queue.member(2).take().await, [(2, 3, 2), (4, 4, 1)]);
}

#[tokio::test]
async fn the_end_of_a_connection_ends_its_fetch_and_releases_its_records() {
    let queue = Queue::new().await;
    queue.produce(2).await;
    let mut member = queue.member(1);
    assert_eq!(member.take().await, [(0, 1, 1)]);
    let waiting = member.start(fetch());
    let other = queue.member(2).start(fetch());
    member.disconnect();
    assert_eq!(waiting.await.unwrap().acquired(), []);
    assert_eq!(other.await.unwrap().acquired(), [(0, 1, 2)]);
}

/// KAFKA-19950.
#[tokio::test]
async fn a_replaced_session_keeps_its_locks_and_outlives_its_old_connection() {
    let queue = Queue::new().await;
    queue.produce(2).await;
    let mut old = queue.member(1);
    assert_eq!(old.take().await, [(0, 1, 1)]);
    let waiting = old.start(fetch());
    let mut new = Member { id: old.id.clone(), ..queue.member(2) };
    assert_eq!(new.send(without_wait()).await.acquired(), []);
    assert_eq!(waiting.await.unwrap().acquired(), []);
    old.disconnect();
    new.confirm(0, 0, ACCEPT).await;
    new.disconnect();
    assert_eq!(queue.member(3).take().await, [(1, 1, 2)]);
}

#[tokio::test]
async fn a_session_remembers_its_partitions_until_they_are_forgotten() {
    let queue = Queue::new().await;
    let mut member = queue.member(1);
    assert_eq!(
        member.send(ShareFetchRequest { max_wait_ms: 0, ..fetch_from(&[0, 1]) }).await.partitions.len(),
        2
    );
    queue.append(1, batch(&["a"])).await;
    let unnamed = || ShareFetchRequest { topics: Vec::new(), ..fetch() };
    let fetched = member.send(unnamed()).await;
    assert_eq!(fetched.codes(), [(1, ErrorCode::None, ErrorCode::None)]);
    assert_eq!(fetched.acquired(), [(0, 0, 1)]);

    queue.append(1, batch(&["b"])).await;
    let forgotten_topics_data = vec![ForgottenTopic { topic_id: topic_id(1).into(), partitions: vec![1] }];
    let forgetting = ShareFetchRequest { forgotten_topics_data, max_wait_ms: 0, ..unnamed() };
    assert_eq!(member.send(forgetting).await.codes(), []);
    member.disconnect();
    assert_eq!(queue.member(2).send(fetch_from(&[1])).await.acquired(), [(0, 0, 2), (1, 1, 1)]);
}

#[tokio::test]
async fn partitions_that_cannot_be_served_get_their_own_errors() {
    let queue = Queue::new().await;
    let fetched = queue.member(1).send(fetch_from(&[2, 3, -1])).await;
    let codes: Vec<_> = fetched.codes().into_iter().map(|(index, code, _)| (index, code)).collect();
    let unknown = ErrorCode::UnknownTopicOrPartition;
    assert_eq!(codes, [(-1, unknown), (2, ErrorCode::NotLeaderOrFollower), (3, unknown)]);
    assert_eq!(fetched.partitions[1].0.current_leader.leader_id, 2);

    let mut request = fetch();
    request.topics[0].topic_id = topic_id(9).into();
    assert_eq!(queue.member(2).send(request).await.codes()[0].1, ErrorCode::UnknownTopicId);
    queue.test.share_store.states.lock().clear();
    assert_eq!(queue.member(3).send(fetch()).await.codes()[0].1, ErrorCode::UnknownServerError);
    assert_eq!(queue.loaded(), 0);
}

#[tokio::test]
async fn invalid_acknowledgements_change_nothing() {
    let queue = Queue::new().await;
    queue.produce(4).await;
    let mut member = queue.member(1);
    assert_eq!(member.take().await, [(0, 3, 1)]);
    for ranges in [
        &[(0, 2, ACCEPT), (2, 3, ACCEPT)][..],
        &[(2, 3, ACCEPT), (0, 1, ACCEPT)],
        &[(1, 0, ACCEPT)],
        &[(i64::MIN, i64::MAX, ACCEPT)],
        &[(0, i64::MAX, ACCEPT)],
        &[(0, 0, ACCEPT), (1, 1, 9)],
        &[(0, 0, RENEW)],
    ] {
        let fetched = member.send(with_acks(fetch(), ranges)).await;
        assert_eq!(fetched.codes(), [(0, ErrorCode::None, InvalidRequest)], "{ranges:?}");
    }
    let mut other = queue.idle_member(2).await;
    assert_eq!(other.acknowledge(0, 0, ACCEPT).await.unwrap(), ErrorCode::InvalidRecordState);
    member.confirm(0, 3, RENEW).await;
    queue.set("share.renew.acknowledge.enable", "false").await;
    assert_eq!(member.acknowledge(0, 3, RENEW).await.unwrap(), ErrorCode::InvalidRecordState);
    member.confirm(0, 3, ACCEPT).await;
    assert_eq!(queue.stored_start(), Some(4));
}

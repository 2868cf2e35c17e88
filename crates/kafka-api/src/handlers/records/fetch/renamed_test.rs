//! Consumers of a topic that an undelete has brought back or renamed.

use klamm_metadata::Undeletion;
use klamm_types::LeaderEpoch;

use super::*;
use crate::fixtures::broker::wall;

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_topic_is_read_only_by_its_new_id() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    let public = test.change_public_id().await;
    let mut by_id = request(vec![wanted(0, 0)]);
    let response = ask(&test, LATEST, by_id.clone()).await;
    assert_eq!(Vec::from_iter(answers(&response).iter().map(code)), [ErrorCode::UnknownTopicId]);
    by_id.topics[0].topic_id = public;
    let response = ask(&test, LATEST, by_id).await;
    assert_eq!(response.responses[0].topic_id, public);
    assert_eq!(Vec::from_iter(answers(&response).iter().map(offsets)), [[0]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_topic_returns_neither_records_nor_errors_about_offsets() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    let read = async || {
        let response = ask(&test, LATEST, request(vec![wanted(0, 0), wanted(1, 99)])).await;
        Vec::from_iter(answers(&response).iter().map(|answer| (code(answer), offsets(answer).len())))
    };
    let served = [(ErrorCode::None, 1), (ErrorCode::OffsetOutOfRange, 0)];
    let recent =
        Undeletion { at: wall(), name_was_reused: true, leader_epoch: LeaderEpoch(0), retention_pause: None };
    let overdue = Undeletion { at: recent.at.plus_millis(-Undeletion::READ_PAUSE_MS_MAX), ..recent };
    test.learn(&[overdue.record(topic_id(1))]).await;
    assert_eq!(read().await, served);
    test.learn(&[recent.record(topic_id(1))]).await;
    test.plane.read_pauses.end(topic_id(1), overdue);
    assert_eq!(read().await, [(ErrorCode::None, 0); 2]);
    test.plane.read_pauses.end(topic_id(1), recent);
    assert_eq!(read().await, served);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_keeps_a_partition_that_a_request_both_forgets_and_names() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    let opened = ask(&test, LATEST, FetchRequest { session_epoch: 0, ..request(vec![wanted(0, 1)]) }).await;
    let forgotten =
        ForgottenTopic { topic_id: topic_id(1).into(), partitions: vec![0], ..Default::default() };
    let replacing = FetchRequest {
        session_id: opened.session_id,
        session_epoch: 1,
        forgotten_topics_data: vec![forgotten],
        ..request(vec![wanted(0, 0)])
    };
    let response = ask(&test, LATEST, replacing).await;
    assert_eq!(Vec::from_iter(answers(&response).iter().map(offsets)), [[0]]);
}

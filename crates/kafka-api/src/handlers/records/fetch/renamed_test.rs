//! Consumers of a topic that has got another name, and has kept its id.

use klamm_protocol::ApiKey;

use super::*;
use crate::handlers::cluster::api_versions::FeatureSource as _;
use crate::handlers::cluster::features::ClusterFeatures;

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_topic_names_no_leader_so_that_its_consumers_look_the_name_up_again() {
    let test = TestBroker::new().await;
    test.learn(&test.plane.image().records_of_renaming(topic_id(1))).await;
    let response = ask(&test, LATEST, request(vec![wanted(2, 0)])).await;
    let answer = &answers(&response)[0];
    assert_eq!(code(answer), ErrorCode::NotLeaderOrFollower);
    assert_eq!(answer.current_leader, LeaderIdAndEpoch::default());
    assert_eq!(response.node_endpoints, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_reconnects_and_gets_a_version_with_names() {
    let test = TestBroker::new().await;
    let handler = FetchHandler::new(test.plane.clone());
    let features = ClusterFeatures::new(test.plane.cluster.clone(), Vec::new());
    let is_sent_away = async |software, version| {
        let context = context::<FetchRequest>(version);
        context.software.set(software, "1");
        let is_limited = features.version_limits(&context.software).contains(&(ApiKey::Fetch, 12));
        let response = outcome(handler.handle(context, request(vec![wanted(0, 0)]))).await;
        let is_closed = matches!(response, Response::CloseConnection);
        assert_eq!(is_closed, is_limited && version > 12, "{software} with version {version}");
        is_closed
    };
    assert!(!is_sent_away("librdkafka", LATEST).await);
    test.learn(&test.plane.image().records_of_renaming(topic_id(1))).await;
    for software in ["librdkafka", "confluent-kafka-go", "node-rdkafka"] {
        assert!(is_sent_away(software, LATEST).await);
        assert!(!is_sent_away(software, 12).await);
    }
    assert!(!is_sent_away("apache-kafka-java", LATEST).await);
    test.learn(&[klamm_metadata::MetadataRecord::TopicDeleted { id: topic_id(1) }]).await;
    assert!(!is_sent_away("librdkafka", LATEST).await);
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

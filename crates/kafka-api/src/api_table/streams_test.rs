//! What the handlers of Streams groups check and create, with a coordinator that returns prepared replies.

use klamm_coordinator::group::{GroupResponse, MISSING_INTERNAL_TOPICS, StreamsHeartbeatOutcome};
use klamm_metadata::{MetadataRecord, STREAMS_VERSION};
use klamm_protocol::ErrorCode::{
    GroupAuthorizationFailed, NotCoordinator, StreamsInvalidTopology, TopicAuthorizationFailed,
    UnsupportedVersion,
};
use klamm_protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};
use klamm_security::{Operation, ResourceType};

use super::authorization::{allowed, guarded};
use super::*;

/// A broker on which clients may use the groups `g*`, describe the topics `t*`, and create the topics `t-own*`.
async fn enabled() -> Whole {
    guarded(&[
        MetadataRecord::FeatureLevelSet { name: STREAMS_VERSION.to_owned(), level: 1 },
        allowed(ResourceType::Group, "g", Operation::Read),
        allowed(ResourceType::Topic, "t", Operation::Describe),
        allowed(ResourceType::Topic, "t-own", Operation::Create),
    ])
    .await
}

fn join(group: &str, source: &str) -> StreamsGroupHeartbeatRequest {
    let subtopologies =
        vec![Subtopology { source_topics: vec![source.to_owned()], ..Subtopology::default() }];
    let topology = Some(Topology { epoch: 0, subtopologies });
    StreamsGroupHeartbeatRequest { group_id: group.to_owned(), topology, ..Default::default() }
}

fn describe(group: &str) -> StreamsGroupDescribeRequest {
    StreamsGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() }
}

#[tokio::test]
async fn streams_groups_need_their_feature_and_their_protocol() {
    let without_feature = Whole::new().await;
    without_feature
        .test
        .test
        .learn(&[MetadataRecord::FeatureLevelSet { name: STREAMS_VERSION.to_owned(), level: 0 }]);
    let test = TestBroker::new().await;
    test.test.learn(&[MetadataRecord::FeatureLevelSet { name: STREAMS_VERSION.to_owned(), level: 1 }]);
    test.test.start_with("group.coordinator.rebalance.protocols", "classic,consumer");
    for whole in [without_feature, Whole::on(test)] {
        whole.refuses(UnsupportedVersion.code(), |_| join("g", "t")).await;
        whole.refuses(UnsupportedVersion.code(), |_| describe("g")).await;
    }
}

#[tokio::test]
async fn streams_groups_need_permissions_for_the_group_and_its_topics() {
    let whole = enabled().await;
    for (group, source, error) in [
        ("other", "t", GroupAuthorizationFailed),
        ("g", "secret", TopicAuthorizationFailed),
        ("g", "__consumer_offsets", StreamsInvalidTopology),
        ("g", "t/", StreamsInvalidTopology),
        ("g", "t", NotCoordinator),
    ] {
        whole.refuses(error.code(), |_| join(group, source)).await;
    }
    whole.refuses(GroupAuthorizationFailed.code(), |_| describe("other")).await;
    whole
        .refuses(GroupAuthorizationFailed.code(), |_| StreamsGroupTopologyDescriptionUpdateRequest::default())
        .await;

    let secret = streams_group_describe_response::Subtopology {
        source_topics: vec!["secret".to_owned()],
        ..Default::default()
    };
    let topology =
        Some(streams_group_describe_response::Topology { epoch: 0, subtopologies: Some(vec![secret]) });
    let group = streams_group_describe_response::DescribedGroup { topology, ..Default::default() };
    let request = |_| {
        whole.groups.reply(Ok(GroupResponse::DescribeStreams(Box::new(group.clone()))));
        describe("g")
    };
    let check = |_, response: StreamsGroupDescribeResponse| {
        let group = &response.groups[0];
        assert_eq!((group.error_code, &group.topology), (TopicAuthorizationFailed.code(), &None));
    };
    whole.sweep(request, check).await;
}

/// Sends a heartbeat in each version for a group that lacks `topics`, and checks the end of its status.
async fn lacking(whole: &Whole, topics: &[&str], expected: &str) {
    let topic = |name: &&str| create_topics_request::CreatableTopic {
        name: (*name).to_owned(),
        ..Default::default()
    };
    let status = streams_group_heartbeat_response::Status {
        status_code: MISSING_INTERNAL_TOPICS,
        status_detail: String::new(),
    };
    let response = StreamsGroupHeartbeatResponse {
        heartbeat_interval_ms: 60_000,
        status: Some(vec![status]),
        ..Default::default()
    };
    let outcome = StreamsHeartbeatOutcome { response, missing_topics: topics.iter().map(topic).collect() };
    let request = |_| {
        whole.groups.reply(Ok(GroupResponse::StreamsHeartbeat(Box::new(outcome.clone()))));
        join("g", "t")
    };
    let check = |_, response: StreamsGroupHeartbeatResponse| {
        assert!(response.status.as_ref().unwrap()[0].status_detail.contains(expected), "{response:?}");
    };
    whole.sweep(request, check).await;
}

#[tokio::test]
async fn internal_topics_are_created_as_the_member_and_a_failure_is_not_repeated_at_once() {
    let whole = enabled().await;
    lacking(&whole, &["t-own", "t-foreign"], "; Unauthorized to CREATE on topics t-foreign.").await;
    assert_eq!(whole.test.test.changes(), []);
    whole.test.test.reply(Err(timed_out()));
    lacking(&whole, &["t-own"], "; Creation failed: t-own (").await;
    assert_eq!(whole.test.test.changes().len(), 1);
}

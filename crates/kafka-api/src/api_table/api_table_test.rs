use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use klamm_metadata::{ConfigResource, supported_features};
use klamm_pb::controller::v1 as pb;
use klamm_pb::controller::v1::submit_response::Outcome;
use klamm_protocol::messages::*;
use klamm_protocol::{ApiKey, ApiMessage, ApiRequest, Budget, Reader, Uuid, Writer, decode_response_header};
use klamm_types::ProducerId;

use super::*;

#[path = "authorization_test.rs"]
mod authorization;
#[path = "quotas_test.rs"]
mod quotas;
#[path = "streams_test.rs"]
mod streams;

use crate::api_table::protocol_page;
use crate::dispatch::table::BoxFuture;
use crate::fixtures::broker::TestBroker;
use crate::fixtures::cluster::{context_of, setting, timed_out};
use crate::fixtures::groups::TestGroups;
use crate::{ProducerIdSource, RequestContext};

#[derive(Debug)]
struct NoProducerIds;

impl ProducerIdSource for NoProducerIds {
    fn next(self: Arc<Self>) -> BoxFuture<Option<ProducerId>> {
        Box::pin(async { None })
    }
}

/// All APIs, on a broker with topic `t`.
struct Whole {
    test: TestBroker,
    groups: Arc<TestGroups>,
    table: ApiTable,
}

impl Whole {
    async fn new() -> Self {
        Self::on(TestBroker::new().await)
    }

    fn on(test: TestBroker) -> Self {
        let groups = TestGroups::new();
        test.test.start_with("klamm.client.metrics.export", "prometheus");
        let dependencies = ApiDependencies {
            cluster: test.test.cluster(),
            log_levels: test.test.loggers(),
            alarms: Arc::new(Vec::new()),
            client_metrics: ClientMetrics::new(&test.test.cluster().settings),
            key_stores: test.test.key_stores(),
            supported_features: supported_features(),
            share_coordinator: Arc::new(crate::fixtures::share_state::NoShareState),
            data: test.data_dependencies(Arc::new(NoProducerIds)),
            backups: None,
            recovery: None,
            groups: groups.clone(),
            transactions: Arc::new(crate::fixtures::transactions::NoTransactions),
        };
        Self { table: api_table(dependencies).unwrap(), test, groups }
    }

    /// Sends the request in every supported version, with the fields that the version has, and decodes the responses.
    async fn sweep<R: ApiRequest>(
        &self,
        request: impl Fn(i16) -> R,
        mut check: impl FnMut(i16, R::Response),
    ) {
        let key = R::KEY;
        let versions = self.table.row(key).unwrap().versions;
        for version in versions.min()..=versions.max() {
            let context = RequestContext { correlation_id: 7, ..context_of::<R>(version) };
            let body = encoded(version, &request(version));
            let reader = Reader::shared(&body, Budget::for_request(body.len()));
            let dispatched = self.table.call(context, reader).unwrap();
            let result = dispatched.response.await;
            let answer = result.unwrap_or_else(|error| panic!("{key} version {version}: {error}"));
            let frame = answer.expect("every request here has an answer").encoded.into_bytes().unwrap();
            let mut reader = Reader::new(&frame[4..], Budget::for_response(frame.len()));
            assert_eq!(decode_response_header(key, version, &mut reader).unwrap(), 7);
            check(version, R::Response::decode_whole(version, reader).unwrap());
        }
    }

    fn reply(&self, outcome: Outcome) {
        self.test.test.reply(Ok(outcome));
    }
}

fn encoded<M: ApiMessage>(version: i16, message: &M) -> Bytes {
    let mut writer = Writer::new();
    message.encode_into(version, &mut writer).unwrap();
    writer.finish().unwrap().into_bytes().unwrap()
}

#[tokio::test]
async fn topics_are_described_in_every_version() {
    let whole = Whole::new().await;
    let topic = |name: Option<&str>, id: Uuid| metadata_request::MetadataRequestTopic {
        name: name.map(str::to_owned),
        topic_id: id,
    };
    let request = |version: i16| MetadataRequest {
        topics: Some(vec![topic(Some("t"), Uuid::ZERO), topic(Some("none"), Uuid::ZERO)]),
        allow_auto_topic_creation: version < 4,
        include_cluster_authorized_operations: (8..=10).contains(&version),
        include_topic_authorized_operations: version >= 8,
    };
    for _ in 0..4 {
        whole.test.test.reply(Err(timed_out()));
    }
    whole
        .sweep(request, |version, response: MetadataResponse| {
            let codes: Vec<_> = response.topics.iter().map(|topic| topic.error_code).collect();
            assert_eq!((codes, response.brokers.len()), (vec![0, 3], 3), "version {version}");
            assert_eq!(response.topics[0].partitions.len(), 3);
        })
        .await;
    let all = |version: i16| MetadataRequest {
        topics: (version == 0).then(Vec::new),
        allow_auto_topic_creation: true,
        ..MetadataRequest::default()
    };
    whole.sweep(all, |_, response: MetadataResponse| assert_eq!(response.topics.len(), 1)).await;

    let request = |_| DescribeTopicPartitionsRequest::default();
    let check = |_, response: DescribeTopicPartitionsResponse| assert_eq!(response.topics.len(), 1);
    whole.sweep(request, check).await;
    let request = |_| DescribeClusterRequest::default();
    whole.sweep(request, |_, response: DescribeClusterResponse| assert_eq!(response.brokers.len(), 3)).await;
}

#[tokio::test]
async fn librdkafka_may_leave_three_bytes_behind_a_request_for_all_topics() {
    let whole = Whole::new().await;
    let context = || context_of::<MetadataRequest>(13);
    let ask = |body: &'static [u8]| {
        let body = Bytes::from_static(body);
        whole.table.call(context(), Reader::shared(&body, Budget::for_request(body.len())))
    };
    let answer = ask(&[0, 0, 0, 0, 1, 0, 0]).unwrap().response.await.unwrap().unwrap();
    let frame = answer.encoded.into_bytes().unwrap();
    let mut reader = Reader::new(&frame[4..], Budget::for_response(frame.len()));
    decode_response_header(ApiKey::Metadata, 13, &mut reader).unwrap();
    assert_eq!(MetadataResponse::decode_whole(13, reader).unwrap().topics.len(), 1);
}

#[tokio::test]
async fn topics_are_changed_in_every_version() {
    let whole = Whole::new().await;
    for _ in CreateTopicsRequest::VERSIONS.min()..=CreateTopicsRequest::VERSIONS.max() {
        let created = pb::CreatedTopic { topic_id: vec![3; 16].into(), ..pb::CreatedTopic::default() };
        whole.reply(Outcome::CreateTopics(pb::CreateTopicsOutcome { topics: vec![created] }));
    }
    let request = |_| CreateTopicsRequest {
        topics: vec![create_topics_request::CreatableTopic {
            name: "new".to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            ..create_topics_request::CreatableTopic::default()
        }],
        ..CreateTopicsRequest::default()
    };
    let check = |version, response: CreateTopicsResponse| {
        let configs = response.topics[0].configs.as_ref().map_or(0, Vec::len);
        assert_eq!((response.topics[0].error_code, configs > 0), (0, version >= 5));
    };
    whole.sweep(request, check).await;

    for _ in CreatePartitionsRequest::VERSIONS.min()..=CreatePartitionsRequest::VERSIONS.max() {
        let topics = vec![pb::TopicOutcome::default()];
        whole.reply(Outcome::CreatePartitions(pb::CreatePartitionsOutcome { topics }));
    }
    let topic = create_partitions_request::CreatePartitionsTopic {
        name: "t".to_owned(),
        count: 9,
        assignments: None,
    };
    let request =
        |_| CreatePartitionsRequest { topics: vec![topic.clone()], ..CreatePartitionsRequest::default() };
    let check = |_, response: CreatePartitionsResponse| assert_eq!(response.results[0].error_code, 0);
    whole.sweep(request, check).await;

    for _ in DeleteTopicsRequest::VERSIONS.min()..=DeleteTopicsRequest::VERSIONS.max() {
        let topics = vec![pb::DeletedTopic { name: "t".to_owned(), ..pb::DeletedTopic::default() }];
        whole.reply(Outcome::DeleteTopics(pb::DeleteTopicsOutcome { topics }));
    }
    let request = |version| {
        let named =
            delete_topics_request::DeleteTopicState { name: Some("t".to_owned()), topic_id: Uuid::ZERO };
        let (topics, topic_names) =
            if version >= 6 { (vec![named], Vec::new()) } else { (Vec::new(), vec!["t".to_owned()]) };
        DeleteTopicsRequest { topics, topic_names, timeout_ms: 1_000 }
    };
    let check =
        |_, response: DeleteTopicsResponse| assert_eq!(response.responses[0].name.as_deref(), Some("t"));
    whole.sweep(request, check).await;
}

#[tokio::test]
async fn settings_are_described_and_changed_in_every_version() {
    let whole = Whole::new().await;
    whole.test.test.learn(&[setting(ConfigResource::BrokerDefault, "log.retention.ms", "5000")]);
    for (kind, name) in [(2, "t"), (4, "1"), (4, ""), (8, "1"), (16, "m"), (32, "g"), (2, "none"), (9, "")] {
        let request = |version| DescribeConfigsRequest {
            resources: vec![describe_configs_request::DescribeConfigsResource {
                resource_type: kind,
                resource_name: name.to_owned(),
                configuration_keys: None,
            }],
            include_synonyms: true,
            include_documentation: version >= 3,
        };
        let check =
            |_, response: DescribeConfigsResponse| assert_eq!(response.results[0].resource_type, kind);
        whole.sweep(request, check).await;
    }
    let altered =
        || Outcome::AlterConfigs(pb::AlterConfigsOutcome { resources: vec![pb::AlteredResource::default()] });
    for _ in 0..5 {
        whole.reply(altered());
    }
    let resource = alter_configs_request::AlterConfigsResource {
        resource_type: 2,
        resource_name: "t".to_owned(),
        configs: Vec::new(),
    };
    let request = |_| AlterConfigsRequest { resources: vec![resource.clone()], validate_only: false };
    whole
        .sweep(request, |_, response: AlterConfigsResponse| assert_eq!(response.responses[0].error_code, 0))
        .await;
    let resource = incremental_alter_configs_request::AlterConfigsResource {
        resource_type: 2,
        resource_name: "t".to_owned(),
        configs: Vec::new(),
    };
    let request =
        |_| IncrementalAlterConfigsRequest { resources: vec![resource.clone()], validate_only: false };
    let check =
        |_, response: IncrementalAlterConfigsResponse| assert_eq!(response.responses[0].error_code, 0);
    whole.sweep(request, check).await;
    let request = |_| ListConfigResourcesRequest::default();
    let check = |version, response: ListConfigResourcesResponse| {
        assert_eq!((response.error_code, response.config_resources.is_empty()), (0, version == 0));
    };
    whole.sweep(request, check).await;
}

#[tokio::test]
async fn the_cluster_is_administered_in_every_version() {
    let whole = Whole::new().await;
    for _ in 0..3 {
        let partition = Some(pb::PartitionReference { topic: "t".to_owned(), partition_id: 0 });
        let partitions = vec![pb::PartitionOutcome { partition, refusal: None }];
        whole.reply(Outcome::ElectLeaders(pb::ElectLeadersOutcome { partitions }));
    }
    let wanted = elect_leaders_request::TopicPartitions { topic: "t".to_owned(), partitions: vec![0] };
    let request = |_| ElectLeadersRequest {
        topic_partitions: Some(vec![wanted.clone()]),
        ..ElectLeadersRequest::default()
    };
    let check = |_, response: ElectLeadersResponse| assert_eq!(response.replica_election_results.len(), 1);
    whole.sweep(request, check).await;

    let request = |version| AlterPartitionReassignmentsRequest {
        allow_replication_factor_change: version < 1,
        ..AlterPartitionReassignmentsRequest::default()
    };
    let check = |_, response: AlterPartitionReassignmentsResponse| assert_eq!(response.error_code, 0);
    whole.sweep(request, check).await;
    let request = |_| ListPartitionReassignmentsRequest::default();
    let check = |_, response: ListPartitionReassignmentsResponse| assert!(response.topics.is_empty());
    whole.sweep(request, check).await;

    for _ in 0..3 {
        whole.reply(Outcome::UpdateFeatures(pb::UpdateFeaturesOutcome::default()));
    }
    let request = |_| UpdateFeaturesRequest::default();
    whole.sweep(request, |_, response: UpdateFeaturesResponse| assert_eq!(response.error_code, 0)).await;
    whole.reply(Outcome::UnregisterBroker(pb::UnregisterBrokerOutcome::default()));
    let request = |_| UnregisterBrokerRequest { broker_id: 2 };
    whole.sweep(request, |_, response: UnregisterBrokerResponse| assert_eq!(response.error_code, 0)).await;

    let request = |_| AddRaftVoterRequest { ack_when_committed: true, ..AddRaftVoterRequest::default() };
    let code = |response: AddRaftVoterResponse| response.error_code;
    whole.sweep(request, |_, response| assert_eq!(code(response), 104)).await;
    let request = |_| RemoveRaftVoterRequest::default();
    whole.sweep(request, |_, response: RemoveRaftVoterResponse| assert_eq!(response.error_code, 104)).await;

    let request = |_| UnregisterControllerRequest { controller_id: 9 };
    whole
        .sweep(request, |_, response: UnregisterControllerResponse| assert_eq!(response.error_code, 7))
        .await;

    let topic = describe_quorum_request::TopicData {
        topic_name: "__cluster_metadata".to_owned(),
        partitions: vec![describe_quorum_request::PartitionData { partition_index: 0 }],
    };
    let request = |_| DescribeQuorumRequest { topics: vec![topic.clone()] };
    whole.sweep(request, |_, response: DescribeQuorumResponse| assert_eq!(response.error_code, 7)).await;
    let request = |version| {
        let (key, coordinator_keys) =
            if version < 4 { ("g".to_owned(), Vec::new()) } else { (String::new(), vec!["g".to_owned()]) };
        FindCoordinatorRequest { key, key_type: 0, coordinator_keys }
    };
    let check = |version, response: FindCoordinatorResponse| {
        let code = if version < 4 { response.error_code } else { response.coordinators[0].error_code };
        assert_eq!(code, 15);
    };
    whole.sweep(request, check).await;
    let request = |version| ApiVersionsRequest {
        client_software_name: if version < 3 { String::new() } else { "test".to_owned() },
        client_software_version: if version < 3 { String::new() } else { "1".to_owned() },
        ..ApiVersionsRequest::default()
    };
    let rows = whole.table.rows().count();
    whole.sweep(request, |_, response: ApiVersionsResponse| assert_eq!(response.api_keys.len(), rows)).await;
}

/// The test coordinator rejects every request, like a broker that does not coordinate the group.
#[tokio::test]
async fn refusals_of_the_group_coordinator_fit_every_version() {
    let whole = Whole::new().await;
    let rejected = 16;
    let request = |_| JoinGroupRequest::default();
    whole.sweep(request, |_, response: JoinGroupResponse| assert_eq!(response.error_code, rejected)).await;
    let request = |_| SyncGroupRequest::default();
    whole.sweep(request, |_, response: SyncGroupResponse| assert_eq!(response.error_code, rejected)).await;
    let request = |_| HeartbeatRequest::default();
    whole.sweep(request, |_, response: HeartbeatResponse| assert_eq!(response.error_code, rejected)).await;
    let request = |_| LeaveGroupRequest::default();
    whole.sweep(request, |_, response: LeaveGroupResponse| assert_eq!(response.error_code, rejected)).await;
    let request = |_| ConsumerGroupHeartbeatRequest::default();
    let check = |_, response: ConsumerGroupHeartbeatResponse| assert_eq!(response.error_code, rejected);
    whole.sweep(request, check).await;
    let request = |_| OffsetDeleteRequest::default();
    whole.sweep(request, |_, response: OffsetDeleteResponse| assert_eq!(response.error_code, rejected)).await;

    let names = || vec!["g".to_owned()];
    let request = |_| DescribeGroupsRequest { groups: names(), ..DescribeGroupsRequest::default() };
    let check = |_, response: DescribeGroupsResponse| assert_eq!(response.groups[0].error_code, rejected);
    whole.sweep(request, check).await;
    let request =
        |_| ConsumerGroupDescribeRequest { group_ids: names(), ..ConsumerGroupDescribeRequest::default() };
    let check =
        |_, response: ConsumerGroupDescribeResponse| assert_eq!(response.groups[0].error_code, rejected);
    whole.sweep(request, check).await;
    let request = |_| DeleteGroupsRequest { groups_names: names() };
    let check = |_, response: DeleteGroupsResponse| assert_eq!(response.results[0].error_code, rejected);
    whole.sweep(request, check).await;
    *whole.groups.listed.lock().unwrap() = Err(klamm_broker_coordinators::CoordinatorError::Loading);
    let request = |_| ListGroupsRequest::default();
    whole.sweep(request, |_, response: ListGroupsResponse| assert_eq!(response.error_code, 14)).await;
}

#[tokio::test]
async fn refused_offsets_fit_every_version() {
    let whole = Whole::new().await;
    let rejected = 16;
    let id = whole.test.partition(0).topic_id().into();
    let topic = |version| offset_commit_request::OffsetCommitRequestTopic {
        name: if version < 10 { "t".to_owned() } else { String::new() },
        topic_id: if version < 10 { Uuid::ZERO } else { id },
        partitions: vec![offset_commit_request::OffsetCommitRequestPartition::default()],
    };
    let request =
        |version| OffsetCommitRequest { topics: vec![topic(version)], ..OffsetCommitRequest::default() };
    let check = |_, response: OffsetCommitResponse| {
        assert_eq!(response.topics[0].partitions[0].error_code, rejected);
    };
    whole.sweep(request, check).await;
    let single =
        || offset_fetch_request::OffsetFetchRequestTopic { name: "t".to_owned(), partition_indexes: vec![0] };
    let group = || offset_fetch_request::OffsetFetchRequestGroup {
        group_id: "g".to_owned(),
        ..offset_fetch_request::OffsetFetchRequestGroup::default()
    };
    let request = |version| match version < 8 {
        true => OffsetFetchRequest { topics: Some(vec![single()]), ..OffsetFetchRequest::default() },
        false => OffsetFetchRequest { groups: vec![group()], ..OffsetFetchRequest::default() },
    };
    let check = |version, response: OffsetFetchResponse| {
        let code = match version {
            1 => response.topics[0].partitions[0].error_code,
            2..8 => response.error_code,
            _ => response.groups[0].error_code,
        };
        assert_eq!(code, rejected, "version {version}");
    };
    whole.sweep(request, check).await;
}

#[tokio::test]
async fn the_table_is_written_down() {
    let whole = Whole::new().await;
    let crate_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let record = fs::read_to_string(crate_dir.join("../../tests/requests.txt")).unwrap();
    let expected = protocol_page::page(&whole.table, &record);
    let found = fs::read_to_string(crate_dir.join("../../docs/reference/apis.md")).unwrap_or_default();
    if found != expected {
        let copy = std::env::temp_dir().join("klamm-protocol.md");
        fs::write(&copy, &expected).unwrap();
        panic!("docs/reference/apis.md differs from the facts; what it should be is in {}", copy.display());
    }
}

#[tokio::test]
async fn every_request_that_is_served_is_fuzzed() {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz");
    let mut served: Vec<_> =
        Whole::new().await.table.rows().map(|row| format!("    {}Request", row.key)).collect();
    served.sort_unstable();
    let source = fs::read_to_string(fuzz.join("src/requests.rs")).unwrap();
    let (_, list) = source.split_once("\nrequests! {\n").unwrap();
    let listed: Vec<_> = list.lines().take_while(|line| *line != "}").collect();
    assert_eq!(listed, served, "the list in tests/fuzz/src/requests.rs");
}

//! What clients without permission get, and what they do not get to see.

use klamm_metadata::MetadataRecord;
use klamm_security::{
    AclEntry, Authorizer, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};

use klamm_protocol::{ErrorCode, PrivateResource};

use super::*;

#[path = "share_groups_test.rs"]
mod share_groups;

const TOPIC: i16 = 29;
const GROUP: i16 = 30;
const CLUSTER: i16 = 31;
const TRANSACTION: i16 = 53;

/// Allows this operation to every user, on resources whose names start with `prefix`.
pub(super) fn allowed(resource: ResourceType, prefix: &str, operation: Operation) -> MetadataRecord {
    let pattern = ResourcePattern { resource, pattern: PatternType::Prefixed, name: prefix.to_owned() };
    let entry = AclEntry {
        principal: "User:*".to_owned(),
        host: "*".to_owned(),
        operation,
        permission: Permission::Allow,
    };
    setting(ConfigResource::Acls(pattern.stored_name()), &entry.stored_key(), "")
}

pub(super) async fn guarded(acls: &[MetadataRecord]) -> Whole {
    let test = TestBroker::new().await;
    *test.test.authorizer.lock() = Some(Authorizer::default());
    test.test.learn(acls);
    Whole::on(test)
}

impl Whole {
    /// Sends the request in every version; the response must contain this error code.
    pub(super) async fn refuses<R: ApiRequest<Response: std::fmt::Debug>>(
        &self,
        code: i16,
        request: impl Fn(i16) -> R,
    ) {
        let expected = format!("error_code: {code},");
        let check = |version, response: R::Response| {
            let text = format!("{response:?} ").replace(" }", ", }");
            assert!(text.contains(&expected), "{} version {version}: {response:?}", R::KEY);
        };
        self.sweep(request, check).await;
    }
}

#[tokio::test]
async fn records_need_permissions_in_every_version() {
    let whole = guarded(&[]).await;
    let t = || "t".to_owned();
    let id =
        |version, since| if version < since { Uuid::ZERO } else { whole.test.partition(0).topic_id().into() };
    let name = |version, since| if version < since { t() } else { String::new() };

    whole
        .refuses(TOPIC, |version| ProduceRequest {
            acks: 1,
            topic_data: vec![produce_request::TopicProduceData {
                name: name(version, 13),
                topic_id: id(version, 13),
                partition_data: vec![produce_request::PartitionProduceData::default()],
            }],
            ..Default::default()
        })
        .await;
    whole
        .refuses(TOPIC, |version| FetchRequest {
            replica_id: -1,
            topics: vec![fetch_request::FetchTopic {
                topic: name(version, 13),
                topic_id: id(version, 13),
                partitions: vec![fetch_request::FetchPartition::default()],
            }],
            ..Default::default()
        })
        .await;
    whole
        .refuses(TOPIC, |_| MetadataRequest {
            topics: Some(vec![metadata_request::MetadataRequestTopic {
                name: Some(t()),
                ..Default::default()
            }]),
            allow_auto_topic_creation: true,
            ..Default::default()
        })
        .await;
    whole
        .refuses(TOPIC, |_| DescribeTopicPartitionsRequest {
            topics: vec![describe_topic_partitions_request::TopicRequest { name: t() }],
            ..Default::default()
        })
        .await;
    whole
        .refuses(TOPIC, |_| ListOffsetsRequest {
            topics: vec![list_offsets_request::ListOffsetsTopic {
                name: t(),
                partitions: vec![list_offsets_request::ListOffsetsPartition::default()],
            }],
            ..Default::default()
        })
        .await;
    whole
        .refuses(TOPIC, |_| OffsetForLeaderEpochRequest {
            topics: vec![offset_for_leader_epoch_request::OffsetForLeaderTopic {
                topic: t(),
                partitions: vec![offset_for_leader_epoch_request::OffsetForLeaderPartition::default()],
            }],
            ..Default::default()
        })
        .await;
}

#[tokio::test]
async fn partial_permissions_get_the_error_codes_of_kafka() {
    let acls = [
        allowed(ResourceType::Topic, "known", Operation::Describe),
        allowed(ResourceType::Cluster, ResourcePattern::CLUSTER, Operation::ClusterAction),
    ];
    let whole = guarded(&acls).await;
    for (name, code) in [("known-missing", ErrorCode::UnknownTopicOrPartition.code()), ("missing", TOPIC)] {
        let delete = |version| match version {
            ..6 => DeleteTopicsRequest { topic_names: vec![name.to_owned()], ..Default::default() },
            _ => {
                let topic = delete_topics_request::DeleteTopicState {
                    name: Some(name.to_owned()),
                    ..Default::default()
                };
                DeleteTopicsRequest { topics: vec![topic], ..Default::default() }
            }
        };
        whole.refuses(code, delete).await;
    }
    let epochs = |_| OffsetForLeaderEpochRequest {
        topics: vec![offset_for_leader_epoch_request::OffsetForLeaderTopic {
            topic: "t".to_owned(),
            partitions: vec![offset_for_leader_epoch_request::OffsetForLeaderPartition::default()],
        }],
        ..Default::default()
    };
    whole.refuses(ErrorCode::None.code(), epochs).await;
    let partition_data = vec![produce_request::PartitionProduceData::default()];
    let topic_data = vec![produce_request::TopicProduceData { partition_data, ..Default::default() }];
    let unnamed = |_| ProduceRequest { acks: 1, topic_data: topic_data.clone(), ..Default::default() };
    let check = |version, response: ProduceResponse| {
        let expected = if version < 13 { TOPIC } else { ErrorCode::UnknownTopicId.code() };
        assert_eq!(response.responses[0].partition_responses[0].error_code, expected, "version {version}");
    };
    whole.sweep(unnamed, check).await;
}

#[tokio::test]
async fn share_sessions_need_the_group_and_each_topic_in_every_version() {
    let level = MetadataRecord::FeatureLevelSet { name: klamm_metadata::SHARE_VERSION.to_owned(), level: 1 };
    let whole = guarded(&[level, allowed(ResourceType::Group, "mine", Operation::Read)]).await;
    let topic_id = whole.test.partition(0).topic_id().into();
    for (group, code) in [("other", GROUP), ("mine", TOPIC)] {
        let fetch = |version: i16| ShareFetchRequest {
            group_id: Some(group.to_owned()),
            member_id: Some(version.to_string()),
            max_records: 1,
            topics: vec![share_fetch_request::FetchTopic { topic_id, partitions: vec![Default::default()] }],
            ..Default::default()
        };
        whole.refuses(code, fetch).await;
        let range = share_acknowledge_request::AcknowledgementBatch {
            acknowledge_types: vec![1],
            ..Default::default()
        };
        let partition = share_acknowledge_request::AcknowledgePartition {
            partition_index: 0,
            acknowledgement_batches: vec![range],
        };
        let acknowledge = |version: i16| ShareAcknowledgeRequest {
            group_id: Some(group.to_owned()),
            member_id: Some(version.to_string()),
            share_session_epoch: 1,
            topics: vec![share_acknowledge_request::AcknowledgeTopic {
                topic_id,
                partitions: vec![partition.clone()],
            }],
            ..Default::default()
        };
        whole.refuses(code, acknowledge).await;
    }
}

#[tokio::test]
async fn changing_topics_needs_permissions_in_every_version() {
    let whole = guarded(&[]).await;
    let t = || "t".to_owned();
    whole
        .refuses(TOPIC, |_| CreateTopicsRequest {
            topics: vec![create_topics_request::CreatableTopic { name: t(), ..Default::default() }],
            ..Default::default()
        })
        .await;
    whole
        .refuses(TOPIC, |_| CreatePartitionsRequest {
            topics: vec![create_partitions_request::CreatePartitionsTopic {
                name: t(),
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    whole
        .refuses(TOPIC, |version| DeleteTopicsRequest {
            topics: if version < 6 {
                Vec::new()
            } else {
                vec![delete_topics_request::DeleteTopicState {
                    name: None,
                    topic_id: whole.test.partition(0).topic_id().into(),
                }]
            },
            topic_names: if version < 6 { vec![t()] } else { Vec::new() },
            ..Default::default()
        })
        .await;
    whole
        .refuses(TOPIC, |_| DeleteRecordsRequest {
            topics: vec![delete_records_request::DeleteRecordsTopic {
                name: t(),
                partitions: vec![delete_records_request::DeleteRecordsPartition::default()],
            }],
            ..Default::default()
        })
        .await;
    whole
        .refuses(TOPIC, |_| DescribeProducersRequest {
            topics: vec![describe_producers_request::TopicRequest { name: t(), partition_indexes: vec![0] }],
        })
        .await;
}

#[tokio::test]
async fn settings_need_permissions_in_every_version() {
    let whole = guarded(&[]).await;
    for (kind, code) in [(2, TOPIC), (4, CLUSTER), (32, GROUP)] {
        let resource_name = || "1".to_owned();
        whole
            .refuses(code, |_| DescribeConfigsRequest {
                resources: vec![describe_configs_request::DescribeConfigsResource {
                    resource_type: kind,
                    resource_name: resource_name(),
                    configuration_keys: None,
                }],
                ..Default::default()
            })
            .await;
        whole
            .refuses(code, |_| AlterConfigsRequest {
                resources: vec![alter_configs_request::AlterConfigsResource {
                    resource_type: kind,
                    resource_name: resource_name(),
                    configs: Vec::new(),
                }],
                ..Default::default()
            })
            .await;
        whole
            .refuses(code, |_| IncrementalAlterConfigsRequest {
                resources: vec![incremental_alter_configs_request::AlterConfigsResource {
                    resource_type: kind,
                    resource_name: resource_name(),
                    configs: Vec::new(),
                }],
                ..Default::default()
            })
            .await;
    }
}

#[tokio::test]
async fn members_and_transactions_need_permissions_in_every_version() {
    let whole = guarded(&[]).await;
    let g = || "g".to_owned();
    whole.refuses(GROUP, |_| JoinGroupRequest::default()).await;
    whole.refuses(GROUP, |_| SyncGroupRequest::default()).await;
    whole.refuses(GROUP, |_| HeartbeatRequest::default()).await;
    whole.refuses(GROUP, |_| LeaveGroupRequest::default()).await;
    whole.refuses(GROUP, |_| ConsumerGroupHeartbeatRequest::default()).await;
    whole.refuses(GROUP, |_| OffsetDeleteRequest::default()).await;
    whole.refuses(GROUP, |_| DescribeGroupsRequest { groups: vec![g()], ..Default::default() }).await;
    let request = |_| ConsumerGroupDescribeRequest { group_ids: vec![g()], ..Default::default() };
    whole.refuses(GROUP, request).await;
    whole.refuses(GROUP, |_| DeleteGroupsRequest { groups_names: vec![g()] }).await;
    let find = |version, key_type| FindCoordinatorRequest {
        key: if version < 4 { g() } else { String::new() },
        // Version 0 is for groups alone.
        key_type: if version < 1 { 0 } else { key_type },
        coordinator_keys: if version < 4 { Vec::new() } else { vec![g()] },
    };
    whole.refuses(GROUP, |version| find(version, 0)).await;
    let check = |version, response: FindCoordinatorResponse| {
        let code = response.coordinators.first().map_or(response.error_code, |found| found.error_code);
        assert_eq!(code, if version < 1 { GROUP } else { TRANSACTION });
    };
    whole.sweep(|version| find(version, 1), check).await;
    let partition = offset_commit_request::OffsetCommitRequestPartition::default;
    let topic = || offset_commit_request::OffsetCommitRequestTopic {
        partitions: vec![partition()],
        ..Default::default()
    };
    whole.refuses(GROUP, |_| OffsetCommitRequest { topics: vec![topic()], ..Default::default() }).await;
    whole
        .refuses(GROUP, |version| {
            let (mut topics, mut groups) = (Some(Vec::new()), Vec::new());
            if version < 8 {
                let partition_indexes = vec![0];
                topics = Some(vec![offset_fetch_request::OffsetFetchRequestTopic {
                    name: g(),
                    partition_indexes,
                }]);
            } else {
                groups.push(offset_fetch_request::OffsetFetchRequestGroup::default());
            }
            OffsetFetchRequest { topics, groups, ..Default::default() }
        })
        .await;

    whole.refuses(CLUSTER, |_| InitProducerIdRequest { transactional_id: None, ..Default::default() }).await;
    let transactional_id = Some(g());
    let request =
        |_| InitProducerIdRequest { transactional_id: transactional_id.clone(), ..Default::default() };
    whole.refuses(TRANSACTION, request).await;
    whole.refuses(TRANSACTION, |_| AddOffsetsToTxnRequest::default()).await;
    whole.refuses(TRANSACTION, |_| EndTxnRequest::default()).await;
    let partition = txn_offset_commit_request::TxnOffsetCommitRequestPartition::default;
    let topic = || txn_offset_commit_request::TxnOffsetCommitRequestTopic {
        partitions: vec![partition()],
        ..Default::default()
    };
    let request = |_| TxnOffsetCommitRequest { topics: vec![topic()], ..Default::default() };
    whole.refuses(TRANSACTION, request).await;
    whole.refuses(TRANSACTION, |_| DescribeTransactionsRequest { transactional_ids: vec![g()] }).await;
}

#[tokio::test]
async fn partitions_and_markers_of_transactions_need_permissions_in_every_version() {
    let request = |version| {
        let mut request = AddPartitionsToTxnRequest::default();
        if version < 4 {
            request.v3_and_below_transactional_id = "x".to_owned();
            request.v3_and_below_topics = vec![add_partitions_to_txn_request::AddPartitionsToTxnTopic {
                name: "t".to_owned(),
                partitions: vec![0],
            }];
        }
        request
    };
    let writes_transaction = [allowed(ResourceType::TransactionalId, "x", Operation::Write)];
    for (acls, expected) in [(&[][..], TRANSACTION), (&writes_transaction, TOPIC)] {
        let check = |version, response: AddPartitionsToTxnResponse| {
            if version < 4 {
                let partition = &response.results_by_topic_v3_and_below[0].results_by_partition[0];
                assert_eq!(partition.partition_error_code, expected);
            } else {
                assert_eq!(response.error_code, CLUSTER, "only brokers send version {version}");
            }
        };
        guarded(acls).await.sweep(request, check).await;
    }
    let request = |_| {
        let (name, partition_indexes) = ("t".to_owned(), vec![0]);
        let topics = vec![write_txn_markers_request::WritableTxnMarkerTopic { name, partition_indexes }];
        let marker = write_txn_markers_request::WritableTxnMarker { topics, ..Default::default() };
        WriteTxnMarkersRequest { markers: vec![marker] }
    };
    guarded(&[allowed(ResourceType::Topic, "t", Operation::All)]).await.refuses(CLUSTER, request).await;
}

#[tokio::test]
async fn the_cluster_needs_permissions_in_every_version() {
    let whole = guarded(&[]).await;
    whole.refuses(CLUSTER, |_| AddRaftVoterRequest { ack_when_committed: true, ..Default::default() }).await;
    whole.refuses(CLUSTER, |_| RemoveRaftVoterRequest::default()).await;
    whole.refuses(CLUSTER, |_| UnregisterBrokerRequest::default()).await;
    whole.refuses(CLUSTER, |_| UnregisterControllerRequest::default()).await;
    whole.refuses(CLUSTER, |_| UpdateFeaturesRequest::default()).await;
    whole.refuses(CLUSTER, |_| DescribeClientQuotasRequest::default()).await;
    let request = |_| AlterClientQuotasRequest { entries: vec![Default::default()], validate_only: false };
    whole.refuses(CLUSTER, request).await;
    whole.refuses(CLUSTER, |_| DescribeQuorumRequest::default()).await;
    whole.refuses(CLUSTER, |_| DescribeUserScramCredentialsRequest::default()).await;
    whole.refuses(CLUSTER, |_| ListPartitionReassignmentsRequest::default()).await;
    whole.refuses(CLUSTER, |_| ListConfigResourcesRequest::default()).await;
    let request = |version| AlterPartitionReassignmentsRequest {
        allow_replication_factor_change: version < 1,
        ..Default::default()
    };
    whole.refuses(CLUSTER, request).await;
    let request = |_| DescribeAclsRequest { operation: 1, permission_type: 1, ..Default::default() };
    whole.refuses(CLUSTER, request).await;
    whole.refuses(CLUSTER, |_| CreateAclsRequest { creations: vec![Default::default()] }).await;
    whole.refuses(CLUSTER, |_| DeleteAclsRequest { filters: vec![Default::default()] }).await;
    let request =
        |_| AlterUserScramCredentialsRequest { deletions: vec![Default::default()], ..Default::default() };
    whole.refuses(CLUSTER, request).await;
    let request = |_| {
        use alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
        let topics = vec![AlterReplicaLogDirTopic { name: "t".to_owned(), partitions: vec![0] }];
        AlterReplicaLogDirsRequest { dirs: vec![AlterReplicaLogDir { path: "/data".to_owned(), topics }] }
    };
    whole.refuses(CLUSTER, request).await;
    // The first versions have no error code for the whole response.
    let check = |version, response: DescribeLogDirsResponse| {
        assert_eq!((response.error_code, response.results.len()), (if version < 3 { 0 } else { CLUSTER }, 0));
    };
    whole.sweep(|_| DescribeLogDirsRequest::default(), check).await;
    let partitions = || elect_leaders_request::TopicPartitions { topic: "t".to_owned(), partitions: vec![0] };
    let request =
        |_| ElectLeadersRequest { topic_partitions: Some(vec![partitions()]), ..Default::default() };
    whole.refuses(CLUSTER, request).await;
}

#[tokio::test]
async fn only_what_a_client_may_describe_is_listed() {
    let all = |version: i16| MetadataRequest {
        topics: (version == 0).then(Vec::new),
        allow_auto_topic_creation: true,
        ..MetadataRequest::default()
    };
    let count = |expected| move |_, response: MetadataResponse| assert_eq!(response.topics.len(), expected);
    guarded(&[]).await.sweep(all, count(0)).await;
    let whole = guarded(&[allowed(ResourceType::Topic, "t", Operation::Read)]).await;
    whole.sweep(all, count(1)).await;
    let count = |_, response: DescribeTopicPartitionsResponse| assert_eq!(response.topics.len(), 1);
    whole.sweep(|_| DescribeTopicPartitionsRequest::default(), count).await;
}

#[tokio::test]
async fn a_request_is_handled_as_far_as_its_client_may() {
    let whole = guarded(&[allowed(ResourceType::Topic, "t", Operation::Describe)]).await;
    let topic = |name: &str| list_offsets_request::ListOffsetsTopic {
        name: name.to_owned(),
        partitions: vec![list_offsets_request::ListOffsetsPartition::default()],
    };
    let topics = || vec![topic("hidden"), topic("t")];
    let request = |_| ListOffsetsRequest { replica_id: -1, topics: topics(), ..Default::default() };
    let check = |_, response: ListOffsetsResponse| {
        let codes: Vec<_> =
            response.topics.iter().map(|topic| (&*topic.name, topic.partitions[0].error_code)).collect();
        assert_eq!(codes, [("t", 0), ("hidden", TOPIC)]);
    };
    whole.sweep(request, check).await;
}

#[tokio::test]
async fn writing_to_any_topic_includes_idempotent_writes() {
    let whole = guarded(&[allowed(ResourceType::Topic, "other", Operation::Write)]).await;
    let request = |_| InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
    whole
        .sweep(request, |_, response: InitProducerIdResponse| assert_ne!(response.error_code, CLUSTER))
        .await;
}

#[tokio::test]
async fn a_missing_topic_needs_create_only_if_the_request_would_create_it() {
    for (creates, expected) in [("true", TOPIC), ("false", ErrorCode::UnknownTopicOrPartition.code())] {
        let test = TestBroker::new().await;
        *test.test.authorizer.lock() = Some(Authorizer::default());
        test.test.start_with("auto.create.topics.enable", creates);
        test.test.learn(&[allowed(ResourceType::Topic, "missing", Operation::Read)]);
        let topic = || metadata_request::MetadataRequestTopic {
            name: Some("missing".to_owned()),
            ..Default::default()
        };
        let request = |_| MetadataRequest { topics: Some(vec![topic()]), ..Default::default() };
        Whole::on(test).refuses(expected, request).await;
    }
}

#[tokio::test]
async fn a_request_for_no_coordinator_gets_none() {
    let request = |version| FindCoordinatorRequest {
        key: if version < 4 { "g".to_owned() } else { String::new() },
        ..Default::default()
    };
    let check = |version, response: FindCoordinatorResponse| {
        assert_eq!(
            (response.error_code, response.coordinators.len()),
            (if version < 4 { GROUP } else { 0 }, 0)
        );
    };
    guarded(&[]).await.sweep(request, check).await;
}

#[tokio::test]
async fn share_state_needs_the_permission_of_a_broker() {
    let whole = guarded(&[allowed(ResourceType::Group, "g", Operation::All)]).await;
    macro_rules! refuses {
        ($($request:ident $topic:ty;)*) => {$({
            let mut topic = <$topic>::default();
            topic.partitions.push(Default::default());
            let request = $request { group_id: "g".to_owned(), topics: vec![topic] };
            whole.refuses(CLUSTER, |_| request.clone()).await;
        })*};
    }
    refuses! {
        InitializeShareGroupStateRequest initialize_share_group_state_request::InitializeStateData;
        ReadShareGroupStateRequest read_share_group_state_request::ReadStateData;
        WriteShareGroupStateRequest write_share_group_state_request::WriteStateData;
        DeleteShareGroupStateRequest delete_share_group_state_request::DeleteStateData;
        ReadShareGroupStateSummaryRequest read_share_group_state_summary_request::ReadStateSummaryData;
    }
}

#[tokio::test]
async fn the_plan_needs_describe_on_the_cluster_and_a_goal_alter() {
    let resource_type = PrivateResource::Plan.code();
    let plan = |_| DescribeConfigsRequest {
        resources: vec![describe_configs_request::DescribeConfigsResource {
            resource_type,
            resource_name: "0".to_owned(),
            configuration_keys: None,
        }],
        ..Default::default()
    };
    let goal = |_| IncrementalAlterConfigsRequest {
        resources: vec![incremental_alter_configs_request::AlterConfigsResource {
            resource_type,
            ..Default::default()
        }],
        validate_only: false,
    };
    let on_cluster = |operation| [allowed(ResourceType::Cluster, "kafka-cluster", operation)];
    let configurer = guarded(&on_cluster(Operation::AlterConfigs)).await;
    configurer.refuses(CLUSTER, plan).await;
    configurer.refuses(CLUSTER, goal).await;
    let viewer = guarded(&on_cluster(Operation::Describe)).await;
    // This broker has no controller.
    viewer.refuses(ErrorCode::RequestTimedOut.code(), plan).await;
    viewer.refuses(CLUSTER, goal).await;
}

#[tokio::test]
async fn an_undelete_under_another_name_needs_the_permissions_for_a_copy() {
    use Operation::{Create, Delete, DescribeConfigs, Read, Write};
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let request = |key: &str, value: &str| {
        let config =
            AlterableConfig { name: key.to_owned(), config_operation: 0, value: Some(value.to_owned()) };
        let resource_type = PrivateResource::Trash.code();
        let resource =
            AlterConfigsResource { resource_type, resource_name: "old".to_owned(), configs: vec![config] };
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }
    };
    let copy = [("old", Delete), ("old", Read), ("old", DescribeConfigs), ("new", Create), ("new", Write)];
    let mut swap = request("undelete", "new");
    swap.resources[0].configs.append(&mut request("aside", "aside").resources[0].configs);
    let aside =
        [("new", Delete), ("new", Read), ("new", DescribeConfigs), ("aside", Create), ("aside", Write)];
    let both = [copy, aside].concat();
    let cases = [
        (request("erase", "true"), &copy[..1]),
        (request("undelete", "old"), &[("old", Delete), ("old", Create)][..]),
        (request("undelete", "new"), &copy[..]),
        (swap, &both[..]),
    ];
    for (request, needed) in cases {
        for left_out in 0..=needed.len() {
            let granted = needed.iter().enumerate().filter(|(i, _)| *i != left_out);
            let acls: Vec<_> =
                granted.map(|(_, (name, right))| allowed(ResourceType::Topic, name, *right)).collect();
            // The request has no id, which only the handler notices.
            let code = if left_out == needed.len() { ErrorCode::InvalidRequest.code() } else { TOPIC };
            guarded(&acls).await.refuses(code, |_| request.clone()).await;
        }
    }
}

#[tokio::test]
async fn a_recovery_needs_the_permissions_to_read_to_delete_and_to_create() {
    let request = |_| DescribeConfigsRequest {
        resources: vec![describe_configs_request::DescribeConfigsResource {
            resource_type: PrivateResource::TierRecovery.code(),
            resource_name: "old".to_owned(),
            configuration_keys: Some(["new", "copy", "0", "9"].map(str::to_owned).into()),
        }],
        ..Default::default()
    };
    let needed = [
        ("old", Operation::Read),
        ("old", Operation::Delete),
        ("new", Operation::Create),
        ("new", Operation::Read),
    ];
    let acls = needed.map(|(name, right)| allowed(ResourceType::Topic, name, right));
    for left_out in 0..acls.len() {
        guarded(&[&acls[..left_out], &acls[left_out + 1..]].concat()).await.refuses(TOPIC, request).await;
    }
    guarded(&acls).await.refuses(ErrorCode::UnknownTopicOrPartition.code(), request).await;
    let source = create_topics_request::CreatableTopicConfig {
        name: klamm_types::RECOVERY_SOURCE.to_owned(),
        value: Some("id".to_owned()),
    };
    let topic = create_topics_request::CreatableTopic {
        name: "new".to_owned(),
        configs: vec![source],
        ..Default::default()
    };
    let creation = |_| CreateTopicsRequest { topics: vec![topic.clone()], ..Default::default() };
    guarded(&acls[..3]).await.refuses(TOPIC, creation).await;
}

#[tokio::test]
async fn the_trash_lists_only_topics_that_the_client_may_describe() {
    let mut records = vec![allowed(ResourceType::Topic, "mine", Operation::Describe)];
    for (number, name) in [(201, "mine"), (202, "secret")] {
        let id = klamm_types::TopicId([number; 16]);
        records.push(MetadataRecord::TopicCreated { id, name: klamm_types::TopicName::new(name).unwrap() });
        records.push(MetadataRecord::TopicTrashed { id, sequence: number.into(), deleted_at: None });
    }
    let request = |_| DescribeConfigsRequest {
        resources: vec![describe_configs_request::DescribeConfigsResource {
            resource_type: PrivateResource::Trash.code(),
            resource_name: String::new(),
            configuration_keys: None,
        }],
        ..Default::default()
    };
    let check = |_, response: DescribeConfigsResponse| {
        let names: Vec<_> = response.results[0].configs.iter().map(|entry| entry.name.as_str()).collect();
        assert_eq!(names, ["/retention.ms", "mine"]);
    };
    guarded(&records).await.sweep(request, check).await;
}

#[tokio::test]
async fn only_an_administrator_removes_a_stray_log_and_no_other_directory() {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let request = |_| IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: PrivateResource::StrayLogs.code(),
            resource_name: "1".to_owned(),
            configs: vec![AlterableConfig { name: "/data/t-0".to_owned(), config_operation: 1, value: None }],
        }],
        validate_only: false,
    };
    for (operation, code) in [
        (Operation::AlterConfigs, ErrorCode::ClusterAuthorizationFailed),
        (Operation::Alter, ErrorCode::LogDirNotFound),
    ] {
        let check = |_, response: IncrementalAlterConfigsResponse| {
            assert_eq!(response.responses[0].error_code, code.code());
        };
        guarded(&[allowed(ResourceType::Cluster, "kafka-cluster", operation)])
            .await
            .sweep(request, check)
            .await;
    }
}

#[tokio::test]
async fn mirrors_need_alter_for_appends_and_describe_for_their_listing() {
    let mut records = vec![allowed(ResourceType::Topic, "t", Operation::Write)];
    let secret = klamm_types::TopicName::new("secret").unwrap();
    records.push(MetadataRecord::TopicCreated { id: klamm_types::TopicId([201; 16]), name: secret.clone() });
    for name in [secret, klamm_types::TopicName::new("t").unwrap()] {
        records.push(setting(ConfigResource::Topic(name.clone()), klamm_types::MIRROR_SOURCE, "source"));
        records.push(setting(ConfigResource::Topic(name), klamm_types::MIRROR_STATE, "mirroring"));
    }
    let whole = guarded(&records).await;
    let topic_id = whole.test.partition(0).topic_id().into();
    let append = |version| ProduceRequest {
        acks: -1,
        topic_data: vec![produce_request::TopicProduceData {
            name: if version < 13 { "t".to_owned() } else { String::new() },
            topic_id,
            partition_data: vec![produce_request::PartitionProduceData::default()],
        }],
        mirrors: Vec::from_iter((version >= 13).then(produce_request::MirrorTopicData::default)),
        ..Default::default()
    };
    let check = |version, response: ProduceResponse| {
        assert_eq!(response.responses[0].partition_responses[0].error_code == CLUSTER, version >= 13);
    };
    whole.sweep(append, check).await;
    let list = |_| DescribeConfigsRequest {
        resources: vec![describe_configs_request::DescribeConfigsResource {
            resource_type: PrivateResource::MirrorTopics.code(),
            resource_name: String::new(),
            configuration_keys: None,
        }],
        ..Default::default()
    };
    let check = |_, response: DescribeConfigsResponse| {
        let names: Vec<_> = response.results[0].configs.iter().map(|entry| entry.name.as_str()).collect();
        assert_eq!(names, ["t"]);
    };
    whole.sweep(list, check).await;
}

#[tokio::test]
async fn the_owner_of_a_topic_can_neither_make_nor_end_a_mirror() {
    use klamm_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
    use klamm_protocol::messages::incremental_alter_configs_request::{
        AlterConfigsResource, AlterableConfig,
    };
    let whole = guarded(&[allowed(ResourceType::Topic, "t", Operation::All)]).await;
    let name = || klamm_types::MIRROR_STATE.to_owned();
    let create = |_| CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: "t".to_owned(),
            configs: vec![CreatableTopicConfig { name: name(), value: Some("mirroring".to_owned()) }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let check = |_, response: CreateTopicsResponse| assert_eq!(response.topics[0].error_code, CLUSTER);
    whole.sweep(create, check).await;
    for resource_type in [2, PrivateResource::MirrorRecord.code()] {
        let stop = |_| IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type,
                resource_name: "t".to_owned(),
                configs: vec![AlterableConfig {
                    name: name(),
                    config_operation: 0,
                    value: Some("aborting".to_owned()),
                }],
            }],
            validate_only: false,
        };
        let check = |_, response: IncrementalAlterConfigsResponse| {
            assert_eq!(response.responses[0].error_code, CLUSTER);
        };
        whole.sweep(stop, check).await;
    }
}

//! The ACL rules for requests that read, change or create topics and their records.

use std::sync::Arc;

use klamm_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use klamm_protocol::messages::create_topics_response::CreatableTopicResult;
use klamm_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use klamm_protocol::messages::delete_topics_response::DeletableTopicResult;
use klamm_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use klamm_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use klamm_protocol::messages::produce_request::TopicProduceData;
use klamm_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use klamm_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteRecordsRequest, DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    DescribeProducersRequest, DescribeProducersResponse, ListOffsetsRequest, ListOffsetsResponse,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, ProduceRequest, ProduceResponse,
    describe_producers_response,
};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_record::BatchHeader;
use klamm_security::{Operation, ResourcePattern, ResourceType};

use super::{
    AccessCheck, Authorize, CLUSTER_DENIED, Decision, TOPIC_DENIED, TRANSACTION_DENIED, message,
    remove_denied,
};
use crate::dispatch::response::Response;

/// The first version of Produce with topic ids instead of names.
const PRODUCE_BY_ID_SINCE: i16 = 13;

impl Authorize for ProduceRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<ProduceResponse> {
        let is_mirrored = !self.mirrors.is_empty();
        let is_allowed = match self.transactional_id.as_deref() {
            // A mirror's copier writes markers and the batches of any producer, so it needs a cluster
            // permission.
            _ if is_mirrored => access.cluster(Operation::Alter),
            Some(id) => access.transaction(Operation::Write, id),
            // Leaving out the id must not evade its ACL (CVE-2018-17196).
            None => !has_transactional_batch(self),
        };
        if !is_allowed {
            if self.acks == 0 {
                return Decision::Rejected(Response::CloseConnection);
            }
            let mut response = ProduceResponse::default();
            let code = if is_mirrored { CLUSTER_DENIED } else { TRANSACTION_DENIED };
            deny_produce(&mut response, std::mem::take(&mut self.topic_data), code);
            return Decision::denied(response);
        }
        let denied =
            remove_denied(&mut self.topic_data, |topic| match access.version < PRODUCE_BY_ID_SINCE {
                true => access.topic(Operation::Write, &topic.name),
                false => access.named_topic(Operation::Write, &topic.name, topic.topic_id),
            });
        Decision::without(denied, |response: &mut ProduceResponse, denied| {
            deny_produce(response, denied, TOPIC_DENIED);
        })
    }
}

fn has_transactional_batch(request: &ProduceRequest) -> bool {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut headers =
        partitions.filter_map(|data| BatchHeader::parse(data.records.as_ref()?.as_bytes()?).ok());
    headers.any(|header| header.attributes().is_transactional())
}

fn deny_produce(response: &mut ProduceResponse, topics: Vec<TopicProduceData>, error_code: i16) {
    response.responses.extend(topics.into_iter().map(|topic| {
        let partitions = topic.partition_data.iter().map(|partition| PartitionProduceResponse {
            index: partition.index,
            error_code,
            base_offset: -1,
            ..PartitionProduceResponse::default()
        });
        let partition_responses = partitions.collect();
        TopicProduceResponse { name: topic.name, topic_id: topic.topic_id, partition_responses }
    }));
}

impl Authorize for ListOffsetsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<ListOffsetsResponse> {
        let denied = remove_denied(&mut self.topics, |topic| access.topic(Operation::Describe, &topic.name));
        Decision::without(denied, |response: &mut ListOffsetsResponse, denied| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| ListOffsetsPartitionResponse {
                    partition_index: partition.partition_index,
                    error_code: TOPIC_DENIED,
                    ..ListOffsetsPartitionResponse::default()
                });
                ListOffsetsTopicResponse { partitions: partitions.collect(), name: topic.name }
            }));
        })
    }
}

impl Authorize for OffsetForLeaderEpochRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<OffsetForLeaderEpochResponse> {
        let is_broker = access.allows_all_topics(Operation::ClusterAction);
        let denied = remove_denied(&mut self.topics, |topic| {
            is_broker || access.topic(Operation::Describe, &topic.topic)
        });
        Decision::without(denied, |response: &mut OffsetForLeaderEpochResponse, denied| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| EpochEndOffset {
                    partition: partition.partition,
                    error_code: TOPIC_DENIED,
                    ..EpochEndOffset::default()
                });
                OffsetForLeaderTopicResult { partitions: partitions.collect(), topic: topic.topic }
            }));
        })
    }
}

impl Authorize for DeleteRecordsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DeleteRecordsResponse> {
        let denied = remove_denied(&mut self.topics, |topic| access.topic(Operation::Delete, &topic.name));
        Decision::without(denied, |response: &mut DeleteRecordsResponse, denied| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| DeleteRecordsPartitionResult {
                    partition_index: partition.partition_index,
                    low_watermark: -1,
                    error_code: TOPIC_DENIED,
                });
                DeleteRecordsTopicResult { partitions: partitions.collect(), name: topic.name }
            }));
        })
    }
}

impl Authorize for DescribeProducersRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DescribeProducersResponse> {
        use describe_producers_response::{PartitionResponse, TopicResponse};
        let denied = remove_denied(&mut self.topics, |topic| access.topic(Operation::Read, &topic.name));
        Decision::without(denied, |response: &mut DescribeProducersResponse, denied| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partition_indexes.iter().map(|index| PartitionResponse {
                    partition_index: *index,
                    error_code: TOPIC_DENIED,
                    error_message: message(TOPIC_DENIED),
                    ..PartitionResponse::default()
                });
                TopicResponse { partitions: partitions.collect(), name: topic.name }
            }));
        })
    }
}

impl Authorize for CreatePartitionsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<CreatePartitionsResponse> {
        let denied = remove_denied(&mut self.topics, |topic| access.topic(Operation::Alter, &topic.name));
        Decision::without(denied, |response: &mut CreatePartitionsResponse, denied| {
            response.results.extend(denied.into_iter().map(|topic| CreatePartitionsTopicResult {
                name: topic.name,
                error_code: TOPIC_DENIED,
                error_message: message(TOPIC_DENIED),
            }));
        })
    }
}

impl AccessCheck {
    /// Whether an ACL on the cluster allows the operation for all topics. If not, the ACLs of each topic decide, so
    /// nothing is logged here.
    pub(super) fn allows_all_topics(&self, operation: Operation) -> bool {
        self.sees(operation, ResourceType::Cluster, ResourcePattern::CLUSTER)
    }
}

impl Authorize for CreateTopicsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<CreateTopicsResponse> {
        let may_create_all = access.allows_all_topics(Operation::Create);
        let denied = remove_denied(&mut self.topics, |topic| {
            // A recovery may get the ACLs of its source, which must not open a name that is closed to the client.
            let is_recovery = topic.configs.iter().any(|config| config.name == klamm_types::RECOVERY_SOURCE);
            (may_create_all || access.topic(Operation::Create, &topic.name))
                && (!is_recovery || access.topic(Operation::Read, &topic.name))
        });
        // A mirror changes the cluster's producer ids, and can raise its alerts.
        let mirrors = remove_denied(&mut self.topics, |topic| {
            let is_mirror = topic.configs.iter().any(|config| config.name == klamm_types::MIRROR_STATE);
            !is_mirror || access.cluster(Operation::Alter)
        });
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut CreateTopicsResponse| {
            // The client may create the topic but not read its settings.
            for topic in response.topics.iter_mut().filter(|topic| topic.error_code == 0) {
                if !access.sees(Operation::DescribeConfigs, ResourceType::Topic, &topic.name) {
                    topic.topic_config_error_code = TOPIC_DENIED;
                    (topic.num_partitions, topic.replication_factor) = (-1, -1);
                    topic.configs = Some(Vec::new());
                }
            }
            response.topics.extend(denied.into_iter().map(|topic| CreatableTopicResult {
                name: topic.name,
                error_code: TOPIC_DENIED,
                error_message: message(TOPIC_DENIED),
                ..CreatableTopicResult::default()
            }));
            response.topics.extend(mirrors.into_iter().map(|topic| CreatableTopicResult {
                name: topic.name,
                error_code: CLUSTER_DENIED,
                error_message: Some("creating a mirror needs Alter on the cluster".to_owned()),
                ..CreatableTopicResult::default()
            }));
        })
    }
}

impl Authorize for DeleteTopicsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DeleteTopicsResponse> {
        let may_delete_all = access.allows_all_topics(Operation::Delete);
        // Versions up to 5 have `topic_names`, later ones have `topics` with names or ids.
        let denied_names = remove_denied(&mut self.topic_names, |name| {
            may_delete_all || access.topic(Operation::Delete, name)
        });
        let denied_topics = remove_denied(&mut self.topics, |topic| {
            let name = topic.name.as_deref().unwrap_or_default();
            may_delete_all || access.named_topic(Operation::Delete, name, topic.topic_id)
        });
        let mut denied: Vec<(Option<String>, Uuid)> =
            denied_names.into_iter().map(|name| (Some(name), Uuid::ZERO)).collect();
        denied.extend(denied_topics.into_iter().map(|topic| (topic.name, topic.topic_id)));
        let result = |(name, topic_id): (Option<String>, Uuid)| {
            let is_missing =
                name.as_deref().is_some_and(|name| access.sees_topic(name) && !access.has_topic(name));
            let error_code =
                if is_missing { ErrorCode::UnknownTopicOrPartition.code() } else { TOPIC_DENIED };
            DeletableTopicResult { name, topic_id, error_code, error_message: message(error_code) }
        };
        Decision::without(
            denied.into_iter().map(result).collect(),
            |response: &mut DeleteTopicsResponse, denied| {
                response.responses.extend(denied);
            },
        )
    }
}

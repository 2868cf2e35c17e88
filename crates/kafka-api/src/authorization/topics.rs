//! The ACL rules for requests that read, change or create topics and their records.

use std::sync::Arc;

use klamm_protocol::Uuid;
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
use klamm_security::{Operation, ResourcePattern, ResourceType};

use super::{AccessCheck, Authorize, Decision, TOPIC_REFUSED, TRANSACTION_REFUSED, message, remove_refused};
use crate::table::Response;

impl Authorize for ProduceRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<ProduceResponse> {
        let id = self.transactional_id.as_deref();
        if id.is_some_and(|id| !access.transaction(Operation::Write, id)) {
            if self.acks == 0 {
                return Decision::Rejected(Response::CloseConnection);
            }
            let mut response = ProduceResponse::default();
            refuse_produce(&mut response, std::mem::take(&mut self.topic_data), TRANSACTION_REFUSED);
            return Decision::refused(response);
        }
        let refused = remove_refused(&mut self.topic_data, |topic| {
            access.named_topic(Operation::Write, &topic.name, topic.topic_id)
        });
        Decision::without(refused, |response: &mut ProduceResponse, refused| {
            refuse_produce(response, refused, TOPIC_REFUSED);
        })
    }
}

fn refuse_produce(response: &mut ProduceResponse, topics: Vec<TopicProduceData>, error_code: i16) {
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
        let refused =
            remove_refused(&mut self.topics, |topic| access.topic(Operation::Describe, &topic.name));
        Decision::without(refused, |response: &mut ListOffsetsResponse, refused| {
            response.topics.extend(refused.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| ListOffsetsPartitionResponse {
                    partition_index: partition.partition_index,
                    error_code: TOPIC_REFUSED,
                    ..ListOffsetsPartitionResponse::default()
                });
                ListOffsetsTopicResponse { partitions: partitions.collect(), name: topic.name }
            }));
        })
    }
}

impl Authorize for OffsetForLeaderEpochRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<OffsetForLeaderEpochResponse> {
        let refused =
            remove_refused(&mut self.topics, |topic| access.topic(Operation::Describe, &topic.topic));
        Decision::without(refused, |response: &mut OffsetForLeaderEpochResponse, refused| {
            response.topics.extend(refused.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| EpochEndOffset {
                    partition: partition.partition,
                    error_code: TOPIC_REFUSED,
                    ..EpochEndOffset::default()
                });
                OffsetForLeaderTopicResult { partitions: partitions.collect(), topic: topic.topic }
            }));
        })
    }
}

impl Authorize for DeleteRecordsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DeleteRecordsResponse> {
        let refused = remove_refused(&mut self.topics, |topic| access.topic(Operation::Delete, &topic.name));
        Decision::without(refused, |response: &mut DeleteRecordsResponse, refused| {
            response.topics.extend(refused.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| DeleteRecordsPartitionResult {
                    partition_index: partition.partition_index,
                    low_watermark: -1,
                    error_code: TOPIC_REFUSED,
                });
                DeleteRecordsTopicResult { partitions: partitions.collect(), name: topic.name }
            }));
        })
    }
}

impl Authorize for DescribeProducersRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DescribeProducersResponse> {
        use describe_producers_response::{PartitionResponse, TopicResponse};
        let refused = remove_refused(&mut self.topics, |topic| access.topic(Operation::Read, &topic.name));
        Decision::without(refused, |response: &mut DescribeProducersResponse, refused| {
            response.topics.extend(refused.into_iter().map(|topic| {
                let partitions = topic.partition_indexes.iter().map(|index| PartitionResponse {
                    partition_index: *index,
                    error_code: TOPIC_REFUSED,
                    error_message: message(TOPIC_REFUSED),
                    ..PartitionResponse::default()
                });
                TopicResponse { partitions: partitions.collect(), name: topic.name }
            }));
        })
    }
}

impl Authorize for CreatePartitionsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<CreatePartitionsResponse> {
        let refused = remove_refused(&mut self.topics, |topic| access.topic(Operation::Alter, &topic.name));
        Decision::without(refused, |response: &mut CreatePartitionsResponse, refused| {
            response.results.extend(refused.into_iter().map(|topic| CreatePartitionsTopicResult {
                name: topic.name,
                error_code: TOPIC_REFUSED,
                error_message: message(TOPIC_REFUSED),
            }));
        })
    }
}

impl AccessCheck {
    /// Whether an ACL on the cluster allows the operation for all topics. If not, the ACLs of each topic decide, so
    /// nothing is logged here.
    fn allows_all_topics(&self, operation: Operation) -> bool {
        self.sees(operation, ResourceType::Cluster, ResourcePattern::CLUSTER)
    }
}

impl Authorize for CreateTopicsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<CreateTopicsResponse> {
        let may_create_all = access.allows_all_topics(Operation::Create);
        let refused = remove_refused(&mut self.topics, |topic| {
            may_create_all || access.topic(Operation::Create, &topic.name)
        });
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut CreateTopicsResponse| {
            // The client may create the topic but not read its settings.
            for topic in response.topics.iter_mut().filter(|topic| topic.error_code == 0) {
                if !access.sees(Operation::DescribeConfigs, ResourceType::Topic, &topic.name) {
                    topic.topic_config_error_code = TOPIC_REFUSED;
                    (topic.num_partitions, topic.replication_factor) = (-1, -1);
                    topic.configs = Some(Vec::new());
                }
            }
            response.topics.extend(refused.into_iter().map(|topic| CreatableTopicResult {
                name: topic.name,
                error_code: TOPIC_REFUSED,
                error_message: message(TOPIC_REFUSED),
                ..CreatableTopicResult::default()
            }));
        })
    }
}

impl Authorize for DeleteTopicsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DeleteTopicsResponse> {
        let may_delete_all = access.allows_all_topics(Operation::Delete);
        // Versions up to 5 have `topic_names`, later ones have `topics` with names or ids.
        let refused_names = remove_refused(&mut self.topic_names, |name| {
            may_delete_all || access.topic(Operation::Delete, name)
        });
        let refused_topics = remove_refused(&mut self.topics, |topic| {
            let name = topic.name.as_deref().unwrap_or_default();
            may_delete_all || access.named_topic(Operation::Delete, name, topic.topic_id)
        });
        let mut refused: Vec<(Option<String>, Uuid)> =
            refused_names.into_iter().map(|name| (Some(name), Uuid::ZERO)).collect();
        refused.extend(refused_topics.into_iter().map(|topic| (topic.name, topic.topic_id)));
        Decision::without(refused, |response: &mut DeleteTopicsResponse, refused| {
            response.responses.extend(refused.into_iter().map(|(name, topic_id)| DeletableTopicResult {
                name,
                topic_id,
                error_code: TOPIC_REFUSED,
                error_message: message(TOPIC_REFUSED),
            }));
        })
    }
}

//! Requests that describe topics.

use std::sync::Arc;

use klamm_config::keys;
use klamm_protocol::messages::describe_topic_partitions_request::TopicRequest;
use klamm_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::metadata_response::MetadataResponseTopic;
use klamm_protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, MetadataRequest, MetadataResponse,
};
use klamm_security::{Operation, ResourcePattern, ResourceType};
use klamm_types::TopicName;

use super::{AccessCheck, Authorize, Decision, TOPIC_DENIED, remove_denied};
use crate::handlers::cluster::{is_internal, names_for_page};

impl AccessCheck {
    /// Whether the client may create this topic by asking for it.
    fn creates_topic(&self, name: &str) -> bool {
        self.sees(Operation::Create, ResourceType::Cluster, ResourcePattern::CLUSTER)
            || self.topic(Operation::Create, name)
    }

    pub(super) fn has_topic(&self, name: &str) -> bool {
        TopicName::new(name).is_ok_and(|name| self.image.topics.topic_by_name(&name).is_some())
    }
}

fn denied(topic: MetadataRequestTopic) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: TOPIC_DENIED,
        is_internal: topic.name.as_deref().is_some_and(is_internal),
        name: topic.name,
        topic_id: topic.topic_id,
        ..MetadataResponseTopic::default()
    }
}

impl Authorize for MetadataRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<MetadataResponse> {
        // Before version 4, a request cannot disable the creation of topics.
        let creates = (access.version < 4 || self.allow_auto_topic_creation)
            && access.cluster.settings.get(keys::AUTO_CREATE_TOPICS_ENABLE);
        let wants_all = |topics: &[_]| topics.is_empty() && access.version == 0;
        let named = self.topics.as_mut().filter(|topics| !wants_all(topics));
        let is_of_all = named.is_none();
        let removed = named.map(|topics| {
            remove_denied(topics, |topic| {
                let name = topic.name.as_deref().unwrap_or_default();
                access.named_topic(Operation::Describe, name, topic.topic_id)
                    && (name.is_empty() || !creates || access.has_topic(name) || access.creates_topic(name))
            })
        });
        // In version 0 an empty list means all topics.
        let has_none_left = !is_of_all && self.topics.as_deref().is_some_and(wants_all);
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut MetadataResponse| {
            let topics = &mut response.topics;
            let sees =
                |topic: &MetadataResponseTopic| access.sees_topic(topic.name.as_deref().unwrap_or_default());
            topics.retain(|topic| !has_none_left && (!is_of_all || sees(topic)));
            for topic in topics.iter_mut() {
                let name = topic.name.as_deref().unwrap_or_default();
                access.limit_operations(&mut topic.topic_authorized_operations, ResourceType::Topic, name);
            }
            topics.extend(removed.into_iter().flatten().map(denied));
            access.limit_cluster_operations(&mut response.cluster_authorized_operations);
        })
    }
}

impl Authorize for DescribeTopicPartitionsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DescribeTopicPartitionsResponse> {
        let removed = if self.topics.is_empty() {
            let names = names_for_page(&access.image, self, |name| access.sees_topic(name));
            // The page starts with the next topic if the cursor's topic was deleted or is not visible.
            self.cursor.take_if(|cursor| {
                cursor.partition_index >= 0 && !names.contains(&cursor.topic_name.as_str())
            });
            self.topics = names.into_iter().map(|name| TopicRequest { name: name.to_owned() }).collect();
            Vec::new()
        } else {
            remove_denied(&mut self.topics, |topic| access.topic(Operation::Describe, &topic.name))
        };
        let is_empty = self.topics.is_empty();
        let access = Arc::clone(access);
        let report = move |response: &mut DescribeTopicPartitionsResponse| {
            for topic in &mut response.topics {
                let name = topic.name.as_deref().unwrap_or_default();
                access.limit_operations(&mut topic.topic_authorized_operations, ResourceType::Topic, name);
            }
            response.topics.extend(removed.into_iter().map(|topic| DescribeTopicPartitionsResponseTopic {
                error_code: TOPIC_DENIED,
                is_internal: is_internal(&topic.name),
                name: Some(topic.name),
                ..DescribeTopicPartitionsResponseTopic::default()
            }));
        };
        if is_empty {
            // An empty list would mean all topics.
            let mut response = DescribeTopicPartitionsResponse::default();
            report(&mut response);
            return Decision::denied(response);
        }
        Decision::partly(report)
    }
}

//! The current metadata of one topic.

use std::ops::Deref;

use klamm_client::{ApiError, Cluster, Operation, TopicView};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::MetadataRequest;
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_registry::client::schema_topics;
use klamm_types::TopicName;

use crate::failure::Failure;

/// The metadata of a topic, with the user's rights.
#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) view: TopicView,
    /// Whether a registry keeps its schemas here. The topic then counts as internal.
    pub(crate) holds_schemas: bool,
    /// A bit for each authorized operation; negative if the broker does not report them.
    operations: i32,
}

impl Topic {
    /// Requests only this topic. Returns `None` if it does not exist, or if the user may not see it.
    pub(crate) async fn describe(cluster: &Cluster, name: &str) -> Result<Option<Self>, Failure> {
        if TopicName::new(name).is_err() {
            return Ok(None);
        }
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() }]),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..MetadataRequest::default()
        };
        let response = cluster.ask_any(&request, cluster.options().request_timeout).await?;
        let Some(topic) = response.topics.first() else { return Ok(None) };
        match ApiError::check(topic.error_code, None) {
            Ok(()) => {
                let mut view = TopicView::from_wire(topic);
                // A registry works only with a topic of one partition.
                let holds_schemas =
                    view.partitions.len() == 1 && schema_topics(cluster).await?.contains(name);
                view.is_internal |= holds_schemas;
                Ok(Some(Self { view, holds_schemas, operations: topic.topic_authorized_operations }))
            }
            Err(error) => match error.code {
                ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAuthorizationFailed => Ok(None),
                _ => Err(error.into()),
            },
        }
    }

    pub(crate) fn allows(&self, operation: Operation) -> bool {
        self.operations < 0 || self.operations & (1 << operation.code()) != 0
    }
}

impl Deref for Topic {
    type Target = TopicView;

    fn deref(&self) -> &TopicView {
        &self.view
    }
}

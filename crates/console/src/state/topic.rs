//! The current metadata of one topic.

use klamm_client::mirror::{MIRROR_STATE, MirrorState};
use klamm_client::{Admin, ApiError, Cluster, ConfigEntry, Operation, TopicView};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::MetadataRequest;
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_registry::client::schema_topics;
use klamm_types::TopicName;

use crate::failure::Failure;

/// The setting that makes a topic tiered.
pub(crate) const TIERED_SETTING: &str = "remote.storage.enable";
const CLEANUP_POLICY: &str = "cleanup.policy";

/// The metadata of a topic, with the user's rights.
#[derive(Debug, derive_more::Deref)]
pub(crate) struct Topic {
    #[deref]
    pub(crate) view: TopicView,
    /// Whether a registry keeps its schemas here. The topic then counts as internal.
    pub(crate) holds_schemas: bool,
    /// Whether it has records in an object store. Only [`Self::with_flags`] finds this out.
    pub(crate) is_tiered: bool,
    /// Whether only a mirror may write to it. Only [`Self::with_flags`] finds this out.
    pub(crate) is_mirror: bool,
    /// Whether its `cleanup.policy` lacks `delete`. Only [`Self::with_flags`] finds this out.
    pub(crate) is_only_compacted: bool,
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
                let operations = topic.topic_authorized_operations;
                Ok(Some(Self {
                    view,
                    holds_schemas,
                    is_tiered: false,
                    is_mirror: false,
                    is_only_compacted: false,
                    operations,
                }))
            }
            Err(error) => match error.code {
                ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAuthorizationFailed => Ok(None),
                _ => Err(error.into()),
            },
        }
    }

    /// Adds whether the topic is tiered, a mirror or only compacted, if the user may see its settings.
    pub(crate) async fn with_flags(mut self, admin: &Admin) -> Self {
        if self.allows(Operation::DescribeConfigs) {
            let names = std::slice::from_ref(&self.view.name);
            let found = ConfigEntry::of_topics(admin, names, &[TIERED_SETTING, MIRROR_STATE, CLEANUP_POLICY])
                .await
                .unwrap_or_default();
            self.is_tiered = found.values().any(|entries| is_tiered(entries));
            let state = found.values().flatten().find(|entry| entry.name == MIRROR_STATE);
            let state = state.and_then(|entry| entry.value.as_deref()?.parse::<MirrorState>().ok());
            self.is_mirror = state.is_some_and(|state| state != MirrorState::Stopped);
            let policy = found.values().flatten().find(|entry| entry.name == CLEANUP_POLICY);
            let policy = policy.and_then(|entry| entry.value.as_deref());
            self.is_only_compacted =
                policy.is_some_and(|text| text.contains("compact") && !text.contains("delete"));
        }
        self
    }

    pub(crate) fn allows(&self, operation: Operation) -> bool {
        self.operations < 0 || self.operations & (1 << operation.code()) != 0
    }
}

/// Whether a topic with these settings is tiered.
pub(crate) fn is_tiered(entries: &[ConfigEntry]) -> bool {
    entries.iter().any(|entry| entry.name == TIERED_SETTING && entry.value.as_deref() == Some("true"))
}

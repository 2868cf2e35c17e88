//! Describes the dead-letter topic of a share group, and finds out whether it can work.

use klamm_config::dead_letters::{
    BROKER_CREATES, BROKER_PREFIX, GROUP_TOPIC, TOPIC_ENABLE, TopicProblem, check_topic,
};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::ApiVersionsRequest;
use klamm_types::{Offset, TopicName, TopicPartition};

use super::ShareGroup;
use crate::admin::{ConfigEntry, ConfigResource};
use crate::error::{ApiError, ClientError};
use crate::offsets::{Isolation, OffsetSpec};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterTopic {
    /// The value of the group's setting, which may be no legal name.
    pub name: String,
    pub is_missing: bool,
    /// How many records it keeps, also those of other groups. `None` if a leader did not tell.
    pub records: Option<u64>,
    /// Also `None` if the user may not see the settings that would show it.
    pub problem: Option<DeadLetterProblem>,
}

/// Why a topic does not get all dead letters of a group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeadLetterProblem {
    #[error(transparent)]
    Topic(#[from] TopicProblem),
    #[error(
        "the topic {topic} is compacted, so it refuses letters without a key; `klamm topic alter {topic} --config cleanup.policy=delete` allows them"
    )]
    Compacted { topic: TopicName },
    #[error("dead letters need level 2 of the feature share.version; `klamm cluster upgrade` raises it")]
    Feature,
}

impl ShareGroup<'_> {
    /// The topic that gets the records which the group gives up, or `None` if it has none.
    pub async fn dead_letter_topic(self) -> Result<Option<DeadLetterTopic>, ClientError> {
        let Some(name) = self.dead_letter_topic_name().await? else { return Ok(None) };
        let counted = self.count_records(&name).await;
        let is_missing = counted.as_ref().is_err_and(ClientError::is_unknown_topic);
        let problem = self.dead_letter_problem(&name).await.ok().flatten();
        Ok(Some(DeadLetterTopic { name, is_missing, records: counted.ok(), problem }))
    }

    pub(crate) async fn dead_letter_topic_name(self) -> Result<Option<String>, ClientError> {
        let settings = self.admin.describe_configs(&ConfigResource::Group(self.id.to_owned())).await?;
        Ok(value(&settings, GROUP_TOPIC).filter(|name| !name.is_empty()).map(str::to_owned))
    }

    /// Why the topic `name` would not work as the dead-letter topic. The rules of the brokers are left out if
    /// the user may not see their settings.
    pub async fn dead_letter_problem(self, name: &str) -> Result<Option<DeadLetterProblem>, ClientError> {
        if let Err(problem) = check_topic(name, "", Some(true)) {
            return Ok(Some(problem.into()));
        }
        let of_topic = match self.admin.cluster.metadata(Some(&[name.to_owned()])).await?.topics.first() {
            Some(topic) if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() => None,
            _ => Some(self.admin.describe_configs(&ConfigResource::Topic(name.to_owned())).await?),
        };
        let of_broker = self.broker_settings().await?;
        let prefix = value(&of_broker, BROKER_PREFIX).unwrap_or_default();
        let is_enabled = of_topic.as_ref().map(|settings| is_true(settings, TOPIC_ENABLE));
        let policy = of_topic.as_ref().and_then(|settings| value(settings, "cleanup.policy"));
        Ok(match check_topic(name, prefix, is_enabled) {
            Ok(topic) if policy.is_some_and(|policy| policy.contains("compact")) => {
                Some(DeadLetterProblem::Compacted { topic })
            }
            Err(TopicProblem::Missing { .. }) if is_true(&of_broker, BROKER_CREATES) => {
                self.feature_problem().await?
            }
            Err(problem) => Some(problem.into()),
            Ok(_) => self.feature_problem().await?,
        })
    }

    /// The settings of the broker that has responded last; none if the user may not see them.
    async fn broker_settings(self) -> Result<Vec<ConfigEntry>, ClientError> {
        let connection = self.admin.cluster.any_broker().await?;
        let brokers = self.admin.cluster.brokers();
        let connected = brokers.iter().find(|(_, endpoint)| endpoint == connection.endpoint());
        let Some(&(id, _)) = connected.or(brokers.first()) else { return Ok(Vec::new()) };
        match self.admin.describe_configs(&ConfigResource::Broker(id)).await {
            Err(error) if error.is_denied() => Ok(Vec::new()),
            outcome => outcome,
        }
    }

    async fn feature_problem(self) -> Result<Option<DeadLetterProblem>, ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: "klamm".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..ApiVersionsRequest::default()
        };
        let mut features = self.admin.look_up(&request, Ok).await?.finalized_features.into_iter();
        let has_level =
            features.any(|feature| feature.name == "share.version" && feature.max_version_level >= 2);
        Ok((!has_level).then_some(DeadLetterProblem::Feature))
    }

    async fn count_records(self, topic: &str) -> Result<u64, ClientError> {
        let cluster = &self.admin.cluster;
        let missing = |_| ApiError { code: ErrorCode::UnknownTopicOrPartition, message: None };
        let name = TopicName::new(topic).map_err(missing)?;
        let view = cluster.topic(topic).await?;
        let mut sums = [0_i64; 2];
        for (sum, spec) in sums.iter_mut().zip([OffsetSpec::Earliest, OffsetSpec::Latest]) {
            let partitions =
                view.partitions.iter().map(|one| TopicPartition::new(name.clone(), one.partition));
            let queries = partitions.map(|at| (at, spec)).collect();
            for (_, found) in cluster.offsets_once(queries, Isolation::ReadUncommitted).await {
                *sum = sum.saturating_add(found?.offset.map_or(0, |offset| offset.0));
            }
        }
        let [starts, ends] = sums.map(Offset);
        Ok(starts.distance_to(ends))
    }
}

fn value<'a>(settings: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    settings.iter().find(|entry| entry.name == name)?.value.as_deref().map(str::trim)
}

fn is_true(settings: &[ConfigEntry], name: &str) -> bool {
    value(settings, name).is_some_and(|text| text.eq_ignore_ascii_case("true"))
}

//! Lists the mirrors of a cluster, and asks their leaders for the lag. `klamm mirror status`, `klamm why` and
//! the console all show this. It is Klamm's own use of DescribeConfigs.

use std::collections::HashMap;
use std::str::FromStr;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use klamm_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use klamm_protocol::{ErrorCode, PrivateResource};
use klamm_types::{BrokerId, MirrorState, Offset, PartitionId, TopicId, TopicName};
use tokio::time::timeout;

use super::{MirrorAdmin, MirrorTopic, malformed};
use crate::error::{ApiError, ClientError};

/// A partition that is further behind its source is [lagging](MirrorHealth::Lagging).
pub const LAG_MAX: Duration = Duration::from_secs(60);
/// A partition whose leader has heard from no copier for longer is [stalled](MirrorHealth::Stalled).
pub const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The condition of a mirror, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MirrorHealth {
    Current,
    /// No leader has responded, or the leader is new and has not heard from a copier yet.
    Unknown,
    Lagging,
    Stalled,
    /// A copier has reported that it cannot go on.
    Failed,
}

impl MirrorHealth {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Unknown => "unknown",
            Self::Lagging => "lagging",
            Self::Stalled => "stalled",
            Self::Failed => "failed",
        }
    }
}

/// A mirrored partition, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorPartition {
    pub partition: PartitionId,
    /// `None` if no leader has responded. All other fields are then `None` too.
    pub leader: Option<BrokerId>,
    /// The high watermark of the copy.
    pub end: Option<Offset>,
    /// The high watermark of the source in the last request of a copier.
    pub source_end: Option<Offset>,
    pub lag_records: Option<u64>,
    /// For how long the source has had records that the copy lacks.
    pub lag: Option<Duration>,
    /// The time since the last request of a copier, or since the leader's election.
    pub silent_for: Option<Duration>,
    pub failure: Option<String>,
}

impl MirrorPartition {
    /// A partition whose leader has not responded.
    pub fn unknown(partition: PartitionId) -> Self {
        Self {
            partition,
            leader: None,
            end: None,
            source_end: None,
            lag_records: None,
            lag: None,
            silent_for: None,
            failure: None,
        }
    }

    pub fn health(&self) -> MirrorHealth {
        match self.lag {
            _ if self.failure.is_some() => MirrorHealth::Failed,
            _ if self.silent_for > Some(SILENCE_MAX) => MirrorHealth::Stalled,
            Some(lag) if lag > LAG_MAX => MirrorHealth::Lagging,
            Some(_) => MirrorHealth::Current,
            None => MirrorHealth::Unknown,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorStatus {
    pub topic: MirrorTopic,
    /// By ascending number. A mirror that has stopped has none.
    pub partitions: Vec<MirrorPartition>,
}

impl MirrorStatus {
    /// The sum over the partitions; `None` if that of one is unknown.
    pub fn lag_records(&self) -> Option<u64> {
        self.partitions
            .iter()
            .try_fold(0, |sum: u64, partition| Some(sum.saturating_add(partition.lag_records?)))
    }

    /// The largest of the partitions; `None` if that of one is unknown.
    pub fn lag(&self) -> Option<Duration> {
        self.partitions.iter().try_fold(Duration::ZERO, |max, partition| Some(max.max(partition.lag?)))
    }

    /// The worst of the partitions.
    pub fn health(&self) -> MirrorHealth {
        self.partitions.iter().map(MirrorPartition::health).max().unwrap_or(MirrorHealth::Current)
    }
}

impl MirrorAdmin {
    /// The topics that are or were mirrors, by name, as far as the user may describe them. Apache Kafka and older
    /// versions of Klamm have none.
    pub async fn topics(&self) -> Result<Vec<MirrorTopic>, ClientError> {
        let entries = self
            .0
            .look_up(&describe(PrivateResource::MirrorTopics, ""), |response| Ok(entries(response)?))
            .await?;
        let topics: Option<Vec<_>> = entries.into_iter().flatten().map(topic_of).collect();
        let mut topics = topics.ok_or_else(malformed)?;
        topics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// The same topics with their lag. Asks all brokers in parallel, each for at most `limit`, unless every mirror
    /// has stopped.
    pub async fn status(&self, limit: Duration) -> Result<Vec<MirrorStatus>, ClientError> {
        let topics = self.topics().await?;
        let is_live = |topic: &MirrorTopic| topic.state != MirrorState::Stopped;
        let mut asked = Vec::new();
        if topics.iter().any(is_live) {
            self.0.cluster().metadata(Some(&[])).await?;
            for (broker, _) in self.0.cluster().brokers() {
                asked.push(timeout(limit, self.led_partitions(broker)));
            }
        }
        let mut led: HashMap<String, HashMap<PartitionId, MirrorPartition>> = HashMap::new();
        let mut reported: Vec<_> = join_all(asked).await.into_iter().flatten().flatten().flatten().collect();
        // While a leader is replaced, two brokers may respond. Copiers talk to the current one.
        reported.sort_by_key(|(_, partition)| std::cmp::Reverse(partition.silent_for));
        for (topic, partition) in reported {
            led.entry(topic).or_default().insert(partition.partition, partition);
        }
        let status = |topic: MirrorTopic| {
            let mut led = led.remove(topic.name.as_str()).unwrap_or_default();
            let numbers =
                (0..).take(if is_live(&topic) { topic.partition_count } else { 0 }).map(PartitionId);
            let partitions =
                numbers.map(|number| led.remove(&number).unwrap_or(MirrorPartition::unknown(number)));
            MirrorStatus { partitions: partitions.collect(), topic }
        };
        Ok(topics.into_iter().map(status).collect())
    }

    async fn led_partitions(&self, broker: BrokerId) -> Result<Vec<(String, MirrorPartition)>, ClientError> {
        let response =
            self.0.cluster().broker(broker).await?.call(&describe(PrivateResource::MirrorLag, "")).await?;
        Ok(entries(response)?.into_iter().flatten().filter_map(|entry| partition_of(broker, entry)).collect())
    }
}

pub(super) fn describe(kind: PrivateResource, name: &str) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource {
        resource_type: kind.code(),
        resource_name: name.to_owned(),
        configuration_keys: None,
    };
    DescribeConfigsRequest { resources: vec![resource], ..Default::default() }
}

pub(super) fn entries(response: DescribeConfigsResponse) -> Result<Option<Vec<Entry>>, ApiError> {
    let result = response.results.into_iter().next().ok_or_else(malformed)?;
    // Apache Kafka does not know the resource type, and the record needs a permission on the cluster.
    if [ErrorCode::InvalidRequest, ErrorCode::ClusterAuthorizationFailed]
        .map(ErrorCode::code)
        .contains(&result.error_code)
    {
        return Ok(None);
    }
    ApiError::check(result.error_code, result.error_message.as_deref())?;
    Ok(Some(result.configs))
}

fn field<T: FromStr>(entry: &Entry, name: &str) -> Option<T> {
    let mut pairs = entry.value.as_deref()?.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.find(|(key, _)| *key == name)?.1.parse().ok()
}

fn topic_of(entry: Entry) -> Option<MirrorTopic> {
    Some(MirrorTopic {
        name: TopicName::new(&entry.name).ok()?,
        id: field::<TopicId>(&entry, "id")?.into(),
        state: field(&entry, "state")?,
        partition_count: field(&entry, "partitions")?,
        source: entry.documentation?,
    })
}

fn partition_of(leader: BrokerId, entry: Entry) -> Option<(String, MirrorPartition)> {
    let end = Offset(field(&entry, "end")?);
    let source_end = Some(Offset(field(&entry, "source_end")?)).filter(|end| *end >= Offset::ZERO);
    let partition = MirrorPartition {
        partition: PartitionId(field(&entry, "partition")?),
        leader: Some(leader),
        end: Some(end),
        source_end,
        lag_records: source_end.map(|source_end| end.distance_to(source_end)),
        lag: source_end.and(field(&entry, "behind_ms")).map(Duration::from_millis),
        silent_for: Some(Duration::from_millis(field(&entry, "silent_ms")?)),
        failure: entry.documentation,
    };
    Some((entry.name, partition))
}

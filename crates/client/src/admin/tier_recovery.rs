//! Has brokers copy the deleted records of a tiered topic from the object store into a new topic. This is
//! Klamm's own use of DescribeConfigs.

use std::ops::Range;

use klamm_protocol::PrivateResource;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use klamm_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use klamm_types::{Offset, RECOVERY_SOURCE, TopicId, TopicName, TopicPartition};

use super::tiers::{field, malformed};
use super::{Admin, NewTopic};
use crate::error::{ApiError, ClientError};
use crate::retries::Retries;
use crate::view::TopicView;

/// With these settings no default deletes recovered records, and they soon leave the disks for the store.
const SETTINGS: [(&str, &str); 7] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("remote.storage.enable", "true"),
    ("remote.copy.lag.ms", "0"),
    ("local.retention.bytes", "0"),
    ("segment.bytes", "67108864"),
];

/// The recovery of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    pub source: TopicPartition,
    pub target: TopicName,
    /// The end of the offsets to recover, which is the source's log start.
    pub end: Offset,
}

/// What the store has of the offsets to recover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    pub stored: Vec<Range<Offset>>,
    /// The size of the segments with these offsets.
    pub bytes: u64,
    /// The number of segments that are incomplete, or that the cluster cannot prove to have committed.
    pub unusable_segments: u64,
}

/// What one request has copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryStep {
    /// The offset up to which the recovery is complete. It stands still while the leader waits for uploads.
    pub end: Offset,
    /// The offsets that were skipped.
    pub gaps: Vec<Range<Offset>>,
}

impl NewTopic {
    /// A topic that takes the recovered records of `source`, and no others.
    pub fn recovering(source: &TopicView, name: &str) -> Self {
        let mut configs = SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
        configs.push((RECOVERY_SOURCE.to_owned(), TopicId::from(source.topic_id).to_string()));
        let replicas = source.partitions.iter().map(|partition| partition.replicas.len()).min();
        Self {
            partitions: i32::try_from(source.partitions.len()).ok(),
            replication_factor: replicas.and_then(|replicas| i16::try_from(replicas).ok()),
            configs,
            ..Self::named(name)
        }
    }
}

impl Recovery {
    /// Changes nothing. Fails if the target exists and is no recovery of the source.
    pub async fn plan(&self, admin: &Admin) -> Result<RecoveryPlan, ClientError> {
        let (summary, stored) = self.ask_leader(admin, &self.source, "plan").await?;
        Ok(RecoveryPlan {
            stored,
            bytes: field(&summary, "bytes")?,
            unusable_segments: field(&summary, "unusable")?,
        })
    }

    /// Copies the next records. The error for damage in the store is `INVALID_RECORD`.
    pub async fn step(&self, admin: &Admin, skips_damage: bool) -> Result<RecoveryStep, ClientError> {
        let target = TopicPartition::new(self.target.clone(), self.source.partition);
        let action = if skips_damage { "copy-intact" } else { "copy" };
        let (summary, gaps) = self.ask_leader(admin, &target, action).await?;
        Ok(RecoveryStep { end: Offset(field(&summary, "end")?), gaps })
    }

    async fn ask_leader(
        &self,
        admin: &Admin,
        at: &TopicPartition,
        action: &str,
    ) -> Result<Answer, ClientError> {
        let keys =
            [self.target.to_string(), action.to_owned(), at.partition.to_string(), self.end.to_string()];
        let resource = DescribeConfigsResource {
            resource_type: PrivateResource::TierRecovery.code(),
            resource_name: self.source.topic.to_string(),
            configuration_keys: Some(keys.into()),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let mut retries = Retries::for_operation(admin.cluster.options());
        loop {
            let asked = async { decode(&admin.cluster.leader(at).await?.connection.call(&request).await?) };
            match asked.await {
                Err(error) if error.is_retryable() => {
                    admin.cluster.mark_stale(at);
                    retries.pause(error).await?;
                }
                result => return result,
            }
        }
    }
}

/// The summary and the ranges of a response.
type Answer = (Entry, Vec<Range<Offset>>);

fn decode(response: &DescribeConfigsResponse) -> Result<Answer, ClientError> {
    let result = response.results.first().ok_or_else(malformed)?;
    ApiError::check(result.error_code, result.error_message.as_deref())?;
    let summary = result.configs.iter().find(|entry| entry.name == "summary").ok_or_else(malformed)?;
    let ranges = result.configs.iter().filter(|entry| entry.name == "range");
    let ranges = ranges.map(|entry| Ok(Offset(field(entry, "start")?)..Offset(field(entry, "end")?)));
    Ok((summary.clone(), ranges.collect::<Result<_, ApiError>>()?))
}

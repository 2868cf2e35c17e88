//! Admin requests about tiered storage: they show which offsets are on the disks and in the object store,
//! verify remote objects, and claim the store, which makes this cluster its only owner. This is Klamm's own
//! use of DescribeConfigs and IncrementalAlterConfigs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use klamm_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
};
use klamm_protocol::{ErrorCode, PrivateResource};
use klamm_types::{BrokerId, Offset, PartitionId, TopicName, TopicPartition};
use tokio::time::timeout;

use super::Admin;
use crate::error::{ApiError, ClientError};

/// A tiered partition, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionTiers {
    /// `on`; `paused` with `remote.log.copy.disable`; or `copy` for a compacted topic, which stays whole on the disks.
    pub mode: String,
    /// From the log start to the high watermark.
    pub offsets: Range<Offset>,
    /// The first offset on the leader's disk.
    pub local_start: Offset,
    pub local_bytes: u64,
    /// What the object store has. It may be empty.
    pub remote: Range<Offset>,
    pub remote_bytes: u64,
}

impl PartitionTiers {
    /// The number of committed offsets that are not uploaded yet.
    pub fn pending(&self) -> u64 {
        self.remote.end.max(self.offsets.start).distance_to(self.offsets.end)
    }

    /// The size of one copy of all records. The tiers overlap, so only a part of the local log adds to the store's
    /// size; that part is estimated from its offsets.
    pub fn whole_bytes(&self) -> u64 {
        let local = self.local_start.distance_to(self.offsets.end);
        let pending = u128::from(self.local_bytes) * u128::from(self.pending().min(local));
        let pending_bytes =
            u64::try_from(pending.div_ceil(u128::from(local.max(1)))).unwrap_or(self.local_bytes);
        self.local_bytes.max(self.remote_bytes + pending_bytes)
    }
}

/// The responses of the brokers.
#[derive(Debug, Default)]
pub struct TierStatus {
    pub partitions: BTreeMap<TopicPartition, PartitionTiers>,
    /// The partitions that these brokers lead are missing.
    pub failures: Vec<(BrokerId, ClientError)>,
}

/// The result of checking a part of a partition's objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedPart {
    /// Where the next part begins, which is above the start of this one.
    pub next: Offset,
    /// The size of the intact batches in this part.
    pub bytes: u64,
    /// Offsets that cannot be read, and why.
    pub damage: Vec<(Range<Offset>, String)>,
}

/// What a claim to the object store would change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimPreview {
    /// Why the cluster may not delete in the store.
    pub reason: String,
    /// The number of backups of the metadata that other histories have made under the newest claim.
    pub other_backups: u64,
    /// The key of the newest of them; empty if there is none.
    pub newest_other_backup: String,
    /// How long unneeded objects stay before they are deleted: `klamm.trash.retention.ms`.
    pub grace_ms: i64,
    pub topics: Vec<ClaimedTopic>,
}

/// A topic with objects that the cluster does not need, or without some that it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimedTopic {
    pub name: String,
    /// The number of objects that are not needed. `bytes` is their size.
    pub objects: u64,
    pub bytes: u64,
    pub damaged_partitions: u64,
}

#[derive(Clone, Debug)]
pub struct TierAdmin(Admin);

impl TierAdmin {
    pub fn new(admin: Admin) -> Self {
        Self(admin)
    }

    /// Asks each broker, in parallel and for at most `limit`, for the tiered partitions that it leads of its topics.
    /// Apache Kafka's brokers report none.
    pub async fn status(&self, topics: &BTreeMap<BrokerId, BTreeSet<String>>, limit: Duration) -> TierStatus {
        let ask = async |(broker, topics): (&BrokerId, &BTreeSet<String>)| {
            let timed_out = ApiError { code: ErrorCode::RequestTimedOut, message: None };
            (*broker, timeout(limit, self.ask_broker(*broker, topics)).await.unwrap_or(Err(timed_out.into())))
        };
        let mut asked = Vec::new();
        for one in topics {
            asked.push(ask(one));
        }
        let mut status = TierStatus::default();
        for (broker, result) in join_all(asked).await {
            match result {
                Ok(partitions) => status.partitions.extend(partitions),
                Err(error) => status.failures.push((broker, error)),
            }
        }
        status
    }

    async fn ask_broker(
        &self,
        broker: BrokerId,
        topics: &BTreeSet<String>,
    ) -> Result<Vec<(TopicPartition, PartitionTiers)>, ClientError> {
        let resource = |topic: &String| DescribeConfigsResource {
            resource_type: PrivateResource::TierStatus.code(),
            resource_name: topic.clone(),
            configuration_keys: None,
        };
        let resources = topics.iter().map(resource).collect();
        let request = DescribeConfigsRequest { resources, ..Default::default() };
        Ok(partitions(self.0.cluster.broker(broker).await?.call(&request).await?)?)
    }

    /// Has a broker read the next objects of a partition from `start` on, and compare them with their checksums.
    pub async fn verify(&self, at: &TopicPartition, start: Offset) -> Result<VerifiedPart, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: PrivateResource::TierVerify.code(),
            resource_name: at.topic.to_string(),
            configuration_keys: Some(vec![at.partition.to_string(), start.to_string()]),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        self.0.look_up(&request, |response| Ok(verified(&response, start)?)).await
    }

    /// Has a broker compare the store with the metadata. Returns `None` if the store is this cluster's alone.
    pub async fn preview_claim(&self) -> Result<Option<ClaimPreview>, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: PrivateResource::StoreClaim.code(),
            resource_name: String::new(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        self.0.look_up(&request, |response| Ok(claim_preview(&response)?)).await
    }

    /// Makes this cluster the only owner of its store. It is repeated after a failure, which does no harm.
    pub async fn claim(&self) -> Result<(), ClientError> {
        let claim =
            AlterableConfig { name: "claim".to_owned(), config_operation: 0, value: Some("true".to_owned()) };
        let resource = AlterConfigsResource {
            resource_type: PrivateResource::StoreClaim.code(),
            resource_name: String::new(),
            configs: vec![claim],
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        self.0
            .look_up(&request, |response| {
                let result = response.responses.first().ok_or_else(malformed)?;
                Ok(ApiError::check(result.error_code, result.error_message.as_deref())?)
            })
            .await
    }
}

fn claim_preview(response: &DescribeConfigsResponse) -> Result<Option<ClaimPreview>, ApiError> {
    let result = response.results.first().ok_or_else(malformed)?;
    ApiError::check(result.error_code, result.error_message.as_deref())?;
    let Some(found) = result.configs.iter().find(|entry| entry.name == "found") else { return Ok(None) };
    let topics = result.configs.iter().filter(|entry| entry.name == "topic").map(|entry| {
        Ok(ClaimedTopic {
            name: entry.documentation.clone().unwrap_or_default(),
            objects: field(entry, "objects")?,
            bytes: field(entry, "bytes")?,
            damaged_partitions: field(entry, "damaged_partitions")?,
        })
    });
    Ok(Some(ClaimPreview {
        reason: found.documentation.clone().unwrap_or_default(),
        other_backups: field(found, "backups")?,
        newest_other_backup: field(found, "newest_backup")?,
        grace_ms: field(found, "grace_ms")?,
        topics: topics.collect::<Result<_, ApiError>>()?,
    }))
}

fn partitions(response: DescribeConfigsResponse) -> Result<Vec<(TopicPartition, PartitionTiers)>, ApiError> {
    // These errors come from a broker that does not know the resource type, and for a topic that has just
    // been deleted. Both mean that there is nothing to report.
    let is_absent = |code| {
        [ErrorCode::InvalidRequest, ErrorCode::UnknownTopicOrPartition].map(ErrorCode::code).contains(&code)
    };
    let mut partitions = Vec::new();
    for result in response.results.iter().filter(|result| !is_absent(result.error_code)) {
        ApiError::check(result.error_code, result.error_message.as_deref())?;
        let topic = TopicName::new(&result.resource_name).map_err(|_| malformed())?;
        for entry in &result.configs {
            let number = PartitionId(entry.name.parse().map_err(|_| malformed())?);
            let offset = |name| field(entry, name).map(Offset);
            let tiers = PartitionTiers {
                mode: field(entry, "mode")?,
                offsets: offset("log_start")?..offset("end")?,
                local_start: offset("local_start")?,
                local_bytes: field(entry, "local_bytes")?,
                remote: offset("remote_start")?..offset("remote_end")?,
                remote_bytes: field(entry, "remote_bytes")?,
            };
            partitions.push((TopicPartition::new(topic.clone(), number), tiers));
        }
    }
    Ok(partitions)
}

fn verified(response: &DescribeConfigsResponse, start: Offset) -> Result<VerifiedPart, ApiError> {
    let result = response.results.first().ok_or_else(malformed)?;
    ApiError::check(result.error_code, result.error_message.as_deref())?;
    let checked = result.configs.iter().find(|entry| entry.name == "checked").ok_or_else(malformed)?;
    let next = Offset(field(checked, "next")?);
    // Either this broker's metadata is briefly behind the leader's, or tiering has been turned off.
    if next <= start {
        let message = Some(format!("the broker knows of no remote records from offset {start} on"));
        return Err(ApiError { code: ErrorCode::OffsetNotAvailable, message });
    }
    let damage = result.configs.iter().filter(|entry| entry.name == "damage").map(|entry| {
        let offsets = Offset(field(entry, "start")?)..Offset(field(entry, "end")?);
        Ok((offsets, entry.documentation.clone().unwrap_or_default()))
    });
    Ok(VerifiedPart {
        next,
        bytes: field(checked, "bytes")?,
        damage: damage.collect::<Result<_, ApiError>>()?,
    })
}

pub(super) fn field<T: FromStr>(entry: &Entry, name: &str) -> Result<T, ApiError> {
    pair_value(entry, name).ok_or_else(malformed)
}

/// One of an entry's `NAME=VALUE` pairs. A newer broker may send more of them.
pub(crate) fn pair_value<T: FromStr>(entry: &Entry, name: &str) -> Option<T> {
    let mut pairs =
        entry.value.iter().flat_map(|value| value.split(' ')).filter_map(|pair| pair.split_once('='));
    pairs.find(|pair| pair.0 == name).and_then(|pair| pair.1.parse().ok())
}

pub(super) fn malformed() -> ApiError {
    let message = Some("the description of a partition's tiers cannot be decoded".to_owned());
    ApiError { code: ErrorCode::UnknownServerError, message }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::messages::describe_configs_response::DescribeConfigsResult;

    use super::*;

    fn response(code: ErrorCode, value: &str) -> DescribeConfigsResponse {
        let configs = vec![Entry { name: "0".to_owned(), value: Some(value.to_owned()), ..Entry::default() }];
        let resource_name = "t".to_owned();
        let result =
            DescribeConfigsResult { error_code: code.code(), resource_name, configs, ..Default::default() };
        DescribeConfigsResponse { throttle_time_ms: 0, results: vec![result] }
    }

    #[test]
    fn a_broker_that_has_checked_nothing_is_asked_again() {
        let mut response = response(ErrorCode::None, "next=5 end=5 bytes=0");
        "checked".clone_into(&mut response.results[0].configs[0].name);
        assert_eq!(verified(&response, Offset(4)).map(|part| part.next), Ok(Offset(5)));
        assert!(verified(&response, Offset(5)).unwrap_err().is_retryable());
    }

    #[test]
    fn unknown_fields_and_resource_types_are_no_error_but_missing_fields_are() {
        let value = "mode=on log_start=5 local_start=7 end=12 local_bytes=1 remote_start=0 remote_end=9 remote_bytes=2";
        let found = partitions(response(ErrorCode::None, &format!("later=x {value}"))).unwrap();
        assert_eq!((found[0].1.local_start, found[0].1.pending()), (Offset(7), 3));
        assert_eq!(partitions(response(ErrorCode::InvalidRequest, "")), Ok(Vec::new()));
        assert_eq!(partitions(response(ErrorCode::None, "mode=on")), Err(malformed()));
        assert!(partitions(response(ErrorCode::TopicAuthorizationFailed, value)).is_err());
    }
}

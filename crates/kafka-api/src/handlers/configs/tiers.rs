//! Reports what a topic's partitions have on the disk and in the object store, and checks their objects, as
//! entries of a DescribeConfigs response.
//!
//! Kafka has no request for the size of remote data, or to check it. So Klamm has resource types of its own
//! for this, as it has for [alarms](super::alarms). The resource's name is that of the topic. Values are
//! `NAME=VALUE` pairs, separated by spaces.

use klamm_broker::PartitionHandle;
use klamm_broker::partition::ReadFrom;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use klamm_tier::segment::PartitionKey;
use klamm_types::{Offset, PartitionId, TierPointer};

use crate::handlers::cluster::controller_request::{ApiError, code_and_message};
use crate::handlers::records::data_plane::DataPlane;
use crate::handlers::records::fetch::sessions::TopicKey;

type Entries = Vec<DescribeConfigsResourceResult>;

pub(super) fn entry(name: impl ToString, value: String) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult {
        name: name.to_string(),
        value: Some(value),
        read_only: true,
        documentation: None,
        ..DescribeConfigsResourceResult::default()
    }
}

pub(crate) fn status(plane: &DataPlane, topic: &str) -> Result<Entries, ApiError> {
    let topic = DataPlane::topic(&plane.image(), &TopicKey::Name(topic.into())).map_err(ApiError::plain)?;
    let described = (0..topic.partition_count() as i32).filter_map(|number| {
        let partition = plane.partition(&topic, number).ok()?;
        // An elected replica that waits for records from the object store does not serve yet. It is listed
        // anyway, since its objects are the ones that need a check.
        if !partition.role().awaits_tiered_records {
            partition.check_serving(None, ReadFrom::Leader).ok()?;
        }
        Some(entry(number, describe(&partition)?))
    });
    Ok(described.collect())
}

/// `None` if the partition is not tiered.
fn describe(partition: &PartitionHandle) -> Option<String> {
    let log = partition.log();
    let config = log.config();
    let pointer = partition.tier_pointer().unwrap_or(TierPointer::EMPTY);
    let is_copy = if pointer.is_empty() { config.cleanup_policy.compact } else { pointer.is_copy };
    let mode = match config.remote {
        remote if !remote.storage_enable && pointer.is_empty() => return None,
        remote if remote.copy_disable => "paused",
        _ if is_copy => "copy",
        _ => "on",
    };
    let bounds = partition.bounds();
    Some(format!(
        "mode={mode} log_start={} local_start={} end={} local_bytes={} remote_start={} remote_end={} remote_bytes={}",
        bounds.log_start_offset,
        log.local_start_offset(),
        bounds.high_watermark,
        log.size_bytes(),
        pointer.start,
        pointer.end,
        pointer.bytes,
    ))
}

/// The first entry is `checked`, with the offset at which the next request begins, the pointer's end and the intact
/// bytes. Each other one is `damage`, with its offsets, and the reason as its documentation.
pub(crate) async fn verify(plane: &DataPlane, resource: DescribeConfigsResource) -> DescribeConfigsResult {
    let DescribeConfigsResource { resource_type, resource_name, configuration_keys } = resource;
    let mut result = DescribeConfigsResult { resource_type, ..DescribeConfigsResult::default() };
    match verify_step(plane, &resource_name, &configuration_keys.unwrap_or_default()).await {
        Ok(entries) => result.configs = entries,
        Err(error) => (result.error_code, result.error_message) = code_and_message(Err(error)),
    }
    DescribeConfigsResult { resource_name, ..result }
}

async fn verify_step(plane: &DataPlane, topic: &str, keys: &[String]) -> Result<Entries, ApiError> {
    let invalid = || ApiError::new(ErrorCode::InvalidRequest, "the keys must be a partition and an offset");
    let [number, start] = keys else { return Err(invalid()) };
    let number: i32 = number.parse().map_err(|_| invalid())?;
    let start = Offset(start.parse().map_err(|_| invalid())?);
    let topic = DataPlane::topic(&plane.image(), &TopicKey::Name(topic.into())).map_err(ApiError::plain)?;
    if topic.partition(PartitionId(number)).is_none() {
        return Err(ApiError::plain(ErrorCode::UnknownTopicOrPartition));
    }
    let no_store =
        || ApiError::new(ErrorCode::InvalidConfig, "this broker has no object store (klamm.remote.url)");
    let remote = plane.replicas.tier().ok_or_else(no_store)?.remote();
    let key = PartitionKey::new(topic.id, PartitionId(number));
    let current =
        || plane.image().tiers.pointer(key.topic, key.partition).copied().unwrap_or(TierPointer::EMPTY);
    let mut pointer = current();
    let mut verified = Box::pin(remote.verify(key, &pointer, start)).await;
    // Retention may have deleted objects during the check, so check again with the new pointer.
    if verified.as_ref().is_ok_and(|verified| !verified.damage.is_empty()) && current() != pointer {
        pointer = current();
        verified = Box::pin(remote.verify(key, &pointer, start)).await;
    }
    let verified =
        verified.map_err(|error| ApiError::new(ErrorCode::KafkaStorageError, error.to_string()))?;
    let checked = format!("next={} end={} bytes={}", verified.end, pointer.end, verified.bytes);
    let damage = verified.damage.into_iter().map(|(offsets, error)| DescribeConfigsResourceResult {
        documentation: Some(error.to_string()),
        ..entry("damage", format!("start={} end={}", offsets.start, offsets.end))
    });
    Ok([entry("checked", checked)].into_iter().chain(damage).collect())
}

//! The recovery of a tiered topic's deleted records, as a resource of DescribeConfigs.
//!
//! The name is that of the topic. The keys are the name of the new topic, an action, a partition, and the end
//! of the offsets to recover. Values are `NAME=VALUE` pairs, as for the [tiers](super::tiers).
//!
//! | action | broker | entries |
//! | --- | --- | --- |
//! | `plan` | any | `summary`, and a `range` for each run of offsets that the store has |
//! | `copy`, `copy-intact` | the new partition's leader | `summary`, and a `range` for each gap that this step has passed |

use std::ops::Range;

use klamm_broker::partition::{AppendFailure, MirrorError};
use klamm_broker::tier::{Recovery, RecoveryError, RecoveryRequest};
use klamm_metadata::{MetadataImage, TopicImage};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult as Entry, DescribeConfigsResult,
};
use klamm_tier::segment::PartitionKey;
use klamm_types::{Offset, PartitionId};

use super::tiers::entry;
use crate::handlers::cluster::controller_request::{ApiError, code_and_message};
use crate::handlers::records::data_plane::DataPlane;
use crate::handlers::records::fetch::sessions::TopicKey;
use crate::handlers::records::partition_errors::append_code;

pub(crate) async fn describe(
    plane: &DataPlane,
    recovery: Option<&Recovery>,
    resource: DescribeConfigsResource,
) -> DescribeConfigsResult {
    let DescribeConfigsResource { resource_type, resource_name, configuration_keys } = resource;
    let mut result = DescribeConfigsResult { resource_type, ..DescribeConfigsResult::default() };
    match Box::pin(run(plane, recovery, &resource_name, &configuration_keys.unwrap_or_default())).await {
        Ok(entries) => result.configs = entries,
        Err(error) => (result.error_code, result.error_message) = code_and_message(Err(error)),
    }
    DescribeConfigsResult { resource_name, ..result }
}

async fn run(
    plane: &DataPlane,
    recovery: Option<&Recovery>,
    name: &str,
    keys: &[String],
) -> Result<Vec<Entry>, ApiError> {
    let invalid = || {
        ApiError::new(
            ErrorCode::InvalidRequest,
            "the keys must be a topic, an action, a partition and an offset",
        )
    };
    let [new_name, action, number, end] = keys else { return Err(invalid()) };
    let number: i32 = number.parse().map_err(|_| invalid())?;
    let end = Offset(end.parse().map_err(|_| invalid())?);
    let image = plane.image();
    let topic = DataPlane::topic(&image, &TopicKey::Name(name.into())).map_err(ApiError::plain)?;
    let target = DataPlane::topic(&image, &TopicKey::Name(new_name.as_str().into()));
    check(&image, &topic, target.as_deref().ok())?;
    let no_store =
        || ApiError::new(ErrorCode::InvalidConfig, "this broker has no object store (klamm.remote.url)");
    let recovery = recovery.ok_or_else(no_store)?;
    let source = PartitionKey::new(topic.id, PartitionId(number));
    let skips_damage = match action.as_str() {
        "plan" => {
            let inventory = recovery.inventory(source).await.map_err(|error| failed(&error.into()))?;
            let ranges = inventory.ranges(end);
            let bytes: u64 = ranges.iter().map(|(_, bytes)| bytes).sum();
            let summary = format!("bytes={bytes} unusable={}", inventory.unusable);
            return Ok(entries(summary, ranges.into_iter().map(|(range, _)| range)));
        }
        "copy" => false,
        "copy-intact" => true,
        _ => return Err(invalid()),
    };
    let target = target.and_then(|target| plane.partition(&target, number)).map_err(ApiError::plain)?;
    let step = recovery.step(RecoveryRequest { source, end, skips_damage }, &target).await;
    let step = step.map_err(|error| failed(&error))?;
    Ok(entries(format!("end={}", step.end), step.gaps.into_iter()))
}

fn check(image: &MetadataImage, topic: &TopicImage, target: Option<&TopicImage>) -> Result<(), ApiError> {
    let Some(target) = target else { return Ok(()) };
    let problem = if image.recovery_source(&target.name) != Some(topic.id.to_string().as_str()) {
        "exists, and is no recovery of"
    } else if target.partition_count() < topic.partition_count() {
        "has fewer partitions than"
    } else {
        return Ok(());
    };
    Err(ApiError::new(
        ErrorCode::TopicAlreadyExists,
        format!("topic {} {problem} {}", target.name, topic.name),
    ))
}

fn entries(summary: String, ranges: impl Iterator<Item = Range<Offset>>) -> Vec<Entry> {
    let ranges = ranges.map(|range| entry("range", format!("start={} end={}", range.start, range.end)));
    [entry("summary", summary)].into_iter().chain(ranges).collect()
}

fn failed(error: &RecoveryError) -> ApiError {
    let code = match error {
        // Another step has appended meanwhile, so the client repeats this one.
        RecoveryError::Append(AppendFailure::Mirror(MirrorError::NotAtEnd { .. })) => {
            ErrorCode::OffsetNotAvailable
        }
        RecoveryError::Append(failure) => append_code(failure),
        RecoveryError::Remote(error) if error.is_damage() => ErrorCode::InvalidRecord,
        RecoveryError::Remote(_) | RecoveryError::Bucket(_) => ErrorCode::KafkaStorageError,
    };
    ApiError::new(code, error.to_string())
}

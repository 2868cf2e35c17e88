//! The claim to the object store, as a resource of DescribeConfigs and IncrementalAlterConfigs.
//!
//! Kafka has no request for it. Describing the resource shows what a claim would change, and setting its key
//! `claim` makes one. Values are `NAME=VALUE` pairs, separated by spaces, as for the [tiers](super::tiers).

use klamm_broker::backup::{BackupFailure, Backups, ClaimPreview};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult as Entry, DescribeConfigsResult,
};

use crate::handlers::cluster::controller_request::{ApiError, code_and_message};

/// The only key that can be set.
pub(crate) const CLAIM: &str = "claim";

/// There are no entries if the store is this cluster's alone. Otherwise `found` has the reason as its
/// documentation, and each entry `topic` has the name of a topic there.
pub(crate) async fn describe(
    backups: Option<&Backups>,
    resource: DescribeConfigsResource,
) -> DescribeConfigsResult {
    let DescribeConfigsResource { resource_type, resource_name, .. } = resource;
    let mut result =
        DescribeConfigsResult { resource_type, resource_name, ..DescribeConfigsResult::default() };
    let preview = match backups {
        Some(backups) => Box::pin(backups.preview_claim()).await.map_err(|error| failed(&error)),
        None => Err(no_store()),
    };
    match preview {
        Ok(preview) => result.configs = preview.map(entries).unwrap_or_default(),
        Err(error) => (result.error_code, result.error_message) = code_and_message(Err(error)),
    }
    result
}

pub(crate) async fn claim(backups: Option<&Backups>, validate_only: bool) -> Result<(), ApiError> {
    let backups = backups.ok_or_else(no_store)?;
    if validate_only {
        return Ok(());
    }
    Box::pin(backups.claim()).await.map_err(|error| failed(&error))
}

fn entries(preview: ClaimPreview) -> Vec<Entry> {
    let entry = |name: &str, value, text| Entry {
        name: name.to_owned(),
        value: Some(value),
        documentation: Some(text),
        read_only: true,
        ..Entry::default()
    };
    let ClaimPreview { reason, other_backups, topics, grace_ms } = preview;
    let newest = other_backups.last().map(|name| name.key()).unwrap_or_default();
    let found = format!("grace_ms={grace_ms} backups={} newest_backup={newest}", other_backups.len());
    let topics = topics.into_iter().map(|topic| {
        let counts = format!(
            "objects={} bytes={} damaged_partitions={}",
            topic.unneeded_objects, topic.unneeded_bytes, topic.damaged_partitions
        );
        entry("topic", counts, topic.name)
    });
    [entry("found", found, reason)].into_iter().chain(topics).collect()
}

fn no_store() -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, "this broker has no object store (klamm.remote.url)")
}

fn failed(error: &BackupFailure) -> ApiError {
    ApiError::new(ErrorCode::KafkaStorageError, error.to_string())
}

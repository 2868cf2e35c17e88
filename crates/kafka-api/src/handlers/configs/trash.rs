//! The [trash](klamm_metadata::TrashImage) as a resource with settings. This works like the
//! [alarms](super::alarms).
//!
//! | request | name of the resource | entries |
//! | --- | --- | --- |
//! | DescribeConfigs | empty | `/retention.ms`, and one for each deleted topic, oldest first, with `NAME=VALUE` pairs |
//! | IncrementalAlterConfigs | a topic | `id`, and `erase`, or `undelete` with the new name and perhaps `accept.loss` |

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_metadata::{DELETION_VERSION, MetadataImage, TrashedTopic};
use klamm_pb::controller::v1::ChangeTrash;
use klamm_pb::controller::v1::change_trash::{Action, Erase, Undelete};
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::submit_response::Outcome;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use klamm_types::TopicId;

use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::{ApiError, submit};

/// The name of the entry with the grace. No topic can have it.
pub(crate) const RETENTION: &str = "/retention.ms";
pub(crate) const UNDELETE: &str = "undelete";
const ERASE: &str = "erase";
const ID: &str = "id";
const ACCEPT_LOSS: &str = "accept.loss";

pub(crate) fn entries(image: &MetadataImage) -> Result<Vec<Entry>, ApiError> {
    if !image.has_trash() {
        let reason = format!(
            "the cluster has no trash while {DELETION_VERSION} is 0; raise it with `klamm cluster upgrade`"
        );
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, reason));
    }
    let entry = |name: &str, value| Entry {
        name: name.to_owned(),
        value: Some(value),
        documentation: None,
        ..Entry::default()
    };
    let topics =
        image.trash.topics().map(|trashed| entry(trashed.topic.name.as_str(), describe(image, trashed)));
    Ok(std::iter::once(entry(RETENTION, image.trash_retention_ms().to_string())).chain(topics).collect())
}

fn describe(image: &MetadataImage, trashed: &TrashedTopic) -> String {
    let topic = &trashed.topic;
    let replicas = topic.partitions().next().map_or(0, |(_, first)| first.target_replicas().len());
    let remote_bytes: u64 = image.tiers.of_topic(topic.id).map(|(_, pointer)| pointer.bytes).sum();
    let copies = trashed.fewest_copies().into_iter().map(|(broker, copies)| format!("{broker}:{copies}"));
    let copies = copies.collect::<Vec<_>>().join(",");
    format!(
        "id={} deleted_at={} partitions={} replicas={replicas} incomplete={} remote_bytes={remote_bytes} copies={copies}",
        topic.id,
        trashed.deleted_at.map_or(-1, |at| at.0),
        topic.partition_count(),
        trashed.incomplete_partitions().count()
    )
}

/// Decodes the change of the topic `name` from the names and values of its entries.
pub(crate) fn decode<'a>(
    name: &str,
    entries: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    validate_only: bool,
) -> Result<ChangeTrash, ApiError> {
    let invalid = || {
        let reason = format!("a change of the trash has the entry {ID}, and either {UNDELETE} or {ERASE}");
        ApiError::new(ErrorCode::InvalidRequest, reason)
    };
    let mut id = None;
    let mut new_name = None;
    let mut erases = false;
    let mut accept_loss = false;
    for entry in entries {
        match entry {
            (ID, Some(value)) if id.is_none() => id = Some(value.parse::<TopicId>().map_err(|_| invalid())?),
            (UNDELETE, Some(value)) if new_name.is_none() => new_name = Some(value.to_owned()),
            (ERASE, Some("true")) => erases = true,
            (ACCEPT_LOSS, Some("true")) => accept_loss = true,
            _ => return Err(invalid()),
        }
    }
    let action = match (new_name, erases) {
        (Some(new_name), false) => Action::Undelete(Undelete { new_name, accept_loss }),
        (None, true) => Action::Erase(Erase {}),
        _ => return Err(invalid()),
    };
    let topic_id = Bytes::copy_from_slice(&id.ok_or_else(invalid)?.0);
    Ok(ChangeTrash { topic_id, name: name.to_owned(), validate_only, action: Some(action) })
}

pub(crate) async fn apply(
    cluster: &Arc<Cluster>,
    change: ChangeTrash,
    timeout: Duration,
) -> Result<(), ApiError> {
    match submit(cluster, Change::ChangeTrash(change), timeout).await? {
        Outcome::ChangeTrash(_) => Ok(()),
        _ => Err(ApiError::unexpected_outcome()),
    }
}

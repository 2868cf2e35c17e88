//! The [trash](klamm_metadata::TrashImage) as a resource with settings. This works like the
//! [alarms](super::alarms).
//!
//! | request | name of the resource | entries |
//! | --- | --- | --- |
//! | DescribeConfigs | empty | `/retention.ms`, and one for each deleted topic, oldest first, with `NAME=VALUE` pairs |
//! | DescribeConfigs | `NAME/ID` of a topic | `cleanup.policy`, and `acl.removed` or `acl.added` for each changed ACL, if it is deleted, or `retention.pause` if it is back |
//! | IncrementalAlterConfigs | a topic | `id`, and `erase`, or `undelete` with the new name and perhaps `accept.loss`, `aside`, `pause.ms` and `keep.acls` |

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_metadata::{MetadataImage, TrashedTopic};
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
pub(crate) const ASIDE: &str = "aside";
/// The entry that the authorization adds for a user who may not change ACLs.
pub(crate) const RESTRICTED: &str = "restricted";
const RETENTION_PAUSE: &str = "retention.pause";
const PAUSE_MS: &str = "pause.ms";
const KEEP_ACLS: &str = "keep.acls";
const ERASE: &str = "erase";
const ID: &str = "id";
const ACCEPT_LOSS: &str = "accept.loss";

pub(crate) fn entries(image: &MetadataImage) -> Vec<Entry> {
    let topics =
        image.trash.topics().map(|trashed| entry(trashed.topic.name.as_str(), describe(image, trashed)));
    std::iter::once(entry(RETENTION, image.trash_retention_ms().to_string())).chain(topics).collect()
}

/// What an undelete needs to know about the topic `NAME/ID`, which exists or is deleted.
pub(crate) fn entries_of_topic(image: &MetadataImage, resource: &str) -> Result<Vec<Entry>, ApiError> {
    let topic = resource.split_once('/').and_then(|(name, id)| {
        image
            .live_or_trashed_topic(image.stored_id(id.parse().ok()?))
            .filter(|topic| topic.name.as_str() == name)
    });
    let unknown = || ApiError::new(ErrorCode::UnknownTopicId, "no topic has this name and id".to_owned());
    let id = topic.ok_or_else(unknown)?.id;
    let Some(trashed) = image.trash.topic(id) else {
        let pause = image.undeletion(id).map(|back| back.retention_pause.map_or(-1, |end| end.0));
        return Ok(pause.map(|end| entry(RETENTION_PAUSE, end.to_string())).into_iter().collect());
    };
    let difference = image.acl_difference(trashed);
    let removed = difference.removed.iter().map(|acl| ("acl.removed", acl));
    let changes = removed.chain(difference.added.iter().map(|acl| ("acl.added", acl)));
    let changes = changes.map(|(name, acl)| entry(name, format!("{} {}", acl.pattern, acl.entry)));
    let policy = trashed.settings.get("cleanup.policy").cloned();
    let policy = policy.or_else(|| image.cluster_defaults().get("log.cleanup.policy"));
    Ok(changes.chain(policy.map(|policy| entry("cleanup.policy", policy))).collect())
}

fn entry(name: &str, value: String) -> Entry {
    Entry { name: name.to_owned(), value: Some(value), documentation: None, ..Entry::default() }
}

fn describe(image: &MetadataImage, trashed: &TrashedTopic) -> String {
    let topic = &trashed.topic;
    let replicas = topic.partitions().next().map_or(0, |(_, first)| first.target_replicas().len());
    let remote_bytes: u64 = image.tiers.of_topic(topic.id).map(|(_, pointer)| pointer.bytes).sum();
    let copies = trashed.fewest_copies().into_iter().map(|(broker, copies)| format!("{broker}:{copies}"));
    let copies = copies.collect::<Vec<_>>().join(",");
    format!(
        "id={} deleted_at={} partitions={} replicas={replicas} incomplete={} remote_bytes={remote_bytes} copies={copies}",
        image.public_id(topic.id),
        trashed.deleted_at.map_or(-1, |at| at.0),
        topic.partition_count(),
        trashed.incomplete_partitions().count()
    )
}

/// Decodes the change of the topic `name` from the names and values of its entries.
pub(crate) fn decode<'a>(
    image: &MetadataImage,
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
    let mut undelete = Undelete::default();
    for entry in entries {
        match entry {
            (ID, Some(value)) if id.is_none() => id = Some(value.parse::<TopicId>().map_err(|_| invalid())?),
            (UNDELETE, Some(value)) if new_name.is_none() => new_name = Some(value.to_owned()),
            (ERASE, Some("true")) => erases = true,
            (ACCEPT_LOSS, Some("true")) => undelete.accept_loss = true,
            (KEEP_ACLS, Some("true")) => undelete.keeps_acls = true,
            (RESTRICTED, Some("true")) => undelete.is_restricted = true,
            (ASIDE, Some(value)) => value.clone_into(&mut undelete.aside_name),
            (PAUSE_MS, Some(value)) => undelete.pause_ms = Some(value.parse().map_err(|_| invalid())?),
            _ => return Err(invalid()),
        }
    }
    let action = match (new_name, erases) {
        (Some(new_name), false) => Action::Undelete(Undelete { new_name, ..undelete }),
        (None, true) => Action::Erase(Erase {}),
        _ => return Err(invalid()),
    };
    let topic_id = Bytes::copy_from_slice(&image.stored_id(id.ok_or_else(invalid)?).0);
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

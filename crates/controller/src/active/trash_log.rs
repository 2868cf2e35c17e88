//! Logs which topics a decision deletes, erases or brings back.

use klamm_metadata::{MetadataImage, MetadataRecord};
use tracing::info;

/// Logs `records`, which were decided on `image`. `purge_reason` says why they erase topics, if they do.
pub(crate) fn log_trash_changes(image: &MetadataImage, records: &[MetadataRecord], purge_reason: &str) {
    let erases_one =
        matches!(records, [_, MetadataRecord::TopicPurged { id }] if image.topics.topic(*id).is_some());
    let undeletes = records.iter().any(|record| matches!(record, MetadataRecord::TopicUndeleted { .. }));
    for record in records {
        let (id, message, reason) = match record {
            MetadataRecord::TopicDeleted { id } => {
                (id, "erasing a topic", Some("it was deleted, and the trash is off"))
            }
            MetadataRecord::TopicTrashed { .. } if undeletes => continue,
            MetadataRecord::TopicUndeleted { id, .. } if image.topics.topic(*id).is_some() => {
                (id, "putting a topic aside under another name", Some("a deleted one takes its name back"))
            }
            MetadataRecord::TopicTrashed { id, .. } if image.topics.topic(*id).is_some() && !erases_one => {
                (id, "moving a deleted topic to the trash", None)
            }
            MetadataRecord::TopicPurged { id } => (id, "erasing a topic", Some(purge_reason)),
            MetadataRecord::TopicUndeleted { id, .. } => (id, "bringing a deleted topic back", None),
            _ => continue,
        };
        let Some(topic) = image.live_or_trashed_topic(*id) else { continue };
        let remote_bytes: u64 = image.tiers.of_topic(*id).map(|(_, pointer)| pointer.bytes).sum();
        let partitions = topic.partition_count();
        info!(topic = %topic.name, %id, partitions, remote_bytes, reason, "{message}");
    }
}

//! Begins and ends what an undelete pauses: retention in the topic that is back, and writes to the topic that
//! is about to be put aside.

use std::collections::BTreeMap;

use klamm_metadata::{
    ClusterStateKey, ConfigResource, MetadataImage, MetadataRecord, TrashedTopic, Undeletion,
};
use klamm_types::{Timestamp, TopicId};

use crate::decision::draft::Draft;

/// The time in which an operator can raise the retention of a topic that is back.
const RETENTION_PAUSE_MS_MIN: i64 = 15 * 60_000;
/// The longest pause of writes. Java's producers retry for two minutes by default.
const WRITE_PAUSE_MS_MAX: i64 = 90_000;

/// How long a topic with these settings keeps its records, and how long its tombstones; `None` for no limit.
fn limits_ms(image: &MetadataImage, settings: &BTreeMap<String, String>) -> [Option<i64>; 2] {
    let defaults = image.cluster_defaults();
    let value = |own: &str, default| settings.get(own).cloned().or_else(|| defaults.get(default));
    let limit = |own, default| {
        let millis = value(own, default).and_then(|text| text.trim().parse().ok()).unwrap_or(i64::MAX);
        (millis >= 0).then_some(millis)
    };
    let is_compacted =
        value("cleanup.policy", "log.cleanup.policy").is_some_and(|policy| policy.contains("compact"));
    [
        limit("retention.ms", "log.retention.ms"),
        limit("delete.retention.ms", "log.cleaner.delete.retention.ms").filter(|_| is_compacted),
    ]
}

/// Until when a topic that comes back at `now` keeps its records and tombstones; `None` if they never expire.
/// Consumers get back the time in the trash, but no record had more time left than the whole retention.
pub(super) fn retention_pause(
    image: &MetadataImage,
    trashed: &TrashedTopic,
    now: Timestamp,
) -> Option<Timestamp> {
    let retention_ms = limits_ms(image, &trashed.settings).into_iter().flatten().max()?;
    let deleted_ms = trashed.deleted_at.map_or(i64::MAX, |at| now.millis_since(at));
    let pause_ms = deleted_ms.min(retention_ms).max(RETENTION_PAUSE_MS_MIN).min(image.trash_retention_ms());
    Some(Timestamp(now.0.saturating_add(pause_ms))).max(image.retention_pause(trashed.topic.id))
}

/// Ends the pauses of the topics whose own settings have lowered a retention since `before`.
pub(crate) fn release_retention(draft: &mut Draft, before: &MetadataImage) {
    for (id, undeletion) in before.undeletions().filter(|(_, one)| one.retention_pause.is_some()) {
        let Some(topic) = before.topics.topic(id) else { continue };
        let resource = ConfigResource::Topic(topic.name.clone());
        let limits = |image: &MetadataImage| {
            let settings = image.configs.resource(&resource).cloned().unwrap_or_default();
            limits_ms(before, &settings).map(|limit| limit.unwrap_or(i64::MAX))
        };
        if limits(draft.image()).into_iter().zip(limits(before)).any(|(new, old)| new < old) {
            draft.push(Undeletion { retention_pause: None, ..undeletion }.record(id));
        }
    }
}

/// The record that pauses the writes to `topic`, or ends that if `pause_ms` is 0.
pub(super) fn write_pause(topic: TopicId, now: Timestamp, pause_ms: u32) -> MetadataRecord {
    let end = now.plus_millis(i64::from(pause_ms).min(WRITE_PAUSE_MS_MAX));
    ClusterStateKey::WritePause.record(topic, (pause_ms > 0).then(|| end.0.to_string()))
}

/// Ends the pauses that are over, and forgets the undeletes of erased topics. If the time is in
/// doubt, writes go on and retention waits.
pub(super) fn expire(image: &MetadataImage, agreed: Option<Timestamp>) -> Vec<MetadataRecord> {
    let lasts = |end| agreed.is_some_and(|now| (now..now.plus_millis(2 * WRITE_PAUSE_MS_MAX)).contains(&end));
    let pauses = image.write_pauses().filter(|(_, end)| !lasts(*end));
    let undeletions = image.undeletions().filter_map(|(id, undeletion)| {
        if image.live_or_trashed_topic(id).is_none() {
            return Some(ClusterStateKey::Undeleted.record(id, None));
        }
        // The grace may have been lowered since.
        let end = undeletion
            .retention_pause?
            .min(Timestamp(undeletion.at.0.saturating_add(image.trash_retention_ms())));
        let retention_pause = (end > agreed?).then_some(end);
        (retention_pause != undeletion.retention_pause)
            .then(|| Undeletion { retention_pause, ..undeletion }.record(id))
    });
    pauses.map(|(id, _)| ClusterStateKey::WritePause.record(id, None)).chain(undeletions).collect()
}

//! Begins and ends what an undelete holds back: retention in the topic that is back, and writes to the topic that
//! is about to be put aside.

use klamm_metadata::{ConfigResource, MetadataImage, MetadataRecord, PlannerKey, TrashedTopic, Undeletion};
use klamm_types::{Timestamp, TopicId};

use crate::decision::draft::Draft;

const RETENTION_MS: &str = "retention.ms";
/// The time in which an operator can raise the retention of a topic that is back.
const RETENTION_HOLD_MS_MIN: i64 = 15 * 60_000;
/// The longest pause of writes. Java's producers retry for two minutes by default.
const WRITE_PAUSE_MS_MAX: i64 = 90_000;

/// Until when a topic that comes back at `now` keeps its records; `None` if it has no retention by time. Consumers
/// get back the time in the trash, but no record had more time left than the whole retention.
pub(super) fn retention_hold(
    image: &MetadataImage,
    trashed: &TrashedTopic,
    now: Timestamp,
) -> Option<Timestamp> {
    let own = trashed.settings.get(RETENTION_MS).cloned();
    let retention = own.or_else(|| image.cluster_defaults().get("log.retention.ms"));
    let retention_ms = retention.and_then(|text| text.trim().parse().ok()).unwrap_or(i64::MAX);
    let deleted_ms = trashed.deleted_at.map_or(i64::MAX, |at| now.millis_since(at));
    let hold_ms = deleted_ms.min(retention_ms).max(RETENTION_HOLD_MS_MIN);
    (retention_ms >= 0).then(|| Timestamp(now.0.saturating_add(hold_ms.min(image.trash_retention_ms()))))
}

/// Ends the holds of the topics whose `retention.ms` differs from that in `before`, since the operator has acted.
pub(crate) fn release_retention(draft: &mut Draft, before: &MetadataImage) {
    for (id, undeletion) in before.undeletions().filter(|(_, one)| one.retention_hold.is_some()) {
        let Some(topic) = before.topics.topic(id) else { continue };
        let resource = ConfigResource::Topic(topic.name.clone());
        if before.configs.value(&resource, RETENTION_MS)
            != draft.image().configs.value(&resource, RETENTION_MS)
        {
            draft.push(Undeletion { retention_hold: None, ..undeletion }.record(id));
        }
    }
}

/// The record that pauses the writes to `topic`, or ends that if `pause_ms` is 0.
pub(super) fn write_pause(topic: TopicId, now: Timestamp, pause_ms: u32) -> MetadataRecord {
    let end = now.plus_millis(i64::from(pause_ms).min(WRITE_PAUSE_MS_MAX));
    PlannerKey::WritePause.record(topic, (pause_ms > 0).then(|| end.0.to_string()))
}

/// Ends the holds that are over, and forgets the undeletes of erased topics. If the time is in
/// doubt, writes go on and retention waits.
pub(super) fn expire(image: &MetadataImage, agreed: Option<Timestamp>) -> Vec<MetadataRecord> {
    let lasts = |end| agreed.is_some_and(|now| (now..now.plus_millis(2 * WRITE_PAUSE_MS_MAX)).contains(&end));
    let pauses = image.write_pauses().filter(|(_, end)| !lasts(*end));
    let undeletions = image.undeletions().filter_map(|(id, undeletion)| {
        if image.live_or_trashed_topic(id).is_none() {
            return Some(PlannerKey::Undeleted.record(id, None));
        }
        let is_over = undeletion.retention_hold? <= agreed?;
        is_over.then(|| Undeletion { retention_hold: None, ..undeletion }.record(id))
    });
    pauses.map(|(id, _)| PlannerKey::WritePause.record(id, None)).chain(undeletions).collect()
}

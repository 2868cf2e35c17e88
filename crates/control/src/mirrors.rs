//! The controller's rules for topics that mirror another cluster: how they are created, and which steps their
//! state may take. A topic that recovers deleted records has a source too, but no state.

use std::collections::BTreeMap;

use klamm_metadata::{ConfigResource, MetadataImage, MetadataRecord};
use klamm_types::{
    BrokerEpoch, BrokerId, MIRROR_PRODUCER_IDS, MIRROR_SOURCE, MIRROR_STATE, MirrorState, ProducerId,
    RECOVERY_SOURCE, TopicName, may_be_foreign,
};

use crate::decision::draft::Draft;
use crate::{ConfigValueError, Randomness};

const SOURCE_BYTES_MAX: usize = 255;
const POLICY: &str = "cleanup.policy";

type Settings = BTreeMap<String, String>;

fn refuse(settings: &Settings, key: &str, reason: impl ToString) -> Result<(), ConfigValueError> {
    let value = settings.get(key).cloned().unwrap_or_default();
    Err(ConfigValueError::BadValue { key: key.to_owned(), value, allowed: reason.to_string() })
}

/// Whether a replacement of all settings must keep this one.
pub(crate) fn is_mirror_setting(key: &str) -> bool {
    key == MIRROR_SOURCE || key == MIRROR_STATE || key == RECOVERY_SOURCE
}

/// Checks the settings of a new topic.
pub(crate) fn check_new(topic: &TopicName, settings: &Settings) -> Result<(), ConfigValueError> {
    if settings.contains_key(RECOVERY_SOURCE) {
        if settings.contains_key(MIRROR_SOURCE) || settings.contains_key(MIRROR_STATE) {
            return refuse(settings, RECOVERY_SOURCE, "a mirror cannot recover records");
        }
        return check_name(topic, settings, RECOVERY_SOURCE);
    }
    if !settings.keys().any(|key| is_mirror_setting(key)) {
        return Ok(());
    }
    if settings.get(MIRROR_STATE).map(|state| state.parse()) != Some(Ok(MirrorState::Mirroring)) {
        return refuse(
            settings,
            MIRROR_STATE,
            "a new mirror is mirroring; create it with `klamm mirror run`",
        );
    }
    let is_name = |source: &String| (1..=SOURCE_BYTES_MAX).contains(&source.len());
    if !settings.get(MIRROR_SOURCE).is_some_and(is_name) {
        return refuse(
            settings,
            MIRROR_SOURCE,
            format!("a mirror needs a source of 1 to {SOURCE_BYTES_MAX} bytes"),
        );
    }
    check_name(topic, settings, MIRROR_STATE)
}

fn check_name(topic: &TopicName, settings: &Settings, key: &str) -> Result<(), ConfigValueError> {
    if matches!(topic.as_str(), "__consumer_offsets" | "__transaction_state" | "__share_group_state") {
        return refuse(settings, key, format!("only this cluster's coordinators write to {topic}"));
    }
    Ok(())
}

/// Checks the settings that an existing topic would have after a change.
pub(crate) fn check_change(
    image: &MetadataImage,
    topic: &TopicName,
    settings: &Settings,
) -> Result<(), ConfigValueError> {
    if settings.get(RECOVERY_SOURCE).map(String::as_str) != image.recovery_source(topic) {
        return refuse(
            settings,
            RECOVERY_SOURCE,
            "`klamm tier recover` sets it on a new topic, and it never changes",
        );
    }
    let Some(mirror) = image.mirror(topic) else {
        return match [MIRROR_SOURCE, MIRROR_STATE].into_iter().find(|key| settings.contains_key(*key)) {
            Some(key) => refuse(settings, key, "only a new topic can become a mirror"),
            None => Ok(()),
        };
    };
    if settings.get(MIRROR_SOURCE).map(String::as_str) != Some(mirror.source) {
        return refuse(settings, MIRROR_SOURCE, "the source of a mirror never changes");
    }
    match settings.get(MIRROR_STATE).and_then(|state| state.parse().ok()) {
        Some(next) if mirror.state.may_become(next) => Ok(()),
        _ if mirror.state == MirrorState::Stopped => {
            refuse(settings, MIRROR_STATE, "the mirror has stopped, and may have records of its own")
        }
        _ => {
            refuse(settings, MIRROR_STATE, format!("the mirror is {}; use `klamm mirror stop`", mirror.state))
        }
    }
}

/// Compaction would remove records that the source keeps, and no comparison of offsets would show that. So only
/// a copier may change the policy of a live copy. Its change also names the source.
pub(crate) fn check_policy(
    image: &MetadataImage,
    topic: &TopicName,
    settings: &Settings,
    names_source: bool,
) -> Result<(), ConfigValueError> {
    let is_live = image.mirror(topic).is_some_and(|mirror| mirror.state != MirrorState::Stopped);
    let old = image.configs.value(&ConfigResource::Topic(topic.clone()), POLICY);
    let new = settings.get(POLICY).map(String::as_str);
    let may_compact = new != old && new != Some("delete");
    if is_live && may_compact && !names_source {
        return refuse(
            settings,
            POLICY,
            "the topic is a mirror; change it at the source, or after `klamm mirror stop`",
        );
    }
    Ok(())
}

/// Makes the cluster continue with producer ids that no other cluster has (`mirror-ids-are-disjoint`). The
/// record is in the entry that creates the topic, so no image has a mirror without it.
pub(crate) fn leave_foreign_producer_ids(draft: &mut Draft, randomness: &mut dyn Randomness) {
    if may_be_foreign(draft.image().producer_ids.end()) {
        let std::ops::Range { start, end } = MIRROR_PRODUCER_IDS;
        let skipped = randomness.next_u64() % start.abs_diff(end);
        let end = ProducerId(start.saturating_add_unsigned(skipped));
        draft.push(MetadataRecord::ProducerIdsAllocated {
            broker: BrokerId(0),
            epoch: BrokerEpoch::NONE,
            end,
        });
    }
}

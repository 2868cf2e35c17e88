//! Deletes the objects of deleted topics, and then their tombstones.

use std::collections::BTreeMap;

use klamm_types::{BrokerId, Offset, Timestamp, TopicId};

use super::QUIET_INTERVALS;

/// The present, for one broker.
#[derive(Clone, Copy, Debug)]
pub struct SweepView<'a> {
    pub now: Timestamp,
    pub node: BrokerId,
    /// In order. They share the tombstones; if two of them sweep the same topic, no harm is done.
    pub active_brokers: &'a [BrokerId],
    /// In order.
    pub tombstones: &'a [TopicId],
    /// The last offset of the image that has these tombstones.
    pub metadata_offset: Offset,
    /// As in [`TierView`](super::TierView).
    pub backup_offset: Option<Offset>,
    pub garbage_interval_ms: i64,
    pub retry_backoff_ms: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SweepEffect {
    /// As [`TierEffect::FindBackup`](super::TierEffect::FindBackup).
    FindBackup,
    /// List the topic's objects and delete them. Ends with an outcome.
    Sweep(TopicId),
    /// Ask the controller to remove the tombstone. It is repeated until the image lacks the tombstone.
    Clear(TopicId),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SweepOutcome {
    FoundNone,
    Deleted,
    Failed,
}

/// The tombstones that one broker works on.
#[derive(Clone, Debug, Default)]
pub struct TopicSweeper {
    topics: BTreeMap<TopicId, Tombstone>,
}

#[derive(Clone, Copy, Debug)]
struct Tombstone {
    /// A backup before this offset may have the topic.
    seen_in: Offset,
    /// When the last sweep ended, and how; `None` before the first.
    swept: Option<(Timestamp, SweepOutcome)>,
    is_sweeping: bool,
    /// The first of the sweeps since which all have found nothing.
    empty_since: Option<Timestamp>,
}

impl TopicSweeper {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn poll(&mut self, view: &SweepView<'_>, effects: &mut Vec<SweepEffect>) {
        self.topics.retain(|topic, _| view.tombstones.binary_search(topic).is_ok());
        let mut lacks_backup = false;
        for &topic in view.tombstones {
            let new = Tombstone {
                seen_in: view.metadata_offset,
                swept: None,
                is_sweeping: false,
                empty_since: None,
            };
            let tombstone = self.topics.entry(topic).or_insert(new);
            // The metadata was restored with lower offsets.
            tombstone.seen_in = tombstone.seen_in.min(view.metadata_offset);
            if tombstone.is_sweeping || sweeper_of(topic, view.active_brokers) != Some(view.node) {
                continue;
            }
            if view.backup_offset.is_none_or(|backup| backup < tombstone.seen_in) {
                lacks_backup = true;
            } else if tombstone.has_stayed_empty(view) {
                effects.push(SweepEffect::Clear(topic));
            } else if tombstone.is_due(view) {
                tombstone.is_sweeping = true;
                effects.push(SweepEffect::Sweep(topic));
            }
        }
        effects.extend(lacks_backup.then_some(SweepEffect::FindBackup));
    }

    pub fn on_outcome(&mut self, now: Timestamp, topic: TopicId, outcome: SweepOutcome) {
        let Some(tombstone) = self.topics.get_mut(&topic) else { return };
        tombstone.is_sweeping = false;
        tombstone.swept = Some((now, outcome));
        tombstone.empty_since = match outcome {
            SweepOutcome::FoundNone => tombstone.empty_since.or(Some(now)),
            SweepOutcome::Deleted => None,
            // An object that has arrived meanwhile is found later, unless this sweep has deleted it.
            SweepOutcome::Failed => tombstone.empty_since,
        };
    }
}

impl Tombstone {
    fn has_stayed_empty(&self, view: &SweepView<'_>) -> bool {
        let (Some(since), Some((at, SweepOutcome::FoundNone))) = (self.empty_since, self.swept) else {
            return false;
        };
        at.millis_since(since) >= view.garbage_interval_ms.saturating_mul(QUIET_INTERVALS)
    }

    fn is_due(&self, view: &SweepView<'_>) -> bool {
        self.swept.is_none_or(|(at, outcome)| {
            let failed = outcome == SweepOutcome::Failed;
            view.now.millis_since(at) >= if failed { view.retry_backoff_ms } else { view.garbage_interval_ms }
        })
    }
}

fn sweeper_of(topic: TopicId, brokers: &[BrokerId]) -> Option<BrokerId> {
    let index = u128::from_be_bytes(topic.0).checked_rem(brokers.len() as u128)?;
    brokers.get(index as usize).copied()
}

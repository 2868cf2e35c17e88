//! Decides when a broker deletes the objects of deleted topics.
//!
//! A deleted topic that may have objects in the store leaves a pending sweep in the metadata. Once a backup
//! of the metadata has the pending sweep, one broker sweeps: it lists the topic's prefix and deletes what it
//! finds. It repeats that until the prefix has stayed empty for long enough, and then has the pending sweep
//! removed.

use std::collections::BTreeMap;

use klamm_types::{BrokerId, Offset, Timestamp, TopicId};

use super::QUIET_INTERVALS;

/// The current state that a [`TopicSweeper`] is polled with.
#[derive(Clone, Copy, Debug)]
pub struct SweepView<'a> {
    pub now: Timestamp,
    pub node: BrokerId,
    /// The active brokers, sorted. They divide the pending sweeps among them, but it does no harm if two
    /// sweep the same topic.
    pub active_brokers: &'a [BrokerId],
    /// The deleted topics that may still have objects, sorted.
    pub pending_sweeps: &'a [TopicId],
    /// The last offset of the image that has these pending sweeps.
    pub metadata_offset: Offset,
    /// The offset of the newest backup, as in [`TierView`](super::TierView).
    pub backup_offset: Option<Offset>,
    pub garbage_interval_ms: i64,
    pub retry_backoff_ms: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SweepEffect {
    /// Look up the newest backup, as for [`TierEffect::FindBackup`](super::TierEffect::FindBackup).
    FindBackup,
    /// List the topic's objects and delete them, and then report a [`SweepOutcome`].
    Sweep(TopicId),
    /// Ask the controller to remove the pending sweep. This effect is repeated until the image lacks the
    /// pending sweep.
    Clear(TopicId),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SweepOutcome {
    FoundNone,
    Deleted,
    Failed,
}

/// One broker's progress with each pending sweep.
#[derive(Clone, Debug, Default)]
pub struct TopicSweeper {
    topics: BTreeMap<TopicId, SweepProgress>,
}

#[derive(Clone, Copy, Debug)]
struct SweepProgress {
    /// The metadata offset at which the pending sweep was first seen. An older backup may still need the
    /// topic's objects.
    seen_in: Offset,
    /// When the last sweep ended, and how; `None` before the first.
    swept: Option<(Timestamp, SweepOutcome)>,
    is_sweeping: bool,
    /// The end of the first sweep in the current series of sweeps that found nothing.
    empty_since: Option<Timestamp>,
}

impl TopicSweeper {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn poll(&mut self, view: &SweepView<'_>, effects: &mut Vec<SweepEffect>) {
        self.topics.retain(|topic, _| view.pending_sweeps.binary_search(topic).is_ok());
        let mut lacks_backup = false;
        for &topic in view.pending_sweeps {
            let new = SweepProgress {
                seen_in: view.metadata_offset,
                swept: None,
                is_sweeping: false,
                empty_since: None,
            };
            let sweep = self.topics.entry(topic).or_insert(new);
            // The offset falls if the metadata was restored from an older copy.
            sweep.seen_in = sweep.seen_in.min(view.metadata_offset);
            if sweep.is_sweeping || sweeper_of(topic, view.active_brokers) != Some(view.node) {
                continue;
            }
            if view.backup_offset.is_none_or(|backup| backup < sweep.seen_in) {
                lacks_backup = true;
            } else if sweep.has_stayed_empty(view) {
                effects.push(SweepEffect::Clear(topic));
            } else if sweep.is_due(view) {
                sweep.is_sweeping = true;
                effects.push(SweepEffect::Sweep(topic));
            }
        }
        effects.extend(lacks_backup.then_some(SweepEffect::FindBackup));
    }

    /// The oldest of this broker's topics that it has not swept yet, or whose last sweep has failed.
    pub fn oldest_unswept(&self, view: &SweepView<'_>) -> Option<TopicId> {
        let unswept = self.topics.iter().filter(|(topic, sweep)| {
            sweeper_of(**topic, view.active_brokers) == Some(view.node)
                && sweep.swept.is_none_or(|(_, outcome)| outcome == SweepOutcome::Failed)
        });
        unswept.min_by_key(|(_, sweep)| sweep.seen_in).map(|(topic, _)| *topic)
    }

    pub fn on_outcome(&mut self, now: Timestamp, topic: TopicId, outcome: SweepOutcome) {
        let Some(sweep) = self.topics.get_mut(&topic) else { return };
        sweep.is_sweeping = false;
        sweep.swept = Some((now, outcome));
        sweep.empty_since = match outcome {
            SweepOutcome::FoundNone => sweep.empty_since.or(Some(now)),
            SweepOutcome::Deleted => None,
            // A failed sweep does not reset `empty_since`. If an object has arrived meanwhile, either the
            // failed sweep has deleted it or a later sweep finds it.
            SweepOutcome::Failed => sweep.empty_since,
        };
    }
}

impl SweepProgress {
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

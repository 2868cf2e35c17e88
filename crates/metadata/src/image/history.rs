//! Records which history led to an image, so that the controller can tell whether a broker has metadata that
//! the quorum has lost.
//!
//! Offsets and terms do not identify metadata: a quorum that was restored from an older copy uses the same
//! ones again. So each active controller starts a *timeline* with a random id, and an image counts the
//! records of each timeline that it includes. This is a version vector (Parker et al., 1983).

use std::sync::Arc;

use klamm_types::{Offset, QuorumId};

/// How many past timelines an image remembers.
const PAST_MAX: usize = 1_000;

/// A stretch of the metadata log that begins when a controller becomes active or an image is restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Timeline {
    /// A random id.
    pub id: [u8; 16],
    /// A number that is higher than that of every earlier timeline.
    pub sequence: u64,
    /// How many records of the timeline the image includes.
    pub records: u64,
    /// How many of those records are edits: changes of topics, assignments or settings.
    pub edits: u64,
    /// The offset at which an active controller began the timeline, or `None` if it began with a restored
    /// image.
    pub started_at: Option<Offset>,
    /// The offset of the restored image with which the timeline began, if any.
    pub restored_at: Option<Offset>,
    /// The lost quorum that the restored image replaced, if any.
    pub replaced_quorum: Option<QuorumId>,
}

/// How much of the history a node has applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HistoryPosition {
    /// The id of the node's newest timeline.
    pub timeline: [u8; 16],
    pub sequence: u64,
    pub records: u64,
}

/// The timelines of an image. Metadata that awaits its migration may have none.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HistoryImage {
    past: Arc<Vec<Timeline>>,
    current: Option<Timeline>,
}

impl HistoryImage {
    /// The timelines, oldest first.
    pub fn timelines(&self) -> impl DoubleEndedIterator<Item = &Timeline> {
        self.past.iter().chain(&self.current)
    }

    pub fn timeline(&self, id: [u8; 16]) -> Option<&Timeline> {
        self.timelines().rfind(|timeline| timeline.id == id)
    }

    /// The end of this history; `None` if it is empty.
    pub fn position(&self) -> Option<HistoryPosition> {
        self.current.map(|Timeline { id, sequence, records, .. }| HistoryPosition {
            timeline: id,
            sequence,
            records,
        })
    }

    /// The offset at which the newest timeline began.
    pub fn current_start(&self) -> Option<Offset> {
        self.current.and_then(|current| current.started_at.or(current.restored_at))
    }

    /// Whether this history has everything up to `position`. A timeline that is too old to be remembered
    /// counts as included.
    pub fn includes(&self, position: Option<HistoryPosition>) -> bool {
        position.is_none_or(|position| match self.timeline(position.timeline) {
            Some(known) => known.records >= position.records,
            None => self.timelines().next().is_some_and(|oldest| position.sequence < oldest.sequence),
        })
    }

    /// The offset of the first timeline that `other` lacks. The records from there on are only in this
    /// history.
    pub fn diverged_at(&self, other: &Self) -> Option<Offset> {
        let start = |&Timeline { id, sequence, .. }: &Timeline| HistoryPosition {
            timeline: id,
            sequence,
            records: 0,
        };
        self.timelines().find(|timeline| !other.includes(Some(start(timeline))))?.started_at
    }

    /// The offset of the newest restored image. Entries before it may differ from those that a broker has
    /// applied.
    pub fn restored_at(&self) -> Option<Offset> {
        self.timelines().rev().find_map(|timeline| timeline.restored_at)
    }

    /// The ids of the lost quorums that the present quorum has replaced.
    pub fn replaced_quorums(&self) -> Vec<QuorumId> {
        self.timelines().filter_map(|timeline| timeline.replaced_quorum).collect()
    }

    pub(crate) fn start(&mut self, timeline: Timeline) {
        if let Some(previous) = self.current.replace(timeline) {
            let past = Arc::make_mut(&mut self.past);
            past.push(previous);
            past.drain(..past.len().saturating_sub(PAST_MAX));
        }
    }

    /// Counts a replayed record in the current timeline.
    pub(crate) fn count(&mut self, is_edit: bool) {
        if let Some(current) = &mut self.current {
            current.records = current.records.saturating_add(1);
            current.edits = current.edits.saturating_add(u64::from(is_edit));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeline(number: u64) -> Timeline {
        Timeline { id: u128::from(number).to_be_bytes(), sequence: number, ..Timeline::default() }
    }

    #[test]
    fn a_copy_that_goes_on_does_not_include_what_the_original_did() {
        let mut original = HistoryImage::default();
        original.start(timeline(0));
        let mut copy = original.clone();
        original.count(false);
        assert!(original.includes(copy.position()) && !copy.includes(original.position()));
        copy.start(timeline(1));
        (0..5).for_each(|_| copy.count(false));
        assert!(!copy.includes(original.position()) && !original.includes(copy.position()));
        assert!(copy.includes(None));
    }

    #[test]
    fn a_forgotten_timeline_counts_as_included() {
        let mut history = HistoryImage::default();
        history.start(timeline(0));
        let first = history.position();
        (1..2_000).for_each(|number| history.start(timeline(number)));
        assert_eq!(history.timelines().count(), PAST_MAX + 1);
        assert!(history.includes(first));
    }
}

//! Tracks how long committed records have been waiting for their upload.
//!
//! Producers choose timestamps freely, so the machine itself records when it first saw each high watermark.
//! Followers do so too, so that an election does not restart the wait.

use klamm_types::{Offset, Timestamp};

use super::TierView;

/// The most entries in `Pending::samples`. At this number, neighbours are merged and keep the earlier time.
const SAMPLES_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Pending {
    /// High watermarks in ascending order, each with a time. The records between the previous sample and this
    /// one were first seen at that time or later.
    samples: Vec<(Offset, Timestamp)>,
    has_observed: bool,
}

impl Pending {
    pub(super) fn observe(&mut self, view: &TierView<'_>) {
        let start = view.pending_start();
        let end = view.log.high_watermark;
        let is_first = !std::mem::replace(&mut self.has_observed, true);
        self.samples.retain(|(offset, _)| *offset > start);
        if end <= start || !view.settings.uploads() {
            return self.samples.clear();
        }
        // The high watermark has not risen. If it has fallen, a truncation has removed the records of the
        // later samples.
        if let Some(last) = self.samples.iter().position(|(offset, _)| *offset >= end) {
            self.samples.truncate(last + 1);
            self.samples[last].0 = end;
            return;
        }
        if self.samples.len() == SAMPLES_MAX {
            self.samples =
                self.samples.as_chunks().0.iter().map(|[first, second]| (second.0, first.1)).collect();
        }
        let waited_ms = if is_first { waited_before_start(view) } else { 0 };
        self.samples.push((end, view.now.plus_millis(-waited_ms)));
    }

    /// The time at which the oldest waiting record was first seen, or an earlier time.
    pub(super) fn since(&self) -> Option<Timestamp> {
        self.samples.first().map(|(_, since)| *since)
    }
}

/// Estimates from timestamps how long records waited before this broker started. Without that, a broker that
/// restarts often would never reach the upload interval.
fn waited_before_start(view: &TierView<'_>) -> i64 {
    let Some(pointer) = view.pointer else { return 0 };
    let pending = view.log.segment_from(view.pending_start()).map(|(segment, _)| segment.max_timestamp);
    let known = [Some(pointer.max_timestamp), pending].into_iter().flatten().find(|time| time.0 >= 0);
    known.map_or(0, |time| view.wall.millis_since(time).clamp(0, view.settings.upload_interval_ms))
}

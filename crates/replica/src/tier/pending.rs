//! Since when committed records have been waiting for their upload.
//!
//! Producers choose timestamps freely, so the machine notes itself when it first saw each high watermark. Followers do
//! too, so an election does not restart the wait.

use klamm_types::{Offset, Timestamp};

use super::TierView;

const MARKS_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Pending {
    /// Ascending. The records below an offset, and above the one before it, were first seen at that time or later.
    marks: Vec<(Offset, Timestamp)>,
    has_observed: bool,
}

impl Pending {
    pub(super) fn observe(&mut self, view: &TierView<'_>) {
        let start = view.pending_start();
        let end = view.log.high_watermark;
        let is_first = !std::mem::replace(&mut self.has_observed, true);
        self.marks.retain(|(offset, _)| *offset > start);
        if end <= start || !view.settings.uploads() {
            return self.marks.clear();
        }
        // A truncation has removed what the later marks stood for.
        if let Some(last) = self.marks.iter().position(|(offset, _)| *offset >= end) {
            self.marks.truncate(last + 1);
            self.marks[last].0 = end;
            return;
        }
        if self.marks.len() == MARKS_MAX {
            self.marks = self.marks.chunks_exact(2).map(|pair| (pair[1].0, pair[0].1)).collect();
        }
        let waited_ms = if is_first { waited_before_start(view) } else { 0 };
        self.marks.push((end, view.now.plus_millis(-waited_ms)));
    }

    /// When the oldest waiting record was first seen, or earlier.
    pub(super) fn since(&self) -> Option<Timestamp> {
        self.marks.first().map(|(_, since)| *since)
    }
}

/// An estimate from timestamps. Without it, a broker that restarts often would never reach the upload interval.
fn waited_before_start(view: &TierView<'_>) -> i64 {
    let Some(pointer) = view.pointer else { return 0 };
    let pending = view.log.segment_from(view.pending_start()).map(|(segment, _)| segment.max_timestamp);
    let known = [Some(pointer.max_timestamp), pending].into_iter().flatten().find(|time| time.0 >= 0);
    known.map_or(0, |time| view.wall.millis_since(time).clamp(0, view.settings.upload_interval_ms))
}

//! Chooses the range of offsets for a leader's next upload. Such a range is called a cut.
//!
//! A tiered topic is uploaded segment by segment. Of a compacted topic the store has only a *copy* for
//! restores, which an upload extends or replaces.

use std::ops::Range;

use klamm_types::{LeaderEpoch, Offset, TierPointer};

use super::{TierLog, TierSegment, TierView, Upload};

/// A value that changes whenever records may have been removed from a compacted log. If the store's copy of
/// the log began at another revision, it may still have these records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Revision {
    log_start_offset: Offset,
    compacted_end: Offset,
    cleaner_passes: u64,
}

impl Revision {
    pub(super) const fn of(log: &TierLog<'_>) -> Self {
        let TierLog { log_start_offset, compacted_end, cleaner_passes, .. } = *log;
        Self { log_start_offset, compacted_end, cleaner_passes }
    }
}

/// Returns the upload that is due after `pointer`, if any. The oldest pending record has waited for
/// `waited_ms`. `copied` is the `Revision` at which the copy of a compacted log began, if this leader knows
/// it.
pub(super) fn next_upload(
    view: &TierView<'_>,
    pointer: &TierPointer,
    leader_epoch: LeaderEpoch,
    waited_ms: i64,
    copied: Option<Revision>,
) -> Option<Upload> {
    let offsets = if pointer.is_copy {
        cut_copy(view, pointer, waited_ms, copied)
    } else {
        cut_tiered(view, waited_ms)
    };
    let offsets = offsets.filter(|offsets| !offsets.is_empty() && offsets.end >= pointer.end)?;
    let previous = Some(*pointer).filter(|pointer| !pointer.is_empty() && offsets.start == pointer.end);
    Some(Upload { sequence: pointer.next().sequence, leader_epoch, offsets, previous })
}

/// Chooses the range for a tiered topic. It never spans local segments, so that retention deletes in steps
/// that are no larger than without tiering.
fn cut_tiered(view: &TierView<'_>, waited_ms: i64) -> Option<Range<Offset>> {
    let start = view.pending_start();
    let (segment, is_rolled) = view.log.segment_from(start)?;
    let is_complete = is_rolled && segment.end_offset <= view.log.last_stable_offset;
    let is_due = is_complete || waited_ms >= view.settings.upload_interval_ms;
    let end = segment.end_offset.min(view.log.last_stable_offset);
    (is_due && has_reached_lag(view, segment, waited_ms)).then_some(start..end)
}

/// Whether the segment is old enough, or followed by enough bytes, for the topic's delay of uploads.
fn has_reached_lag(view: &TierView<'_>, segment: &TierSegment, waited_ms: i64) -> bool {
    // A missing timestamp, or one in the future, must not hold back this segment and all later ones.
    let is_dated = (0..=view.wall.0).contains(&segment.max_timestamp.0);
    let age_ms = if is_dated { view.wall.millis_since(segment.max_timestamp) } else { waited_ms };
    let by_age = view.settings.copy_lag_ms.map(|lag| age_ms >= lag);
    let by_size = view.settings.copy_lag_bytes.map(|lag| view.log.size_from(segment.end_offset) >= lag);
    matches!((by_age, by_size), (None, None) | (Some(true), _) | (_, Some(true)))
}

/// Chooses the range for a compacted topic. The upload either extends the copy in the store, or replaces it
/// with the whole log.
fn cut_copy(
    view: &TierView<'_>,
    pointer: &TierPointer,
    waited_ms: i64,
    copied: Option<Revision>,
) -> Option<Range<Offset>> {
    let log = &view.log;
    let whole = log.log_start_offset..log.last_stable_offset;
    // With `max.compaction.lag.ms`, removed records must leave the store's copy too, so a new revision
    // replaces the copy. A new leader does not know the copy's revision, and replaces it once.
    let may_have_erased = view.settings.has_compaction_deadline && copied != Some(Revision::of(log));
    if may_have_erased || pointer.bytes / 2 > log.size() {
        return Some(whole);
    }
    let start = view.pending_start();
    let (segment, is_rolled) = log.segment_from(start)?;
    let is_complete = is_rolled && segment.end_offset <= log.last_stable_offset;
    if start >= log.last_stable_offset || !(is_complete || waited_ms >= view.settings.upload_interval_ms) {
        return None;
    }
    // If compaction may have removed a tombstone that the copy lacks, the copy would keep the deleted value.
    let may_lack_tombstone = log.compacted_end > pointer.end;
    let starts_over = may_lack_tombstone || log.size() <= view.settings.whole_copy_bytes_max;
    Some(if starts_over { whole } else { start..log.last_stable_offset })
}

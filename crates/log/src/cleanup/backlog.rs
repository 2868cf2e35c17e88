//! Says what a log still has although its settings ask for its removal. The broker watches for how long.

use std::ops::Range;

use klamm_types::{Offset, Timestamp};

use super::compaction::{first_timestamp, last_offset};
use crate::config::LogConfig;
use crate::error::LogError;
use crate::log::Log;

/// The work that is due in a log. Compaction has a deadline only with `max.compaction.lag.ms`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CleanupBacklog {
    /// The segments that retention would remove.
    pub expired: Option<Range<Offset>>,
    /// From the first dirty offset through the start of the last segment that has exceeded the lag.
    pub uncompacted: Option<Range<Offset>>,
    /// Whether tombstones or markers have expired since the last pass.
    pub has_expired_tombstones: bool,
    /// The first expired tombstone or marker that the last pass had to keep, unless it is the last record.
    pub first_retained: Option<Offset>,
}

impl Log {
    /// Changes nothing, but may read from the disk.
    pub fn cleanup_backlog(&self, now: Timestamp) -> Result<CleanupBacklog, LogError> {
        let removals = self.expired(self.keeps_all(), Some(now), self.high_watermark(), &mut 0)?;
        let ends = removals.first().zip(removals.last());
        let expired = ends.map(|(first, last)| first.offsets.start..last.offsets.end);
        let config = self.config();
        if !config.cleanup_policy.compact || config.max_compaction_lag_ms == i64::MAX {
            return Ok(CleanupBacklog { expired, ..CleanupBacklog::default() });
        }
        let removable = self.log_start_offset()..last_offset(self);
        let kept = self.compaction.kept().unwrap_or_default();
        Ok(CleanupBacklog {
            expired,
            uncompacted: self.uncompacted(&config, now)?,
            has_expired_tombstones: kept.last_horizon.is_some_and(|at| at <= now)
                && self.first_dirty_offset() > removable.start,
            first_retained: kept
                .first_retained
                .filter(|first| removable.contains(first) && !self.keeps_tombstones()),
        })
    }

    fn uncompacted(&self, config: &LogConfig, now: Timestamp) -> Result<Option<Range<Offset>>, LogError> {
        let is_past_lag = |time: Timestamp| now.millis_since(time) > config.max_compaction_lag_ms;
        let too_young = now.plus_millis(config.min_compaction_lag_ms.saturating_neg());
        let start = self.first_dirty_offset();
        let segments = self.segments();
        let mut due = None;
        for (i, segment) in segments.iter().enumerate() {
            let next = segments.get(i + 1).map(|next| next.base_offset());
            if next.unwrap_or_else(|| self.log_end_offset()) <= start || segment.size() == 0 {
                continue;
            }
            // The lag of the active segment counts from its creation, however old its records are.
            let is_ready = match next {
                Some(end) => end <= self.high_watermark(),
                None => is_past_lag(self.writer().state.active.created),
            };
            if !is_ready || (config.min_compaction_lag_ms > 0 && segment.newest_time()? > Some(too_young)) {
                break;
            }
            if first_timestamp(segment)?.is_some_and(is_past_lag) {
                due = Some(start..segment.base_offset().max(start).plus(1));
            }
        }
        Ok(due)
    }
}

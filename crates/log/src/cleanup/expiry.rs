//! Decides which local segments retention removes, without I/O. [`retention`](super::retention) reads the facts
//! and removes the files.

use std::ops::Range;

use klamm_types::{Offset, Timestamp};

use crate::config::LogConfig;

/// The two times that periodic work on a log needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeletionTime {
    /// The wall-clock time, for timestamps and intervals. It may jump, so no deletion for age relies on it.
    pub wall: Timestamp,
    /// The time on which the nodes agree, for deletions. While it is `None`, nothing is deleted for its age.
    pub agreed: Option<Timestamp>,
}

/// Uses one trusted time as both the wall-clock time and the agreed time.
impl From<Timestamp> for DeletionTime {
    fn from(now: Timestamp) -> Self {
        Self { wall: now, agreed: Some(now) }
    }
}

/// Why a segment is removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemovalReason {
    /// The log start has passed it: by DeleteRecords, or by the leader's retention.
    BelowLogStart,
    Size,
    Age,
}

impl RemovalReason {
    pub fn name(self) -> &'static str {
        match self {
            Self::BelowLogStart => "below the log start",
            Self::Size => "retention.bytes",
            Self::Age => "retention.ms",
        }
    }
}

/// Adjacent segments that are removed for the same reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Removal {
    pub reason: RemovalReason,
    pub offsets: Range<Offset>,
    pub segments: usize,
    pub bytes: u64,
}

/// What retention knows about a segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentFacts {
    pub offsets: Range<Offset>,
    pub bytes: u64,
    pub is_active: bool,
    /// No record of the segment is newer than this; `None` if its age is unknown.
    pub newest: Option<Timestamp>,
}

/// One run of retention over a log. It is offered the segments from the oldest on, until it keeps one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocalRetention {
    /// From the log start to the high watermark.
    committed: Range<Offset>,
    /// By how many bytes the log exceeds `retention.bytes`.
    surplus: u64,
    /// A segment expires if all its records are older than this.
    expired_before: Option<Timestamp>,
    removals: Vec<Removal>,
}

impl LocalRetention {
    /// A run that removes only the segments below the log start. `committed` ends at the high watermark.
    pub fn new(committed: Range<Offset>) -> Self {
        Self { committed, surplus: 0, expired_before: None, removals: Vec::new() }
    }

    /// Also applies the limits of `config` to a log of `log_bytes`, at the `agreed` time.
    #[must_use]
    pub fn with_limits(mut self, config: &LogConfig, log_bytes: u64, agreed: Option<Timestamp>) -> Self {
        if config.has_retention() {
            self.surplus = config.retention_bytes.map_or(0, |keep| log_bytes.saturating_sub(keep));
            let limit = agreed.zip(config.retention_ms);
            self.expired_before = limit.map(|(now, keep_ms)| now.plus_millis(keep_ms.saturating_neg()));
        }
        self
    }

    /// Whether [`SegmentFacts::newest`] can change the decision about `segment`. It may cost a read.
    pub fn needs_age(&self, segment: &SegmentFacts) -> bool {
        self.expired_before.is_some() && self.is_removable(segment) && self.reason(segment).is_none()
    }

    /// Whether `segment` is older than `retention.ms`.
    pub fn is_expired(&self, segment: &SegmentFacts) -> bool {
        segment.newest.zip(self.expired_before).is_some_and(|(newest, limit)| newest < limit)
    }

    /// Returns whether the next segment is removed.
    pub fn try_remove(&mut self, segment: &SegmentFacts) -> bool {
        let Some(reason) = self.reason(segment).filter(|_| self.is_removable(segment)) else { return false };
        self.surplus = self.surplus.saturating_sub(segment.bytes);
        match self.removals.last_mut().filter(|last| last.reason == reason) {
            Some(last) => {
                last.offsets.end = segment.offsets.end;
                last.segments += 1;
                last.bytes += segment.bytes;
            }
            None => {
                let offsets = segment.offsets.clone();
                self.removals.push(Removal { reason, offsets, segments: 1, bytes: segment.bytes });
            }
        }
        true
    }

    /// The removed segments, oldest first.
    pub fn into_removals(self) -> Vec<Removal> {
        self.removals
    }

    fn is_removable(&self, segment: &SegmentFacts) -> bool {
        segment.offsets.end <= self.committed.end && (!segment.is_active || segment.bytes > 0)
    }

    fn reason(&self, segment: &SegmentFacts) -> Option<RemovalReason> {
        if segment.offsets.end <= self.committed.start {
            return Some(RemovalReason::BelowLogStart);
        }
        if !segment.is_active && self.surplus >= segment.bytes.max(1) {
            return Some(RemovalReason::Size);
        }
        self.is_expired(segment).then_some(RemovalReason::Age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs retention on five segments of ten offsets and 100 bytes, each a second newer than the one before.
    fn run(high_watermark: i64, agreed: Option<i64>) -> Vec<(RemovalReason, i64, u64)> {
        let config =
            LogConfig { retention_ms: Some(500), retention_bytes: Some(250), ..LogConfig::default() };
        let retention = LocalRetention::new(Offset(15)..Offset(high_watermark));
        let mut retention = retention.with_limits(&config, 500, agreed.map(Timestamp));
        let segment = |i: i64| SegmentFacts {
            offsets: Offset(i * 10)..Offset(i * 10 + 10),
            bytes: 100,
            is_active: i == 4,
            newest: Some(Timestamp(i * 1_000)),
        };
        (0..5).all(|i| retention.try_remove(&segment(i)));
        retention
            .into_removals()
            .into_iter()
            .map(|gone| (gone.reason, gone.offsets.end.0, gone.bytes))
            .collect()
    }

    #[test]
    fn each_removal_has_its_reason_and_age_needs_an_agreed_time() {
        use RemovalReason::{Age, BelowLogStart, Size};
        let undated = [(BelowLogStart, 10, 100), (Size, 20, 100)];
        assert_eq!(run(50, None), undated);
        assert_eq!(run(50, Some(2_500)), undated);
        assert_eq!(run(50, Some(2_501))[2..], [(Age, 30, 100)]);
        assert_eq!(run(49, Some(9_000))[2..], [(Age, 40, 200)], "the last segment is not committed");
        assert_eq!(run(50, Some(9_000))[2..], [(Age, 50, 300)]);
    }
}

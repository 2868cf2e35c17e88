//! Tracks how far a mirrored partition (the copy) is behind its source. The leader learns this from the
//! requests of the copiers. So metrics and tools need no connection to the source.

use klamm_types::{Offset, Timestamp};

/// What a leader has heard from copiers since its election.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorProgress {
    heard_at: Timestamp,
    /// The high watermark of the source in the last report.
    source_end: Option<Offset>,
    /// The copy has all that the source had before this time.
    behind_since: Timestamp,
    /// An end offset of the source, and when it was reported. Once the copy reaches the offset,
    /// `behind_since` becomes that time.
    awaited: (Offset, Timestamp),
}

/// The state of a mirrored partition at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorLag {
    /// The high watermark of the copy.
    pub end: Offset,
    /// The last end of the source that a copier has reported, if there is one.
    pub source_end: Option<Offset>,
    /// For how long the source has had records that the copy lacks. It may be up to twice the true value.
    pub behind_ms: u64,
    /// The time since the last request of a copier, or since the election.
    pub silent_ms: u64,
    /// The failure in the record of the mirror, if the caller adds it.
    pub failure: Option<String>,
}

impl MirrorLag {
    /// The number of offsets that the copy lacks.
    pub fn records(&self) -> Option<u64> {
        self.source_end.map(|source_end| self.end.distance_to(source_end))
    }
}

impl MirrorProgress {
    pub fn new(elected_at: Timestamp) -> Self {
        let awaited = (Offset::ZERO, elected_at);
        Self { heard_at: elected_at, source_end: None, behind_since: elected_at, awaited }
    }

    /// Notes a request of a running copier, which has seen the source end at `end`.
    pub fn on_report(&mut self, now: Timestamp, high_watermark: Offset, end: Offset) {
        if self.source_end.is_none_or(|known| known <= high_watermark) {
            self.behind_since = now;
            self.awaited = (end, now);
        } else if self.awaited.0 <= high_watermark {
            self.behind_since = self.awaited.1;
            self.awaited = (end, now);
        }
        self.source_end = Some(end);
        self.heard_at = now;
    }

    pub fn lag(&self, now: Timestamp, high_watermark: Offset) -> MirrorLag {
        let since = |time| u64::try_from(now.millis_since(time)).unwrap_or(0);
        let is_behind = self.source_end.is_some_and(|end| end > high_watermark);
        MirrorLag {
            end: high_watermark,
            source_end: self.source_end,
            behind_ms: if is_behind { since(self.behind_since) } else { 0 },
            silent_ms: since(self.heard_at),
            failure: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_backlog_never_looks_smaller_than_it_is() {
        let mut progress = MirrorProgress::new(Timestamp(0));
        // The source gets one record in each millisecond, and the copy gets it 100 ms later.
        for now in (0..2_000).step_by(10) {
            let copied = Offset((now - 100).max(0));
            progress.on_report(Timestamp(now), copied, Offset(now));
            let lag = progress.lag(Timestamp(now), copied);
            assert!(now < 200 || (100..=200).contains(&lag.behind_ms), "{lag:?} at {now}");
        }
    }

    #[test]
    fn a_quiet_source_has_no_lag_and_new_records_count_from_their_report() {
        let mut progress = MirrorProgress::new(Timestamp(0));
        assert_eq!(progress.lag(Timestamp(5), Offset(7)).records(), None);
        progress.on_report(Timestamp(10), Offset(7), Offset(7));
        let quiet = progress.lag(Timestamp(5_000), Offset(7));
        assert_eq!((quiet.records(), quiet.behind_ms, quiet.silent_ms), (Some(0), 0, 4_990));
        progress.on_report(Timestamp(5_000), Offset(7), Offset(9));
        let behind = progress.lag(Timestamp(5_020), Offset(7));
        assert_eq!((behind.records(), behind.behind_ms), (Some(2), 20));
    }
}

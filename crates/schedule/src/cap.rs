//! Estimates a disk's throughput *cap*, and decides whether the appends are near it.
//!
//! A disk shows its cap only while it is saturated with large writes. The estimate is kept afterwards, because the
//! journal would otherwise saturate the disk again as soon as it had caught up.

use std::time::Duration;

/// A disk is saturated if it syncs for this percentage of a period ...
const BUSY_PERCENT_MIN: u32 = 90;
/// ... and the mean fsync is this slow. Group commit keeps any disk busy, but with quick fsyncs.
const SYNC_TIME_MIN: Duration = Duration::from_millis(50);
/// The mean must also be this many times the quick ones, or the time is only the disk's latency.
const LATENCY_FACTOR: u32 = 4;
/// Smaller fsyncs may be slow for lack of IOPS, which the journal saves.
pub(crate) const SMALL_SYNC_BYTES: u64 = 128 << 10;
/// The estimate is a moving average over this many periods.
const PERIODS: u64 = 4;
/// Appends at this percentage of the cap need all of it if they are written twice, with the file system's own writes.
const NEAR_PERCENT: u64 = 40;
/// With small fsyncs, the file system's own writes take the rest of the cap.
const REACHED_PERCENT: u64 = 60;
/// A disk that writes this percentage of its estimate has recovered from a stall, or was given more throughput.
const REFUTED_PERCENT: u64 = 150;
/// Nothing refutes a wrong estimate while the load stays the same. So it is dropped if no period shows it for this long.
const AGE_MAX: Duration = Duration::from_mins(15);

/// What a directory has done in about a second.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Period {
    pub(crate) length: Duration,
    /// The time in which at least one fsync was in progress.
    pub(crate) busy_time: Duration,
    /// The sum of the durations of all fsyncs.
    pub(crate) sync_time: Duration,
    pub(crate) syncs: u32,
    /// The duration of the quick fsyncs.
    pub(crate) latency: Duration,
    /// This includes the journal's copies.
    pub(crate) synced_bytes: u64,
    pub(crate) appended_bytes: u64,
}

impl Period {
    fn is_busy(&self) -> bool {
        self.busy_time * 100 >= self.length * BUSY_PERCENT_MIN
    }

    fn shows_cap(&self) -> bool {
        self.is_busy()
            && self.sync_time >= SYNC_TIME_MIN.max(self.latency * LATENCY_FACTOR) * self.syncs
            && self.synced_bytes >= SMALL_SYNC_BYTES * u64::from(self.syncs)
    }

    fn per_second(&self, bytes: u64) -> u64 {
        (bytes as f64 / self.length.as_secs_f64()) as u64
    }

    fn exceeds(&self, bytes: u64, cap: u64, percent: u64) -> bool {
        self.per_second(bytes) * 100 > cap * percent
    }
}

#[derive(Debug, Default)]
pub(crate) struct Cap {
    /// The operator's figure, which replaces the estimate. Both are in bytes per second.
    stated: Option<u64>,
    estimate: Option<u64>,
    age: Duration,
    last: Period,
}

impl Cap {
    pub(crate) fn new(stated: Option<u64>) -> Self {
        Self { stated, ..Self::default() }
    }

    pub(crate) fn on_period(&mut self, period: &Period) {
        self.last = *period;
        self.age += period.length;
        if period.shows_cap() {
            let synced = period.per_second(period.synced_bytes);
            self.estimate = Some((self.estimate.unwrap_or(synced) * (PERIODS - 1) + synced) / PERIODS);
            self.age = Duration::ZERO;
        } else {
            self.estimate.take_if(|cap| {
                self.age > AGE_MAX || period.exceeds(period.synced_bytes, *cap, REFUTED_PERCENT)
            });
        }
    }

    fn estimate(&self) -> Option<u64> {
        self.stated.or(self.estimate)
    }

    /// `recent_bytes` were appended in the last `length`. That shows a rise before the journal has doubled a whole period.
    pub(crate) fn is_near(&self, recent_bytes: u64, length: Duration) -> bool {
        let recent = Period { length, appended_bytes: recent_bytes, ..Period::default() };
        let needs =
            |cap| [self.last, recent].iter().any(|it| it.exceeds(it.appended_bytes, cap, NEAR_PERCENT));
        self.estimate().is_some_and(needs)
    }

    /// The estimate, if the disk was saturated in the last period.
    pub(crate) fn reached(&self) -> Option<u64> {
        let last = &self.last;
        let is_used_up = |cap| last.is_busy() && last.exceeds(last.synced_bytes, cap, REACHED_PERCENT);
        self.estimate().filter(|cap| last.shows_cap() || is_used_up(*cap))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// A second in which `threads` threads have synced without a pause.
    fn busy(threads: u32, syncs: u32, synced_mb: u64, appended_mb: u64) -> Period {
        let length = Duration::from_secs(1);
        Period {
            length,
            busy_time: length,
            sync_time: length * threads,
            syncs,
            latency: Duration::from_millis(1),
            synced_bytes: synced_mb * MB,
            appended_bytes: appended_mb * MB,
        }
    }

    fn is_near(cap: &Cap) -> bool {
        cap.is_near(0, Duration::from_secs(1))
    }

    fn after(periods: impl IntoIterator<Item = Period>) -> Cap {
        let mut cap = Cap::default();
        periods.into_iter().for_each(|period| cap.on_period(&period));
        cap
    }

    #[test]
    fn the_journal_gives_way_for_as_long_as_the_load_needs_that() {
        let mut cap = after([busy(8, 50, 25, 18)]);
        assert_eq!((is_near(&cap), cap.reached()), (true, Some(25 * MB)));
        for _ in 0..600 {
            cap.on_period(&busy(16, 600, 18, 18));
            assert!(is_near(&cap));
        }
        cap.on_period(&Period { busy_time: Duration::from_millis(200), ..busy(1, 500, 14, 7) });
        assert_eq!((is_near(&cap), cap.reached(), cap.estimate()), (false, None, Some(25 * MB)));
        cap.on_period(&Period { busy_time: Duration::from_millis(800), ..busy(1, 700, 20, 14) });
        assert_eq!((is_near(&cap), cap.reached()), (true, None), "it need not saturate the disk again");
    }

    #[test]
    fn other_limits_are_not_taken_for_a_cap() {
        for (why, period) in [
            ("the disk is fast", busy(1, 1_000, 400, 200)),
            ("it lacks IOPS", busy(16, 200, 6, 5)),
            ("it has stalled", busy(1, 20, 1, 10)),
            ("it has a high latency", Period { latency: Duration::from_millis(80), ..busy(1, 10, 20, 10) }),
            ("it is often idle", Period { busy_time: Duration::from_millis(500), ..busy(8, 50, 25, 18) }),
        ] {
            assert_eq!(after([period; 5]).estimate(), None, "{why}");
        }
    }

    #[test]
    fn a_wrong_estimate_does_not_last() {
        let stall = busy(1, 1, 2, 10);
        assert!(is_near(&after([stall])));
        assert!(!is_near(&after([stall, busy(1, 1_000, 10, 10)])));
        assert!(!is_near(&after([stall].into_iter().chain([busy(1, 1_000, 2, 2); 901]))));
    }

    #[test]
    fn an_estimate_lasts_while_the_disk_confirms_it() {
        let mut cap = Cap::default();
        for _ in 0..2_000 {
            cap.on_period(&busy(8, 50, 25, 18));
            assert_eq!(cap.estimate(), Some(25 * MB));
        }
    }

    #[test]
    fn a_stated_cap_needs_no_saturation() {
        let mut cap = Cap::new(Some(25 * MB));
        cap.on_period(&busy(1, 1_000, 24, 12));
        assert_eq!((is_near(&cap), cap.reached()), (true, Some(25 * MB)));
        cap.on_period(&busy(1, 1_000, 10, 5));
        assert_eq!((is_near(&cap), cap.reached()), (false, None));
    }

    #[test]
    fn the_estimate_follows_the_disk() {
        let then = |period| after([busy(3, 40, 100, 0)].into_iter().chain([period; 20])).estimate().unwrap();
        assert_eq!([25, 200].map(|mb| then(busy(3, 40, mb, 0)) / MB), [25, 199]);
    }

    #[test]
    fn an_estimate_that_is_too_high_does_not_keep_the_journal() {
        let mut cap = after([busy(2, 10, 48, 0)]);
        let twice_written = busy(8, 50, 23, 12);
        let seconds = (1..=60).find(|_| {
            cap.on_period(&twice_written);
            is_near(&cap)
        });
        assert_eq!(seconds, Some(5));
    }
}

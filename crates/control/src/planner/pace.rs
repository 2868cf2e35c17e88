//! How fast moves may copy: as fast as they can without slowing producers down.
//!
//! Every broker reports how long its Produce requests take. While nothing is copied, that is its *baseline*. During
//! moves, one rate applies to every target. It halves when any broker is much slower than its baseline, and rises
//! otherwise.

use std::collections::BTreeMap;

use klamm_types::{BrokerId, Timestamp};

use super::{Latencies, LoadReport};

/// The rate in bytes a second at which moves begin, and the lowest one.
const RATE_FIRST: u64 = 8 << 20;
const RATE_MIN: u64 = 1 << 20;
/// The rate changes at most once in this time, so that each change shows in the reports before the next one.
const CHANGE_GAP_MS: i64 = 1_500;
/// After this long without copying, the moves are over.
const QUIET_AFTER_MS: i64 = 3_000;
/// A report with fewer requests says too little.
const REQUESTS_MIN: u64 = 10;

#[derive(Clone, Debug)]
pub(super) struct Pace {
    rate: u64,
    changed_at: Timestamp,
    copied_at: Option<Timestamp>,
    /// Until producers have suffered once, the rate doubles.
    has_backed_off: bool,
    /// What the reports since the last change have shown.
    is_strained: bool,
    is_rate_used: bool,
    baselines: BTreeMap<BrokerId, Latencies>,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            rate: RATE_FIRST,
            changed_at: Timestamp(0),
            copied_at: None,
            has_backed_off: false,
            is_strained: false,
            is_rate_used: false,
            baselines: BTreeMap::new(),
        }
    }
}

impl Pace {
    /// Returns the rate from now on.
    pub(super) fn on_report(&mut self, report: &LoadReport, now: Timestamp) -> u64 {
        if report.copied_bytes > 0 {
            self.copied_at = Some(now);
        }
        let quiet_ms = QUIET_AFTER_MS + i64::from(report.window_ms);
        let is_quiet = self.copied_at.is_none_or(|at| now.millis_since(at) > quiet_ms);
        if count(&report.latencies) >= REQUESTS_MIN {
            match self.baselines.get(&report.broker) {
                // At the lowest rate, moves are not the cause: the load itself has changed.
                Some(baseline) if !is_quiet && self.rate > RATE_MIN => {
                    self.is_strained |= is_much_slower(&report.latencies, baseline);
                }
                _ => _ = self.baselines.insert(report.broker, report.latencies.clone()),
            }
        }
        self.is_rate_used |= report.bytes_per_second() >= self.rate / 2;
        if is_quiet {
            *self =
                Self { changed_at: now, baselines: std::mem::take(&mut self.baselines), ..Self::default() };
        } else if now.millis_since(self.changed_at) >= CHANGE_GAP_MS {
            self.change(now);
        }
        self.rate
    }

    fn change(&mut self, now: Timestamp) {
        if self.is_strained {
            self.rate = (self.rate / 2).max(RATE_MIN);
            self.has_backed_off = true;
        } else if self.is_rate_used {
            self.rate = self.rate.saturating_add(if self.has_backed_off { self.rate / 8 } else { self.rate });
        }
        (self.changed_at, self.is_strained, self.is_rate_used) = (now, false, false);
    }
}

fn count(latencies: &Latencies) -> u64 {
    latencies.counts.iter().fold(0, |sum, count| sum.saturating_add(*count))
}

/// Whether the mean has grown by half, or 3 % of the requests are in buckets beyond that of the baseline's p99.
fn is_much_slower(now: &Latencies, baseline: &Latencies) -> bool {
    let requests = u128::from(count(now));
    let usual_requests = u128::from(count(baseline));
    let from = |latencies: &Latencies, bucket: usize| -> u128 {
        latencies.counts.iter().skip(bucket).map(|count| u128::from(*count)).sum()
    };
    let rare = (0..=baseline.counts.len()).find(|bucket| from(baseline, *bucket) * 100 <= usual_requests);
    let has_longer_tail = rare.is_some_and(|bucket| from(now, bucket) * 100 > requests * 3);
    has_longer_tail
        || u128::from(now.micros) / requests * 2 > u128::from(baseline.micros) / usual_requests * 3
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A broker that copies at the allowed rate for `seconds`, with the latency that `micros_at` gives for a rate.
    fn run(
        pace: &mut Pace,
        seconds: std::ops::Range<i64>,
        copies: bool,
        micros_at: impl Fn(u64) -> u64,
    ) -> Vec<u64> {
        let report = |second| {
            let copied_bytes = if copies { pace.rate } else { 0 };
            let report = LoadReport {
                broker: BrokerId(1),
                capacity_bytes: 0,
                free_bytes: 0,
                is_complete: false,
                sizes: Vec::new(),
                window_ms: 1_000,
                copied_bytes,
                latencies: Latencies { counts: vec![100, 0], micros: 100 * micros_at(copied_bytes) },
            };
            pace.on_report(&report, Timestamp(second * 1_000))
        };
        seconds.map(report).collect()
    }

    #[test]
    fn the_rate_stays_near_what_producers_can_bear() {
        const BEARABLE: u64 = 100 << 20;
        let latency = |rate| if rate > BEARABLE { 5_000 } else { 1_000 };
        let mut pace = Pace::default();
        run(&mut pace, 0..5, false, latency);
        let rates = run(&mut pace, 5..200, true, latency);
        assert!(rates[10..].iter().all(|rate| (BEARABLE / 2..BEARABLE * 4 / 3).contains(rate)), "{rates:?}");
        assert_eq!(run(&mut pace, 200..210, false, latency).last(), Some(&RATE_FIRST));
    }

    #[test]
    fn producers_that_are_slow_for_another_reason_do_not_hold_moves_for_ever() {
        let mut pace = Pace::default();
        run(&mut pace, 0..5, false, |_| 1_000);
        let rates = run(&mut pace, 5..100, true, |_| 9_000);
        assert!(rates.contains(&RATE_MIN) && rates.last() > Some(&RATE_FIRST), "{rates:?}");
    }

    #[test]
    fn a_longer_tail_counts_although_the_mean_stays() {
        let latencies = |counts: [u64; 3]| Latencies { counts: counts.to_vec(), micros: 1_000 };
        assert!(is_much_slower(&latencies([950, 10, 40]), &latencies([950, 45, 5])));
        assert!(!is_much_slower(&latencies([900, 80, 20]), &latencies([950, 45, 5])));
    }
}

//! Chooses how fast moves may copy: as fast as possible without slowing producers down.
//!
//! Every broker reports how long its Produce requests take. The latencies while nothing is copied are the
//! broker's *baseline*. During moves, one rate limit applies to every target broker. The rate falls while the
//! requests of one broker, or of all brokers together, are much slower than their baseline. Otherwise it
//! rises.

use std::collections::{BTreeMap, VecDeque};

use klamm_types::{BrokerId, Timestamp};

use super::{Latencies, LoadReport};

/// The rate in bytes a second at which moves start.
const RATE_FIRST: u64 = 8 << 20;
const RATE_MIN: u64 = 4 << 20;
/// The rate changes at most once in this time, so that each change shows in the reports before the next one.
const CHANGE_GAP_MS: i64 = 1_500;
/// The moves count as finished when no broker has copied anything for this long.
const QUIET_AFTER_MS: i64 = 3_000;
/// The latencies of a report with fewer requests are ignored.
const REQUESTS_MIN: u64 = 10;
/// Fewer additional slow requests than this can be chance, since one slow sync delays several.
const SLOW_REQUESTS_MIN: u64 = 4;
const BASELINE_REPORTS: usize = 16;

#[derive(Clone, Debug)]
pub(super) struct Pace {
    rate: u64,
    changed_at: Timestamp,
    copied_at: Option<Timestamp>,
    /// Whether the rate has been lowered once. Until then it doubles, and afterwards it grows by an eighth.
    has_backed_off: bool,
    /// Each broker's latencies since the last change of the rate.
    strains: BTreeMap<BrokerId, Strain>,
    /// Whether a broker has copied at half the rate or more. A limit that is not reached is not raised.
    is_rate_used: bool,
    /// Whether the strain was high at the last change. The rate falls only the second time in a row, since a
    /// disk may stall once for other reasons.
    was_strained: bool,
    baselines: BTreeMap<BrokerId, Baseline>,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            rate: RATE_FIRST,
            changed_at: Timestamp(0),
            copied_at: None,
            has_backed_off: false,
            strains: BTreeMap::new(),
            is_rate_used: false,
            was_strained: false,
            baselines: BTreeMap::new(),
        }
    }
}

impl Pace {
    /// Takes a broker's report, and returns the rate that applies from now on.
    pub(super) fn on_report(&mut self, report: &LoadReport, now: Timestamp) -> u64 {
        if report.copied_bytes > 0 {
            self.copied_at = Some(now);
        }
        let quiet_ms = QUIET_AFTER_MS + i64::from(report.window_ms);
        let is_quiet = self.copied_at.is_none_or(|at| now.millis_since(at) > quiet_ms);
        if count_from(&report.latencies, 0) >= REQUESTS_MIN {
            let baseline = self.baselines.entry(report.broker).or_default();
            match baseline.latencies() {
                // At the lowest rate the moves cannot be the cause, so the report goes into the baseline.
                Some(baseline) if !is_quiet && self.rate > RATE_MIN => {
                    let strain = self.strains.entry(report.broker).or_default();
                    *strain = strain.plus(&Strain::new(&report.latencies, &baseline));
                }
                _ => baseline.add(&report.latencies),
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
        let strains = std::mem::take(&mut self.strains);
        let total = strains.values().fold(Strain::default(), |total, strain| total.plus(strain));
        let is_strained = total.is_high() || strains.values().any(Strain::is_high);
        if is_strained && self.was_strained {
            self.rate = (self.rate / 3 * 2).max(RATE_MIN);
            self.has_backed_off = true;
        } else if !is_strained && self.is_rate_used {
            self.rate = self.rate.saturating_add(if self.has_backed_off { self.rate / 8 } else { self.rate });
        }
        self.was_strained = is_strained;
        self.changed_at = now;
        self.is_rate_used = false;
    }
}

/// The latencies of requests during moves, and what the baseline predicts for the same number of requests.
#[derive(Clone, Copy, Debug, Default)]
struct Strain {
    requests: u64,
    /// The number of requests in buckets beyond the one that holds the baseline's p99.
    slow: u64,
    /// The number of slow requests that the baseline predicts, in hundredths because it is usually below one.
    usual_slow_hundredths: u64,
    micros: u64,
    usual_micros: u64,
}

impl Strain {
    /// `baseline` must have requests.
    fn new(now: &Latencies, baseline: &Latencies) -> Self {
        let requests = count_from(now, 0);
        let usual_requests = count_from(baseline, 0);
        let is_rare = |bucket: &usize| count_from(baseline, *bucket) <= usual_requests / 100;
        let rare = (0..baseline.counts.len()).find(is_rare).unwrap_or(baseline.counts.len());
        let scaled = |usual: u64| {
            let scaled = u128::from(usual) * u128::from(requests) / u128::from(usual_requests);
            u64::try_from(scaled).unwrap_or(u64::MAX)
        };
        Self {
            requests,
            slow: count_from(now, rare),
            usual_slow_hundredths: scaled(count_from(baseline, rare).saturating_mul(100)),
            micros: now.micros,
            usual_micros: scaled(baseline.micros),
        }
    }

    fn plus(&self, other: &Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            slow: self.slow.saturating_add(other.slow),
            usual_slow_hundredths: self.usual_slow_hundredths.saturating_add(other.usual_slow_hundredths),
            micros: self.micros.saturating_add(other.micros),
            usual_micros: self.usual_micros.saturating_add(other.usual_micros),
        }
    }

    /// Whether the p99 or the mean has about doubled. The allowance grows with the usual number of slow
    /// requests: the higher that is, the nearer the p99 lies to the end of its bucket, and the more requests
    /// a small delay pushes past that end.
    fn is_high(&self) -> bool {
        let more_slow = self.slow.saturating_sub(self.usual_slow_hundredths.saturating_mul(3) / 100);
        more_slow >= SLOW_REQUESTS_MIN.max(self.requests / 100) || self.micros / 2 > self.usual_micros
    }
}

/// Counts the requests in `bucket` and in all slower buckets.
fn count_from(latencies: &Latencies, bucket: usize) -> u64 {
    latencies.counts.iter().skip(bucket).fold(0, |sum, count| sum.saturating_add(*count))
}

/// A broker's last reports from times without moves. A single report has too few requests to show the p99.
#[derive(Clone, Debug, Default)]
struct Baseline(VecDeque<Latencies>);

impl Baseline {
    fn add(&mut self, latencies: &Latencies) {
        self.0.push_front(latencies.clone());
        self.0.truncate(BASELINE_REPORTS);
    }

    /// Sums the reports, except those whose mean is more than 1.5 times the lowest. One stall in the baseline
    /// would otherwise make any slowdown look normal.
    fn latencies(&self) -> Option<Latencies> {
        let mean = |latencies: &Latencies| latencies.micros / count_from(latencies, 0).max(1);
        let lowest = self.0.iter().map(mean).min()?;
        let usual = self.0.iter().filter(|latencies| mean(latencies) - lowest <= lowest / 2);
        usual.cloned().reduce(|mut sum, latencies| {
            for (total, count) in sum.counts.iter_mut().zip(latencies.counts) {
                *total = total.saturating_add(count);
            }
            sum.micros = sum.micros.saturating_add(latencies.micros);
            sum
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(copied_bytes: u64, latencies: Latencies) -> LoadReport {
        LoadReport {
            broker: BrokerId(1),
            capacity_bytes: 0,
            free_bytes: 0,
            is_complete: false,
            sizes: Vec::new(),
            window_ms: 1_000,
            copied_bytes,
            latencies,
        }
    }

    /// Simulates a broker that copies at the allowed rate for `seconds`, with the latency that `micros_at`
    /// gives for a rate.
    fn run(
        pace: &mut Pace,
        seconds: std::ops::Range<i64>,
        copies: bool,
        micros_at: impl Fn(u64) -> u64,
    ) -> Vec<u64> {
        let report = |second| {
            let copied_bytes = if copies { pace.rate } else { 0 };
            let latencies = Latencies { counts: vec![100, 0], micros: 100 * micros_at(copied_bytes) };
            pace.on_report(&report(copied_bytes, latencies), Timestamp(second * 1_000))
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
        assert!(rates[12..].iter().all(|rate| (BEARABLE / 2..BEARABLE * 4 / 3).contains(rate)), "{rates:?}");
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
    fn a_hiccup_before_the_moves_is_no_baseline() {
        let mut pace = Pace::default();
        run(&mut pace, 0..5, false, |_| 1_000);
        run(&mut pace, 5..6, false, |_| 50_000);
        let rates = run(&mut pace, 6..10, true, |_| 9_000);
        assert!(rates.last() < Some(&RATE_FIRST), "{rates:?}");
    }

    #[test]
    fn a_hiccup_during_the_moves_does_not_lower_the_rate() {
        let mut pace = Pace::default();
        run(&mut pace, 0..5, false, |_| 1_000);
        let mut rates = run(&mut pace, 5..10, true, |_| 1_000);
        rates.extend(run(&mut pace, 10..11, true, |_| 50_000));
        rates.extend(run(&mut pace, 11..16, true, |_| 1_000));
        assert!(rates.is_sorted(), "{rates:?}");
    }

    /// Five brokers with 60 requests a second each, of which 4 % are slower and 0.7 % slow by chance.
    #[test]
    fn chance_does_not_hold_moves_back() {
        const BEARABLE: u64 = 50 << 20;
        let mut random = klamm_types::SplitMix64::new(1);
        let mut pace = Pace::default();
        let mut rates = Vec::new();
        for second in 0..400 {
            for broker in 1..=5 {
                let copied_bytes = if second < 20 { 0 } else { pace.rate };
                let slow_per_mille = if copied_bytes > BEARABLE { 80 } else { 7 };
                let mut counts = vec![0; 3];
                for draw in (0..60).map(|_| random.below(1_000)) {
                    counts[usize::from(draw < slow_per_mille + 40) + usize::from(draw < slow_per_mille)] += 1;
                }
                let latencies = Latencies { counts, micros: 60_000 };
                let report = LoadReport { broker: BrokerId(broker), ..report(copied_bytes, latencies) };
                pace.on_report(&report, Timestamp(second * 1_000));
            }
            rates.push(pace.rate);
        }
        assert!(rates[100..].iter().all(|rate| (BEARABLE / 4..BEARABLE * 3 / 2).contains(rate)), "{rates:?}");
    }

    fn strain(counts: [u64; 3]) -> Strain {
        let latencies = |counts: [u64; 3]| Latencies { counts: counts.to_vec(), micros: counts.iter().sum() };
        Strain::new(&latencies(counts), &latencies([950, 45, 5]))
    }

    #[test]
    fn a_longer_tail_counts_although_the_mean_stays() {
        assert!(strain([950, 20, 30]).is_high());
        assert!(!strain([900, 90, 10]).is_high());
    }

    #[test]
    fn a_few_slow_requests_count_only_if_other_brokers_have_them_too() {
        let few = strain([55, 3, 2]);
        assert!(!few.is_high());
        assert!(few.plus(&few).plus(&few).is_high());
    }
}

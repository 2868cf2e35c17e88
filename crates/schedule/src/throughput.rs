//! Derives the limits of a volume from what it has been writing.
//!
//! The backlog and the fsyncs in flight follow the bytes that were written lately, in wall time. That never exceeds what
//! the volume can sustain, whatever its caches and burst credits make single fsyncs look like. A limit that is too low
//! grows with each write. Only the journal's choice needs the [cap](crate::cap).

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::cap::{Cap, Period, SMALL_SYNC_BYTES};

/// Producers may be this far ahead of the volume, and followers half as far again.
const BACKLOG: Duration = Duration::from_millis(1_500);
/// This much writing is in fsyncs at once, since every other fsync on the volume queues behind it, Raft's too.
const IN_FLIGHT: Duration = Duration::from_millis(50);
/// Fsyncs end in groups, so the bytes in flight are the mean of this many such times.
const IN_FLIGHT_MEAN: u32 = 4;
const BACKLOG_BYTES_MIN: u64 = 8 << 20;
/// One step covers what flushes through the journal leave unsynced in a segment.
const STEP_BYTES_MIN: u64 = 640 << 10;
/// With smaller writebacks of cached logs, a volume would run out of IOPS before it runs out of bytes.
const WRITE_BACK_BYTES_MIN: u64 = 64 << 10;
/// An fsync of a segment costs about this many bytes of the file system's own.
const SYNC_OVERHEAD_BYTES: u64 = 8 << 10;
/// Near a stated cap, small flushes wait as long as the volume needs for this many bytes.
const GATHERED_BYTES: u64 = 256 << 10;
/// Otherwise, only flushes that no producer awaits wait for more appends. Consumers see their records that much later, so
/// the pause grows only under load: it is this many times as long as fsyncs take beyond the quick ones.
const PAUSE_FACTOR: u32 = 6;
/// Without any pause, flushes of single small batches take a quarter of the CPU time.
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(2)..=Duration::from_millis(50);
/// The history has one entry for all writes that end within this time.
const RESOLUTION: Duration = Duration::from_millis(20);
/// A period of the cap ends with the first fsync that ends after this time.
const PERIOD: Duration = Duration::from_secs(1);

/// What the operator has stated about a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Rating {
    pub bytes_per_second: Option<u64>,
    pub iops: Option<u64>,
}

/// How much may be asked of a volume now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The producers' bound on the unwritten bytes.
    pub backlog_bytes: u64,
    /// The most that one fsync may write. Two such *steps* may be in flight.
    pub step_bytes: u64,
    /// The largest flush that may be written twice, through the journal.
    pub journal_bytes: u64,
    /// A flush that is too large for the journal and smaller than this is deferred, even if a producer waits for it.
    pub gather_bytes: u64,
    /// How long a deferred flush waits for more appends, in microseconds.
    pub pause_micros: u64,
}

impl Limits {
    /// Whether a flush of this size first waits for more appends.
    pub fn gathers(self, bytes: u64) -> bool {
        self.journal_bytes < bytes && bytes < self.gather_bytes
    }

    /// How much each of so many busy cached logs collects before its bytes count as unwritten, and are written back.
    pub fn write_back_bytes(self, logs: u64) -> u64 {
        let logs = logs.max(BACKLOG_BYTES_MIN / WRITE_BACK_BYTES_MIN);
        (self.backlog_bytes / logs).max(WRITE_BACK_BYTES_MIN)
    }
}

/// The sums of a volume's appends and writes, since its start or within some time.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    appended_bytes: u64,
    written_bytes: u64,
    writes: u32,
    write_time: Duration,
}

/// The writes of one volume.
#[derive(Debug)]
pub struct Throughput {
    rating: Rating,
    cap: Cap,
    period: Period,
    /// For each time at which writes have ended, the totals before them.
    history: VecDeque<(Duration, Totals)>,
    totals: Totals,
    /// The sum of all appends when the period began.
    appended_bytes: u64,
    /// The time of the quick fsyncs.
    latency: Option<Duration>,
    /// Whether no other write has run beside the one that began last.
    is_alone: bool,
    writes_in_progress: u32,
    /// When `writes_in_progress` last changed. `period` covers the time until then.
    changed_at: Duration,
}

impl Throughput {
    pub fn new(now: Duration, rating: Rating) -> Self {
        Self {
            rating,
            cap: Cap::new(rating.bytes_per_second),
            period: Period::default(),
            history: VecDeque::new(),
            totals: Totals::default(),
            appended_bytes: 0,
            latency: None,
            is_alone: false,
            writes_in_progress: 0,
            changed_at: now,
        }
    }

    /// An fsync or a writeback begins.
    pub fn on_begun(&mut self, now: Duration) {
        self.advance(now);
        self.is_alone = self.writes_in_progress == 0;
        self.writes_in_progress += 1;
    }

    /// An fsync or a writeback of `bytes` has ended. `appended_bytes` is the sum of all appends so far.
    pub fn on_ended(&mut self, now: Duration, took: Duration, bytes: u64, appended_bytes: u64) {
        self.advance(now);
        self.writes_in_progress -= 1;
        // An fsync with nothing to write may not reach the disk.
        if bytes > 0 {
            // Only a small and lone one may raise the latency, or that would include the queue that it allows.
            let may_raise = self.is_alone && bytes < SMALL_SYNC_BYTES;
            let raised = |latency| if may_raise { latency + latency / 8 } else { latency };
            self.latency = Some(self.latency.map_or(took, |latency| raised(latency).min(took)));
        }
        if self.history.back().is_none_or(|(at, _)| now >= *at + RESOLUTION) {
            // Appends during a pause without writes do not count as recent.
            self.history.push_back((now, Totals { appended_bytes, ..self.totals }));
        }
        let kept = self.backlog_time();
        while self.history.pop_front_if(|(at, _)| *at + kept < now).is_some() {}
        self.totals = Totals {
            appended_bytes,
            written_bytes: self.totals.written_bytes + bytes,
            writes: self.totals.writes.wrapping_add(1),
            write_time: self.totals.write_time + took,
        };
        self.period.syncs += 1;
        self.period.synced_bytes += bytes;
        if self.period.length >= PERIOD {
            self.period.appended_bytes = appended_bytes.saturating_sub(self.appended_bytes);
            self.period.latency = self.latency.unwrap_or_default();
            self.appended_bytes = appended_bytes;
            self.cap.on_period(&std::mem::take(&mut self.period));
        }
    }

    /// The limits as of the last write. They stay while the volume is idle.
    pub fn limits(&self) -> Limits {
        let recent_time = self.in_flight_time() * IN_FLIGHT_MEAN;
        let recent = self.within(recent_time);
        let is_near = self.cap.is_near(recent.appended_bytes, recent_time);
        // Not by an estimate: the wait would keep the rate too low to refute a wrong one.
        let stated_cap = self.rating.bytes_per_second.filter(|_| is_near);
        let backlog_bytes = self.within(self.backlog_time()).written_bytes;
        let pause = match stated_cap {
            Some(cap) => Duration::from_secs_f64(GATHERED_BYTES as f64 / cap.max(1) as f64),
            // Under a light load, fsyncs vary for other reasons.
            None if backlog_bytes <= BACKLOG_BYTES_MIN => Duration::ZERO,
            None => {
                let mean = recent.write_time.checked_div(recent.writes).unwrap_or_default();
                mean.saturating_sub(self.latency.unwrap_or_default()) * PAUSE_FACTOR
            }
        };
        Limits {
            backlog_bytes: backlog_bytes.max(BACKLOG_BYTES_MIN),
            step_bytes: (recent.written_bytes / u64::from(IN_FLIGHT_MEAN) / 2).max(STEP_BYTES_MIN),
            journal_bytes: if is_near { self.journal_bytes_near_cap() } else { u64::MAX },
            gather_bytes: stated_cap.map_or(0, |_| SMALL_SYNC_BYTES),
            pause_micros: pause.clamp(*PAUSES.start(), *PAUSES.end()).as_micros() as u64,
        }
    }

    /// The volume's throughput in bytes per second, while it is the limit.
    pub fn reached_cap(&self, now: Duration) -> Option<u64> {
        self.cap.reached().filter(|_| self.period.length + now.saturating_sub(self.changed_at) < 2 * PERIOD)
    }

    /// The journal can use half of the throughput. Flushes with an fsync each get less than that if the file system's own
    /// bytes exceed theirs, or if they use up the IOPS. Parallel fsyncs share their commits, so each needs about one operation.
    fn journal_bytes_near_cap(&self) -> u64 {
        let Rating { bytes_per_second, iops } = self.rating;
        let for_iops = bytes_per_second.zip(iops).and_then(|(bytes, iops)| (bytes / 2).checked_div(iops));
        for_iops.unwrap_or(0).max(SYNC_OVERHEAD_BYTES)
    }

    /// A disk with a high latency needs more in flight to be busy.
    fn in_flight_time(&self) -> Duration {
        IN_FLIGHT + 2 * self.latency.unwrap_or_default()
    }

    fn backlog_time(&self) -> Duration {
        BACKLOG.max(self.in_flight_time() * IN_FLIGHT_MEAN)
    }

    fn within(&self, time: Duration) -> Totals {
        let older = self.history.partition_point(|(at, _)| *at + time < self.changed_at);
        let before = self.history.get(older).map_or(self.totals, |(_, before)| *before);
        Totals {
            appended_bytes: self.totals.appended_bytes.saturating_sub(before.appended_bytes),
            written_bytes: self.totals.written_bytes - before.written_bytes,
            writes: self.totals.writes.wrapping_sub(before.writes),
            write_time: self.totals.write_time - before.write_time,
        }
    }

    fn advance(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.changed_at, now));
        self.period.length += elapsed;
        self.period.sync_time += elapsed * self.writes_in_progress;
        if self.writes_in_progress > 0 {
            self.period.busy_time += elapsed;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Keeps two steps in flight on a disk for this long. They end together. Returns how long the last ones took.
    fn saturate(throughput: &mut Throughput, mib_per_second: u64, latency_ms: u64, millis: u64) -> Duration {
        let end = throughput.changed_at + Duration::from_millis(millis);
        loop {
            let begun = throughput.changed_at;
            let bytes = 2 * throughput.limits().step_bytes;
            let transfer = Duration::from_secs_f64(bytes as f64 / (mib_per_second * MIB) as f64);
            let took = transfer.max(Duration::from_millis(latency_ms));
            throughput.on_begun(begun);
            throughput.on_ended(begun + took, took, bytes, throughput.totals.written_bytes + bytes);
            if begun + took >= end {
                return took;
            }
        }
    }

    /// A volume whose first fsync was small.
    fn volume(rating: Rating, latency_ms: u64) -> Throughput {
        let mut throughput = Throughput::new(Duration::ZERO, rating);
        let latency = Duration::from_millis(latency_ms);
        throughput.on_begun(Duration::ZERO);
        throughput.on_ended(latency, latency, 100, 100);
        throughput
    }

    #[test]
    fn the_limits_follow_the_volume_in_both_directions() {
        let mut throughput = volume(Rating::default(), 1);
        for rate in [25, 1_000, 25, 125] {
            let took = saturate(&mut throughput, rate, 1, 20_000);
            let seconds = throughput.limits().backlog_bytes as f64 / (rate * MIB) as f64;
            assert!((1.4..1.8).contains(&seconds), "{seconds} s at {rate} MiB/s");
            assert!((45..=80).contains(&took.as_millis()), "{took:?} at {rate} MiB/s");
        }
    }

    #[test]
    fn a_fast_volume_is_not_held_back_for_long_after_a_start() {
        let mut throughput = volume(Rating::default(), 3);
        let took = saturate(&mut throughput, 2_000, 3, 60);
        assert!(took > Duration::from_millis(3), "the latency is still the limit");
    }

    #[test]
    fn a_high_latency_is_not_taken_for_a_low_throughput() {
        for latency_ms in [100, 400, 900] {
            let mut throughput = volume(Rating::default(), latency_ms);
            let took = saturate(&mut throughput, 200, latency_ms, 60_000);
            assert!(took > Duration::from_millis(latency_ms), "{latency_ms} ms");
            assert!(throughput.limits().backlog_bytes > 4 * throughput.limits().step_bytes);
        }
    }

    #[test]
    fn a_latency_that_rises_later_is_learnt_from_small_fsyncs() {
        let mut throughput = volume(Rating::default(), 1);
        let latency = Duration::from_millis(150);
        for begun in (1..50).map(|second| second * PERIOD) {
            throughput.on_begun(begun);
            throughput.on_ended(begun + latency, latency, 100, 0);
        }
        assert!(saturate(&mut throughput, 200, 150, 30_000) > latency);
    }

    #[test]
    fn only_near_a_stated_cap_do_small_flushes_wait_for_more_appends() {
        let limits = |mib: Option<u64>| {
            let mut throughput = volume(Rating { bytes_per_second: mib.map(|mib| mib * MIB), iops: None }, 1);
            saturate(&mut throughput, 25, 1, 3_000);
            throughput.limits()
        };
        assert_eq!([1, 25, 50].map(|mib| limits(Some(mib)).pause_micros), [50_000, 10_000, 5_000]);
        assert_eq!([None, Some(125)].map(|mib| limits(mib).gathers(16 << 10)), [false; 2]);
        assert_eq!([100, 16 << 10, MIB].map(|bytes| limits(Some(25)).gathers(bytes)), [false, true, false]);
    }

    #[test]
    fn the_journal_gives_way_in_the_first_fifth_of_a_second_near_a_stated_cap() {
        let mut throughput = volume(Rating { bytes_per_second: Some(25 * MIB), iops: None }, 1);
        let bytes_per_milli = 25 * MIB * 7 / 10_000;
        let took = (1..1_000).find(|millis| {
            let now = Duration::from_millis(500 + millis);
            throughput.on_begun(now);
            throughput.on_ended(now, Duration::ZERO, bytes_per_milli, millis * bytes_per_milli);
            throughput.limits().journal_bytes < u64::MAX
        });
        assert!(took.is_some_and(|millis| (100..200).contains(&millis)), "{took:?}");
    }

    #[test]
    fn the_pause_grows_only_under_load_and_while_fsyncs_are_slower_than_usual() {
        let pauses = |bytes| {
            let mut throughput = volume(Rating::default(), 3);
            let mut seconds = 1..;
            [3, 7, 100, 3].map(|millis| {
                let begun = Duration::from_secs(seconds.next().unwrap());
                let took = Duration::from_millis(millis);
                throughput.on_begun(begun);
                throughput.on_ended(begun + took, took, bytes, 0);
                throughput.limits().pause_micros / 1_000
            })
        };
        assert_eq!(pauses(10 * MIB), [2, 24, 50, 2]);
        assert_eq!(pauses(MIB), [2; 4]);
    }

    #[test]
    fn quick_fsyncs_of_a_light_load_raise_no_limit() {
        let mut throughput = volume(Rating::default(), 1);
        let before = throughput.limits();
        for now in (1..100).map(|step| step * Duration::from_millis(400)) {
            throughput.on_begun(now);
            throughput.on_ended(now, Duration::ZERO, MIB, 0);
        }
        assert_eq!(throughput.limits(), before);
    }

    #[test]
    fn near_the_cap_the_journal_takes_more_on_a_volume_with_few_iops() {
        let journal_kib = |iops| {
            let mut throughput = volume(Rating { bytes_per_second: Some(25 * MIB), iops }, 1);
            assert_eq!(throughput.limits().journal_bytes, u64::MAX);
            saturate(&mut throughput, 25, 1, 3_000);
            throughput.limits().journal_bytes >> 10
        };
        assert_eq!([None, Some(30_000), Some(3_000), Some(600)].map(journal_kib), [8, 8, 8, 21]);
    }
}

//! The series of all topics, groups and brokers, within one budget of memory.
//!
//! An idle series needs one run. The busy ones share the budget equally, so with very many of them each is
//! coarser, but none is dropped.

use std::collections::BTreeMap;

use klamm_client::activity::Counters;

use super::meter::Meter;
use super::series::{RUN_BYTES, RUNS_MAX, RUNS_MIN, Sample, Series, Window};

/// Further topics or groups have no history.
const SUBJECTS_MAX: usize = 120_000;

/// What a series is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Cluster,
    Broker(i32),
    Topic(String),
    Group(String),
}

/// The limits for one round of samples.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    /// The memory of the series that have more than [`RUNS_MIN`] runs.
    pub(super) bytes: usize,
    /// Samples that are more milliseconds apart have a gap between them.
    pub(super) elapsed_max: u64,
}

/// What the store has about one subject.
#[derive(Debug, Default)]
struct Track {
    meters: [Meter; 2],
    series: Series,
    /// The last round that had the subject.
    round: u64,
}

/// Adds the sample of one subject.
pub(super) struct Recorder<'a> {
    track: &'a mut Track,
    at: u64,
    elapsed_max: u64,
    runs_max: usize,
}

#[derive(Debug, Default)]
pub(super) struct Store {
    tracks: BTreeMap<Subject, Track>,
    round: u64,
    elapsed_max: u64,
    runs_max: usize,
}

impl Recorder<'_> {
    /// Passes a reading to one of the subject's two [meters](Meter::rates).
    pub(super) fn rates(&mut self, meter: usize, counters: Option<Counters>) -> Option<Vec<f64>> {
        self.track.meters[meter].rates(counters, self.at, self.elapsed_max)
    }

    /// Whether this meter has never had a reading.
    pub(super) fn is_new(&self, meter: usize) -> bool {
        self.track.meters[meter].is_unused()
    }

    pub(super) fn record(self, sample: Sample) {
        self.track.series.push(sample, self.at, self.elapsed_max, self.runs_max);
    }
}

impl Store {
    pub(super) fn begin_round(&mut self, limits: Limits) {
        // A series that has used up its first runs may get more in this round.
        let busy = self.tracks.values().filter(|track| track.series.capacity() >= RUNS_MIN).count();
        self.runs_max = (limits.bytes / RUN_BYTES / busy.max(1)).clamp(RUNS_MIN, RUNS_MAX);
        self.elapsed_max = limits.elapsed_max;
        self.round += 1;
    }

    /// `None` if the subject is new and the store is full.
    pub(super) fn recorder(&mut self, subject: Subject, at: u64) -> Option<Recorder<'_>> {
        let is_limited = matches!(subject, Subject::Topic(_) | Subject::Group(_));
        if is_limited && self.tracks.len() >= SUBJECTS_MAX && !self.tracks.contains_key(&subject) {
            return None;
        }
        let track = self.tracks.entry(subject).or_default();
        track.round = self.round;
        Some(Recorder { track, at, elapsed_max: self.elapsed_max, runs_max: self.runs_max })
    }

    /// Forgets the topics and groups that a complete round did not have. A broker that is down keeps its
    /// history for as long as a chart shows it.
    pub(super) fn end_round(&mut self, now: u64, is_complete: bool) {
        self.tracks.retain(|subject, track| {
            if track.round == self.round {
                return true;
            }
            track.series.limit(now, self.runs_max);
            (!is_complete || matches!(subject, Subject::Broker(_))) && !track.series.is_empty()
        });
    }

    /// A sample for each slot, the oldest first.
    pub(super) fn slots(&self, subject: &Subject, window: Window) -> Vec<Sample> {
        match self.tracks.get(subject) {
            Some(track) => track.series.slots(window),
            None => vec![Sample::UNKNOWN; window.slots],
        }
    }

    /// The newest sample, unless the next one is overdue.
    pub(super) fn newest(&self, subject: &Subject, now: u64) -> Sample {
        let since = now.saturating_sub(self.elapsed_max);
        self.tracks.get(subject).map_or(Sample::UNKNOWN, |track| track.series.newest(since))
    }
}

#[cfg(test)]
mod tests {
    use super::super::series::Figure;
    use super::*;

    /// Runs a round in which the first `busy` of `topics` topics have a new value.
    fn round(store: &mut Store, bytes: usize, topics: usize, busy: usize) {
        store.begin_round(Limits { bytes, elapsed_max: 17_000 });
        let at = store.round * 10_000;
        for number in 0..topics {
            let mut sample = Sample::UNKNOWN;
            sample.set(Figure::RecordsIn, Some(if number < busy { at as f64 } else { 0.0 }));
            if let Some(recorder) = store.recorder(Subject::Topic(number.to_string()), at) {
                recorder.record(sample);
            }
        }
        store.end_round(at, true);
    }

    fn bytes_of_busy_series(store: &Store) -> usize {
        let capacities = store.tracks.values().map(|track| track.series.capacity());
        capacities.filter(|runs| *runs > RUNS_MIN).sum::<usize>() * RUN_BYTES
    }

    #[test]
    fn busy_series_share_the_budget_and_idle_ones_take_none_of_it() {
        let mut store = Store::default();
        let budget = 2 * RUNS_MAX * RUN_BYTES;
        for (rounds, busy, runs_max) in [(500, 2, RUNS_MAX), (100, 50, 2 * RUNS_MAX / 50)] {
            for _ in 0..rounds {
                round(&mut store, budget, 60, busy);
                assert!(bytes_of_busy_series(&store) <= budget);
            }
            assert_eq!(store.runs_max, runs_max);
        }
        let window = Window { end: 6_000_000, step: 100_000, slots: 59 };
        let first = store.slots(&Subject::Topic("0".to_owned()), window);
        assert!(first.iter().all(|sample| sample.get(Figure::RecordsIn).is_some()), "nothing was dropped");
    }

    #[test]
    fn the_number_and_the_size_of_subjects_are_as_the_manual_says() {
        let mut store = Store::default();
        round(&mut store, 1 << 20, SUBJECTS_MAX + 10, 0);
        assert_eq!(store.tracks.len(), SUBJECTS_MAX);
        assert!(store.recorder(Subject::Cluster, 0).is_some());
        // The nodes of the tree may be half empty. The name and the counters are on the heap.
        assert!(2 * (size_of::<Subject>() + size_of::<Track>()) + RUNS_MIN * RUN_BYTES + 249 + 24 < 1024);
    }

    #[test]
    fn only_a_complete_round_forgets_a_topic_and_only_a_day_forgets_a_broker() {
        let mut store = Store::default();
        round(&mut store, 1 << 20, 1, 0);
        store.recorder(Subject::Broker(1), 10_000).unwrap().record(Sample::UNKNOWN);
        for (now, is_complete, left) in [(20_000, false, 2), (30_000, true, 1), (86_420_000, true, 0)] {
            store.begin_round(Limits::default());
            store.end_round(now, is_complete);
            assert_eq!(store.tracks.len(), left);
        }
    }
}

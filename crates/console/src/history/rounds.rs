//! Turns the readings of one round into the samples of topics, brokers and groups, and sums them up for the
//! cluster.

use klamm_client::activity::{BrokerActivity, Counters, TopicActivity};

use super::series::{Figure, Sample};
use super::store::{Recorder, Store, Subject};

/// The cluster's sums in a round that reads topics and brokers.
pub(super) struct TrafficRound {
    cluster: Sample,
    /// The rates of the latency counters of all brokers, and the bounds of their buckets.
    latencies: Option<(Vec<f64>, Vec<f64>)>,
    has_all_latencies: bool,
}

/// The cluster's sums in a round that reads the commits of groups.
pub(super) struct LagRound {
    cluster: Sample,
}

/// The commits of a group, or those of all groups for a topic.
pub(super) struct Commits {
    /// One value: the sum of the committed offsets. `None` if the time of the reading is uncertain.
    pub(super) offsets: Option<Counters>,
    pub(super) lag: Option<u64>,
}

impl TrafficRound {
    pub(super) fn new() -> Self {
        let figures = [Figure::RecordsIn, Figure::BytesIn, Figure::BytesOut, Figure::OnDisk, Figure::InStore];
        Self { cluster: zeros(&figures), latencies: None, has_all_latencies: true }
    }

    /// An internal topic is not part of the cluster's sums.
    pub(super) fn add_topic(
        &mut self,
        recorder: Option<Recorder<'_>>,
        activity: TopicActivity,
        is_internal: bool,
    ) {
        let mut sample = Sample::UNKNOWN;
        let mut share = Sample::UNKNOWN;
        if let Some(mut recorder) = recorder {
            let TopicActivity { records, bytes } = activity;
            sample.set(Figure::OnDisk, bytes.as_ref().map(|bytes| bytes.on_disk as f64));
            sample.set(Figure::InStore, bytes.as_ref().map(|bytes| bytes.in_store as f64));
            let readings = [
                (records, &[Figure::RecordsIn][..]),
                (bytes.map(|bytes| bytes.traffic), &[Figure::BytesIn, Figure::BytesOut]),
            ];
            for (meter, (counters, figures)) in readings.into_iter().enumerate() {
                share.complete(&set_rates(&mut sample, &mut recorder, meter, counters, figures));
            }
            recorder.record(sample);
        }
        if !is_internal {
            share.complete(&sample);
            self.cluster.add(&share);
        }
    }

    pub(super) fn add_broker(&mut self, mut recorder: Recorder<'_>, activity: Option<BrokerActivity>) {
        let mut sample = Sample::UNKNOWN;
        sample.set(Figure::OnDisk, activity.as_ref().map(|activity| activity.on_disk as f64));
        let traffic = activity.as_ref().map(|activity| activity.traffic.clone());
        set_rates(
            &mut sample,
            &mut recorder,
            0,
            traffic,
            &[Figure::RecordsIn, Figure::BytesIn, Figure::BytesOut],
        );
        let (counters, bounds) =
            activity.map(|activity| (activity.latencies, activity.latency_bounds)).unzip();
        let latencies = recorder.rates(1, counters).zip(bounds);
        if let Some((rates, bounds)) = &latencies {
            set_latencies(&mut sample, rates, bounds);
        }
        recorder.record(sample);
        match (&mut self.latencies, latencies) {
            (None, Some(first)) => self.latencies = Some(first),
            (Some((sums, known)), Some((rates, bounds))) if *known == bounds => {
                sums.iter_mut().zip(rates).for_each(|(sum, rate)| *sum += rate);
            }
            _ => self.has_all_latencies = false,
        }
    }

    pub(super) fn end(mut self, store: &mut Store, now: u64) {
        if let Some((rates, bounds)) = self.latencies.filter(|_| self.has_all_latencies) {
            set_latencies(&mut self.cluster, &rates, &bounds);
        }
        record_cluster(store, self.cluster, &[Figure::RecordsIn, Figure::BytesIn, Figure::BytesOut], now);
        store.end_round(now, true);
    }
}

impl LagRound {
    pub(super) fn new() -> Self {
        Self { cluster: zeros(&[Figure::RecordsOut, Figure::Lag]) }
    }

    pub(super) fn add(&mut self, store: &mut Store, subject: Subject, commits: Commits, at: u64) {
        let is_group = matches!(subject, Subject::Group(_));
        let mut sample = Sample::UNKNOWN;
        sample.set(Figure::Lag, commits.lag.map(|lag| lag as f64));
        let mut share = Sample::UNKNOWN;
        if let Some(mut recorder) = store.recorder(subject, at) {
            share = set_rates(&mut sample, &mut recorder, 0, commits.offsets, &[Figure::RecordsOut]);
            recorder.record(sample);
        }
        if is_group {
            share.complete(&sample);
            self.cluster.add(&share);
        }
    }

    /// A round is complete if it has the commits of every group.
    pub(super) fn end(self, store: &mut Store, now: u64, is_complete: bool) {
        let sample = if is_complete { self.cluster } else { Sample::UNKNOWN };
        record_cluster(store, sample, &[Figure::RecordsOut], now);
        store.end_round(now, is_complete);
    }
}

fn zeros(figures: &[Figure]) -> Sample {
    let mut sample = Sample::UNKNOWN;
    figures.iter().for_each(|figure| sample.set(*figure, Some(0.0)));
    sample
}

/// Sets `figures` to the rates of `counters`. Returns what the cluster's sum gets in place of unknown rates:
/// zeros after the first reading of a subject, or else each new topic would make a gap for the cluster.
fn set_rates(
    sample: &mut Sample,
    recorder: &mut Recorder<'_>,
    meter: usize,
    counters: Option<Counters>,
    figures: &[Figure],
) -> Sample {
    let is_first = recorder.is_new(meter) && counters.is_some();
    for (figure, rate) in figures.iter().zip(recorder.rates(meter, counters).unwrap_or_default()) {
        sample.set(*figure, Some(rate));
    }
    zeros(if is_first { figures } else { &[] })
}

/// Records the cluster's sample. In the first round and after a pause, all subjects may be new, so the sums
/// of `rates` are recorded as unknown.
fn record_cluster(store: &mut Store, mut sample: Sample, rates: &[Figure], now: u64) {
    let Some(mut recorder) = store.recorder(Subject::Cluster, now) else { return };
    if recorder.rates(0, Some(Counters { origin: 0, values: Vec::new() })).is_none() {
        rates.iter().for_each(|figure| sample.set(*figure, None));
    }
    recorder.record(sample);
}

/// Sets the mean latency and the p99, which is the upper bound of the bucket that contains it. Without
/// requests there is no latency.
fn set_latencies(sample: &mut Sample, rates: &[f64], bounds: &[f64]) {
    let Some((micros, buckets)) = rates.split_first() else { return };
    let requests: f64 = buckets.iter().sum();
    if requests <= 0.0 {
        return;
    }
    let mean = micros / 1e6 / requests;
    let mut within = 0.0;
    let mut p99 = 0.0;
    for (count, bound) in buckets.iter().zip(bounds).filter(|(_, bound)| bound.is_finite()) {
        if within < 0.99 * requests {
            p99 = *bound;
        }
        within += count;
    }
    sample.set(Figure::Latency, Some(mean));
    sample.set(Figure::LatencyP99, Some(p99));
}

#[cfg(test)]
mod tests {
    use klamm_client::activity::TopicBytes;

    use super::super::store::Limits;
    use super::*;

    const LIMITS: Limits = Limits { bytes: 1 << 20, elapsed_max: 17_000 };

    fn counters(values: &[u64]) -> Counters {
        Counters { origin: 1, values: values.to_vec() }
    }

    /// Runs a round with topics that have this end offset and 100 bytes a record. Returns the cluster's sample.
    fn round(store: &mut Store, second: u64, topics: &[(&str, Option<u64>)], has_bytes: bool) -> Sample {
        let at = second * 1000;
        let mut round = TrafficRound::new();
        store.begin_round(LIMITS);
        for (name, end) in topics {
            let bytes = |end| TopicBytes { traffic: counters(&[end * 100, 0]), on_disk: 5, in_store: 0 };
            let activity = TopicActivity {
                records: end.map(|end| counters(&[end])),
                bytes: end.filter(|_| has_bytes).map(bytes),
            };
            round.add_topic(
                store.recorder(Subject::Topic((*name).to_owned()), at),
                activity,
                name.starts_with("__"),
            );
        }
        round.end(store, at);
        store.newest(&Subject::Cluster, at)
    }

    #[test]
    fn the_cluster_is_the_sum_of_its_topics_or_unknown() {
        let mut store = Store::default();
        let mut rate = |second, topics: &[_]| round(&mut store, second, topics, true).get(Figure::RecordsIn);
        assert_eq!(rate(0, &[("a", Some(0)), ("__own", Some(0))]), None);
        assert_eq!(rate(10, &[("a", Some(70)), ("b", Some(9_000)), ("__own", Some(500))]), Some(7.0));
        assert_eq!(rate(20, &[("a", Some(140)), ("b", Some(9_030))]), Some(10.0));
        assert_eq!(rate(30, &[("a", Some(210)), ("b", None)]), None, "b has no leader");
        assert_eq!(rate(40, &[("a", Some(280))]), Some(7.0), "b was deleted");
    }

    #[test]
    fn brokers_without_counters_of_bytes_still_give_records() {
        let mut store = Store::default();
        round(&mut store, 0, &[("a", Some(0))], true);
        let new = round(&mut store, 10, &[("a", Some(70))], true);
        let old = round(&mut store, 20, &[("a", Some(140))], false);
        let figures = [Figure::RecordsIn, Figure::BytesIn, Figure::OnDisk];
        assert_eq!(figures.map(|figure| new.get(figure)), [Some(7.0), Some(700.0), Some(5.0)]);
        assert_eq!(figures.map(|figure| old.get(figure)), [Some(7.0), None, None]);
    }

    #[test]
    fn latencies_are_those_of_the_requests_since_the_last_round() {
        let mut store = Store::default();
        let mut latencies = |second: u64, brokers: [[u64; 4]; 2]| {
            let mut round = TrafficRound::new();
            store.begin_round(LIMITS);
            for (id, counts) in (1..).zip(brokers) {
                let activity = BrokerActivity {
                    traffic: counters(&[0; 3]),
                    latencies: counters(&counts),
                    latency_bounds: vec![0.25, 2.0, f64::INFINITY],
                    flushes: Vec::new(),
                    reached_cap: None,
                    on_disk: 0,
                };
                round.add_broker(store.recorder(Subject::Broker(id), second * 1000).unwrap(), Some(activity));
            }
            round.end(&mut store, second * 1000);
            [Subject::Broker(2), Subject::Cluster].map(|subject| {
                let sample = store.newest(&subject, second * 1000);
                sample.get(Figure::Latency).zip(sample.get(Figure::LatencyP99))
            })
        };
        assert_eq!(latencies(0, [[0; 4], [90_000_000, 0, 0, 1]]), [None, None]);
        let busy = [[115_000_000, 990, 0, 0], [100_000_000, 5, 5, 1]];
        assert_eq!(latencies(10, busy), [Some((1.0, 2.0)), Some((0.125, 0.25))]);
        assert_eq!(latencies(20, busy), [None, None]);
    }

    #[test]
    fn a_group_that_does_not_answer_makes_a_gap_for_the_cluster() {
        let mut store = Store::default();
        let mut sums = |second: u64, offsets: u64, is_complete: bool| {
            let mut round = LagRound::new();
            store.begin_round(LIMITS);
            for subject in [Subject::Group("g".to_owned()), Subject::Topic("t".to_owned())] {
                let commits = Commits { offsets: Some(counters(&[offsets])), lag: Some(3) };
                round.add(&mut store, subject, commits, second * 1000);
            }
            round.end(&mut store, second * 1000, is_complete);
            let sample = store.newest(&Subject::Cluster, second * 1000);
            (sample.get(Figure::RecordsOut), sample.get(Figure::Lag))
        };
        assert_eq!(sums(0, 0, true), (None, Some(3.0)));
        assert_eq!(sums(10, 70, true), (Some(7.0), Some(3.0)));
        assert_eq!(sums(20, 140, false), (None, None));
        assert_eq!(sums(30, 0, true), (None, Some(3.0)), "its offsets were reset");
    }
}

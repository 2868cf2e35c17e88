//! Reads the cluster in rounds, from the start of the console, and keeps the history of one user.
//!
//! Each user has a history of their own, read with their rights. Traffic and lag have separate rounds, so
//! that a coordinator that hangs makes no gap in the traffic.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_client::activity::{ActivityReader, Counters, RESPONSE_TIMEOUT, TopicActivity};
use klamm_client::{Admin, Cluster, TopicView};
use klamm_types::Timestamp;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::clock::Clock;
use super::rounds::{Commits, LagRound, TrafficRound};
use super::series::{Sample, Window};
use super::store::{Limits, Store, Subject};
use crate::html::text::now;
use crate::state::loader::{Loader, Pace, SLICE_PARTITIONS};
use crate::state::readers::{AllReaders, Reader};
use crate::state::topic_list::list_topics;

/// The time between rounds grows by this much for each requested partition, so that the load on the brokers
/// does not grow with the cluster.
const INTERVAL_PER_PARTITION: Duration = Duration::from_micros(300);
/// A reading that takes longer is dropped, since its time is too uncertain for a rate. The limit leaves time
/// to wait for one broker that does not respond.
const READING_MAX: Duration = RESPONSE_TIMEOUT.saturating_add(Duration::from_secs(1));
/// The memory for the busy series of all users, once for traffic and once for lag.
const BYTES_MAX: usize = 32 << 20;
/// How many users have a history: those who have looked at it last.
const USERS_MAX: usize = 8;

#[derive(Clone, Copy, Debug)]
pub(crate) enum RoundKind {
    Traffic,
    Lag,
}

#[derive(Debug)]
pub(crate) struct History {
    started_at: Instant,
    clock: Mutex<Clock>,
    shown_at: Mutex<Instant>,
    traffic: Mutex<Store>,
    lags: Mutex<Store>,
    /// These have their own connections, so that no other request delays a reading.
    traffic_admin: Admin,
    lag_admin: Admin,
    reader: tokio::sync::Mutex<ActivityReader>,
}

/// The samples of a subject for a chart.
pub(crate) struct Trend {
    /// The oldest first.
    pub(crate) slots: Vec<Sample>,
    pub(crate) newest: Sample,
    /// When the last slot ends, by the wall clock.
    pub(crate) end: Timestamp,
}

/// The commits of several readers.
struct CommitSum {
    origin: u64,
    offsets: u64,
    lag: Option<u64>,
    /// The time of the last reading; `None` if one was slow.
    read_at: Option<Instant>,
}

/// Runs rounds of one kind for the histories of all users, at most once in `interval_min`.
pub(crate) async fn sample(
    kind: RoundKind,
    histories: impl Fn() -> Vec<Arc<History>>,
    loader: Loader,
    interval_min: Duration,
) {
    let mut interval = interval_min;
    loop {
        let started_at = Instant::now();
        let mut histories = histories();
        histories.sort_by_cached_key(|history| std::cmp::Reverse(*history.shown_at.lock()));
        for history in histories.drain(histories.len().min(USERS_MAX)..) {
            *history.store(kind).lock() = Store::default();
        }
        // The limit has some slack, since rounds take different times, above all while pages load data too.
        let elapsed_max = millis(interval * 3 / 2 + RESPONSE_TIMEOUT);
        let limits = Limits { bytes: BYTES_MAX / histories.len().max(1), elapsed_max };
        let pace = loader.pace();
        let mut rounds = Vec::new();
        for history in &histories {
            rounds.push(history.run_round(kind, limits, &pace));
        }
        join_all(rounds).await;
        drop(histories);
        interval =
            interval_min.max(INTERVAL_PER_PARTITION * u32::try_from(pace.partitions()).unwrap_or(u32::MAX));
        sleep_until((started_at + interval).max(Instant::now() + interval / 2)).await;
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl History {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let traffic_admin = Admin::new(cluster.apart());
        Self {
            started_at: Instant::now(),
            clock: Mutex::default(),
            shown_at: Mutex::new(Instant::now()),
            traffic: Mutex::default(),
            lags: Mutex::default(),
            reader: ActivityReader::new(traffic_admin.cluster().clone()).into(),
            traffic_admin,
            lag_admin: Admin::new(cluster.apart()),
        }
    }

    /// The sum of the samples of `subjects`, in `slots` slots of `step` milliseconds up to the present.
    pub(crate) fn trend(&self, subjects: &[Subject], step: u64, slots: usize) -> Trend {
        *self.shown_at.lock() = Instant::now();
        let present = self.now();
        let wall = now().0;
        // Slots begin at round times, so that they stay the same from one page to the next.
        let ahead = step - wall.unsigned_abs() % step;
        let window = Window { end: present + ahead, step, slots };
        // The newest sample follows the slots.
        let samples = |store: &Mutex<Store>, subject| {
            let store = store.lock();
            let mut samples = store.slots(subject, window);
            samples.push(store.newest(subject, present));
            samples
        };
        let of_subjects = subjects.iter().map(|subject| {
            let mut traffic = samples(&self.traffic, subject);
            traffic.iter_mut().zip(samples(&self.lags, subject)).for_each(|(one, lag)| one.complete(&lag));
            traffic
        });
        let sums = of_subjects.reduce(|mut sums, samples| {
            sums.iter_mut().zip(samples).for_each(|(sum, sample)| sum.add(&sample));
            sums
        });
        let mut sums = sums.unwrap_or_else(|| vec![Sample::UNKNOWN; slots + 1]);
        let newest = sums.pop().unwrap_or(Sample::UNKNOWN);
        Trend { slots: sums, newest, end: Timestamp(wall.saturating_add_unsigned(ahead)) }
    }

    fn now(&self) -> u64 {
        // The history begins a day into the axis, so that no chart reaches before its start.
        const ORIGIN_MS: u64 = 86_400_000;
        let mut clock = self.clock.lock();
        clock.read(ORIGIN_MS + millis(self.started_at.elapsed()), now().0)
    }

    fn store(&self, kind: RoundKind) -> &Mutex<Store> {
        match kind {
            RoundKind::Traffic => &self.traffic,
            RoundKind::Lag => &self.lags,
        }
    }

    /// A round that fails leaves a gap. The pages show the error when their own requests fail.
    async fn run_round(&self, kind: RoundKind, limits: Limits, pace: &Pace) {
        self.store(kind).lock().begin_round(limits);
        match kind {
            RoundKind::Traffic => {
                if let Ok(topics) = list_topics(&self.traffic_admin, pace).await {
                    self.read_traffic(&topics, pace).await;
                }
            }
            RoundKind::Lag => {
                if let Ok(readers) = AllReaders::load(self.lag_admin.clone(), pace.clone()).await {
                    self.add_lags(&readers);
                }
            }
        }
    }

    async fn read_traffic(&self, mut topics: &[Arc<TopicView>], pace: &Pace) {
        let mut reader = self.reader.lock().await;
        let mut round = TrafficRound::new();
        reader.begin_round();
        while !topics.is_empty() {
            let mut partitions = 0;
            let is_full = |topic: &Arc<TopicView>| {
                partitions += topic.partitions.len();
                partitions >= SLICE_PARTITIONS
            };
            let count = topics.iter().position(is_full).map_or(topics.len(), |last| last + 1);
            let slice;
            (slice, topics) = topics.split_at(count);
            let (at, mut activities) = self.timed(reader.topics(slice)).await;
            activities.resize(count, TopicActivity { records: None, bytes: None });
            {
                let mut store = self.traffic.lock();
                for (topic, activity) in slice.iter().zip(activities) {
                    let recorder = store.recorder(Subject::Topic(topic.name.clone()), at);
                    round.add_topic(recorder, activity, topic.is_internal);
                }
            }
            pace.pause_after(partitions).await;
        }
        let (at, brokers) = self.timed(reader.brokers()).await;
        let now = self.now();
        let mut store = self.traffic.lock();
        for (id, activity) in brokers {
            if let Some(recorder) = store.recorder(Subject::Broker(id.0), at) {
                round.add_broker(recorder, activity);
            }
        }
        round.end(&mut store, now);
    }

    /// Runs a reading, and returns the time of its middle and its results. A slow reading has no results.
    async fn timed<T>(&self, reading: impl Future<Output = Vec<T>>) -> (u64, Vec<T>) {
        let start = self.now();
        let results = reading.await;
        let end = self.now();
        (start.midpoint(end), if end - start <= millis(READING_MAX) { results } else { Vec::new() })
    }

    fn add_lags(&self, readers: &AllReaders) {
        let mut round = LagRound::new();
        let now = self.now();
        let instant = Instant::now();
        let mut add = |subject, sum: CommitSum| {
            let at = now.saturating_sub(millis(instant - sum.read_at.unwrap_or(instant)));
            let offsets = sum.read_at.map(|_| Counters { origin: sum.origin, values: vec![sum.offsets] });
            round.add(&mut self.lags.lock(), subject, Commits { offsets, lag: sum.lag }, at);
        };
        let mut groups: BTreeMap<&str, CommitSum> = BTreeMap::new();
        for (topic, of_topic) in readers.by_topic() {
            let mut sum = CommitSum::new(self.started_at);
            for reader in of_topic {
                sum.add(topic, reader);
                groups
                    .entry(&reader.group.group)
                    .or_insert(CommitSum::new(self.started_at))
                    .add(topic, reader);
            }
            // A group whose commits are missing may read any topic.
            if readers.is_complete() {
                add(Subject::Topic(topic.clone()), sum);
            }
        }
        for (group, sum) in groups {
            add(Subject::Group(group.to_owned()), sum);
        }
        round.end(&mut self.lags.lock(), now, readers.is_complete());
    }
}

impl CommitSum {
    fn new(earliest: Instant) -> Self {
        Self { origin: 0, offsets: 0, lag: Some(0), read_at: Some(earliest) }
    }

    fn add(&mut self, topic: &str, reader: &Reader) {
        // A new origin restarts the rate when the number of committed partitions changes. The first commit in
        // a partition would otherwise count all records before it as read.
        let mut hasher = DefaultHasher::new();
        (topic, &reader.group.group, reader.lag.partitions).hash(&mut hasher);
        self.origin = self.origin.wrapping_add(hasher.finish());
        self.offsets = self.offsets.saturating_add(reader.offsets);
        self.lag =
            self.lag.filter(|_| reader.lag.unknown == 0).map(|lag| lag.saturating_add(reader.lag.records));
        let is_quick = reader.read.end - reader.read.start <= READING_MAX;
        self.read_at = self.read_at.filter(|_| is_quick).map(|at| at.max(reader.read.end));
    }
}

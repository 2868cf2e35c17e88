//! Rates and lags of the last 15 minutes, kept in memory, for the topics and groups whose pages were open within the last
//! hour. No metrics store is needed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{Admin, CommittedOffset, TopicView};
use klamm_types::TopicPartition;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::html::picture::Picture;
use crate::state::bounds::{Bounds, partitions_of};
use crate::state::loader::Pace;

/// A quarter of an hour.
const SAMPLES: usize = 90;
/// How long a series is sampled after a page has last shown it.
const IDLE_MAX: Duration = Duration::from_secs(3600);
/// Limits for all series together. The least recently shown ones are dropped first.
const SERIES_MAX: usize = 100;
const PARTITIONS_MAX: usize = 10_000;
/// Larger topics, groups and clusters have no chart.
const SERIES_PARTITIONS_MAX: usize = 2_000;
const RATE_LABEL: &str = "Records per second";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Cluster,
    Topic(String),
    /// With its type.
    Group(String, &'static str),
}

#[derive(Debug)]
struct Series {
    shown_at: Instant,
    partitions: Vec<TopicPartition>,
    values: VecDeque<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Sampler {
    series: Mutex<BTreeMap<Subject, Series>>,
    /// The offsets of the last sample, from which the next one computes rates.
    previous: Mutex<Option<(Instant, Bounds)>>,
}

impl Sampler {
    /// Records that arrived in a topic per second. `None` if it has too many partitions.
    pub(crate) fn topic_rate(&self, topic: &TopicView) -> Option<Picture> {
        self.chart(Subject::Topic(topic.name.clone()), RATE_LABEL, partitions_of(topic).into_iter())
    }

    /// Records that arrived per second in all topics but the internal ones.
    pub(crate) fn cluster_rate(&self, topics: &[Arc<TopicView>]) -> Option<Picture> {
        let partitions =
            topics.iter().filter(|topic| !topic.is_internal).flat_map(|topic| partitions_of(topic));
        self.chart(Subject::Cluster, RATE_LABEL, partitions)
    }

    /// A group's lag in records.
    pub(crate) fn group_lag(
        &self,
        group: &str,
        kind: &'static str,
        partitions: impl Iterator<Item = TopicPartition>,
    ) -> Option<Picture> {
        self.chart(Subject::Group(group.to_owned(), kind), "Lag in records", partitions)
    }

    fn chart(
        &self,
        subject: Subject,
        label: &'static str,
        partitions: impl Iterator<Item = TopicPartition>,
    ) -> Option<Picture> {
        let partitions: Vec<_> = partitions.take(SERIES_PARTITIONS_MAX + 1).collect();
        let mut all = self.series.lock();
        let values = all.remove(&subject).map(|series| series.values).unwrap_or_default();
        if partitions.len() > SERIES_PARTITIONS_MAX {
            return None;
        }
        let picture = Picture::new(label, values.iter().copied().collect());
        all.insert(subject, Series { shown_at: Instant::now(), partitions, values });
        while all.len() > SERIES_MAX
            || all.values().map(|series| series.partitions.len()).sum::<usize>() > PARTITIONS_MAX
        {
            let oldest = all.iter().min_by_key(|(_, series)| series.shown_at)?.0.clone();
            all.remove(&oldest);
        }
        Some(picture)
    }

    /// Adds a value to each series. An unknown value is left out: it is not zero.
    pub(crate) async fn sample(&self, admin: &Admin, pace: &Pace) {
        self.series.lock().retain(|_, series| series.shown_at.elapsed() < IDLE_MAX);
        let subjects: Vec<_> = self.series.lock().keys().cloned().collect();
        let mut commits = BTreeMap::new();
        for subject in subjects {
            if let Subject::Group(group, kind) = subject
                && let Ok(committed) = CommittedOffset::of_group(admin, &group, kind).await
                && !committed.is_empty()
            {
                pace.pause_after(committed.len()).await;
                commits.insert(group, committed);
            }
        }
        let partitions: BTreeSet<_> =
            self.series.lock().values().flat_map(|series| series.partitions.clone()).collect();
        let partitions: Vec<_> = partitions.into_iter().collect();
        let bounds = Bounds::paced(admin.cluster(), &partitions, pace).await;
        let mut previous = self.previous.lock();
        for (subject, series) in self.series.lock().iter_mut() {
            let value: Option<u64> = match subject {
                Subject::Group(group, _) => commits.get(group).and_then(|committed| {
                    committed.iter().map(|(at, committed)| bounds.group_lag(at, committed)).sum()
                }),
                Subject::Cluster | Subject::Topic(_) => previous
                    .as_ref()
                    .and_then(|(then, old)| rate(&series.partitions, old, &bounds, then.elapsed())),
            };
            series.values.extend(value);
            if series.values.len() > SAMPLES {
                series.values.pop_front();
            }
        }
        *previous = Some((Instant::now(), bounds));
    }
}

/// Records per second between two samples.
fn rate(partitions: &[TopicPartition], old: &Bounds, new: &Bounds, elapsed: Duration) -> Option<u64> {
    let added = |at: &TopicPartition| Some(old.found.get(at)?.1.distance_to(new.found.get(at)?.1));
    let added = partitions.iter().map(added).sum::<Option<u64>>()?;
    (!elapsed.is_zero()).then(|| (added as f64 / elapsed.as_secs_f64()).round() as u64)
}

#[cfg(test)]
mod tests {
    use klamm_types::Offset;

    use super::*;
    use crate::html::picture::SAMPLE_INTERVAL;

    #[test]
    fn a_rate_needs_both_samples_of_each_partition() {
        let at = [TopicPartition::parse_dir_name("t-0").unwrap()];
        let ending =
            |end| Bounds { found: [(at[0].clone(), (Offset(0), Offset(end)))].into(), ..Bounds::default() };
        assert_eq!(rate(&at, &ending(100), &ending(300), 2 * SAMPLE_INTERVAL), Some(10));
        assert_eq!(rate(&at, &Bounds::default(), &ending(300), SAMPLE_INTERVAL), None);
    }

    #[test]
    fn the_sampled_partitions_are_limited() {
        let (sampler, at) = (Sampler::default(), TopicPartition::parse_dir_name("t-0").unwrap());
        sampler.group_lag("large", "classic", std::iter::repeat_n(at.clone(), SERIES_PARTITIONS_MAX + 1));
        assert!(sampler.series.lock().is_empty());
        for group in 0..20 {
            sampler.group_lag(&group.to_string(), "classic", std::iter::repeat_n(at.clone(), 1_000));
        }
        assert_eq!(sampler.series.lock().len(), PARTITIONS_MAX / 1_000);
    }
}

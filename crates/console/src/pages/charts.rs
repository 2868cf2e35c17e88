//! The section *History* of the pages of the cluster, a broker, a topic and a group.

use klamm_types::{Timestamp, TopicName};
use serde::{Deserialize, Deserializer};

use crate::history::sampler::{History, Trend};
use crate::history::series::{Figure, RANGES_MS, SLOTS};
use crate::history::store::Subject;
use crate::html::chart::{Chart, Sparkline, Unit, Values};
use crate::html::text::urlencoded;
use crate::state::lag::LagSum;

/// The name in the address and the label of each of [`RANGES_MS`].
const RANGES: [(&str, &str); 4] = [("15m", "15 min"), ("1h", "1 h"), ("6h", "6 h"), ("24h", "24 h")];
/// A group that reads more topics has no line for the records that arrive in them.
const GROUP_TOPICS_MAX: usize = 50;
/// The line in the list of topics covers five minutes.
const SPARKLINE_SLOTS: usize = 30;

/// The range of the charts. Without one they show the shortest.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RangeQuery {
    #[serde(deserialize_with = "range_index")]
    range: usize,
}

fn range_index<'de, D: Deserializer<'de>>(deserializer: D) -> Result<usize, D::Error> {
    let given = String::deserialize(deserializer)?;
    Ok(RANGES.iter().position(|(name, _)| *name == given).unwrap_or_default())
}

pub(crate) struct RangeLink {
    pub(crate) address: String,
    pub(crate) label: &'static str,
    pub(crate) is_current: bool,
}

/// What `charts.html` shows.
pub(crate) struct Charts {
    pub(crate) ranges: Vec<RangeLink>,
    /// The start of each slot, as HTML.
    pub(crate) times: Vec<String>,
    /// The labels of the axis of time, as HTML.
    pub(crate) ticks: Vec<String>,
    pub(crate) all: Vec<Chart>,
    pub(crate) note: &'static str,
}

impl RangeQuery {
    fn step(&self) -> u64 {
        RANGES_MS[self.range] / SLOTS as u64
    }

    fn trend(&self, history: &History, subjects: &[Subject]) -> Trend {
        history.trend(subjects, self.step(), SLOTS)
    }
}

impl Charts {
    pub(crate) fn of_cluster(history: &History, query: &RangeQuery) -> Self {
        let trend = query.trend(history, &[Subject::Cluster]);
        let all = vec![records(&trend, &trend), traffic(&trend), lag(&trend), size(&trend), latency(&trend)];
        let note = "Records, bytes and sizes are those of all topics but the internal ones.";
        Self { all, note, ..Self::frame(query, "", trend.end) }
    }

    pub(crate) fn of_topic(history: &History, query: &RangeQuery, name: &str) -> Self {
        let trend = query.trend(history, &[Subject::Topic(name.to_owned())]);
        let all = vec![records(&trend, &trend), traffic(&trend), lag(&trend), size(&trend)];
        let note = "Records out and the lag are the sums over all groups that commit offsets for the topic.";
        Self { all, note, ..Self::frame(query, "", trend.end) }
    }

    pub(crate) fn of_broker(history: &History, query: &RangeQuery, id: i32) -> Self {
        let trend = query.trend(history, &[Subject::Broker(id)]);
        let all = vec![
            Chart::new("Records per second", Unit::Count, &[values("in", &trend, Figure::RecordsIn)]),
            traffic(&trend),
            latency(&trend),
            Chart::new("Size", Unit::Bytes, &[values("on disk", &trend, Figure::OnDisk)]),
        ];
        let note = "The figures include internal topics, but not what replicas copy from each other.";
        Self { all, note, ..Self::frame(query, &format!("id={id}&"), trend.end) }
    }

    pub(crate) fn of_group(
        history: &History,
        query: &RangeQuery,
        id: &str,
        topics: &[(TopicName, LagSum)],
    ) -> Self {
        let trend = query.trend(history, &[Subject::Group(id.to_owned())]);
        let shown = if topics.len() <= GROUP_TOPICS_MAX { topics } else { &[] };
        let topics: Vec<_> = shown.iter().map(|(name, _)| Subject::Topic(name.to_string())).collect();
        let all = vec![lag(&trend), records(&query.trend(history, &topics), &trend)];
        let note = "Records in are those of the group's topics, and records out those that it has committed.";
        Self { all, note, ..Self::frame(query, &format!("id={}&", urlencoded(id)), trend.end) }
    }

    /// The ranges and the times. `parameters` begins the query string of each range.
    fn frame(query: &RangeQuery, parameters: &str, end: Timestamp) -> Self {
        let link = |(index, (name, label)): (usize, (&str, &'static str))| RangeLink {
            address: format!("?{parameters}range={name}#history"),
            label,
            is_current: index == query.range,
        };
        let time = |slot: usize, format: &str| {
            let at = end.0.saturating_sub_unsigned((SLOTS - slot) as u64 * query.step());
            let at = jiff::Timestamp::from_millisecond(at).unwrap_or_default();
            format!("<time datetime=\"{}\" data-clock>{}</time>", at.strftime("%FT%TZ"), at.strftime(format))
        };
        Self {
            ranges: RANGES.into_iter().enumerate().map(link).collect(),
            times: (0..SLOTS).map(|slot| time(slot, "%H:%M:%S")).collect(),
            ticks: (0..=3).map(|third| time((SLOTS - 1) * third / 3, "%H:%M")).collect(),
            all: Vec::new(),
            note: "",
        }
    }
}

/// The records that arrive in a topic, for the list of topics.
pub(crate) fn sparkline(history: &History, topic: &str) -> Sparkline {
    let step = RangeQuery::default().step();
    let trend = history.trend(&[Subject::Topic(topic.to_owned())], step, SPARKLINE_SLOTS);
    Sparkline::new(&values("in", &trend, Figure::RecordsIn))
}

fn values(label: &'static str, trend: &Trend, figure: Figure) -> Values {
    let slots = trend.slots.iter().map(|sample| sample.get(figure)).collect();
    Values { label, slots, newest: trend.newest.get(figure) }
}

fn records(written: &Trend, read: &Trend) -> Chart {
    let lines = [values("in", written, Figure::RecordsIn), values("out", read, Figure::RecordsOut)];
    Chart::new("Records per second", Unit::Count, &lines)
}

fn traffic(trend: &Trend) -> Chart {
    let lines = [values("in", trend, Figure::BytesIn), values("out", trend, Figure::BytesOut)];
    Chart::new("Bytes per second", Unit::Bytes, &lines)
}

fn lag(trend: &Trend) -> Chart {
    Chart::new("Lag in records", Unit::Count, &[values("lag", trend, Figure::Lag)])
}

fn size(trend: &Trend) -> Chart {
    let lines = [values("on disk", trend, Figure::OnDisk), values("in the store", trend, Figure::InStore)];
    Chart::new("Size", Unit::Bytes, &lines)
}

fn latency(trend: &Trend) -> Chart {
    let lines = [values("mean", trend, Figure::Latency), values("99 % within", trend, Figure::LatencyP99)];
    Chart::new("Produce latency", Unit::Seconds, &lines)
}

//! The messages of a topic: the newest first over all partitions, or from an offset or a time on.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::{Path, Query};
use axum::response::Response;
use klamm_client::{TopicView, partition_of_key};
use klamm_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition};
use serde::Deserialize;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Section};
use crate::html::text::{self, count};
use crate::pages::topics::topic::Head;
use crate::records::filter::Filter;
use crate::records::scan::{Direction, Outcome, PartitionRange, Row, Scan};
use crate::state::bounds::Bounds;

/// Messages on a page.
const ROWS: usize = 50;

/// How many partitions a page merges. It fetches from each, and the address of "go on" has an offset for each.
const BLOCK_PARTITIONS: usize = 500;

/// The partitions that a page reads of a topic with more than [`BLOCK_PARTITIONS`].
#[derive(Clone, Copy, Debug)]
struct Block {
    number: usize,
    first: usize,
    last: usize,
}

/// The query parameters of the form above the messages.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SearchForm {
    pub(crate) from: String,
    pub(crate) at: String,
    pub(crate) partition: String,
    pub(crate) field: String,
    /// Where in a JSON value, for the field `path`.
    pub(crate) path: String,
    /// `contains`, `is` or `matches`.
    pub(crate) how: String,
    pub(crate) text: String,
    /// Where to continue, as `partition:offset,...`.
    next: String,
    /// Which block of partitions to read, from 0.
    block: Option<usize>,
    /// How many records the form for producing has just sent.
    sent: Option<usize>,
}

/// Where to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Newest,
    Oldest,
    Time(Timestamp),
    Offset(Offset),
}

#[derive(Template)]
#[template(path = "messages.html")]
struct MessagesPage {
    frame: Frame,
    head: Head,
    form: SearchForm,
    rows: Vec<Row>,
    /// What was read, and how much there is.
    progress: String,
    /// Partitions that cannot be read, and why.
    notes: Vec<String>,
    next: Option<String>,
    /// `None` if the page covers all requested partitions.
    block: Option<Block>,
    is_search: bool,
    is_empty_topic: bool,
}

impl SearchForm {
    fn start(&self) -> Result<Start, Failure> {
        let at = self.at.trim();
        match self.from.as_str() {
            "" | "newest" => Ok(Start::Newest),
            "oldest" => Ok(Start::Oldest),
            "time" => text::read_time(at, text::now()).map(Start::Time).ok_or_else(|| {
                Failure::form(
                    "Since",
                    "write a time in UTC as 2026-05-01 12:00, or how long ago, as 15m, 2h or 3d",
                )
            }),
            "offset" => match at.parse() {
                Ok(offset) if offset >= 0 => Ok(Start::Offset(Offset(offset))),
                _ => Err(Failure::form("Offset", "write a number from 0 on")),
            },
            _ => Err(Failure::form("From", "choose newest, oldest, time or offset")),
        }
    }

    pub(crate) fn filter(&self) -> Result<Filter, Failure> {
        Filter::read(&self.field, &self.path, &self.how, &self.text)
    }

    /// The partitions that are read: one, a block, or all.
    pub(crate) fn partitions(
        &self,
        topic: &TopicView,
        filter: &Filter,
    ) -> Result<Vec<TopicPartition>, Failure> {
        let name = TopicName::new(&topic.name).map_err(|_| Failure::no_topic(&topic.name))?;
        if self.reads_all() {
            let first = self.block(topic, filter).map_or(0, |block| block.first);
            let views = topic.partitions.iter().skip(first).take(BLOCK_PARTITIONS);
            return Ok(views.map(|one| TopicPartition::new(name.clone(), one.partition)).collect());
        }
        let found =
            self.partition.trim().parse().ok().and_then(|number| topic.partition(PartitionId(number)));
        let found =
            found.ok_or_else(|| Failure::NotFound { what: format!("partition {}", self.partition) })?;
        Ok(vec![TopicPartition::new(name, found.partition)])
    }

    /// The chosen block, or the one with the partition of the key, or the first.
    fn block(&self, topic: &TopicView, filter: &Filter) -> Option<Block> {
        let count = topic.partitions.len();
        (self.reads_all() && count > BLOCK_PARTITIONS).then(|| {
            let of_key = filter.whole_key().map(|key| partition_of_key(key, count) / BLOCK_PARTITIONS);
            let number = self.block.or(of_key).unwrap_or(0).min((count - 1) / BLOCK_PARTITIONS);
            let first = number * BLOCK_PARTITIONS;
            Block { number, first, last: count.min(first + BLOCK_PARTITIONS) - 1 }
        })
    }

    /// The search as a query string, for links that continue it.
    fn query(&self) -> String {
        let fields = [
            ("from", &self.from),
            ("at", &self.at),
            ("partition", &self.partition),
            ("field", &self.field),
            ("path", &self.path),
            ("how", &self.how),
            ("text", &self.text),
        ];
        fields.map(|(name, value)| format!("{name}={}", text::urlencoded(value))).join("&")
    }

    fn reads_all(&self) -> bool {
        matches!(self.partition.trim(), "" | "all")
    }

    fn resumed(&self) -> Result<Option<BTreeMap<PartitionId, Offset>>, Failure> {
        if self.next.is_empty() {
            return Ok(None);
        }
        let read = |item: &str| {
            let (partition, offset) = item.split_once(':')?;
            Some((PartitionId(partition.parse().ok()?), Offset(offset.parse().ok()?)))
        };
        let places: Option<BTreeMap<_, _>> = self.next.split(',').map(read).collect();
        places.map(Some).ok_or_else(|| Failure::form("Go on", "this address is damaged: search again"))
    }

    /// For a template: marks the chosen entry of a menu.
    fn has(&self, field: &str, value: &str) -> bool {
        let chosen = match field {
            "from" => &self.from,
            "field" => &self.field,
            _ => &self.how,
        };
        chosen == value
    }
}

/// `GET /topics/{name}`
pub(crate) async fn show(
    app: App,
    Path(name): Path<String>,
    Query(form): Query<SearchForm>,
) -> Result<Response, Failure> {
    let topic = app.topic(&name).await?;
    let (start, filter, resumed) = (form.start()?, form.filter()?, form.resumed()?);
    let (partitions, block) = (form.partitions(&topic, &filter)?, form.block(&topic, &filter));
    let mut bounds = Bounds::of(app.cluster(), &partitions).await;
    let total = bounds.records();
    // A partition that failed on an earlier page resumes at 0, and still needs the offset for the time.
    if let Start::Time(time) = start
        && resumed.as_ref().is_none_or(|places| places.values().any(|place| place.0 == 0))
    {
        bounds.start_at(app.cluster(), time).await;
    }
    let direction = if start == Start::Newest { Direction::Backward } else { Direction::Forward };
    let (first, others) = match &resumed {
        Some(places) => (resume(&bounds, direction, places), Vec::new()),
        None => home_first(&filter, &topic, begin(&bounds, start)),
    };
    let is_search = filter.is_search();
    let mut outcome = Scan::new(&app, direction, filter.clone(), first).run(ROWS).await?;
    if outcome.rest.is_empty() && outcome.rows.len() < ROWS && !others.is_empty() {
        let rows = ROWS - outcome.rows.len();
        outcome.add(Scan::new(&app, direction, filter, others).run(rows).await?);
    } else if !others.is_empty() {
        outcome.reached = None;
        outcome.rest.extend(others.iter().filter_map(|one| Some((one.at.partition, one.rest(direction)?))));
    }
    if !outcome.rest.is_empty() {
        outcome.rest.extend(unread(&bounds, start, resumed.as_ref()));
    }
    let next: Vec<String> =
        outcome.rest.iter().map(|(partition, offset)| format!("{partition}:{offset}")).collect();
    let progress = progress(&outcome, total, is_search, direction);
    let notes = bounds.notes().into_iter().chain(silence(&outcome)).collect();
    Ok(page::show(&MessagesPage {
        frame: app.frame(Section::Topics),
        head: Head::new(&topic, "messages"),
        rows: outcome.rows,
        progress,
        notes,
        block,
        next: (!next.is_empty()).then(|| next.join(",")),
        is_search,
        is_empty_topic: total == 0 && bounds.failed.is_empty() && partitions.len() == topic.partitions.len(),
        form,
    }))
}

fn silence(outcome: &Outcome) -> Option<String> {
    let (first, others) = outcome.silent.split_first()?;
    let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    Some(format!(
        "Partition {first}{others} gave no records in time. The overview shows faults of the cluster."
    ))
}

/// How far the page has read.
fn progress(outcome: &Outcome, total: u64, is_search: bool, direction: Direction) -> String {
    let mut progress = format!("read {} of {} records", count(outcome.read), count(total));
    if is_search {
        progress.push_str(&format!(", {} found", outcome.rows.len()));
    }
    if let Some(reached) = outcome.reached {
        let word = if direction == Direction::Backward { "back to" } else { "up to" };
        progress.push_str(&format!(", {word} {}", text::time(reached)));
    }
    progress
}

/// Splits off the partitions to search first: the one to which producers hash the exact key, or else all.
fn home_first(
    filter: &Filter,
    topic: &TopicView,
    ranges: Vec<PartitionRange>,
) -> (Vec<PartitionRange>, Vec<PartitionRange>) {
    let Some(key) = filter.whole_key() else { return (ranges, Vec::new()) };
    let home = topic.partitions.get(partition_of_key(key, topic.partitions.len())).map(|one| one.partition);
    let (first, others): (Vec<_>, Vec<_>) =
        ranges.into_iter().partition(|range| Some(range.at.partition) == home);
    if first.is_empty() { (others, first) } else { (first, others) }
}

/// The offset ranges to read: the whole logs, or from `start` on.
fn begin(bounds: &Bounds, start: Start) -> Vec<PartitionRange> {
    let range = |(at, (first, end)): (&TopicPartition, &(Offset, Offset))| {
        let from = match start {
            Start::Newest | Start::Oldest | Start::Time(_) => *first,
            Start::Offset(offset) => offset.clamp(*first, (*end).max(*first)),
        };
        PartitionRange::new(at.clone(), from, *end)
    };
    bounds.found.iter().map(range).collect()
}

/// Where the failed partitions resume, so that a later page shows their records.
fn unread(
    bounds: &Bounds,
    start: Start,
    resumed: Option<&BTreeMap<PartitionId, Offset>>,
) -> Vec<(PartitionId, Offset)> {
    let place = |at: &TopicPartition| match (resumed, start) {
        (Some(places), _) => places.get(&at.partition).copied(),
        (None, Start::Newest) => Some(Offset(i64::MAX)),
        (None, Start::Oldest | Start::Time(_)) => Some(Offset::ZERO),
        (None, Start::Offset(offset)) => Some(offset),
    };
    bounds.failed.keys().filter_map(|at| Some((at.partition, place(at)?))).collect()
}

/// What an earlier page left.
fn resume(
    bounds: &Bounds,
    direction: Direction,
    places: &BTreeMap<PartitionId, Offset>,
) -> Vec<PartitionRange> {
    let range = |(at, (first, end)): (&TopicPartition, &(Offset, Offset))| {
        let place = *places.get(&at.partition)?;
        Some(match direction {
            Direction::Backward => PartitionRange::new(at.clone(), *first, place.min(*end)),
            Direction::Forward => PartitionRange::new(at.clone(), place.max(*first), *end),
        })
    };
    bounds.found.iter().filter_map(range).collect()
}

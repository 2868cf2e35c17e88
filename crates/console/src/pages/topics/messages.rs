//! The messages of a topic: the newest first over all partitions, or from an offset or a time on.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use axum::response::Response;
use klamm_client::{TopicView, partition_of_key};
use klamm_types::{Offset, PartitionId, TopicPartition};

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Section};
use crate::html::text::{self, count};
use crate::pages::topics::export;
use crate::pages::topics::search_form::{Block, SearchForm, Start, places};
use crate::pages::topics::topic::Head;
use crate::records::filter::{CONDITIONS_MAX, Filter};
use crate::records::row::Row;
use crate::records::scan::{Direction, Outcome, PartitionRange, Scan};
use crate::state::bounds::Bounds;

/// Messages on a page.
const ROWS: usize = 50;

/// The choices of "Search in": the value, the label, and whether a name belongs to it.
const FIELDS: [(&str, &str, bool); 8] = [
    ("any", "anything", false),
    ("key", "key", false),
    ("key-path", "key field", true),
    ("value", "value", false),
    ("path", "value field", true),
    ("header", "any header", false),
    ("named-header", "header", true),
    ("time", "time", false),
];

/// The choices of "How", with their labels. Those that compare by order have a single sign.
const COMPARISONS: [(&str, &str); 11] = [
    ("contains", "contains"),
    ("lacks", "lacks"),
    ("is", "is"),
    ("is-not", "is not"),
    ("matches", "matches"),
    ("below", "<"),
    ("at-most", "≤"),
    ("at-least", "≥"),
    ("above", ">"),
    ("exists", "exists"),
    ("missing", "is missing"),
];

#[derive(Template)]
#[template(path = "messages.html")]
struct MessagesPage {
    frame: Frame,
    head: Head,
    form: SearchForm,
    /// The result, or what is wrong with the form.
    found: Result<Found, String>,
}

struct Found {
    rows: Vec<Row>,
    /// What was read, and how much there is, as HTML.
    progress: String,
    /// Partitions that cannot be read, and why.
    notes: Vec<String>,
    next: Option<String>,
    /// `None` if the page covers all requested partitions.
    block: Option<Block>,
    /// Where the rows end, if they are the newest. Live continues there.
    ends: Option<String>,
    reads_time_as_text: bool,
    is_search: bool,
    is_empty_topic: bool,
}

impl MessagesPage {
    fn block(&self) -> Option<Block> {
        self.found.as_ref().ok()?.block
    }

    fn ends(&self) -> Option<&str> {
        self.found.as_ref().ok()?.ends.as_deref()
    }

    /// The search in the same partitions, as a query string.
    fn query(&self) -> String {
        let block = self.block().map(|block| format!("&block={}", block.number));
        self.form.query() + &block.unwrap_or_default()
    }
}

/// `GET /topics/{name}`
pub(crate) async fn show(
    app: App,
    Path(name): Path<String>,
    Query(form): Query<SearchForm>,
) -> Result<Response, Failure> {
    let topic = app.topic(&name).await?;
    let (status, found) = match search(&app, &topic, &form).await {
        Ok(found) => (StatusCode::OK, Ok(found)),
        Err(Failure::Form(error)) => (StatusCode::BAD_REQUEST, Err(error.to_string())),
        Err(failure) => return Err(failure),
    };
    let head = Head::new(&topic, "messages");
    Ok(page::respond(status, &MessagesPage { frame: app.frame(Section::Topics), head, form, found }))
}

async fn search(app: &App, topic: &TopicView, form: &SearchForm) -> Result<Found, Failure> {
    let start = form.start()?;
    let filter = form.filter()?;
    let view = form.view(&filter)?;
    let resumed = form.resumed()?;
    let partitions = form.partitions(topic, &filter)?;
    let block = form.block(topic, &filter);
    let mut bounds = Bounds::of(app.cluster(), &partitions).await;
    let total = bounds.records();
    bounds.end_for(app.cluster(), filter.isolation).await;
    // A partition that failed on an earlier page resumes at 0, and still needs the offset for the time.
    let needs_start = resumed.as_ref().is_none_or(|places| places.values().any(|place| place.0 == 0));
    let since = filter.since();
    if let Some(time) = start.time().filter(|_| needs_start).max(since) {
        bounds.start_at(app.cluster(), time).await;
    }
    let direction = start.direction();
    let (first, others) = match &resumed {
        Some(places) => (resume(&bounds, direction, places), Vec::new()),
        None => home_first(&filter, topic, start.ranges(&bounds)),
    };
    let is_search = filter.is_search();
    let scan = |ranges| {
        let view = view.clone();
        Scan::new(app, direction, filter.clone(), ranges, move |record, decodings| {
            view.row(record, decodings)
        })
    };
    let mut outcome = scan(first).run(ROWS).await?;
    if outcome.rest.is_empty() && outcome.rows.len() < ROWS && !others.is_empty() {
        let rows = ROWS - outcome.rows.len();
        outcome.add(scan(others).run(rows).await?);
    } else if !others.is_empty() {
        outcome.reached = None;
        outcome.rest.extend(others.iter().filter_map(|one| Some((one.at.partition, one.rest(direction)?))));
    }
    if !outcome.rest.is_empty() {
        outcome.rest.extend(unread(&bounds, start, resumed.as_ref()));
    }
    let ends = bounds.found.iter().map(|(at, (_, end))| (at.partition, *end));
    // Offsets also count transaction markers and compacted records. Reading everything gives the true number.
    let has_read_all = matches!(start, Start::Newest | Start::Oldest)
        && resumed.is_none()
        && since.is_none()
        && outcome.rest.is_empty();
    Ok(Found {
        progress: progress(&outcome, if has_read_all { outcome.read } else { total }, is_search, direction),
        notes: bounds.notes().into_iter().chain(silence(&outcome)).collect(),
        rows: outcome.rows,
        block,
        next: (!outcome.rest.is_empty()).then(|| places(outcome.rest.into_iter())),
        ends: (start == Start::Newest && resumed.is_none()).then(|| places(ends)),
        reads_time_as_text: filter.reads_time_as_text(),
        is_search,
        is_empty_topic: total == 0 && bounds.failed.is_empty() && partitions.len() == topic.partitions.len(),
    })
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
        progress.push_str(&format!(", {word} {}", text::time_element(reached)));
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

/// Returns the ranges that are still unread, given the offsets `places` at which an earlier page stopped.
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

//! New messages as they arrive, by server-sent events: the browser gets rows that a template made.
//!
//! The id of each event says where every partition stands. A stream begins at the offsets of the page or of its last
//! event, so a pause loses nothing. What comes too fast is left out, and a row names it and links to it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use futures_util::{Stream, StreamExt as _, stream};
use klamm_client::{Consumer, ConsumerOptions, Position, Reset};
use klamm_types::{Offset, PartitionId, TopicPartition};
use tokio::time::{Instant, sleep_until};

use crate::app::App;
use crate::auth::proxy::prefix_links;
use crate::auth::sessions::{CHECK_INTERVAL, Site, is_refused_login};
use crate::failure::Failure;
use crate::html::text::counted;
use crate::pages::topics::search_form::{SearchForm, places};
use crate::records::filter::Filter;
use crate::records::row::{Row, View};
use crate::records::scan::size;
use crate::state::bounds::Bounds;
use crate::state::topic::Topic;

/// How long one wait for messages lasts; a browser that has left is noticed after it.
const WAIT: Duration = Duration::from_secs(5);
/// The most messages in one event; the newest are kept. A person cannot read more at this rate.
const ROWS_MAX: usize = 100;
/// The pace of a stream, so that a busy topic is not read at full speed.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const BYTES_PER_SECOND: u64 = 2 << 20;
/// A partition with more unread records continues at its end.
const BACKLOG_MAX: u64 = 1_000;
/// The most partitions that the row of a gap names. Its link has all.
const NAMED_MAX: usize = 4;

#[derive(Template)]
#[template(path = "live_rows.html")]
struct LiveRows<'a> {
    topic: &'a str,
    query: &'a str,
    columns: usize,
    /// What has arrived after the rows, and was not read.
    newer: Option<Gap>,
    rows: Vec<Row>,
    /// What was read with the rows, and has no room.
    older: Option<Gap>,
}

/// Records that are left out.
#[derive(Default)]
struct Gap {
    offsets: BTreeMap<PartitionId, Range<i64>>,
    records: u64,
}

struct Tail {
    app: App,
    topic: String,
    /// The path prefix for the links in the rows.
    prefix: String,
    /// The same search from old to new, for the links of gaps.
    query: String,
    /// How many columns the list has.
    columns: usize,
    consumer: Consumer,
    partitions: Vec<TopicPartition>,
    /// How many partitions the topic had at the start, and when that is checked next.
    partition_count: (usize, Instant),
    next_fetch_at: Instant,
    filter: Filter,
    view: View,
    /// The id of the last event.
    reported: String,
}

impl Gap {
    fn add(&mut self, partition: PartitionId, offsets: Range<i64>) {
        self.records += offsets.end.abs_diff(offsets.start);
        let known = self.offsets.entry(partition).or_insert(offsets.clone());
        *known = known.start.min(offsets.start)..known.end.max(offsets.end);
    }

    fn unless_empty(self) -> Option<Self> {
        (self.records > 0).then_some(self)
    }

    fn text(&self) -> String {
        let named = self.offsets.iter().take(NAMED_MAX);
        let named = named.map(|(partition, range)| format!("{partition}:{}–{}", range.start, range.end - 1));
        let mut text = format!("{} in {}", counted(self.records, "record"), Vec::from_iter(named).join(", "));
        if let Some(more @ 1..) = self.offsets.len().checked_sub(NAMED_MAX) {
            text.push_str(&format!(" and {}", counted(more, "more partition")));
        }
        text
    }

    fn starts(&self) -> String {
        places(self.offsets.iter().map(|(partition, range)| (*partition, Offset(range.start))))
    }
}

/// `GET /topics/{name}/live`. Without `next`, it begins at the ends of the partitions.
pub(crate) async fn stream(
    State(site): State<Site>,
    app: App,
    Path(name): Path<String>,
    headers: HeaderMap,
    Query(mut form): Query<SearchForm>,
) -> Result<Response, Failure> {
    // A browser sends this when it connects again by itself.
    if let Some(id) = headers.get("last-event-id").and_then(|id| id.to_str().ok()) {
        id.clone_into(&mut form.next);
    }
    let resumed = form.resumed()?;
    let topic = app.topic(&name).await?;
    let filter = form.filter()?;
    let partitions = form.partitions(&topic, &filter)?;
    let options = ConsumerOptions {
        reset: Reset::Earliest,
        isolation: filter.isolation,
        bytes_max: 1 << 20,
        partition_bytes_max: 128 << 10,
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::new(app.cluster(), options);
    // Before the response starts: once the page says "live", no new message may be missed.
    let mut bounds = Bounds::of(app.cluster(), &partitions).await;
    bounds.end_for(app.cluster(), filter.isolation).await;
    for at in &partitions {
        // Nothing has been shown yet of a partition that is new, or that did not answer before.
        let place = resumed.as_ref().and_then(|places| places.get(&at.partition)).copied();
        let bound = bounds.found.get(at).map(|(first, end)| if resumed.is_some() { *first } else { *end });
        if let Some(start) = place.max(bound) {
            consumer.assign(at.clone(), Position::Offset(start));
            bounds.failed.remove(at);
        }
    }
    let missing = (!bounds.failed.is_empty())
        .then(|| Event::default().event("missing").data(bounds.notes().join("; ")));
    let block = form.block(&topic, &filter).map(|block| format!("&block={}", block.number));
    "oldest".clone_into(&mut form.from);
    let mut tail = Tail {
        query: form.query() + &block.unwrap_or_default(),
        columns: 4 + form.column_names().len(),
        view: form.view(&filter)?,
        partition_count: (topic.partitions.len(), Instant::now() + WAIT),
        next_fetch_at: Instant::now(),
        reported: String::new(),
        topic: name,
        prefix: site.prefix().to_owned(),
        app,
        consumer,
        partitions,
        filter,
    };
    let first = stream::iter(missing.into_iter().chain([tail.event(0, "")]));
    let events = following_events(tail, site);
    let stream = Sse::new(first.chain(events).map(Ok::<_, Infallible>)).keep_alive(KeepAlive::default());
    // Without this header, nginx holds events back until its buffer is full.
    Ok(([("x-accel-buffering", "no")], stream).into_response())
}

/// The events after the first. They end with the session.
fn following_events(tail: Tail, site: Site) -> impl Stream<Item = Event> {
    let app = tail.app.clone();
    let has_tokens = site.single_sign_on().is_some();
    let events = stream::unfold(Some(tail), move |tail| async move {
        let mut tail = tail?;
        // The browser connects again, and then gets the new partitions too.
        if Box::pin(tail.has_new_partitions()).await {
            return None;
        }
        Some(match tail.next().await {
            Ok(event) => (event, Some(tail)),
            // The browser connects again, with the token that the proxy has by then.
            Err(Failure::Client(error)) if has_tokens && is_refused_login(&error) => return None,
            Err(failure) => (Event::default().event("problem").data(failure.to_string()), None),
        })
    });
    events.take_while(move |_| {
        let site = site.clone();
        let app = app.clone();
        Box::pin(async move { site.has_session(&app, CHECK_INTERVAL).await })
    })
}

impl Tail {
    /// The next messages as rows, the newest first.
    async fn next(&mut self) -> Result<Event, Failure> {
        sleep_until(self.next_fetch_at).await;
        let records = self.consumer.poll(WAIT).await?;
        let bytes: u64 = records.iter().map(size).sum();
        self.next_fetch_at =
            Instant::now() + PAUSE_MIN.max(Duration::from_millis(bytes * 1000 / BYTES_PER_SECOND));
        let mut wanted = Vec::new();
        for record in records {
            let decodings = self.app.schemas().of(&record).await;
            if self.filter.takes(&record, &decodings) {
                wanted.push((record, decodings));
            }
        }
        wanted.sort_by_key(|(record, _)| std::cmp::Reverse((record.timestamp, record.offset)));
        let mut older = Gap::default();
        for (record, _) in wanted.drain(ROWS_MAX.min(wanted.len())..) {
            older.add(record.partition.partition, record.offset.0..record.offset.0 + 1);
        }
        let newer = Box::pin(self.skip_backlog()).await;
        let left_out = newer.records + older.records;
        let rows = LiveRows {
            topic: &self.topic,
            query: &self.query,
            columns: self.columns,
            newer: newer.unless_empty(),
            rows: wanted.iter().map(|(record, decodings)| self.view.row(record, decodings)).collect(),
            older: older.unless_empty(),
        };
        let html = rows.render().map_err(|error| Failure::form("Live", error.to_string()))?;
        Ok(self.event(left_out, &prefix_links(&self.prefix, &html)))
    }

    /// A line with the number of records that are left out, and then the rows. If no partition has moved, this is a
    /// comment that the browser ignores.
    fn event(&mut self, left_out: u64, html: &str) -> Event {
        let id =
            places(self.partitions.iter().filter_map(|at| Some((at.partition, self.consumer.position(at)?))));
        if id == self.reported && html.trim().is_empty() {
            return Event::default().comment("nothing new");
        }
        self.reported = id;
        Event::default().event("rows").id(&self.reported).data(format!("{left_out}\n{html}"))
    }

    /// Moves the partitions that are far behind to their ends.
    async fn skip_backlog(&mut self) -> Gap {
        let consumer = &mut self.consumer;
        let is_long = |next: Offset, end: Offset| next < end && next.distance_to(end) > BACKLOG_MAX;
        let backlog = |at: &TopicPartition| {
            let (next, end) = consumer.position(at).zip(consumer.high_watermark(at))?;
            is_long(next, end).then(|| (at.clone(), (next, end)))
        };
        let mut backlogs =
            Bounds { found: self.partitions.iter().filter_map(backlog).collect(), ..Bounds::default() };
        // Records behind an open transaction cannot be read yet, so they are no backlog.
        if !backlogs.found.is_empty() {
            backlogs.end_for(self.app.cluster(), self.filter.isolation).await;
        }
        let mut skipped = Gap::default();
        for (at, (next, end)) in backlogs.found {
            if is_long(next, end) {
                skipped.add(at.partition, next.0..end.0);
                consumer.assign(at, Position::Offset(end));
            }
        }
        skipped
    }

    async fn has_new_partitions(&mut self) -> bool {
        let (count, due) = self.partition_count;
        if Instant::now() < due {
            return false;
        }
        self.partition_count = (count, Instant::now() + WAIT);
        let topic = Topic::describe(self.app.cluster(), &self.topic).await;
        topic.ok().flatten().is_some_and(|topic| topic.partitions.len() > count)
    }
}

//! New messages as they arrive, by server-sent events: the browser gets rows that a template made.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use futures_util::{StreamExt as _, stream};
use klamm_client::{Consumer, ConsumerOptions, Position, Reset};
use klamm_types::TopicPartition;
use tokio::time::{Instant, sleep_until};

use crate::app::App;
use crate::failure::Failure;
use crate::pages::topics::search_form::SearchForm;
use crate::records::filter::Filter;
use crate::records::scan::{Row, size};
use crate::schemas::Schemas;
use crate::state::bounds::Bounds;

/// How long one wait for messages lasts; a browser that has left is noticed after it.
const WAIT: Duration = Duration::from_secs(5);
/// The most messages in one event; the newest are kept. A person cannot read more at this rate.
const ROWS_MAX: usize = 100;
/// The pace of a stream, so that a busy topic is not read at full speed.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const BYTES_PER_SECOND: u64 = 2 << 20;
/// A partition with more unread records continues at its end, and the page shows how many were skipped.
const BACKLOG_MAX: u64 = 1_000;

#[derive(Template)]
#[template(path = "live_rows.html")]
struct LiveRows<'a> {
    topic: &'a str,
    rows: Vec<Row>,
}

struct Tail {
    topic: String,
    consumer: Consumer,
    partitions: Vec<TopicPartition>,
    next_fetch_at: Instant,
    filter: Filter,
    schemas: Arc<Schemas>,
}

/// `GET /topics/{name}/live`
pub(crate) async fn stream(
    app: App,
    Path(name): Path<String>,
    Query(form): Query<SearchForm>,
) -> Result<Response, Failure> {
    let topic = app.topic(&name).await?;
    let filter = form.filter()?;
    let partitions = form.partitions(&topic, &filter)?;
    let options = ConsumerOptions {
        reset: Reset::Latest,
        isolation: filter.isolation,
        bytes_max: 1 << 20,
        partition_bytes_max: 128 << 10,
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::new(app.cluster(), options);
    // Before the response starts: once the page says "live", no new message may be missed.
    let mut bounds = Bounds::of(app.cluster(), &partitions).await;
    bounds.end_for(app.cluster(), filter.isolation).await;
    let missing = Event::default().event("missing").data(bounds.notes().join("; "));
    let missing = (!bounds.failed.is_empty()).then_some(Ok::<_, Infallible>(missing));
    for (at, (_, end)) in bounds.found {
        consumer.assign(at, Position::Offset(end));
    }
    let schemas = Arc::clone(app.schemas());
    let tail = Tail { topic: name, consumer, partitions, next_fetch_at: Instant::now(), filter, schemas };
    let events = stream::unfold(Some(tail), |tail| async {
        let mut tail = tail?;
        Some(match tail.next().await {
            Ok(event) => (Ok::<_, Infallible>(event), Some(tail)),
            Err(message) => (Ok(Event::default().event("problem").data(message)), None),
        })
    });
    Ok(Sse::new(stream::iter(missing).chain(events)).keep_alive(KeepAlive::default()).into_response())
}

impl Tail {
    /// A line with the number of messages that are left out, then the next messages as rows, the newest first. Without
    /// either, a comment that the browser ignores.
    async fn next(&mut self) -> Result<Event, String> {
        sleep_until(self.next_fetch_at).await;
        let records = self.consumer.poll(WAIT).await.map_err(|error| error.to_string())?;
        let bytes: u64 = records.iter().map(size).sum();
        self.next_fetch_at =
            Instant::now() + PAUSE_MIN.max(Duration::from_millis(bytes * 1000 / BYTES_PER_SECOND));
        let mut wanted = Vec::new();
        for record in records {
            let decodings = self.schemas.of(&record).await;
            if self.filter.takes(&record, &decodings) {
                wanted.push((record, decodings));
            }
        }
        wanted.sort_by_key(|(record, _)| std::cmp::Reverse((record.timestamp, record.offset)));
        let left_out = wanted.len().saturating_sub(ROWS_MAX) as u64 + self.skip_backlog();
        wanted.truncate(ROWS_MAX);
        if wanted.is_empty() && left_out == 0 {
            return Ok(Event::default().comment("nothing new"));
        }
        let rows = wanted.iter().map(|(record, decodings)| Row::of(record, decodings)).collect();
        let html = LiveRows { topic: &self.topic, rows }.render().map_err(|error| error.to_string())?;
        Ok(Event::default().event("rows").data(format!("{left_out}\n{html}")))
    }

    /// Moves the partitions that are far behind to their ends. Returns the number of skipped offsets.
    fn skip_backlog(&mut self) -> u64 {
        let mut skipped = 0;
        for at in &self.partitions {
            if let (Some(next), Some(end)) = (self.consumer.position(at), self.consumer.high_watermark(at))
                && next.distance_to(end) > BACKLOG_MAX
            {
                skipped += next.distance_to(end);
                self.consumer.assign(at.clone(), Position::Offset(end));
            }
        }
        skipped
    }
}

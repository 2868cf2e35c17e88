//! The page of one record, and the download of its bytes.

use askama::Template;
use axum::extract::{Path, Query};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use klamm_client::{ConsumedRecord, Consumer, ConsumerOptions, Isolation, Position};
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};
use serde::Deserialize;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::time_element;
use crate::pages::topics::topic::Head;
use crate::records::decode::{Form, SHOWN_BYTES_MAX, Shown};
use crate::records::origin::Origin;
use crate::schemas::Decoding;
use crate::state::bounds::Bounds;

/// How long to wait for a record.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How much of the name and of the value of a header is shown in the table.
const HEADER_BYTES_MAX: usize = 200;

/// Which record, and how to show it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RecordQuery {
    pub(crate) p: i32,
    pub(crate) o: i64,
    /// `json`, `text` or `hex`; otherwise what is recognised.
    r#as: String,
    /// `key` or `value`: the part that is shown in full, or downloaded.
    part: String,
    /// After it was sent from here.
    sent: bool,
    /// Shows the next record if the offset has none, as a consumer that starts there gets it.
    onward: bool,
    /// The page of the headers.
    page: usize,
    /// The index of the header that is shown in full.
    header: Option<usize>,
    /// Downloads the whole text that the page shows instead of the bytes.
    decoded: bool,
}

struct HeaderRow {
    index: usize,
    name: Shown,
    value: Shown,
}

#[derive(Template)]
#[template(path = "record.html")]
struct RecordPage {
    frame: Frame,
    head: Head,
    query: RecordQuery,
    /// The offset that the address names, if it has no record.
    skipped: Option<i64>,
    timestamp: String,
    leader_epoch: i32,
    uncommitted: Option<&'static str>,
    origin: Option<Origin>,
    key: Shown,
    value: Shown,
    headers: Vec<HeaderRow>,
    pagination: Pagination,
}

impl RecordPage {
    /// The address of this page, to which links add how to show the record.
    fn address(&self) -> String {
        format!("/topics/{}/record?p={}&o={}", self.head.name, self.query.p, self.query.o)
    }
}

impl RecordQuery {
    fn form(&self) -> Option<Form> {
        match self.r#as.as_str() {
            "json" => Some(Form::Json),
            "text" => Some(Form::Text),
            "hex" => Some(Form::Hex),
            _ => None,
        }
    }

    /// The value of the parameter `as` for a link: `json`, `text`, `hex` or nothing.
    fn as_name(&self) -> &'static str {
        match self.form() {
            Some(Form::Json) => "json",
            Some(Form::Text) => "text",
            Some(Form::Hex) => "hex",
            None => "",
        }
    }

    /// For `aria-current` of a link to a form.
    fn current(&self, form: &str) -> bool {
        self.as_name() == form
    }
}

/// The page of the record at an offset of a log, or of the next one. `None` if the log ends before.
pub(crate) fn offset_link(at: &TopicPartition, offset: Offset, end: Offset) -> Option<String> {
    // The letters of topic names need no encoding.
    (offset < end).then(|| format!("/topics/{}/record?p={}&o={offset}&onward=true", at.topic, at.partition))
}

/// Reads one record.
pub(crate) async fn read(
    app: &App,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<ConsumedRecord, Failure> {
    read_first(app, topic, partition, offset, false).await
}

/// Reads the record at an offset, or with `onward` the first one from there on.
async fn read_first(
    app: &App,
    topic: &str,
    partition: i32,
    offset: i64,
    onward: bool,
) -> Result<ConsumedRecord, Failure> {
    let later = if onward { " or later" } else { "" };
    let missing =
        || Failure::NotFound { what: format!("record {offset}{later} in partition {partition} of {topic}") };
    let name = TopicName::new(topic).map_err(|_| Failure::no_topic(topic))?;
    let at = TopicPartition::new(name, PartitionId(partition));
    let known = app.topic(topic).await?;
    if known.partition(at.partition).is_none() || offset < 0 {
        return Err(missing());
    }
    let mut bounds = Bounds::of(app.cluster(), std::slice::from_ref(&at)).await;
    if let Some(error) = bounds.failed.remove(&at) {
        return Err(error.into());
    }
    let (first, end) = bounds.found.get(&at).copied().unwrap_or_default();
    let start = first.max(Offset(offset));
    let end = if onward { end } else { end.min(Offset(offset.saturating_add(1))) };
    if start >= end {
        return Err(missing());
    }
    fetch(app, &at, start..end, Isolation::ReadUncommitted).await?.ok_or_else(missing)
}

/// Returns the first record in `offsets`, or `None` if a consumer passes over them: compaction has removed the
/// records, they are transaction markers, or the isolation hides them.
async fn fetch(
    app: &App,
    at: &TopicPartition,
    offsets: Range<Offset>,
    isolation: Isolation,
) -> Result<Option<ConsumedRecord>, Failure> {
    let options = ConsumerOptions { partition_bytes_max: 1, isolation, ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(app.cluster(), options);
    consumer.assign(at.clone(), Position::Offset(offsets.start));
    let deadline = Instant::now() + FETCH_TIMEOUT;
    while Instant::now() < deadline {
        let records = consumer.poll(POLL_INTERVAL).await?;
        if let Some(record) = records.into_iter().find(|record| offsets.contains(&record.offset)) {
            return Ok(Some(record));
        }
        if consumer.position(at).is_some_and(|position| position >= offsets.end) {
            return Ok(None);
        }
    }
    Err(Failure::Interrupted)
}

/// Why consumers with `read_committed` do not get this record, if they do not.
pub(crate) async fn uncommitted(app: &App, record: &ConsumedRecord) -> Result<Option<&'static str>, Failure> {
    // Only a producer with an id has transactions.
    if record.producer_id.0 < 0 {
        return Ok(None);
    }
    let at = &record.partition;
    let mut bounds = Bounds::of(app.cluster(), std::slice::from_ref(at)).await;
    bounds.end_for(app.cluster(), Isolation::ReadCommitted).await;
    if let Some(error) = bounds.failed.remove(at) {
        return Err(error.into());
    }
    if bounds.found.get(at).is_some_and(|(_, stable)| record.offset >= *stable) {
        return Ok(Some("This record is in or behind an open transaction"));
    }
    let committed = fetch(app, at, record.offset..record.offset.next(), Isolation::ReadCommitted).await?;
    Ok(committed.is_none().then_some("The transaction of this record was aborted"))
}

/// `GET /topics/{name}/record`
pub(crate) async fn show(
    app: App,
    Path(name): Path<String>,
    Query(mut query): Query<RecordQuery>,
) -> Result<Response, Failure> {
    let topic = app.topic(&name).await?;
    let record = read_first(&app, &name, query.p, query.o, query.onward).await?;
    let skipped = Some(query.o).filter(|offset| *offset != record.offset.0);
    query.o = record.offset.0;
    let uncommitted = Box::pin(uncommitted(&app, &record)).await?;
    let decodings = app.schemas().of(&record).await;
    let shown = |part: &str, bytes: Option<&Bytes>, decoding: Option<&Decoding>| {
        let max = if query.part == part { usize::MAX } else { SHOWN_BYTES_MAX };
        Shown::of(bytes.map(AsRef::as_ref), decoding, query.form(), max)
    };
    let mut headers: Vec<_> = record.headers.iter().enumerate().collect();
    let pagination = Pagination::of(&mut headers, query.page);
    let headers = headers.into_iter().map(|(index, (name, value))| {
        let max = if query.header == Some(index) { usize::MAX } else { HEADER_BYTES_MAX };
        HeaderRow {
            index,
            name: Shown::of(Some(name), None, None, max),
            value: Shown::of(value.as_deref(), None, None, max),
        }
    });
    let headers = headers.collect();
    Ok(page::show(&RecordPage {
        frame: app.frame(Section::Topics),
        head: Head::new(&topic, "messages"),
        skipped,
        timestamp: time_element(record.timestamp),
        leader_epoch: record.leader_epoch.0,
        uncommitted,
        origin: Origin::of(&record.headers),
        key: shown("key", record.key.as_ref(), decodings.key.as_ref()),
        value: shown("value", record.value.as_ref(), decodings.value.as_ref()),
        headers,
        pagination,
        query,
    }))
}

/// `GET /topics/{name}/download`: the raw bytes, which a browser must not render as a page.
pub(crate) async fn download(
    app: App,
    Path(name): Path<String>,
    Query(query): Query<RecordQuery>,
) -> Result<Response, Failure> {
    let record = read_first(&app, &name, query.p, query.o, query.onward).await?;
    let decodings = if query.decoded { app.schemas().of(&record).await } else { Default::default() };
    let (part, bytes, decoding) = match query.part.as_str() {
        "key" => ("key", record.key, decodings.key),
        _ => ("value", record.value, decodings.value),
    };
    let mut bytes =
        bytes.ok_or_else(|| Failure::NotFound { what: format!("{part} in this record: it is null") })?;
    if query.decoded {
        bytes = Shown::of(Some(&bytes), decoding.as_ref(), query.form(), usize::MAX).text.into();
    }
    // The letters of topic names need no quoting.
    let disposition = format!("attachment; filename=\"{name}-{}-{}-{part}.bin\"", query.p, query.o);
    let mut response = bytes.into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    if let Ok(disposition) = HeaderValue::from_str(&disposition) {
        headers.insert(header::CONTENT_DISPOSITION, disposition);
    }
    Ok(response)
}

//! The download of all hits of a search. It is written while the topic is read, so its size costs no memory.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Query};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use tokio::time::Instant;

use crate::app::App;
use crate::failure::Failure;
use crate::html::text::{self, count};
use crate::pages::topics::search_form::SearchForm;
use crate::records::export::Format;
use crate::records::scan::Scan;
use crate::state::bounds::Bounds;

pub(crate) const RECORDS_MAX: u32 = 100_000;
const BYTES_MAX: u64 = 256 << 20;
const TIME_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ExportQuery {
    format: String,
    /// Lowers [`RECORDS_MAX`].
    limit: Option<u32>,
}

struct Download {
    scan: Scan<String>,
    format: Format,
    records_max: u32,
    records: u32,
    bytes: u64,
    deadline: Instant,
    /// Why the file lacks records.
    notes: Vec<String>,
}

/// The limits, as the page of messages states them.
pub(crate) fn limits() -> String {
    let minutes = TIME_MAX.as_secs() / 60;
    format!("up to {} records, {} and {minutes} minutes", count(RECORDS_MAX), text::bytes(BYTES_MAX))
}

/// `GET /topics/{name}/export`, with the query of a search.
pub(crate) async fn download(
    app: App,
    Path(name): Path<String>,
    Query(form): Query<SearchForm>,
    Query(query): Query<ExportQuery>,
) -> Result<Response, Failure> {
    let format = match query.format.as_str() {
        "" | "jsonl" => Format::JsonLines,
        "csv" => Format::Csv,
        _ => return Err(Failure::form("Format", "choose jsonl or csv")),
    };
    let topic = app.topic(&name).await?;
    let start = form.start()?;
    let filter = form.filter()?;
    let mut bounds = Bounds::of(app.cluster(), &form.partitions(&topic, &filter)?).await;
    bounds.end_for(app.cluster(), filter.isolation).await;
    if let Some(time) = start.time().max(filter.since()) {
        bounds.start_at(app.cluster(), time).await;
    }
    let mut notes = bounds.notes();
    notes.extend(form.block(&topic, &filter).map(|block| {
        format!(
            "only the partitions {} to {} of {} were read",
            block.first,
            block.last,
            topic.partitions.len()
        )
    }));
    let mut download = Download {
        scan: Scan::new(&app, start.direction(), filter, start.ranges(&bounds), format.writer()),
        format,
        records_max: query.limit.unwrap_or(RECORDS_MAX).min(RECORDS_MAX),
        records: 0,
        bytes: 0,
        deadline: Instant::now() + TIME_MAX,
        notes,
    };
    // A user who may not read the topic gets a page that says so, and no file.
    let first = download.scan.next_round().await?;
    let (first, goes_on) = download.write(first);
    let rest = stream::unfold(goes_on.then_some(download), |download| async {
        let mut download = download?;
        let (lines, goes_on) = match download.scan.next_round().await {
            Ok(hits) => download.write(hits),
            Err(error) => (download.end(Some(error.to_string())), false),
        };
        Some((lines, goes_on.then_some(download)))
    });
    let body = stream::iter([format.start().to_owned(), first]).chain(rest).map(Ok::<_, Infallible>);
    // The letters of topic names need no quoting.
    let disposition = format!("attachment; filename=\"{name}.{}\"", format.extension());
    let headers =
        [(header::CONTENT_TYPE, format.media_type().to_owned()), (header::CONTENT_DISPOSITION, disposition)];
    Ok((headers, Body::from_stream(body)).into_response())
}

impl Download {
    /// Returns the next part of the file, and whether more follows.
    fn write(&mut self, hits: Vec<String>) -> (String, bool) {
        let mut lines = String::new();
        for hit in hits {
            self.bytes += hit.len() as u64;
            if self.records == self.records_max || self.bytes > BYTES_MAX {
                let note = format!("more records match, but the download ends after {}", count(self.records));
                return (lines + &self.end(Some(note)), false);
            }
            self.records += 1;
            lines.push_str(&hit);
        }
        let cut = if self.scan.is_done() {
            None
        } else if self.scan.is_over_budget() {
            Some("a partition gave its records too slowly, or they are too large".to_owned())
        } else if Instant::now() >= self.deadline {
            Some(format!("the search ends after {} minutes", TIME_MAX.as_secs() / 60))
        } else {
            return (lines, true);
        };
        (lines + &self.end(cut), false)
    }

    /// The last line, if the file lacks records.
    fn end(&mut self, cut: Option<String>) -> String {
        self.notes.extend(cut);
        if self.notes.is_empty() { String::new() } else { self.format.note(&self.notes.join("; ")) }
    }
}

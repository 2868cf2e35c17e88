//! The topics that mirror another cluster: their state, their lag, and the partitions that have failed.

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::mirror::MirrorHealth;
use serde::Deserialize;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::{count, span, urlencoded};
use crate::state::cached::DataAge;
use crate::state::mirrors::Mirror;

/// Failed partitions on the page.
const FAILURES_MAX: usize = 50;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct MirrorsQuery {
    /// A part of the names of topics.
    name: String,
    page: usize,
}

struct Row<'a> {
    mirror: &'a Mirror,
    /// The id of the source's cluster.
    source: &'a str,
    /// The class of the badge for its health.
    class: &'static str,
    lag_records: String,
    lag_time: String,
}

struct FailureRow<'a> {
    topic: &'a str,
    partition: i32,
    reason: &'a str,
}

#[derive(Template)]
#[template(path = "mirrors.html")]
struct MirrorsPage<'a> {
    frame: Frame,
    name: String,
    /// The query string without the page.
    link: String,
    has_mirrors: bool,
    pagination: Pagination,
    rows: Vec<Row<'a>>,
    /// How many partitions have failed; the page has the first.
    failure_count: usize,
    failures: Vec<FailureRow<'a>>,
    data_age: DataAge,
}

/// `GET /mirrors`
pub(crate) async fn show(app: App, Query(query): Query<MirrorsQuery>) -> Result<Response, Failure> {
    let Some(all) = app.snapshot().mirrors().await? else {
        return Ok(page::loading(app.frame(Section::Cluster), "Mirrors"));
    };
    let wanted = query.name.trim().to_lowercase();
    let is_shown =
        |mirror: &&Mirror| wanted.is_empty() || mirror.topic.name.as_str().to_lowercase().contains(&wanted);
    let mut shown: Vec<_> = all.value.iter().filter(is_shown).collect();
    let failure_count = shown.iter().map(|mirror| mirror.failures.len()).sum();
    let failures = shown.iter().copied().flat_map(FailureRow::of_mirror).take(FAILURES_MAX).collect();
    let pagination = Pagination::of(&mut shown, query.page);
    Ok(page::show(&MirrorsPage {
        frame: app.frame(Section::Cluster),
        link: format!("name={}", urlencoded(&query.name)),
        name: query.name,
        has_mirrors: !all.value.is_empty(),
        pagination,
        rows: shown.into_iter().map(Row::new).collect(),
        failure_count,
        failures,
        data_age: DataAge::of("the mirrors", &all),
    }))
}

impl<'a> Row<'a> {
    fn new(mirror: &'a Mirror) -> Self {
        let text = |value: Option<String>| match value {
            _ if mirror.has_stopped() => "–".to_owned(),
            value => value.unwrap_or_else(|| "unknown".to_owned()),
        };
        Self {
            mirror,
            source: mirror.topic.source.split('/').next().unwrap_or_default(),
            class: match mirror.health {
                MirrorHealth::Current => "good",
                MirrorHealth::Unknown | MirrorHealth::Lagging => "warn",
                MirrorHealth::Stalled | MirrorHealth::Failed => "bad",
            },
            lag_records: text(mirror.lag_records.map(count)),
            lag_time: text(mirror.lag.map(|lag| span(u64::try_from(lag.as_millis()).unwrap_or(u64::MAX)))),
        }
    }
}

impl<'a> FailureRow<'a> {
    fn of_mirror(mirror: &'a Mirror) -> impl Iterator<Item = Self> {
        let topic = mirror.topic.name.as_str();
        mirror.failures.iter().map(move |(partition, reason)| Self { topic, partition: partition.0, reason })
    }
}

//! The list of topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use askama::Template;
use axum::extract::Query;
use axum::http::HeaderMap;
use axum::response::Response;
use klamm_client::status::PartitionCounts;
use klamm_client::{ConfigEntry, TopicView};
use serde::Deserialize;

use crate::app::App;
use crate::auth::guard::cookie;
use crate::failure::Failure;
use crate::html::chart::Sparkline;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::{bytes, count, span};
use crate::pages::charts::sparkline;
use crate::state::bounds::{Bounds, partitions_of};
use crate::state::cached::{Aged, DataAge};
use crate::state::disks::Disks;
use crate::state::tiered::TieredSizes;
use crate::state::topic::{TIERED_SETTING, is_tiered};
use crate::state::topic_list::Topics;

/// The most partitions whose offsets are requested for one page.
const ASKED_MAX: usize = 2_000;

/// The query parameters of the list.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListQuery {
    name: String,
    /// `on` to show internal topics.
    internal: String,
    /// `on` to show only topics with a star.
    starred: String,
    /// `partitions`, `size`, or by name.
    sort: String,
    page: usize,
}

struct Row {
    name: String,
    is_internal: bool,
    is_tiered: bool,
    partitions: usize,
    replicas: usize,
    /// Partitions without a leader, and those that lack replicas.
    offline: usize,
    behind: usize,
    records: Option<String>,
    /// Records per second.
    rate: Sparkline,
    /// Of one replica of each partition, with what only the object store has.
    size: Option<String>,
    /// How long records are kept.
    kept: String,
    /// The groups that read it, and the largest lag.
    readers: Option<String>,
    /// Whether the registry has a subject for its values.
    has_schema: bool,
    is_starred: bool,
}

#[derive(Template)]
#[template(path = "topics.html")]
struct TopicsPage {
    frame: Frame,
    query: ListQuery,
    pagination: Pagination,
    rows: Vec<Row>,
    /// How many topics there are, internal ones aside.
    own: usize,
    /// Whether all topics are loaded.
    is_complete: bool,
    data_age: DataAge,
}

/// `GET /topics`
pub(crate) async fn show(
    app: App,
    headers: HeaderMap,
    Query(query): Query<ListQuery>,
) -> Result<Response, Failure> {
    let Some(snapshot) = app.snapshot().topics().await? else {
        return Ok(page::loading(app.frame(Section::Topics), "Topics"));
    };
    let mut data_age = DataAge::of("the rest of the topics", &snapshot);
    let topics = &snapshot.value.all;
    let stars = stars(&headers);
    let wanted = query.name.trim().to_lowercase();
    let is_shown = |topic: &&TopicView| {
        (!topic.is_internal || !query.internal.is_empty())
            && (query.starred.is_empty() || stars.contains(topic.name.as_str()))
            && topic.name.to_lowercase().contains(&wanted)
    };
    let mut shown: Vec<&TopicView> = topics.iter().map(Arc::as_ref).filter(is_shown).collect();
    sort(&app, &snapshot, &query.sort, &mut shown).await;
    let pagination = Pagination::of(&mut shown, query.page);
    // The list of topics gets the budget for loads first.
    let readers = async { if snapshot.is_complete { app.snapshot().readers().await } else { Ok(None) } };
    let (records, settings, disks, readers, subjects) = tokio::join!(
        records(&app, &shown),
        settings(&app, &shown),
        app.snapshot().disks(&snapshot),
        readers,
        app.snapshot().subjects(app.schemas())
    );
    let has_tiered = settings.values().any(|entries| is_tiered(entries));
    let tiered = if has_tiered { Some(app.snapshot().tiered_sizes(&snapshot).await) } else { None };
    let tiered = tiered.and_then(|sizes| data_age.note("sizes in the object store", sizes));
    let settings_of = |topic: &TopicView| settings.get(&topic.name).map_or(&[][..], Vec::as_slice);
    let disks = data_age.note("sizes", disks);
    let readers = data_age.note("groups", readers);
    let subjects = data_age.note("schemas", subjects);
    let adding = &snapshot.value.adding;
    let rows = shown.iter().map(|topic| Row {
        name: topic.name.clone(),
        is_internal: topic.is_internal,
        is_tiered: is_tiered(settings_of(topic)),
        partitions: topic.partitions.len(),
        replicas: topic
            .partitions
            .iter()
            .map(|one| adding.replication_factor(&topic.name, one))
            .max()
            .unwrap_or(0),
        offline: topic.partitions.iter().filter(|one| one.is_offline()).count(),
        behind: PartitionCounts::new([*topic], adding).under_replicated,
        records: records.get(&topic.name).copied().map(count),
        rate: sparkline(app.history(), &topic.name),
        size: size(topic, is_tiered(settings_of(topic)), disks.as_ref(), tiered.as_ref()),
        kept: kept(settings_of(topic)).unwrap_or_default(),
        readers: readers.as_ref().map(|readers| readers.value.summary(&topic.name)),
        has_schema: subjects.as_ref().is_some_and(|all| all.value.contains(&format!("{}-value", topic.name))),
        is_starred: stars.contains(topic.name.as_str()),
    });
    let own = topics.iter().filter(|topic| !topic.is_internal).count();
    Ok(page::show(&TopicsPage {
        frame: app.frame(Section::Topics),
        rows: rows.collect(),
        query,
        pagination,
        own,
        is_complete: snapshot.is_complete,
        data_age,
    }))
}

/// Puts the largest first. For any other `order`, the topics stay sorted by name.
async fn sort(app: &App, snapshot: &Aged<Topics>, order: &str, shown: &mut [&TopicView]) {
    if order == "partitions" {
        shown.sort_by_key(|topic| std::cmp::Reverse(topic.partitions.len()));
    } else if order == "size"
        && let Ok(Some(disks)) = app.snapshot().disks(snapshot).await
    {
        let tiered = app.snapshot().tiered_sizes(snapshot).await.unwrap_or_default();
        let size = |topic: &TopicView| {
            let whole = tiered.as_ref().and_then(|sizes| sizes.value.of(topic));
            whole.or_else(|| disks.value.topic_bytes.get(&topic.name).copied())
        };
        shown.sort_by_cached_key(|topic| std::cmp::Reverse(size(topic)));
    }
}

/// The topics with a star. The browser keeps them, and the script changes them.
fn stars(headers: &HeaderMap) -> BTreeSet<&str> {
    let found = cookie(headers, "klamm-stars").unwrap_or_default();
    found.split('/').filter(|name| !name.is_empty()).collect()
}

/// The settings that the list shows of each topic.
async fn settings(app: &App, topics: &[&TopicView]) -> BTreeMap<String, Vec<ConfigEntry>> {
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let settings = ["cleanup.policy", "retention.ms", TIERED_SETTING];
    ConfigEntry::of_topics(app.admin(), &names, &settings).await.unwrap_or_default()
}

/// How long a topic keeps its records, in words.
fn kept(entries: &[ConfigEntry]) -> Option<String> {
    let value = |name: &str| entries.iter().find(|entry| entry.name == name)?.value.as_deref();
    let policy = value("cleanup.policy")?;
    let time = value("retention.ms")?.parse().map_or_else(|_| "for ever".to_owned(), span);
    Some(match (policy.contains("compact"), policy.contains("delete")) {
        (true, true) => format!("last of each key, {time}"),
        (true, false) => "last of each key".to_owned(),
        (false, true) => time,
        (false, false) => "for ever".to_owned(),
    })
}

/// The size of a topic. Without the reports of its leaders, only the local part of a tiered topic is known.
fn size(
    topic: &TopicView,
    is_tiered: bool,
    disks: Option<&Aged<Disks>>,
    tiered: Option<&Aged<TieredSizes>>,
) -> Option<String> {
    if let Some(whole) = tiered.and_then(|sizes| sizes.value.of(topic)) {
        return Some(bytes(whole));
    }
    let local = bytes(*disks?.value.topic_bytes.get(&topic.name)?);
    Some(if is_tiered { format!("at least {local}") } else { local })
}

/// How many records topics hold: those whose partitions all answer.
async fn records(app: &App, topics: &[&TopicView]) -> BTreeMap<String, u64> {
    let mut partitions = Vec::new();
    for topic in topics {
        if partitions.len() + topic.partitions.len() <= ASKED_MAX {
            partitions.extend(partitions_of(topic));
        }
    }
    let bounds = Bounds::of(app.cluster(), &partitions).await;
    let mut records: BTreeMap<String, u64> = BTreeMap::new();
    for (at, (start, end)) in &bounds.found {
        *records.entry(at.topic.to_string()).or_default() += start.distance_to(*end);
    }
    for at in bounds.failed.keys() {
        records.remove(at.topic.as_str());
    }
    records
}

//! One broker: its log directories and its settings.

use std::collections::BTreeSet;

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::{BrokerDescription, ConfigEntry, ConfigResource, ConfigSource};
use klamm_types::BrokerId;
use serde::Deserialize;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::{bytes, urlencoded};
use crate::pages::charts::{Charts, RangeQuery};
use crate::pages::topics::settings::SettingRow;
use crate::state::cached::DataAge;
use crate::state::disks::Disk;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct BrokerQuery {
    id: i32,
    /// A part of the names of settings.
    name: String,
    page: usize,
}

struct DiskRow {
    path: String,
    error: Option<String>,
    logs: String,
    free: String,
    total: String,
    /// In hundredths.
    full: Option<u64>,
}

#[derive(Template)]
#[template(path = "broker.html")]
struct BrokerPage {
    frame: Frame,
    query: BrokerQuery,
    /// The query string without the page.
    link: String,
    broker: BrokerDescription,
    disks: Vec<DiskRow>,
    charts: Charts,
    pagination: Pagination,
    rows: Vec<SettingRow>,
    /// The names of the rows that can be changed while the broker runs.
    dynamic: BTreeSet<String>,
    /// Why there are no settings.
    problem: Option<String>,
    data_age: DataAge,
}

/// `GET /broker?id=`
pub(crate) async fn show(
    app: App,
    Query(query): Query<BrokerQuery>,
    Query(range): Query<RangeQuery>,
) -> Result<Response, Failure> {
    let id = BrokerId(query.id);
    let brokers = app.admin().describe_cluster().await?.brokers;
    let broker = brokers.into_iter().find(|broker| broker.id == id);
    let broker = broker.ok_or_else(|| Failure::NotFound { what: format!("broker {id}") })?;
    let entries = if broker.is_fenced {
        Err("The broker is offline.".to_owned())
    } else {
        ConfigEntry::explained(app.admin(), &ConfigResource::Broker(id))
            .await
            .map_err(|error| error.to_string())
    };
    let problem = entries.as_ref().err().cloned();
    let mut entries = entries.unwrap_or_default();
    entries.retain(|(entry, _)| entry.name.contains(query.name.trim()));
    entries.sort_by_cached_key(|(entry, _)| (entry.source == ConfigSource::Default, entry.name.clone()));
    let pagination = Pagination::of(&mut entries, query.page);
    let row = |entry: (ConfigEntry, String)| SettingRow {
        is_own: entry.0.source != ConfigSource::Default,
        ..entry.into()
    };
    let disks = match app.snapshot().topics().await? {
        Some(topics) => app.snapshot().disks(&topics).await,
        None => Ok(None),
    };
    let mut data_age = DataAge::default();
    let disks = if broker.is_fenced { None } else { data_age.note("log directories", disks) };
    let has_sizes = disks.as_ref().is_some_and(|disks| disks.is_complete);
    let own = disks.as_ref().and_then(|disks| disks.value.by_broker.get(&id));
    Ok(page::show(&BrokerPage {
        frame: app.frame(Section::Cluster),
        link: format!("id={id}&name={}", urlencoded(&query.name)),
        query,
        broker,
        disks: own.into_iter().flatten().map(|disk| disk_row(disk, has_sizes)).collect(),
        charts: Charts::of_broker(app.history(), &range, id.0),
        pagination,
        dynamic: entries
            .iter()
            .filter(|(entry, _)| !entry.is_read_only)
            .map(|(entry, _)| entry.name.clone())
            .collect(),
        rows: entries.into_iter().map(row).collect(),
        problem,
        data_age,
    }))
}

fn disk_row(disk: &Disk, has_sizes: bool) -> DiskRow {
    DiskRow {
        path: disk.path.clone(),
        error: disk.error.as_ref().map(|error| error.text().to_owned()),
        logs: if has_sizes { bytes(disk.log_bytes) } else { "–".to_owned() },
        free: disk.usable_bytes.map(bytes).unwrap_or_default(),
        total: disk.total_bytes.map(bytes).unwrap_or_default(),
        full: disk.used_part(),
    }
}

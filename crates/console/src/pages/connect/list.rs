//! The list of connectors, and that of the plug-ins for a new one.

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::Operation;
use serde::Deserialize;

use super::gate;
use super::state::{State, group_of, running_tasks};
use crate::app::App;
use crate::connect::messages::{CLASS, Info, Plugin, short_name};
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::urlencoded;
use crate::state::cached::DataAge;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListQuery {
    name: String,
    page: usize,
}

struct Row {
    name: String,
    state: State,
    kind: String,
    plugin: String,
    tasks: String,
    /// Only sinks have a lag.
    lag: Option<String>,
}

#[derive(Template)]
#[template(path = "connectors.html")]
struct ConnectorsPage {
    frame: Frame,
    query: ListQuery,
    /// The query string without the page.
    link: String,
    pagination: Pagination,
    rows: Vec<Row>,
    total: usize,
    may_change: bool,
    data_age: DataAge,
}

/// `GET /connect`
pub(crate) async fn show(app: App, Query(query): Query<ListQuery>) -> Result<Response, Failure> {
    let all = gate::to_look(&app).await?.connectors().await?;
    let total = all.len();
    let wanted = query.name.trim().to_lowercase();
    let mut shown: Vec<_> =
        all.into_iter().filter(|(name, _)| name.to_lowercase().contains(&wanted)).collect();
    shown.sort_by_cached_key(|(_, connector)| State::of_connector(&connector.status).class != "bad");
    let pagination = Pagination::of(&mut shown, query.page);
    let mut data_age = DataAge::default();
    let has_sinks = shown.iter().any(|(_, connector)| connector.status.is_sink());
    let readers = if has_sinks { data_age.note("lags", app.snapshot().readers().await) } else { None };
    let rows = shown.into_iter().map(|(name, connector)| {
        let config = connector.info.map(Info::into_config).unwrap_or_default();
        let status = connector.status;
        let lag = group_of(&name, &status, &config).map(|group| {
            match readers.as_ref().and_then(|readers| readers.value.of_group(&group)) {
                Some((0, _)) => "no commit".to_owned(),
                Some((_, lag)) => lag.text(),
                None => "unknown".to_owned(),
            }
        });
        Row {
            name,
            state: State::of_connector(&status),
            plugin: config.get(CLASS).map_or("", |class| short_name(class)).to_owned(),
            tasks: running_tasks(&status),
            kind: status.kind,
            lag,
        }
    });
    let rows = rows.collect();
    Ok(page::show(&ConnectorsPage {
        frame: app.frame(Section::Connect),
        link: format!("name={}", urlencoded(&query.name)),
        query,
        pagination,
        rows,
        total,
        may_change: app.may(Operation::Alter).await?,
        data_age,
    }))
}

#[derive(Template)]
#[template(path = "plugins.html")]
struct PluginsPage {
    frame: Frame,
    rows: Vec<Plugin>,
    pagination: Pagination,
    /// The query string without the page.
    link: &'static str,
}

/// `GET /connect/plugins`
pub(crate) async fn plugins(app: App, Query(query): Query<ListQuery>) -> Result<Response, Failure> {
    let mut rows = gate::to_look(&app).await?.plugins().await?;
    rows.sort_by(|one, other| short_name(&one.class).cmp(short_name(&other.class)));
    let pagination = Pagination::of(&mut rows, query.page);
    Ok(page::show(&PluginsPage { frame: app.frame(Section::Connect), rows, pagination, link: "" }))
}

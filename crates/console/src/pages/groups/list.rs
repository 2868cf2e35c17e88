//! The list of groups.

use std::cmp::Reverse;

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::GroupSummary;
use serde::Deserialize;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::state::cached::DataAge;
use crate::state::lag::LagSum;

/// The query parameters of the list.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListQuery {
    name: String,
    /// `name`, or by lag.
    sort: String,
    page: usize,
}

struct Row {
    group: GroupSummary,
    /// The number of its topics and its lag, once they are loaded.
    reads: Option<(usize, LagSum)>,
}

#[derive(Template)]
#[template(path = "groups.html")]
struct GroupsPage {
    frame: Frame,
    query: ListQuery,
    pagination: Pagination,
    rows: Vec<Row>,
    bootstrap: String,
    total: usize,
    data_age: DataAge,
}

/// `GET /groups`
pub(crate) async fn show(app: App, Query(query): Query<ListQuery>) -> Result<Response, Failure> {
    let Some(groups) = app.snapshot().group_list().await? else {
        return Ok(page::loading(app.frame(Section::Groups), "Groups"));
    };
    let mut rows: Vec<_> = groups.value.iter().collect();
    let total = rows.len();
    let wanted = query.name.trim().to_lowercase();
    rows.retain(|group| group.group.to_lowercase().contains(&wanted));
    let mut data_age = DataAge::of("groups", &groups);
    let readers = data_age.note("topics and lags", app.snapshot().readers().await);
    if let Some(readers) = readers.as_ref().filter(|_| query.sort != "name") {
        rows.sort_by_cached_key(|group| {
            Reverse(readers.value.of_group(&group.group).map(|(_, lag)| lag.records))
        });
    }
    let pagination = Pagination::of(&mut rows, query.page);
    let row = |group: &GroupSummary| Row {
        group: group.clone(),
        reads: readers.as_ref().and_then(|readers| readers.value.of_group(&group.group)),
    };
    let rows = rows.into_iter().map(row).collect();
    let bootstrap = app
        .snapshot()
        .admin()
        .cluster()
        .brokers()
        .first()
        .map(|(_, endpoint)| endpoint.to_string())
        .unwrap_or_default();
    Ok(page::show(&GroupsPage {
        frame: app.frame(Section::Groups),
        query,
        pagination,
        rows,
        bootstrap,
        total,
        data_age,
    }))
}

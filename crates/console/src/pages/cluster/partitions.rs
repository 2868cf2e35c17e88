//! The list of all partitions, with the worst first.

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::FollowerLags;
use klamm_client::status::PartitionState;
use klamm_types::BrokerId;
use serde::Deserialize;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::{count, urlencoded};
use crate::state::cached::DataAge;
use crate::state::health::{Partition, StateText as _, broker_list, description, partitions};

/// What the list shows; an empty field means all.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListQuery {
    state: String,
    broker: String,
    page: usize,
}

struct Row<'a> {
    partition: Partition<'a>,
    replicas: String,
    /// The replicas that are not in sync, with their lag.
    out_of_sync: String,
}

#[derive(Template)]
#[template(path = "health.html")]
struct PartitionsPage<'a> {
    frame: Frame,
    query: ListQuery,
    /// The query string without the page.
    link: String,
    pagination: Pagination,
    rows: Vec<Row<'a>>,
    /// Whether all topics are loaded.
    is_complete: bool,
    data_age: DataAge,
}

/// `GET /partitions`
pub(crate) async fn list(app: App, Query(query): Query<ListQuery>) -> Result<Response, Failure> {
    let broker = match query.broker.trim() {
        "" => None,
        id => Some(BrokerId(id.parse().map_err(|_| Failure::form("Broker", "write its id, or nothing"))?)),
    };
    let state = PartitionState::ALL.into_iter().find(|state| state.key() == query.state);
    let Some(snapshot) = app.snapshot().topics().await? else {
        return Ok(page::loading(app.frame(Section::Cluster), "Partitions"));
    };
    let mut shown: Vec<_> = partitions(&snapshot.value).collect();
    shown.retain(|one| {
        state.is_none_or(|state| one.state == state)
            && broker.is_none_or(|id| one.view.replicas.contains(&id))
    });
    shown.sort_by_key(|one| one.state);
    let pagination = Pagination::of(&mut shown, query.page);
    let lagging = shown.iter().filter(|one| one.state <= PartitionState::UnderReplicated);
    let lagging: Vec<_> = lagging.map(description).collect();
    let lags = app.admin().follower_lags(&lagging).await;
    let rows = shown.into_iter().map(|partition| Row {
        replicas: broker_list(&partition.view.replicas),
        out_of_sync: out_of_sync(&partition, &lags),
        partition,
    });
    Ok(page::show(&PartitionsPage {
        frame: app.frame(Section::Cluster),
        link: format!("state={}&broker={}", urlencoded(&query.state), urlencoded(&query.broker)),
        query,
        pagination,
        rows: rows.collect(),
        is_complete: snapshot.is_complete,
        data_age: DataAge::of("the rest of the partitions", &snapshot),
    }))
}

/// Apache Kafka's leaders do not report the lag, and no leader does for a follower that has not fetched from it.
fn out_of_sync(partition: &Partition<'_>, lags: &FollowerLags) -> String {
    let view = partition.view;
    let lags = lags.get(&(partition.topic.name.clone(), view.partition));
    let replica = |id: &BrokerId| {
        let lag = lags.into_iter().flatten().find(|lag| lag.replica == *id).and_then(|lag| lag.records);
        lag.map_or_else(|| id.to_string(), |records| format!("{id} ({} behind)", count(records)))
    };
    let replicas = view.replicas.iter().filter(|id| !view.in_sync_replicas.contains(id));
    replicas.map(replica).collect::<Vec<_>>().join(", ")
}

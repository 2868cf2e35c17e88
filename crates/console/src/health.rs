//! The states of partitions, and the list of all partitions with the worst first.

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::{FollowerLags, PartitionDescription, PartitionView, TopicDescription, TopicView};
use klamm_types::BrokerId;
use serde::Deserialize;

use crate::cached::age_text;
use crate::failure::Failure;
use crate::page::{self, Cut, Frame, Section};
use crate::server::App;
use crate::snapshot::Topics;
use crate::text::{count, urlencoded};

/// The worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PartitionState {
    Offline,
    BelowMinimum,
    UnderReplicated,
    NotPreferred,
    InSync,
}

impl PartitionState {
    pub(crate) const ALL: [Self; 5] =
        [Self::Offline, Self::BelowMinimum, Self::UnderReplicated, Self::NotPreferred, Self::InSync];

    /// `minimum` is the topic's `min.insync.replicas`, if it is known.
    pub(crate) fn of(partition: &PartitionView, minimum: Option<usize>) -> Self {
        let in_sync = partition.in_sync_replicas.len();
        if partition.leader.is_none() {
            Self::Offline
        } else if in_sync < partition.replicas.len() {
            if minimum.is_some_and(|minimum| in_sync < minimum) {
                Self::BelowMinimum
            } else {
                Self::UnderReplicated
            }
        } else if partition.leader.as_ref() != partition.replicas.first() {
            Self::NotPreferred
        } else {
            Self::InSync
        }
    }

    /// Its name in an address.
    pub(crate) fn key(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::BelowMinimum => "under-min-isr",
            Self::UnderReplicated => "under-replicated",
            Self::NotPreferred => "not-preferred",
            Self::InSync => "in-sync",
        }
    }

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::BelowMinimum => "below min.insync.replicas",
            Self::UnderReplicated => "under-replicated",
            Self::NotPreferred => "not led by the preferred replica",
            Self::InSync => "in sync",
        }
    }

    /// The CSS class of its badge.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Offline | Self::BelowMinimum => "bad",
            Self::UnderReplicated => "warn",
            Self::NotPreferred => "",
            Self::InSync => "good",
        }
    }
}

/// A partition of the cluster.
pub(crate) struct Partition<'a> {
    pub(crate) topic: &'a TopicView,
    pub(crate) view: &'a PartitionView,
    pub(crate) state: PartitionState,
}

/// All partitions, by topic and number.
pub(crate) fn partitions(topics: &Topics) -> impl Iterator<Item = Partition<'_>> {
    topics.all.iter().flat_map(|topic| {
        let minimum = topics.minimums.get(&topic.name).copied();
        topic.partitions.iter().map(move |view| Partition {
            topic,
            view,
            state: PartitionState::of(view, minimum),
        })
    })
}

pub(crate) fn broker_list(ids: &[BrokerId]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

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
    cut: Cut,
    rows: Vec<Row<'a>>,
    age: Option<String>,
}

/// `GET /partitions`
pub(crate) async fn list(app: App, Query(query): Query<ListQuery>) -> Result<Response, Failure> {
    let broker = match query.broker.trim() {
        "" => None,
        id => Some(BrokerId(id.parse().map_err(|_| Failure::form("Broker", "write its id, or nothing"))?)),
    };
    let state = PartitionState::ALL.into_iter().find(|state| state.key() == query.state);
    let snapshot = app.snapshot().topics().await?;
    let mut shown: Vec<_> = partitions(&snapshot.value).collect();
    shown.retain(|one| {
        state.is_none_or(|state| one.state == state)
            && broker.is_none_or(|id| one.view.replicas.contains(&id))
    });
    shown.sort_by_key(|one| one.state);
    let cut = Cut::of(&mut shown, query.page);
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
        cut,
        rows: rows.collect(),
        age: age_text(snapshot.age),
    }))
}

fn description(partition: &Partition<'_>) -> TopicDescription {
    let Partition { topic, view, .. } = *partition;
    TopicDescription {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        is_internal: topic.is_internal,
        partitions: vec![PartitionDescription {
            view: view.clone(),
            eligible_leader_replicas: None,
            last_known_elr: None,
        }],
    }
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

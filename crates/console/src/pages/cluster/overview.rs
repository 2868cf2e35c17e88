//! The cluster: what is wrong first, then its brokers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::why::Step;
use klamm_client::{Admin, BrokerDescription, ClientError, TopicView};
use klamm_types::BrokerId;
use tokio::time::timeout;

use super::moves::{Moves, Spread};
use super::problems::{self, Problem, Severity};
use crate::app::App;
use crate::failure::{Failure, is_forbidden};
use crate::html::page::{self, Frame, Section};
use crate::html::text::{bytes, count};
use crate::pages::charts::{Charts, RangeQuery};
use crate::state::cached::DataAge;
use crate::state::disks::Disk;

/// How long the page waits for the quorum. Without a majority, the request is retried until its timeout.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Controller {
    Active(i32),
    Missing,
    /// The user is not authorized, or the cluster has no quorum to describe.
    Unknown,
}

#[derive(Clone, Copy, Default)]
struct ReplicaCounts {
    leads: u64,
    replicas: u64,
    out_of_sync: u64,
}

struct BrokerRow {
    id: i32,
    state: &'static str,
    address: String,
    rack: String,
    counts: ReplicaCounts,
    /// The largest lag of its replicas in records, if their leaders report it.
    lag: Option<String>,
    log_bytes: Option<u64>,
    /// The usage of its fullest disk, in percent.
    full: Option<u64>,
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage {
    frame: Frame,
    id: String,
    controller: Controller,
    topics: String,
    partitions: String,
    problems: Vec<Problem>,
    rows: Vec<BrokerRow>,
    spread: Vec<Spread>,
    moves: Option<Moves>,
    charts: Charts,
    /// Whether the findings are known.
    is_diagnosed: bool,
    /// Whether the user lacks the permission to read the data for the findings.
    is_denied: bool,
    /// Whether all topics are loaded.
    is_complete: bool,
    data_age: DataAge,
}

impl BrokerRow {
    fn used(&self) -> String {
        self.log_bytes.map(bytes).unwrap_or_default()
    }
}

impl ClusterPage {
    fn is_controller(&self, row: &BrokerRow) -> bool {
        self.controller == Controller::Active(row.id)
    }

    fn controller_text(&self) -> String {
        match self.controller {
            Controller::Active(id) => id.to_string(),
            Controller::Missing => "no answer".to_owned(),
            Controller::Unknown => "unknown".to_owned(),
        }
    }

    fn has_racks(&self) -> bool {
        self.rows.iter().any(|row| !row.rack.is_empty())
    }

    fn brokers_up(&self) -> usize {
        self.rows.iter().filter(|row| row.state == "up").count()
    }
}

/// `GET /cluster`
pub(crate) async fn show(app: App, Query(range): Query<RangeQuery>) -> Result<Response, Failure> {
    let admin = app.admin();
    let (cluster, topics, controller) = tokio::join!(
        admin.describe_cluster(),
        app.snapshot().topics(),
        controller(app.snapshot().quorum_admin())
    );
    let cluster = cluster?;
    let Some(snapshot) = topics? else {
        return Ok(page::loading(app.frame(Section::Cluster), "Cluster"));
    };
    let topics = &snapshot.value.all;
    let mut data_age = DataAge::of("the rest of the partitions", &snapshot);
    let counts = replica_counts(topics);
    let is_lagging = counts.values().any(|counts| counts.out_of_sync > 0);
    let lags = async { if is_lagging { Some(app.snapshot().replica_lags(&snapshot).await) } else { None } };
    let (disks, lags, diagnosis) =
        tokio::join!(app.snapshot().disks(&snapshot), lags, app.snapshot().diagnosis(&snapshot));
    let diagnosis = data_age.note("the findings", diagnosis).map(|found| found.value);
    let disks = data_age.note("disks", disks);
    let lags = lags.and_then(|lags| data_age.note("the lag of replicas", lags));
    let has_sizes = disks.as_ref().is_some_and(|disks| disks.is_complete);
    // Apache Kafka before 4.0 does not list fenced brokers, but their replicas name them.
    let mut brokers: BTreeMap<_, Option<&BrokerDescription>> = counts.keys().map(|id| (*id, None)).collect();
    brokers.extend(cluster.brokers.iter().map(|broker| (broker.id, Some(broker))));
    let mut of_disks = Vec::new();
    let rows = brokers.into_iter().map(|(id, broker)| {
        let is_up = broker.is_some_and(|broker| !broker.is_fenced);
        let disks = disks.as_ref().and_then(|disks| disks.value.by_broker.get(&id)).filter(|_| is_up);
        of_disks.extend(disks.into_iter().flatten().filter_map(|disk| problems::of_disk(id, disk)));
        BrokerRow {
            id: id.0,
            state: if is_up { "up" } else { "offline" },
            address: broker.map(|broker| broker.address()).unwrap_or_default(),
            rack: broker.and_then(|broker| broker.rack.clone()).unwrap_or_default(),
            counts: counts.get(&id).copied().unwrap_or_default(),
            lag: lags.as_ref().and_then(|lags| lags.value.get(&id)).copied().map(count),
            log_bytes: disks.filter(|_| has_sizes).map(|disks| disks.iter().map(|disk| disk.log_bytes).sum()),
            full: disks.and_then(|disks| disks.iter().filter_map(Disk::used_part).max()),
        }
    });
    let rows: Vec<_> = rows.collect();
    let offline = Vec::from_iter(rows.iter().filter(|row| row.state != "up").map(|row| BrokerId(row.id)));
    let problems = problems::list(&snapshot.value, diagnosis.as_deref(), &offline, of_disks);
    let loads: Vec<_> =
        rows.iter().filter_map(|row| Some((row.id, row.log_bytes?, row.counts.leads))).collect();
    Ok(page::show(&ClusterPage {
        frame: app.frame(Section::Cluster),
        id: cluster.cluster_id.clone(),
        controller,
        topics: count(topics.len() as u64),
        partitions: count(topics.iter().map(|topic| topic.partitions.len() as u64).sum::<u64>()),
        problems,
        rows,
        spread: Spread::of_all(&loads),
        moves: diagnosis.as_ref().and_then(|found| Moves::new(found.plan.as_ref()?)),
        is_diagnosed: diagnosis.is_some(),
        is_denied: diagnosis.as_ref().is_some_and(|found| found.is_denied),
        charts: Charts::of_cluster(app.history(), &range),
        is_complete: snapshot.is_complete,
        data_age,
    }))
}

async fn controller(admin: &Admin) -> Controller {
    match timeout(QUORUM_TIMEOUT, admin.describe_quorum()).await {
        Ok(Ok(quorum)) => quorum.leader.map_or(Controller::Missing, |id| Controller::Active(id.0)),
        Ok(Err(ClientError::Api(error))) if !is_forbidden(error.code) => Controller::Missing,
        Ok(Err(_)) => Controller::Unknown,
        Err(_) => Controller::Missing,
    }
}

fn replica_counts(topics: &[Arc<TopicView>]) -> BTreeMap<BrokerId, ReplicaCounts> {
    let mut all: BTreeMap<BrokerId, ReplicaCounts> = BTreeMap::new();
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        for broker in &partition.replicas {
            let counts = all.entry(*broker).or_default();
            counts.replicas += 1;
            counts.leads += u64::from(partition.leader == Some(*broker));
            counts.out_of_sync += u64::from(!partition.in_sync_replicas.contains(broker));
        }
    }
    all
}

//! The cluster: what is wrong first, then its brokers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::status::{DiskSpace, PartitionState};
use klamm_client::why::{self, Finding};
use klamm_client::{Admin, BrokerDescription, ClientError, Reassignment, TopicView};
use klamm_types::BrokerId;
use tokio::time::timeout;

use super::moves::{Moves, Spread};
use crate::app::App;
use crate::failure::{Failure, is_forbidden};
use crate::html::page::{self, Frame, Section};
use crate::html::text::{bytes, count, now, span};
use crate::pages::charts::{Charts, RangeQuery};
use crate::state::cached::DataAge;
use crate::state::disks::Disk;
use crate::state::health::{self, StateText as _};
use crate::state::topic_list::Topics;

/// The most partitions that are listed as examples of a problem.
const NAMED_MAX: usize = 3;
/// How long the page waits for the quorum. Without a majority, the request is retried until its timeout.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// The severity of a problem, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// Clients cannot read or write.
    Failing,
    /// One more failure would affect clients.
    Endangered,
    /// Works, but not as it should.
    Uneven,
}

struct Problem {
    severity: Severity,
    what: String,
    /// The page with the details.
    link: String,
    /// The code of a finding.
    code: String,
    /// What shows the problem, such as the first of the affected partitions.
    evidence: Vec<String>,
    /// What it means, or what to do.
    advice: String,
    /// The command that shows or fixes the problem.
    command: String,
}

impl Problem {
    fn label(&self) -> &'static str {
        match self.severity {
            Severity::Failing => "failing",
            Severity::Endangered => "at risk",
            Severity::Uneven => "note",
        }
    }

    /// The parts of one of its texts, and whether each is a command. Findings put commands between backticks.
    fn parts<'a>(&self, text: &'a str) -> Vec<(&'a str, bool)> {
        text.split('`').zip([false, true].into_iter().cycle()).collect()
    }
}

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
    let mut problems = Vec::new();
    let rows = brokers.into_iter().map(|(id, broker)| {
        let is_up = broker.is_some_and(|broker| !broker.is_fenced);
        let disks = disks.as_ref().and_then(|disks| disks.value.by_broker.get(&id)).filter(|_| is_up);
        problems.extend(disks.into_iter().flatten().filter_map(|disk| of_disk(id, disk)));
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
    problems
        .extend(of_partitions(&snapshot.value, diagnosis.as_ref().map_or(&[], |found| &found.reassignments)));
    // The findings are loaded in the background, so they may be older than the list of brokers.
    problems.extend(rows.iter().filter(|row| row.state != "up").map(of_offline));
    problems.sort_by_key(|problem| problem.severity);
    // The causes come before their effects.
    problems.splice(..0, diagnosis.iter().flat_map(|found| &found.findings).map(of_finding));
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

fn of_finding(finding: &Finding) -> Problem {
    let since = finding
        .since
        .map(|since| format!("began {} ago", span(now().millis_since(since).max(0).unsigned_abs())));
    Problem {
        severity: if finding.severity == why::Severity::Failing {
            Severity::Failing
        } else {
            Severity::Endangered
        },
        what: finding.what.clone(),
        link: finding.nodes.first().map(|id| format!("/partitions?broker={id}")).unwrap_or_default(),
        code: finding.code.clone(),
        evidence: finding.evidence.iter().cloned().chain(since).collect(),
        advice: finding.advice_text(),
        command: finding.command.clone(),
    }
}

fn of_offline(broker: &BrokerRow) -> Problem {
    Problem {
        severity: Severity::Endangered,
        what: format!("broker {} is offline", broker.id),
        link: format!("/partitions?broker={}", broker.id),
        code: String::new(),
        evidence: Vec::new(),
        advice: "Start it again, or remove it from the cluster.".to_owned(),
        command: "klamm why".to_owned(),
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

/// Returns a problem for each unhealthy state of partitions. Replicas that a reassignment is still adding do
/// not count as missing.
fn of_partitions(topics: &Topics, reassignments: &[Reassignment]) -> Vec<Problem> {
    let adding: BTreeMap<_, _> = reassignments
        .iter()
        .map(|one| ((one.partition.topic.as_str(), one.partition.partition), one.adding.len()))
        .collect();
    let is_only_moving = |one: &health::Partition<'_>| {
        let adding = adding.get(&(one.topic.name.as_str(), one.view.partition));
        one.state == PartitionState::UnderReplicated
            && adding.is_some_and(|count| !one.view.is_under_replicated_except(*count))
    };
    let mut found: BTreeMap<PartitionState, (u64, Vec<String>)> = BTreeMap::new();
    for one in
        health::partitions(topics).filter(|one| one.state != PartitionState::InSync && !is_only_moving(one))
    {
        let (total, examples) = found.entry(one.state).or_default();
        *total += 1;
        if examples.len() < NAMED_MAX {
            examples.push(format!("{}-{}", one.topic.name, one.view.partition));
        }
    }
    let problem = |(state, (total, examples)): (PartitionState, (u64, Vec<String>))| {
        let (severity, why, command) = explanation(state)?;
        let noun = if total == 1 { "partition" } else { "partitions" };
        let more = if total > examples.len() as u64 { ", …" } else { "" };
        Some(Problem {
            severity,
            what: format!("{} {noun} {}", count(total), state.label()),
            link: format!("/partitions?state={}", state.key()),
            code: String::new(),
            evidence: vec![format!("{}{more}", examples.join(", "))],
            advice: why.to_owned(),
            command: command.to_owned(),
        })
    };
    found.into_iter().filter_map(problem).collect()
}

/// How bad a state is, why it occurs, and the command for it.
fn explanation(state: PartitionState) -> Option<(Severity, &'static str, &'static str)> {
    Some(match state {
        PartitionState::Offline => (
            Severity::Failing,
            "No in-sync replica is on a broker that runs. Start the brokers that have them.",
            "klamm partition list --unavailable",
        ),
        PartitionState::UnderMinIsr => (
            Severity::Failing,
            "Producers with acks=all get errors until enough replicas have caught up.",
            "klamm topic describe --under-min-isr",
        ),
        PartitionState::UnderReplicated => (
            Severity::Endangered,
            "A replica is on a broker that is down, or has not caught up yet.",
            "klamm partition list --under-replicated",
        ),
        PartitionState::NotPreferred => (
            Severity::Uneven,
            "After a restart leaderships go back by themselves; until then the load is uneven.",
            "klamm partition elect --all",
        ),
        PartitionState::InSync => return None,
    })
}

fn of_disk(broker: BrokerId, dir: &Disk) -> Option<Problem> {
    let path = &dir.path;
    let (total, free) = (dir.total_bytes?, dir.usable_bytes?);
    (DiskSpace::new(total, free) == DiskSpace::NearlyFull).then(|| Problem {
        severity: Severity::Endangered,
        what: format!("the disk of {path} of broker {broker} is nearly full"),
        link: format!("/broker?id={broker}"),
        code: String::new(),
        evidence: vec![format!("{} of {} are free", bytes(free), bytes(total))],
        advice: "A full disk takes no records.".to_owned(),
        command: "klamm topic alter TOPIC --config retention.ms=...".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use klamm_client::PartitionView;
    use klamm_types::{LeaderEpoch, PartitionId};

    fn partition(number: i32, leader: Option<i32>, replicas: &[i32], in_sync: &[i32]) -> PartitionView {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
        PartitionView {
            partition: PartitionId(number),
            leader: leader.map(BrokerId),
            leader_epoch: LeaderEpoch(0),
            replicas: ids(replicas),
            in_sync_replicas: ids(in_sync),
            offline_replicas: Vec::new(),
        }
    }

    #[test]
    fn partitions_are_classified_by_their_effect_on_clients() {
        let partitions = vec![
            partition(0, Some(1), &[1, 2, 3], &[1, 2, 3]),
            partition(1, None, &[1, 2, 3], &[1]),
            partition(2, Some(1), &[1, 2, 3], &[1]),
            partition(3, Some(1), &[1, 2, 3], &[1, 2]),
            partition(4, Some(2), &[1, 2, 3], &[1, 2, 3]),
        ];
        let topic = TopicView {
            name: "t".to_owned(),
            topic_id: klamm_protocol::Uuid::ZERO,
            is_internal: false,
            partitions,
        };
        let partitions = vec![partition(0, None, &[1], &[1])];
        let internal = TopicView { name: "__a".to_owned(), is_internal: true, partitions, ..topic.clone() };
        let all = vec![Arc::new(internal), Arc::new(topic)];
        let found = of_partitions(&Topics { all, minimums: [("t".to_owned(), 2)].into() }, &[]);
        let texts: Vec<_> =
            found.iter().map(|problem| format!("{}: {}", problem.what, problem.evidence[0])).collect();
        assert_eq!(
            texts,
            [
                "2 partitions offline: t-1, __a-0",
                "1 partition below min.insync.replicas: t-2",
                "1 partition under-replicated: t-3",
                "1 partition not led by the preferred replica: t-4",
            ]
        );
    }
}

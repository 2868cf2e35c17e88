//! The cluster: what is wrong first, then its brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use askama::Template;
use axum::response::Response;
use klamm_client::TopicView;
use klamm_types::{BrokerId, PartitionId};

use crate::cached::age_text;
use crate::failure::Failure;
use crate::page::{self, Frame, Section};
use crate::picture::Picture;
use crate::server::App;
use crate::snapshot::Disk;
use crate::text::bytes;

/// A disk with less free space than one part in so many is nearly full.
const FREE_PART_MIN: u64 = 10;
/// Partitions that one problem names.
const NAMED_MAX: usize = 6;

/// How bad it is; the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// Clients cannot read or write.
    Failing,
    /// One more fault, and clients notice.
    Endangered,
    /// Works, but not as it should.
    Uneven,
}

struct Problem {
    severity: Severity,
    what: String,
    /// Its cause, or what it means.
    why: String,
    /// The command that shows or mends it.
    command: &'static str,
}

impl Problem {
    fn label(&self) -> &'static str {
        match self.severity {
            Severity::Failing => "failing",
            Severity::Endangered => "at risk",
            Severity::Uneven => "note",
        }
    }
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
    used: String,
    /// How full its fullest disk is, in hundredths.
    full: Option<u64>,
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage {
    frame: Frame,
    id: String,
    controller: Option<i32>,
    topics: usize,
    partitions: usize,
    problems: Vec<Problem>,
    rows: Vec<BrokerRow>,
    rate: Option<Picture>,
    age: Option<String>,
}

impl ClusterPage {
    fn is_controller(&self, row: &BrokerRow) -> bool {
        self.controller == Some(row.id)
    }

    fn brokers_up(&self) -> usize {
        self.rows.iter().filter(|row| row.state == "up").count()
    }
}

/// `GET /cluster`
pub(crate) async fn show(app: App) -> Result<Response, Failure> {
    let admin = app.admin();
    let (cluster, topics, quorum) =
        tokio::join!(admin.describe_cluster(), app.snapshot().topics(), admin.describe_quorum());
    let (cluster, snapshot) = (cluster?, topics?);
    let topics = &snapshot.value.all;
    let disks = app.snapshot().disks().await;
    let mut problems = of_partitions(topics, &snapshot.value.minimums);
    let counts = replica_counts(topics);
    let rows = cluster.brokers.iter().map(|broker| {
        let disks = disks.as_ref().and_then(|disks| disks.value.by_broker.get(&broker.id));
        if broker.is_fenced {
            problems.push(Problem {
                severity: Severity::Endangered,
                what: format!("broker {} is offline", broker.id),
                why: "It is down, cut off, or was just started. Others lead its partitions.".to_owned(),
                command: "klamm cluster brokers",
            });
        }
        problems.extend(disks.into_iter().flatten().filter_map(|disk| of_disk(broker.id, disk)));
        BrokerRow {
            id: broker.id.0,
            state: if broker.is_fenced { "offline" } else { "up" },
            address: format!("{}:{}", broker.host, broker.port),
            rack: broker.rack.clone().unwrap_or_default(),
            counts: counts.get(&broker.id).copied().unwrap_or_default(),
            used: disks.map(|disks| bytes(disks.iter().map(|disk| disk.log_bytes).sum())).unwrap_or_default(),
            full: disks.and_then(|disks| disks.iter().filter_map(used_part).max()),
        }
    });
    let rows: Vec<_> = rows.collect();
    problems.sort_by_key(|problem| problem.severity);
    Ok(page::show(&ClusterPage {
        frame: app.frame(Section::Cluster),
        id: cluster.cluster_id,
        controller: quorum.ok().and_then(|quorum| quorum.leader).map(|id| id.0),
        topics: topics.len(),
        partitions: topics.iter().map(|topic| topic.partitions.len()).sum(),
        problems,
        rows,
        rate: app.sampler().cluster_rate(topics),
        age: age_text(disks.map_or(snapshot.age, |disks| disks.age.max(snapshot.age))),
    }))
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

fn of_partitions(topics: &[Arc<TopicView>], minimum: &BTreeMap<String, usize>) -> Vec<Problem> {
    let (mut offline, mut refusing, mut behind, mut moved) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for topic in topics {
        for one in &topic.partitions {
            let in_sync = one.in_sync_replicas.len();
            let list = if one.leader.is_none() {
                &mut offline
            } else if in_sync < one.replicas.len() {
                let is_refusing = minimum.get(&topic.name).is_some_and(|minimum| in_sync < *minimum);
                if is_refusing { &mut refusing } else { &mut behind }
            } else if one.leader.as_ref() != one.replicas.first() {
                &mut moved
            } else {
                continue;
            };
            list.push((topic.name.as_str(), one.partition));
        }
    }
    let problem = |severity, names: Vec<(&str, PartitionId)>, what: &str, why: &str, command| {
        (!names.is_empty()).then(|| {
            let (count, noun) = (names.len(), if names.len() == 1 { "partition" } else { "partitions" });
            let named = names.iter().take(NAMED_MAX).map(|(topic, number)| format!("{topic}-{number}"));
            let mut named = named.collect::<Vec<_>>().join(", ");
            if count > NAMED_MAX {
                named.push_str(", …");
            }
            Problem {
                severity,
                what: format!("{count} {noun} {what}: {named}"),
                why: why.to_owned(),
                command,
            }
        })
    };
    let found = [
        problem(
            Severity::Failing,
            offline,
            "offline",
            "No in-sync replica is on a broker that runs. Start the brokers that have them.",
            "klamm partition list --unavailable",
        ),
        problem(
            Severity::Failing,
            refusing,
            "below min.insync.replicas",
            "Producers with acks=all are refused until enough replicas have caught up.",
            "klamm partition list --under-replicated",
        ),
        problem(
            Severity::Endangered,
            behind,
            "under-replicated",
            "A replica is on a broker that is down, or has not caught up yet.",
            "klamm partition list --under-replicated",
        ),
        problem(
            Severity::Uneven,
            moved,
            "not led by the preferred replica",
            "After a restart leaderships go back by themselves; until then the load is uneven.",
            "klamm partition elect --all",
        ),
    ];
    found.into_iter().flatten().collect()
}

fn of_disk(broker: BrokerId, dir: &Disk) -> Option<Problem> {
    let path = &dir.path;
    if let Some(error) = &dir.error {
        return Some(Problem {
            severity: Severity::Failing,
            what: format!("directory {path} of broker {broker} is out of service"),
            why: error.text().to_owned(),
            command: "klamm cluster health",
        });
    }
    let (total, free) = (dir.total_bytes?, dir.usable_bytes?);
    (free < total / FREE_PART_MIN).then(|| Problem {
        severity: Severity::Endangered,
        what: format!("the disk of {path} of broker {broker} is nearly full"),
        why: format!("{} of {} are free. A full disk takes no records.", bytes(free), bytes(total)),
        command: "klamm topic alter TOPIC --config retention.ms=...",
    })
}

fn used_part(dir: &Disk) -> Option<u64> {
    let (total, free) = (dir.total_bytes?, dir.usable_bytes?);
    total.saturating_sub(free).saturating_mul(100).checked_div(total)
}

#[cfg(test)]
mod tests {
    use super::*;
    use klamm_client::PartitionView;
    use klamm_types::LeaderEpoch;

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
        let found = of_partitions(&[Arc::new(topic)], &BTreeMap::from([("t".to_owned(), 2)]));
        let texts: Vec<&str> = found.iter().map(|problem| problem.what.as_str()).collect();
        assert_eq!(
            texts,
            [
                "1 partition offline: t-1",
                "1 partition below min.insync.replicas: t-2",
                "1 partition under-replicated: t-3",
                "1 partition not led by the preferred replica: t-4",
            ]
        );
    }
}

//! What is wrong with the cluster. Each fault is one entry, with its effects as the evidence.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::Reassignment;
use klamm_client::status::{DiskSpace, PartitionState};
use klamm_client::why::{self, Finding, Remedy, Step};
use klamm_types::BrokerId;

use crate::html::text::{bytes, counted, now, span};
use crate::state::diagnosis::Diagnosis;
use crate::state::disks::Disk;
use crate::state::health::{self, Partition, StateText as _};
use crate::state::topic_list::Topics;

/// The most partitions that are listed as examples of a problem.
const NAMED_MAX: usize = 3;
/// The findings that say why a broker is offline.
const ABSENT_BROKER: [&str; 3] = ["broker-down", "broker-fenced", "broker-unreachable"];

/// The severity of a problem, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    /// Clients cannot read or write.
    Failing,
    /// One more failure would affect clients.
    Endangered,
    /// Works, but not as it should.
    Uneven,
}

pub(super) struct Problem {
    pub(super) severity: Severity,
    pub(super) what: String,
    /// The page with the details.
    pub(super) link: String,
    /// The code of a finding.
    pub(super) code: String,
    /// What shows the problem, such as the first of the affected partitions.
    pub(super) evidence: Vec<String>,
    /// What it means, or what to do.
    pub(super) advice: String,
    /// The page shows the first one open, and the others folded.
    pub(super) remedies: Vec<Remedy>,
    /// The command that shows or fixes the problem.
    pub(super) command: String,
}

impl Problem {
    pub(super) fn label(&self) -> &'static str {
        match self.severity {
            Severity::Failing => "failing",
            Severity::Endangered => "at risk",
            Severity::Uneven => "note",
        }
    }

    /// The command is left out if the open remedy has it as a step.
    pub(super) fn shows_command(&self) -> bool {
        let step = Step::Run(self.command.clone());
        self.remedies.first().is_none_or(|remedy| !remedy.steps.contains(&step))
    }
}

/// Lists the findings, and then what they do not explain, the worst first. They are loaded in the background, so they
/// may be missing, or older than the list of brokers.
pub(super) fn list(
    topics: &Topics,
    diagnosis: Option<&Diagnosis>,
    offline: &[BrokerId],
    mut others: Vec<Problem>,
) -> Vec<Problem> {
    let findings = diagnosis.map_or(&[][..], |found| &found.findings[..]);
    let reassignments = diagnosis.map_or(&[][..], |found| &found.reassignments[..]);
    let has = |code: &str| findings.iter().any(|finding| finding.code == code);
    // Without a controller no replica can rejoin, and that finding names the missing nodes.
    if !has("no-quorum") {
        let absent = findings.iter().filter(|finding| ABSENT_BROKER.contains(&finding.code.as_str()));
        let absent = BTreeSet::from_iter(absent.flat_map(|finding| &finding.nodes));
        for &broker in offline.iter().filter(|broker| !absent.contains(broker)) {
            others.push(of_offline(broker, &of_partitions(topics, reassignments, |one| lacks(one, broker))));
        }
        let faults = findings.iter().filter(|finding| !finding.is_notice());
        let faulty = BTreeSet::from_iter(faults.flat_map(|finding| &finding.nodes).chain(offline));
        let explains_leaderless = has("partition-offline");
        let is_explained = |one: &Partition<'_>| {
            (explains_leaderless && one.state == PartitionState::Offline)
                || one.view.replicas.iter().any(|broker| faulty.contains(broker) && lacks(one, *broker))
        };
        others.extend(of_partitions(topics, reassignments, |one| !is_explained(one)));
    }
    others.sort_by_key(|problem| problem.severity);
    findings.iter().map(of_finding).chain(others).collect()
}

/// Whether the partition has a replica on this broker that it cannot use.
fn lacks(partition: &Partition<'_>, broker: BrokerId) -> bool {
    let view = partition.view;
    view.replicas.contains(&broker) && (view.is_offline() || !view.in_sync_replicas.contains(&broker))
}

fn of_finding(finding: &Finding) -> Problem {
    let since = finding
        .since
        .map(|since| format!("began {} ago", span(now().millis_since(since).max(0).unsigned_abs())));
    Problem {
        severity: match finding.severity {
            why::Severity::Failing => Severity::Failing,
            _ if finding.is_notice() => Severity::Uneven,
            _ => Severity::Endangered,
        },
        what: finding.what.clone(),
        link: finding.nodes.first().map(|id| format!("/partitions?broker={id}")).unwrap_or_default(),
        code: finding.code.clone(),
        evidence: finding.evidence.iter().cloned().chain(since).collect(),
        advice: finding.advice.clone(),
        remedies: finding.remedies.clone(),
        command: finding.command.clone(),
    }
}

fn of_offline(broker: BrokerId, effects: &[Problem]) -> Problem {
    let line = |effect: &Problem| format!("{}: {}", effect.what, effect.evidence.concat());
    Problem {
        severity: effects.iter().map(|effect| effect.severity).fold(Severity::Endangered, Ord::min),
        what: format!("broker {broker} is offline"),
        link: format!("/partitions?broker={broker}"),
        code: String::new(),
        evidence: effects.iter().map(line).collect(),
        advice: "Start it again, or remove it from the cluster.".to_owned(),
        remedies: Vec::new(),
        command: "klamm why".to_owned(),
    }
}

/// Returns a problem for each unhealthy state of the wanted partitions. Replicas that a reassignment is still adding do
/// not count as missing.
fn of_partitions(
    topics: &Topics,
    reassignments: &[Reassignment],
    is_wanted: impl Fn(&Partition<'_>) -> bool,
) -> Vec<Problem> {
    let adding: BTreeMap<_, _> = reassignments
        .iter()
        .map(|one| ((one.partition.topic.as_str(), one.partition.partition), one.adding.len()))
        .collect();
    let is_only_moving = |one: &Partition<'_>| {
        let adding = adding.get(&(one.topic.name.as_str(), one.view.partition));
        one.state == PartitionState::UnderReplicated
            && adding.is_some_and(|count| !one.view.is_under_replicated_except(*count))
    };
    let mut found: BTreeMap<PartitionState, (u64, Vec<String>)> = BTreeMap::new();
    let unhealthy = health::partitions(topics).filter(|one| one.state != PartitionState::InSync);
    for one in unhealthy.filter(|one| is_wanted(one) && !is_only_moving(one)) {
        let (total, examples) = found.entry(one.state).or_default();
        *total += 1;
        if examples.len() < NAMED_MAX {
            examples.push(format!("{}-{}", one.topic.name, one.view.partition));
        }
    }
    let problem = |(state, (total, examples)): (PartitionState, (u64, Vec<String>))| {
        let (severity, why, command) = explanation(state)?;
        let more = if total > examples.len() as u64 { ", …" } else { "" };
        Some(Problem {
            severity,
            what: format!("{} {}", counted(total, "partition"), state.label()),
            link: format!("/partitions?state={}", state.key()),
            code: String::new(),
            evidence: vec![format!("{}{more}", examples.join(", "))],
            advice: why.to_owned(),
            remedies: Vec::new(),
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

pub(super) fn of_disk(broker: BrokerId, dir: &Disk) -> Option<Problem> {
    let path = &dir.path;
    let total = dir.total_bytes?;
    let free = dir.usable_bytes?;
    (DiskSpace::new(total, free) == DiskSpace::NearlyFull).then(|| Problem {
        severity: Severity::Endangered,
        what: format!("the disk of {path} of broker {broker} is nearly full"),
        link: format!("/broker?id={broker}"),
        code: String::new(),
        evidence: vec![format!("{} of {} are free", bytes(free), bytes(total))],
        advice: "A full disk takes no records.".to_owned(),
        remedies: Vec::new(),
        command: "klamm topic alter TOPIC --config retention.ms=...".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use klamm_client::{PartitionView, TopicView};
    use klamm_types::{LeaderEpoch, PartitionId};

    use super::*;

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

    fn topic(partitions: Vec<PartitionView>) -> TopicView {
        TopicView {
            name: "t".to_owned(),
            topic_id: klamm_protocol::Uuid::ZERO,
            is_internal: false,
            partitions,
        }
    }

    #[test]
    fn a_dead_broker_is_one_entry_and_hides_no_other_fault() {
        let partitions = vec![
            partition(0, Some(1), &[3, 1, 2], &[1, 2]),
            partition(1, None, &[3], &[3]),
            partition(2, Some(1), &[1, 2], &[1]),
        ];
        let topics = Topics { all: vec![Arc::new(topic(partitions))], ..Topics::default() };
        let listed = |code: &str| {
            let finding = Finding { nodes: [BrokerId(3)].into(), ..Finding::new(code, code.to_owned(), "") };
            let diagnosis = Diagnosis {
                findings: vec![finding],
                is_denied: false,
                plan: None,
                reassignments: Vec::new(),
            };
            let problems = list(&topics, Some(&diagnosis), &[BrokerId(3)], Vec::new());
            Vec::from_iter(problems.iter().map(|one| format!("{} [{}]", one.what, one.evidence.join("; "))))
        };
        assert_eq!(listed("broker-down"), ["broker-down []", "1 partition under-replicated [t-2]"]);
        assert_eq!(listed("no-quorum"), ["no-quorum []"]);
        // These findings are from before the broker died.
        assert_eq!(
            listed("stray-logs"),
            [
                "stray-logs []",
                "broker 3 is offline [1 partition offline: t-1; 1 partition under-replicated: t-0]",
                "1 partition under-replicated [t-2]",
            ]
        );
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
        let topic = topic(partitions);
        let partitions = vec![partition(0, None, &[1], &[1])];
        let internal = TopicView { name: "__a".to_owned(), is_internal: true, partitions, ..topic.clone() };
        let all = vec![Arc::new(internal), Arc::new(topic)];
        let found = of_partitions(
            &Topics { all, minimums: [("t".to_owned(), 2)].into(), ..Topics::default() },
            &[],
            |_| true,
        );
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

//! Finds the faults of nodes, disks, links and the quorum. `effects` then adds what they do to partitions.

use std::collections::BTreeMap;

use klamm_types::{AlarmCode, AlarmScope, AlarmSeverity, BrokerId, Timestamp};

use super::facts::{BrokerFacts, Missing};
use super::remedies::{disks, nodes};
use super::{AWAIT_HEALTH, Facts, Finding, Severity, advice, remedies};
use crate::status::DiskSpace;
use crate::{BrokerAlarm, BrokerDescription, LogDirDescription};

pub(super) const NO_QUORUM: &str = "no-quorum";
/// These alarms have a cause and a remedy on each broker. Any other code gives one finding for all brokers.
const PER_BROKER: [AlarmCode; 5] = [
    AlarmCode::BrokerLacksStore,
    AlarmCode::DiskDemoted,
    AlarmCode::OnlyCopyMissing,
    AlarmCode::ReplicaOffline,
    AlarmCode::StrayLogs,
];

pub(super) fn find(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::from_iter(no_quorum(facts));
    // The finding about a lost quorum names its missing voters, and says to start them.
    let named = if findings.is_empty() { Vec::new() } else { facts.missing_from_quorum() };
    let others = facts.cluster.brokers.iter().filter(|broker| !named.contains(&broker.id));
    let absent = others.filter_map(|broker| absent_broker(facts, broker));
    findings.extend(absent.chain(unregistered(facts)));
    let voters = absent_voters(facts, &findings);
    let is_all_there = findings.is_empty();
    let brokers = || facts.brokers.iter().filter_map(|(id, seen)| Some((*id, seen.as_ref().ok()?)));
    let mut alarms = brokers().flat_map(|(_, broker)| &broker.alarms);
    let store_fault = alarms.find(|alarm| advice::is_about_store(&alarm.code));
    let mut of_brokers: Vec<_> = brokers()
        .flat_map(|(id, broker)| {
            broker.dirs.iter().filter_map(move |dir| of_dir(facts, id, dir, store_fault))
        })
        .collect();
    let mut alike: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (id, broker) in brokers() {
        for alarm in broker.alarms.iter().filter(|alarm| is_own_cause(facts, broker, alarm)) {
            let is_apart = !remedies::is_about_old_metadata(alarm)
                && alarm.known_code().is_some_and(|code| PER_BROKER.contains(&code));
            alike.entry((is_apart.then_some(id), &alarm.code)).or_default().push((id, alarm));
        }
    }
    of_brokers.extend(alike.values().filter_map(|alarms| of_alarms(facts, alarms)));
    // The disks fill up while the object store is unreachable, so its findings come before theirs.
    if of_brokers.iter().any(|finding| finding.code == "disk-full") {
        of_brokers.sort_by_key(|finding| !advice::is_about_store(&finding.code));
    }
    findings.extend(of_brokers);
    // Links to a dead broker fail too until it is fenced, and are then not a fault of their own.
    findings
        .extend(broken_links(facts).filter(|_| is_all_there || !facts.brokers.values().any(Result::is_err)));
    findings.extend(voters);
    findings
}

fn no_quorum(facts: &Facts) -> Option<Finding> {
    let mut evidence = match &facts.quorum {
        Ok(quorum) if quorum.leader.is_none() => Vec::new(),
        Err(Missing::Silent(_)) if facts.may_be_overloaded() => return None,
        Err(Missing::Silent(reason)) => vec![format!("the request for the quorum has failed: {reason}")],
        Ok(_) | Err(Missing::Refused(_)) => return None,
    };
    evidence.extend(facts.missing_from_quorum().iter().map(|id| format!("node {id} does not respond")));
    let what = "no controller is active, so no leader is elected and nothing can be changed".to_owned();
    let finding = Finding::new(NO_QUORUM, what, "klamm cluster quorum");
    Some(Finding { severity: Severity::Failing, evidence, ..finding.offering(nodes::for_lost_quorum(facts)) })
}

/// Returns when the active controller last heard from a node.
fn last_heard(facts: &Facts, id: BrokerId) -> Option<Timestamp> {
    let quorum = facts.quorum.as_ref().ok()?;
    quorum.voters.iter().chain(&quorum.observers).find(|replica| replica.id == id)?.last_fetch
}

fn absent_broker(facts: &Facts, broker: &BrokerDescription) -> Option<Finding> {
    let id = broker.id;
    let address = broker.address();
    match facts.brokers.get(&id) {
        None => {
            // A fenced node that has just fetched metadata from the active controller runs, or did until then.
            let heard = last_heard(facts, id);
            let was_just_heard = heard.is_some_and(|at| facts.now.millis_since(at) < 600);
            let finding = if was_just_heard {
                let what = format!("broker {id} at {address} is fenced and serves no clients");
                Finding::new("broker-fenced", what, AWAIT_HEALTH)
                    .advising("its log, and `klamm health` on its machine, say what it waits for")
                    .offering(nodes::for_fenced_broker(id))
            } else {
                let what = format!("broker {id} at {address} is down or cut off");
                let finding = Finding::new("broker-down", what, AWAIT_HEALTH);
                Finding { since: heard, ..finding.offering(nodes::for_down_broker(facts, id)) }
            };
            Some(finding.on(id))
        }
        Some(Err(Missing::Silent(reason))) => {
            let finding = Finding::new(
                "broker-unreachable",
                format!("broker {id} at {address} does not respond"),
                "klamm cluster brokers",
            );
            Some(Finding {
                severity: Severity::Failing,
                evidence: vec![reason.clone()],
                ..finding.offering(nodes::for_silent_broker(id, &address)).on(id)
            })
        }
        Some(_) => None,
    }
}

/// Finds brokers that have replicas but are not listed. With Apache Kafka before 4.0 these include fenced brokers.
fn unregistered(facts: &Facts) -> impl Iterator<Item = Finding> {
    let replicas =
        facts.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|partition| &partition.replicas);
    let unknown =
        replicas.filter(|id| facts.cluster.brokers.binary_search_by_key(*id, |broker| broker.id).is_err());
    unknown.copied().collect::<std::collections::BTreeSet<_>>().into_iter().map(move |id| {
        let what = format!("broker {id} has replicas, but is not in the cluster");
        Finding::new("broker-down", what, format!("klamm node drain {id} --yes"))
            .offering(nodes::for_down_broker(facts, id))
            .on(id)
    })
}

fn absent_voters(facts: &Facts, known: &[Finding]) -> Vec<Finding> {
    let Some(quorum) = facts.quorum.as_ref().ok().filter(|quorum| quorum.leader.is_some()) else {
        return Vec::new();
    };
    let is_new = |id: BrokerId| !known.iter().any(|finding| finding.nodes.contains(&id));
    let down = quorum.voters.iter().filter(|voter| quorum.is_down(voter) && is_new(voter.id));
    down.map(|voter| {
        let id = voter.id;
        let finding = Finding::new(
            "voter-down",
            format!("voter {id} of the metadata quorum does not respond"),
            AWAIT_HEALTH,
        );
        Finding { since: voter.last_fetch, ..finding.offering(nodes::for_down_voter(facts, id)).on(id) }
    })
    .collect()
}

/// Whether an alarm needs a finding, since no other finding explains it.
fn is_own_cause(facts: &Facts, broker: &BrokerFacts, alarm: &BrokerAlarm) -> bool {
    let has_failed_dir = broker.dirs.iter().any(|dir| dir.error.is_some());
    match alarm.known_code() {
        Some(AlarmCode::ReplicaOffline | AlarmCode::LogDamaged) if has_failed_dir => false,
        // A broker that raises `no-sound-copy` also raises `log-damaged`, which says less.
        Some(AlarmCode::LogDamaged) => {
            broker.alarms.iter().all(|other| other.code != AlarmCode::NoSoundCopy.name())
        }
        // The time cannot be confirmed while most brokers are missing.
        Some(AlarmCode::ClockDisagrees) => {
            facts.brokers.values().flatten().count() * 2 > facts.cluster.brokers.len()
        }
        code => code.map(AlarmCode::scope) != Some(AlarmScope::Link),
    }
}

fn of_dir(
    facts: &Facts,
    id: BrokerId,
    dir: &LogDirDescription,
    store_fault: Option<&BrokerAlarm>,
) -> Option<Finding> {
    let path = &dir.path;
    if let Some(error) = &dir.error {
        let finding = Finding::new(
            "disk-failed",
            format!("directory {path} of broker {id} is out of service"),
            format!("klamm partition dirs --broker {id}"),
        );
        return Some(Finding {
            evidence: vec![error.to_string()],
            ..finding.offering(disks::for_failed(facts, id, path)).on(id)
        });
    }
    let total = dir.total_bytes?;
    let free = dir.usable_bytes?;
    (DiskSpace::new(total, free) == DiskSpace::Full).then(|| {
        let finding = Finding::new(
            "disk-full",
            format!("the disk of {path} of broker {id} is full"),
            format!("klamm partition dirs --broker {id}"),
        );
        let needed = DiskSpace::free_bytes_min(total).div_ceil(1 << 20);
        let evidence =
            vec![format!("{} of {} MiB are free, and at least {needed} must be", free >> 20, total >> 20)];
        let advice = store_fault.map_or(
            "",
            |_| "records stay on the disk until the object store has them, so fix object storage first",
        );
        let remedies = disks::for_full(facts, id, store_fault.is_some());
        Finding { evidence, remedies, ..finding.advising(advice).on(id) }
    })
}

/// The alarms about links become one finding for all brokers. The first code in the table hides the later
/// ones, which it explains.
fn broken_links(facts: &Facts) -> Option<Finding> {
    let brokers = || facts.brokers.iter().filter_map(|(id, seen)| Some((*id, seen.as_ref().ok()?)));
    let alarms = || brokers().flat_map(|(id, broker)| broker.alarms.iter().map(move |alarm| (id, alarm)));
    AlarmCode::ALL.iter().filter(|code| code.scope() == AlarmScope::Link).find_map(|code| {
        of_alarms(facts, &alarms().filter(|(_, alarm)| alarm.code == code.name()).collect::<Vec<_>>())
    })
}

/// Merges alarms with the same code into one finding. It suggests the command of the first alarm, if any.
fn of_alarms(facts: &Facts, alarms: &[(BrokerId, &BrokerAlarm)]) -> Option<Finding> {
    let line = |(id, alarm): &(BrokerId, &BrokerAlarm)| format!("broker {id}: {}", alarm.message);
    let (first, others) = alarms.split_first()?;
    let command = first.1.fields.command.as_deref().unwrap_or(AWAIT_HEALTH);
    let finding = Finding::new(&first.1.code, line(first), command);
    Some(Finding {
        severity: match first.1.severity {
            AlarmSeverity::Failing => Severity::Failing,
            AlarmSeverity::AtRisk | AlarmSeverity::Warning => Severity::AtRisk,
        },
        since: alarms.iter().filter_map(|(_, alarm)| alarm.since).min(),
        remedies: first
            .1
            .known_code()
            .map(|code| remedies::for_alarms(facts, code, alarms))
            .unwrap_or_default(),
        evidence: others.iter().map(line).collect(),
        nodes: alarms.iter().map(|(id, _)| *id).collect(),
        ..finding
    })
}

/// Reports the first part of the cluster that could not be seen, unless another finding explains that.
pub(super) fn unseen(facts: &Facts, lacks_quorum: bool) -> Vec<Finding> {
    let refused = facts.brokers.iter().find_map(|(id, seen)| match seen {
        Err(Missing::Refused(reason)) => {
            Some(Finding::unseen(&format!("the state of broker {id}"), reason.clone()))
        }
        _ => None,
    });
    let quorum = match &facts.quorum {
        Err(Missing::Silent(reason) | Missing::Refused(reason)) if !lacks_quorum => {
            Some(Finding::unseen("the metadata quorum", reason.clone()))
        }
        _ => None,
    };
    let plan = match &facts.plan {
        Err(Missing::Silent(reason) | Missing::Refused(reason)) if !lacks_quorum => {
            Some(Finding::unseen("the planner", reason.clone()))
        }
        _ => None,
    };
    Vec::from_iter(refused.or(quorum).or(plan))
}

//! The findings about a group that is not simply behind: its rebalances, its quotas, and what it has missed.

use std::collections::BTreeSet;

use klamm_client::shell::{quoted, word};
use klamm_client::why::{Finding, GROUP_UNCOMMITTED, Remedy, Severity};
use klamm_client::{Admin, GroupDescription, PartitionLag};
use klamm_types::{AlarmCode, RebalanceHistory, Timestamp};
use tokio::time::timeout;

use super::{LOOKED_AT_MAX, PATIENCE, about};
use crate::output::say;

/// Says so if the coordinator has no history to give.
pub(super) async fn history(admin: &Admin, group: &str) -> RebalanceHistory {
    let history = timeout(PATIENCE, admin.rebalances(group)).await.ok().and_then(Result::ok).flatten();
    history.unwrap_or_else(|| {
        say("the group's earlier rebalances were not checked: its coordinator does not report them");
        RebalanceHistory::default()
    })
}

/// A group without members disturbs nobody, however often a script starts and stops its consumer.
pub(super) fn storm(group: &GroupDescription, history: &RebalanceHistory, now: Timestamp) -> Option<Finding> {
    let storm = history.worst_client(now).filter(|_| !group.members.is_empty())?;
    let own = history.recent.iter().filter(|one| {
        one.member.as_ref().is_some_and(|member| {
            (&member.client_id, &member.host) == (&storm.member.client_id, &storm.member.host)
        })
    });
    let remedies = vec![
        Remedy::when("it leaves, or misses rebalances, because it processes its records too slowly")
            .act("lower its max.poll.records, or raise its max.poll.interval.ms"),
        Remedy::when("it crashes, restarts or loses its connection")
            .act("fix the cause in its log; with a group.instance.id, a quick restart needs no rebalance"),
    ];
    Some(Finding {
        since: Some(storm.since),
        evidence: own.take(LOOKED_AT_MAX).map(ToString::to_string).collect(),
        remedies,
        ..about(group, "group-unstable", history.storm(now)?)
    })
}

/// Drops the notice about throttled clients, unless it names the client id of a member, or has left clients out.
pub(super) fn keep_own_throttling(findings: &mut Vec<Finding>, group: &GroupDescription) {
    let names = Vec::from_iter(
        group.members.iter().map(|member| format!("client id {} of", word(&member.client_id))),
    );
    findings.retain_mut(|finding| {
        if finding.code != AlarmCode::ClientThrottled.name() {
            return true;
        }
        let mut lines =
            [vec![std::mem::take(&mut finding.what)], std::mem::take(&mut finding.evidence)].concat();
        lines.retain(|line| line.contains(" more clients, ") || names.iter().any(|name| line.contains(name)));
        let Some((what, evidence)) = lines.split_first() else { return false };
        (finding.what, finding.evidence) = (what.clone(), evidence.to_vec());
        true
    });
}

pub(super) fn deleted_unread(group: &GroupDescription, lags: &[PartitionLag]) -> Option<Finding> {
    // A running group may have offsets left in a topic that it no longer reads.
    let read: BTreeSet<_> =
        group.members.iter().flat_map(|member| &member.partitions).map(|at| &at.topic).collect();
    let is_read = |lag: &PartitionLag| read.is_empty() || read.contains(&lag.partition.topic);
    let mut overtaken: Vec<_> = lags.iter().filter(|lag| lag.deleted_unread() > 0 && is_read(lag)).collect();
    overtaken.sort_by_key(|lag| std::cmp::Reverse(lag.deleted_unread()));
    let topic = &overtaken.first()?.partition.topic;
    let line = |lag: &&PartitionLag| {
        let committed = lag.committed.as_ref()?.offset;
        let start = lag.log_start?;
        Some(format!("{}: the group is at offset {committed}, but the log starts at {start}", lag.partition))
    };
    let partitions = overtaken.iter().filter(|lag| lag.partition.topic == *topic);
    let partitions = Vec::from_iter(partitions.map(|lag| lag.partition.partition.to_string())).join(",");
    let count: u64 = overtaken.iter().map(|lag| lag.deleted_unread()).sum();
    let reset = format!(
        "klamm group reset-offsets {} --topic {topic}:{partitions} --to-earliest --execute",
        quoted(&group.group)
    );
    Some(Finding {
        severity: Severity::Failing,
        evidence: overtaken.iter().take(LOOKED_AT_MAX).filter_map(line).collect(),
        advice: "the count includes transaction markers and aborted records; with auto.offset.reset=latest, a consumer \
                 would also skip the records that are left"
            .to_owned(),
        remedies: vec![
            Remedy::new()
                .act("stop the group's consumers")
                .run(reset)
                .act("start them again")
                .costing("the group never gets the deleted records"),
        ],
        ..about(group, "group-overtaken", format!("{count} records were deleted before the group read them"))
    })
}

/// Reports partitions that have records and no committed offset. The progress there is unknown: a consumer that hangs
/// on its first record looks like one that has started at the end, or keeps its offsets elsewhere.
pub(super) fn without_commits(group: &GroupDescription, lags: &[PartitionLag]) -> Option<Finding> {
    let unknown = lags.iter().filter(|lag| lag.committed.is_none() && lag.log_end > lag.log_start);
    let line = |lag: &PartitionLag| {
        format!("{} has records, and the group has never committed an offset in it", lag.partition)
    };
    let evidence: Vec<_> = unknown.take(LOOKED_AT_MAX).map(line).collect();
    (!evidence.is_empty()).then(|| {
        let code = if lags.iter().any(|lag| lag.committed.is_some()) { GROUP_UNCOMMITTED } else { "unseen" };
        let finding = about(group, code, "the progress of the group could not be seen".to_owned());
        let act = "let its consumers commit, and restart one that hangs on its first record; a group that has started \
                   at the end, or keeps its offsets elsewhere, needs nothing";
        Finding { evidence, ..finding.remedy(Remedy::new().act(act)) }
    })
}

//! `klamm why group/NAME`.

mod progress;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_client::shell::quoted;
use klamm_client::why::{Finding, Remedy, Severity};
use klamm_client::{
    Admin, ClientError, DeadLetterProblem, GroupDescription, GroupMember, PartitionLag, ShareGroup, TopicView,
};
use klamm_protocol::ErrorCode;
use klamm_types::{AlarmCode, RebalanceHistory, Timestamp};
use tokio::time::{sleep, timeout};

use super::{concerning, topic};
use crate::clock::{duration, now};
use crate::commands::config::resource::rejected;
use crate::exit::Failure;

const READ_AGAIN: &str = "the records since the last commit are read again";
const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// How long the coordinator and the leaders may take.
const PATIENCE: Duration = Duration::from_secs(2);
/// A rebalance that ends within this time is no finding.
const REBALANCE_PATIENCE: Duration = Duration::from_secs(1);
/// A group is behind if it has not read a record of this age, in milliseconds.
const BEHIND_MS: u64 = 60_000;
/// How many partitions are searched for a transaction, and how many members or partitions are named.
const LOOKED_AT_MAX: usize = 5;

/// Whether the group exists. Also returns false if the brokers do not respond in time.
pub(super) async fn exists(admin: &Admin, name: &str) -> bool {
    let listed = timeout(PATIENCE, admin.list_groups()).await;
    matches!(listed, Ok(Ok(groups)) if groups.iter().any(|summary| summary.group == name))
}

pub(super) async fn findings(
    admin: &Admin,
    topics: &[Arc<TopicView>],
    name: &str,
) -> Result<(Vec<Finding>, RebalanceHistory), Failure> {
    let apart = Admin::new(admin.cluster().apart());
    let (group, lags) = match timeout(PATIENCE, look(&apart, name)).await {
        Ok(Ok(seen)) => seen,
        Ok(Err(ClientError::Api(error))) if error.code == ErrorCode::GroupIdNotFound => {
            return Err(rejected(&format!("group {name}"), error.into()));
        }
        failed => {
            let reason = failed
                .ok()
                .and_then(Result::err)
                .map_or_else(|| format!("no response within {PATIENCE:?}"), |error| error.to_string());
            let mut findings = concerning(admin, topics, Some(name), |_, _| true).await?;
            findings.push(Finding::unseen("the group", reason));
            return Ok((findings, RebalanceHistory::default()));
        }
    };
    let read: BTreeSet<_> =
        lags.iter().map(|lag| (lag.partition.topic.as_str(), lag.partition.partition.0)).collect();
    let is_used = |topic: &str, partition| topic == OFFSETS_TOPIC || read.contains(&(topic, partition));
    let mut unread: Vec<_> = lags.iter().filter(|lag| lag.has_unread_records()).collect();
    unread.sort_by_key(|lag| (lag.next_unread.is_none(), lag.next_unread));
    let transactions =
        join_all(unread.iter().take(LOOKED_AT_MAX).map(|lag| topic::transaction(admin, &lag.partition)));
    let (findings, transactions, rebalance, dead_letters, history) = tokio::join!(
        concerning(admin, topics, Some(name), is_used),
        transactions,
        lasting_rebalance(&apart, &group),
        Box::pin(unusable_dead_letter_topic(&apart, &group)),
        Box::pin(progress::history(&apart, name))
    );
    let mut findings = findings?;
    progress::keep_own_throttling(&mut findings, &group);
    findings.extend(progress::storm(&group, &history, now()));
    findings.extend(rebalance.or_else(|| not_ready(&group)));
    findings.extend(transactions.into_iter().flatten().next());
    if findings.iter().all(Finding::is_notice) {
        findings.extend(unknown_lag(&lags));
        findings.extend(behind(&group, &unread, now()).or_else(|| progress::without_commits(&group, &lags)));
    }
    findings.extend(progress::deleted_unread(&group, &lags));
    // The alarm of a broker names the same cause.
    if findings.iter().all(|finding| finding.code != AlarmCode::DeadLettersFailing.name()) {
        findings.extend(dead_letters);
    }
    Ok((findings, history))
}

/// Checks the dead-letter topic of a share group. A broker raises an alarm about it only once the group has
/// given up a record.
async fn unusable_dead_letter_topic(admin: &Admin, group: &GroupDescription) -> Option<Finding> {
    if !group.is_share() {
        return None;
    }
    let unseen = |reason: String| Some(Finding::unseen("the dead-letter topic", reason));
    let problem = match timeout(PATIENCE, ShareGroup::new(admin, &group.group).dead_letter_topic()).await {
        Ok(Ok(topic)) => topic?.problem?,
        Ok(Err(error)) if error.is_denied() => return None,
        Ok(Err(error)) => return unseen(error.to_string()),
        Err(_) => return unseen(format!("no response within {PATIENCE:?}")),
    };
    Some(Finding {
        evidence: vec![problem.to_string()],
        advice: "until it is repaired, a record that the group gives up stays unfinished".to_owned(),
        remedies: vec![for_dead_letter_topic(&group.group, &problem)],
        ..about(
            group,
            "dead-letter-topic-unusable",
            "the dead letters of the group cannot be written".to_owned(),
        )
    })
}

fn for_dead_letter_topic(group: &str, problem: &DeadLetterProblem) -> Remedy {
    let command = match problem {
        DeadLetterProblem::Feature => {
            return Remedy::new()
                .run("klamm cluster upgrade")
                .costing("the nodes cannot go back to an older release");
        }
        DeadLetterProblem::Topic(problem) => problem.command(),
        // Another policy would let retention delete what the topic has.
        DeadLetterProblem::Compacted { .. } => None,
    };
    if let Some(command) = command {
        return Remedy::new().run(command);
    }
    let resource = format!("group/{group}");
    Remedy::new()
        .act("choose a new name TOPIC that begins with the brokers' errors.deadletterqueue.topic.name.prefix, by default dlq.")
        .run("klamm topic create TOPIC -c cleanup.policy=delete -c errors.deadletterqueue.group.enable=true")
        .run(format!("klamm config set {} errors.deadletterqueue.topic.name=TOPIC", quoted(&resource)))
}

async fn look(admin: &Admin, name: &str) -> Result<(GroupDescription, Vec<PartitionLag>), ClientError> {
    let group = GroupDescription::of_any_kind(admin, name).await?;
    let lags = admin.group_lag(&group).await?;
    Ok((group, lags))
}

fn about(group: &GroupDescription, code: &str, what: String) -> Finding {
    Finding::new(code, what, format!("klamm group describe {}", quoted(&group.group)))
}

fn is_rebalancing(group: &GroupDescription) -> bool {
    ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"].contains(&group.state.as_str())
}

async fn lasting_rebalance(admin: &Admin, first: &GroupDescription) -> Option<Finding> {
    if !is_rebalancing(first) {
        return None;
    }
    sleep(REBALANCE_PATIENCE).await;
    let second = timeout(REBALANCE_PATIENCE, GroupDescription::of_any_kind(admin, &first.group))
        .await
        .ok()
        .and_then(Result::ok);
    let group = second.as_ref().unwrap_or(first);
    is_rebalancing(group).then(|| rebalance(group))
}

fn rebalance(group: &GroupDescription) -> Finding {
    let owes = |member: &GroupMember| {
        let kept = member
            .target_partitions
            .as_ref()
            .map_or(0, |target| member.partitions.difference(target).count());
        match kept {
            0 if member.epoch.zip(group.target_epoch).is_some_and(|(own, target)| own < target) => {
                Some("has not taken its new assignment".to_owned())
            }
            0 => member.is_awaited.then(|| "has not joined again or synced".to_owned()),
            _ => Some(format!("has not given up {kept} partitions")),
        }
    };
    let awaited =
        group.members.iter().filter_map(|member| Some(format!("{} {}", member_text(member), owes(member)?)));
    Finding {
        severity: Severity::Failing,
        evidence: awaited.take(LOOKED_AT_MAX).collect(),
        remedies: vec![
            Remedy::when("the members in the evidence are only slow")
                .act("wait; a member that does not poll is removed after its max.poll.interval.ms")
                .costing("the partitions that change their owner are not read until then"),
            Remedy::when("they hang").act("restart the members in the evidence").costing(READ_AGAIN),
        ],
        ..about(
            group,
            "group-rebalancing",
            format!("the group is in a rebalance that has not ended ({})", group.state),
        )
    }
}

fn member_text(member: &GroupMember) -> String {
    format!(
        "member {} (client.id={}, from {})",
        member.member,
        member.client_id,
        member.host.trim_start_matches('/')
    )
}

fn not_ready(group: &GroupDescription) -> Option<Finding> {
    let finding = about(group, "group-not-ready", "the Streams group cannot run its tasks".to_owned())
        .remedy(
            Remedy::when("the evidence names a missing source topic TOPIC").run("klamm topic create TOPIC"),
        )
        .remedy(
            Remedy::when("it names another cause")
                .act("correct that, stop all instances of the application, and start them again"),
        );
    let evidence = group.statuses.iter().map(|status| status.detail.clone()).collect();
    (!group.statuses.is_empty()).then_some(Finding { severity: Severity::Failing, evidence, ..finding })
}

/// `unread` has the partitions with unread records, the oldest record first.
fn behind(group: &GroupDescription, unread: &[&PartitionLag], now: Timestamp) -> Option<Finding> {
    let is_late = |lag: &&&PartitionLag| {
        group.members.is_empty() || lag.millis(now).is_some_and(|age| age >= BEHIND_MS)
    };
    let line = |lag: &&PartitionLag| {
        let owner = group.members.iter().find(|member| member.partitions.contains(&lag.partition));
        let age = lag
            .millis(now)
            .map(|age| format!(", and its oldest unread record is from {} ago", duration(age)))
            .unwrap_or_default();
        let owner = owner.map_or_else(
            || "no member has it".to_owned(),
            |member| format!("{} has it", member_text(member)),
        );
        format!("{} has a lag of {}{age}; {owner}", lag.partition, lag.records().unwrap_or(0))
    };
    let since = unread.iter().find(is_late)?.next_unread;
    let (code, what, remedies) = match group.members.is_empty() {
        true => (
            "group-empty",
            "the group has unread records and no members",
            vec![
                Remedy::when("the group is still needed").act("start its consumers"),
                Remedy::when("its application is retired")
                    .run(format!("klamm group delete {}", quoted(&group.group)))
                    .costing("the group's offsets are deleted"),
            ],
        ),
        false => (
            "group-behind",
            "the group has not read records that are more than a minute old",
            vec![
                Remedy::when("the evidence names one member of several")
                    .act("remove what that member waits for, or restart it")
                    .costing(READ_AGAIN),
                Remedy::when("all members are behind")
                    .act("start more members, up to one for each partition"),
            ],
        ),
    };
    let evidence = unread.iter().filter(is_late).take(LOOKED_AT_MAX).map(line).collect();
    Some(Finding { since, evidence, remedies, ..about(group, code, what.to_owned()) })
}

fn unknown_lag(lags: &[PartitionLag]) -> Option<Finding> {
    let lag = lags.iter().find(|lag| lag.log_end.is_none())?;
    Some(Finding::unseen("the lag of the group", format!("no leader of {} has responded", lag.partition)))
}

//! `--describe`: offsets, members or the state of groups.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use klamm_client::{Admin, GroupDescription};
use klamm_types::TopicPartition;

use super::{Args, Stop};
use crate::kafka::warn;
use crate::output::columns::{Columns, ids, or_hyphen};

pub(super) async fn run(args: &Args, admin: &Admin, stdout: &mut impl Write) -> Result<(), Stop> {
    for group in args.groups(admin).await? {
        let found = admin.describe_group(&group).await?;
        if found.members.is_empty() {
            warn(&format!("\nConsumer group '{group}' has no active members."));
        }
        writeln!(stdout)?;
        if args.members {
            members(&found, args.verbose, stdout)?;
        } else if args.state.is_some() {
            state(&found, args.verbose, admin, stdout).await?;
        } else {
            offsets(&found, args.verbose, admin, stdout).await?;
        }
    }
    Ok(())
}

async fn offsets(
    group: &GroupDescription,
    verbose: bool,
    admin: &Admin,
    stdout: &mut impl Write,
) -> Result<(), Stop> {
    let owners: BTreeMap<_, _> = group
        .members
        .iter()
        .flat_map(|member| member.partitions.iter().map(move |at| (at, member)))
        .collect();
    let mut columns = Columns::new([
        "GROUP",
        "TOPIC",
        "PARTITION",
        "LEADER-EPOCH",
        "CURRENT-OFFSET",
        "LOG-END-OFFSET",
        "LAG",
        "CONSUMER-ID",
        "HOST",
        "CLIENT-ID",
    ])
    .only_if(verbose, &["LEADER-EPOCH"]);
    for lag in admin.group_lag(group).await? {
        let owner = owners.get(&lag.partition);
        columns.row([
            group.group.clone(),
            lag.partition.topic.to_string(),
            lag.partition.partition.0.to_string(),
            or_hyphen(
                lag.committed.as_ref().and_then(|committed| committed.leader_epoch).map(|epoch| epoch.0),
            ),
            or_hyphen(lag.committed.as_ref().map(|committed| committed.offset)),
            or_hyphen(lag.log_end),
            // Unlike our own lag, Kafka's counts deleted records, and can be negative.
            or_hyphen(
                lag.log_end.zip(lag.committed.as_ref()).map(|(end, at)| end.0.saturating_sub(at.offset.0)),
            ),
            or_hyphen(owner.map(|owner| &owner.member)),
            or_hyphen(owner.map(|owner| &owner.host)),
            or_hyphen(owner.map(|owner| &owner.client_id)),
        ]);
    }
    Ok(columns.print(stdout)?)
}

fn members(group: &GroupDescription, verbose: bool, stdout: &mut impl Write) -> Result<(), Stop> {
    let classic = group.members.iter().filter(|member| member.uses_classic_protocol).count();
    let mut columns = Columns::new([
        "GROUP",
        "CONSUMER-ID",
        "GROUP-INSTANCE-ID",
        "HOST",
        "CLIENT-ID",
        "#PARTITIONS",
        "CURRENT-EPOCH",
        "CURRENT-ASSIGNMENT",
        "TARGET-EPOCH",
        "TARGET-ASSIGNMENT",
        "UPGRADED",
    ])
    .only_if(group.members.iter().any(|member| member.instance.is_some()), &["GROUP-INSTANCE-ID"])
    .only_if(verbose, &["CURRENT-EPOCH", "CURRENT-ASSIGNMENT", "TARGET-EPOCH", "TARGET-ASSIGNMENT"])
    .only_if(verbose && (1..group.members.len()).contains(&classic), &["UPGRADED"]);
    for member in &group.members {
        columns.row([
            group.group.clone(),
            member.member.clone(),
            member.instance.clone().unwrap_or_default(),
            member.host.clone(),
            member.client_id.clone(),
            member.partitions.len().to_string(),
            or_hyphen(member.epoch),
            assignment(&member.partitions),
            or_hyphen(group.target_epoch),
            or_hyphen(member.target_partitions.as_ref().map(assignment)),
            (!member.uses_classic_protocol).to_string(),
        ]);
    }
    Ok(columns.print(stdout)?)
}

/// Partitions as `orders:0,1;payments:2`; a hyphen for none.
fn assignment(partitions: &BTreeSet<TopicPartition>) -> String {
    let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    partitions.iter().for_each(|at| by_topic.entry(at.topic.as_str()).or_default().push(at.partition.0));
    let topics: Vec<_> =
        by_topic.iter().map(|(topic, numbers)| format!("{topic}:{}", ids(numbers))).collect();
    or_hyphen((!topics.is_empty()).then(|| topics.join(";")))
}

async fn state(
    group: &GroupDescription,
    verbose: bool,
    admin: &Admin,
    stdout: &mut impl Write,
) -> Result<(), Stop> {
    let coordinator = admin.group_coordinator(&group.group).await?;
    let brokers = admin.cluster().brokers();
    let at = brokers.iter().find(|(id, _)| *id == coordinator);
    let at = at.map_or_else(String::new, |(id, at)| format!("{}:{} ({id})", at.host, at.port));
    let mut columns = Columns::new([
        "GROUP",
        "COORDINATOR (ID)",
        "ASSIGNMENT-STRATEGY",
        "STATE",
        "GROUP-EPOCH",
        "TARGET-ASSIGNMENT-EPOCH",
        "#MEMBERS",
    ])
    .only_if(verbose, &["GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH"]);
    let assignor = Some(&group.assignor).filter(|assignor| !assignor.is_empty());
    columns.row([
        group.group.clone(),
        at,
        or_hyphen(assignor),
        group.state.clone(),
        or_hyphen(group.epoch),
        or_hyphen(group.target_epoch),
        group.members.len().to_string(),
    ]);
    Ok(columns.print(stdout)?)
}

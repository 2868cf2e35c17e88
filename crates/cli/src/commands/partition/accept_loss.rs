//! `klamm partition accept-loss`.

use std::collections::BTreeSet;
use std::io::Write;
use std::str::FromStr;

use klamm_client::{BrokerAlarm, BrokerAlarms, ClientError, ConfigOperation, ConfigResource};
use klamm_types::{AlarmCode, AlarmFilter, TopicId, TopicPartition};
use serde::Serialize;

use crate::commands::config::change;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::input::places::{PartitionArg, known_topic};
use crate::output::{rows, say};
use crate::session::{ConnectArgs, FormatArgs, block_on};

/// The setting of all brokers that lists the accepted losses.
const SETTING: &str = "klamm.log.accepted.losses";

/// The records to give up.
#[derive(Debug, clap::Args)]
pub struct AcceptLossArgs {
    /// The partition, such as orders-0.
    partition: PartitionArg,
    /// The corrupt offsets as `klamm cluster health` shows them, such as 100..120; the end is exclusive. Records that
    /// any running replica can read are kept.
    #[arg(long, value_name = "START..END")]
    offsets: Offsets,
    /// Only check the request, and show the offsets that are corrupt on every replica.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, derive_more::Display)]
#[display("{start}..{end}")]
struct Offsets {
    start: i64,
    end: i64,
}

impl FromStr for Offsets {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (start, end) = text.trim().split_once("..").unwrap_or_default();
        match (start.parse(), end.parse()) {
            (Ok(start), Ok(end)) if (0..end).contains(&start) => Ok(Self { start, end }),
            _ => Err("write the first offset and the one after the last, such as 100..120"),
        }
    }
}

/// An accepted loss, in JSON.
#[derive(Serialize)]
struct AcceptedRow {
    topic: String,
    partition: i32,
    start_offset: i64,
    end_offset: i64,
    /// The offsets among these of which brokers report no sound copy, each as `START..END`.
    lost: Vec<String>,
    done: bool,
}

pub(super) fn run(args: &AcceptLossArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let PartitionArg(at) = &args.partition;
    let Offsets { start, end } = args.offsets;
    let (topic, alarms) = block_on(look(args))?;
    let lost = lost_within(args.offsets, at, &alarms)?;
    let is_unchecked = lost.is_empty() && alarms.iter().any(|(_, alarms)| alarms.is_err());
    if is_unchecked {
        say(&format!("the offsets cannot be checked, because a broker of {at} has not listed its alarms"));
    }
    if !args.dry_run {
        let question =
            format!("give up the records {start} to {} of {at} that no running replica can read?", end - 1);
        args.confirm.confirm(
            &args.connect,
            &question,
            "lost records cannot be recovered; confirm with --yes",
        )?;
    }
    let changes =
        [(SETTING.to_owned(), ConfigOperation::Append(format!("{topic}:{}:{start}..{end}", at.partition)))];
    block_on(async {
        let options =
            change::ApplyOptions { dry_run: args.dry_run, confirm: args.confirm, connect: &args.connect };
        change::apply(&args.connect.admin().await?, &ConfigResource::AllBrokers, &changes, options).await
    })?;
    let row = AcceptedRow {
        topic: at.topic.to_string(),
        partition: at.partition.0,
        start_offset: start,
        end_offset: end,
        lost,
        done: !args.dry_run,
    };
    let cells = |row: &AcceptedRow| {
        let none = if is_unchecked { "unknown" } else { "none reported" };
        let lost = if row.lost.is_empty() { none.to_owned() } else { row.lost.join(",") };
        [row.topic.clone(), row.partition.to_string(), args.offsets.to_string(), lost]
    };
    let accepted = if args.dry_run { "WOULD ACCEPT" } else { "ACCEPTED LOSS" };
    rows::print(
        stdout,
        args.format.format(),
        vec![row],
        (["TOPIC", "PARTITION", accepted, "NO SOUND COPY"], cells),
    )?;
    Ok(Exit::Done)
}

/// The topic's id, and the alarms of the partition's replicas. The loss is stored with the id, so that it does not
/// apply to a later topic of the same name.
async fn look(args: &AcceptLossArgs) -> Result<(TopicId, BrokerAlarms), Failure> {
    let PartitionArg(at) = &args.partition;
    let admin = args.connect.admin().await?;
    let view = known_topic(admin.cluster(), &at.topic).await?;
    let partition =
        view.partition(at.partition).ok_or(ClientError::UnknownPartition { partition: at.clone() })?;
    let brokers = admin.describe_cluster().await?.brokers;
    let running = brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.id);
    let replicas: Vec<_> = running.filter(|broker| partition.replicas.contains(broker)).collect();
    let filter = AlarmFilter { partitions: [at.clone()].into(), group: None };
    Ok((TopicId(view.topic_id.0), BrokerAlarm::matching(&admin, &replicas, Some(&filter)).await))
}

fn about_damage(alarms: &BrokerAlarms) -> impl Iterator<Item = &BrokerAlarm> {
    let all = alarms.iter().flat_map(|(_, alarms)| alarms.iter().flatten());
    all.filter(|alarm| matches!(alarm.known_code(), Some(AlarmCode::LogDamaged | AlarmCode::NoSoundCopy)))
}

/// The ranges within `accepted` that no running replica can read. Fails if `alarms` report only others, since a
/// replica gives up a range whole or not at all.
fn lost_within(
    accepted: Offsets,
    at: &TopicPartition,
    alarms: &BrokerAlarms,
) -> Result<Vec<String>, Failure> {
    let reported: BTreeSet<_> = about_damage(alarms)
        .filter(|alarm| alarm.fields.partition.as_ref() == Some(at))
        .filter_map(|alarm| alarm.fields.offsets.as_ref())
        .map(|offsets| Offsets { start: offsets.start.0, end: offsets.end.0 })
        .collect();
    let within = reported.iter().filter(|lost| accepted.start <= lost.start && lost.end <= accepted.end);
    let within: Vec<_> = within.map(ToString::to_string).collect();
    match reported.first() {
        Some(lost) if within.is_empty() => Err(Failure::Usage {
            message: format!(
                "{at} has no healthy copy of the offsets {lost}, and {accepted} does not include them all"
            ),
            hint: "give --offsets as `klamm why TOPIC-N` shows them",
        }),
        _ => Ok(within),
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{Alarm, BrokerId, Offset};

    use super::*;

    #[test]
    fn offsets_are_a_range_that_is_not_empty() {
        assert_eq!("0..3".parse(), Ok(Offsets { start: 0, end: 3 }));
        for wrong in ["", "3", "3..3", "5..3", "-1..3", "1..", "1..=3", "1-3"] {
            assert!(wrong.parse::<Offsets>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn offsets_that_would_have_no_effect_are_refused() {
        let alarms = [
            (AlarmCode::NoSoundCopy, "t-1", 3, 6),
            (AlarmCode::LogDamaged, "t-1", 3, 6),
            (AlarmCode::TieredGap, "t-1", 0, 1),
            (AlarmCode::NoSoundCopy, "t-11", 0, 1),
        ];
        let alarms = alarms.map(|(code, at, start, end)| {
            let alarm = Alarm::new(code, String::new()).with_offsets(Offset(start)..Offset(end));
            BrokerAlarm::from(alarm.with_partition(TopicPartition::parse_dir_name(at).unwrap()))
        });
        let alarms = vec![(BrokerId(1), Ok(alarms.into()))];
        let lost = |partition: &str, offsets: &str| {
            let at = TopicPartition::parse_dir_name(partition).unwrap();
            lost_within(offsets.parse().unwrap(), &at, &alarms).map_err(|error| error.to_string())
        };
        assert_eq!(lost("t-1", "0..6").unwrap(), ["3..6"]);
        for narrow in ["0..1", "3..5", "4..9"] {
            assert!(lost("t-1", narrow).unwrap_err().contains("offsets 3..6"), "{narrow}");
        }
        // The command can be repeated after the repair.
        assert!(lost("t-2", "3..6").unwrap().is_empty());
    }
}

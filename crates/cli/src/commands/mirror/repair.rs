//! `klamm mirror restart` and `klamm mirror skip`.

use std::io::{self, Write};
use std::path::PathBuf;

use klamm_mirror::{Beginning, Mirror, NewCopy, Repair, RepairError};
use klamm_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition};
use serde::Serialize;

use super::file::MirrorFile;
use crate::clock::{shown, time};
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::columns::printable;
use crate::output::{rows, say};
use crate::session::{ConnectArgs, FormatArgs};

/// The records of the copy do not go to the trash, so first save those that the source lacks.
#[derive(Debug, clap::Args)]
pub struct RestartArgs {
    /// Only these partitions.
    #[arg(long, short, value_delimiter = ',', value_name = "N,...", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Leave out the records before this time, such as 2026-01-31T12:00:00Z or 7d (ago).
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "from_offset")]
    from_time: Option<Timestamp>,
    /// Leave out the batches before this offset.
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    from_offset: Option<i64>,
    #[command(flatten)]
    repair: RepairArgs,
}

/// The copy keeps all that it has.
#[derive(Debug, clap::Args)]
pub struct SkipArgs {
    /// The partition.
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: i32,
    /// Skip all batches before this offset, whether they are corrupt or not.
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    #[command(flatten)]
    repair: RepairArgs,
}

#[derive(Debug, clap::Args)]
struct RepairArgs {
    /// The topic.
    #[arg(value_name = "TOPIC", value_parser = TopicName::new)]
    topic: TopicName,
    /// The file of `klamm mirror run`.
    #[arg(long, value_name = "FILE")]
    mirror_config: PathBuf,
    /// Only show what would be deleted and left out.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A partition, in JSON.
#[derive(Serialize)]
struct RepairRow<'a> {
    topic: &'a str,
    partition: i32,
    /// The number of offsets that are deleted from the copy.
    deleted: u64,
    /// The number of the source's offsets that the copy will lack.
    left_out: u64,
    next_offset: i64,
}

pub(super) async fn restart(args: &RestartArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mirror = args.repair.mirror().await?;
    if let Some(plan) = mirror.plan_new_copy(&args.repair.topic).await? {
        return new_copy(args, &mirror, &plan, stdout).await;
    }
    let numbers: Vec<_> = args.partition.iter().copied().map(PartitionId).collect();
    if args.from_time.is_some() {
        say(&format!("the copy leaves out the records before {}", shown(args.from_time)));
    }
    let beginning =
        args.from_time.map(Beginning::Time).or(args.from_offset.map(Offset).map(Beginning::Offset));
    let plans = mirror
        .plan_restart(&args.repair.topic, &numbers, beginning.unwrap_or(Beginning::SourceStart))
        .await?;
    if plans.iter().any(|plan| plan.is_compacted() && plan.gap.start < plan.gap.end) {
        say("the topic is compacted, so the copy will lack the keys that were last written before that");
    }
    for group in mirror.groups_of_diverged(&plans).await? {
        let group = printable(&group);
        say(&format!("group {group} keeps its offsets here, and may skip records unless you reset it"));
    }
    say("consumers of these copies must pause until the copier has caught up, or they lose their positions");
    let question = "Delete these copies, also any records that the source lacks? This cannot be undone.";
    args.repair.carry_out(&mirror, &plans, question, stdout).await
}

async fn new_copy(
    args: &RestartArgs,
    mirror: &Mirror,
    plan: &NewCopy,
    stdout: &mut impl Write,
) -> Result<Exit, Failure> {
    let topic = args.repair.topic.as_str();
    if !args.partition.is_empty() || args.from_time.is_some() || args.from_offset.is_some() {
        return Err(Failure::Impossible {
            message: format!("topic {topic} was deleted after its cutover, so it needs a whole new copy"),
            hint: "leave out --partition, --from-time and --from-offset; they work once the copy exists",
        });
    }
    let found = plan.starts.iter().map(|(at, start)| RepairRow {
        topic,
        partition: at.partition.0,
        deleted: 0,
        left_out: 0,
        next_offset: start.0,
    });
    args.repair.print(found, stdout)?;
    say(
        "the new copy is read-only, and has the source's old records; stop its consumers here until it has caught up",
    );
    if !args.repair.dry_run {
        args.repair.confirm.confirm(
            &args.repair.connect,
            &format!("Undo the cutover of {topic}, and mirror it again?"),
            "confirm with --yes",
        )?;
        mirror.request_new_copy(plan).await?;
        say("done; `klamm mirror run` creates the copy within seconds");
    }
    Ok(Exit::Done)
}

pub(super) async fn skip(args: &SkipArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mirror = args.repair.mirror().await?;
    let at = TopicPartition::new(args.repair.topic.clone(), PartitionId(args.partition));
    let plan = mirror.plan_skip(&at, args.to_offset.map(Offset)).await?;
    if plan.is_compacted() {
        say(
            "the topic is compacted, so the keys that these records change or erase keep their old values here",
        );
    }
    let question = format!("Go on without the {} of {at}?", plan.gap);
    args.repair.carry_out(&mirror, &[plan], &question, stdout).await
}

impl RepairArgs {
    async fn mirror(&self) -> Result<Mirror, Failure> {
        MirrorFile::read(&self.mirror_config, &self.connect)?.mirror(&self.connect).await
    }

    fn print<'a>(
        &self,
        found: impl Iterator<Item = RepairRow<'a>>,
        stdout: &mut impl Write,
    ) -> io::Result<()> {
        let cells = |row: &RepairRow<'_>| {
            [
                row.topic.to_owned(),
                row.partition.to_string(),
                row.deleted.to_string(),
                row.left_out.to_string(),
                row.next_offset.to_string(),
            ]
        };
        let head = ["TOPIC", "PARTITION", "TO DELETE HERE", "TO LEAVE OUT", "NEXT OFFSET"];
        rows::print(stdout, self.format.format(), found, (head, cells))?;
        stdout.flush()
    }

    async fn carry_out(
        &self,
        mirror: &Mirror,
        plans: &[Repair],
        question: &str,
        stdout: &mut impl Write,
    ) -> Result<Exit, Failure> {
        let found = plans.iter().map(|plan| RepairRow {
            topic: plan.partition.topic.as_str(),
            partition: plan.partition.partition.0,
            deleted: plan.deleted.start.distance_to(plan.deleted.end),
            left_out: plan.gap.start.distance_to(plan.gap.end),
            next_offset: plan.gap.end.0,
        });
        self.print(found, stdout)?;
        if !self.dry_run {
            self.confirm.confirm(&self.connect, question, "this cannot be undone; confirm with --yes")?;
            mirror.repair(plans).await?;
            say("done; `klamm mirror run` goes on from there within seconds");
        }
        Ok(Exit::Done)
    }
}

impl From<RepairError> for Failure {
    fn from(error: RepairError) -> Self {
        let hint = match &error {
            RepairError::Mirror(error) => return error.clone().into(),
            RepairError::Stopped(_) => {
                "for a new copy, save its records, delete it here, and run this command again"
            }
            RepairError::UnknownEnd(..) => "name the offset of the next intact batch with --to-offset",
            RepairError::OpenTransaction(_) => {
                "let the copy begin after them, with `klamm mirror restart --from-offset`"
            }
            RepairError::NotCopied(_)
            | RepairError::OfTopic(..)
            | RepairError::OutOfRange { .. }
            | RepairError::NotDamaged(..) => "`klamm mirror status` shows the state of each partition",
        };
        Self::Impossible { message: printable(&error.to_string()), hint }
    }
}

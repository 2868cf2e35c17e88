//! `klamm partition elect`.

use std::io::Write;

use klamm_types::{PartitionId, TopicName, TopicPartition};
use serde::Serialize;

use super::{complain, say};
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::input::places::{PartitionArg, known_topic};
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs, block_on};

/// The partitions that should get another leader.
#[derive(Debug, clap::Args)]
pub struct ElectArgs {
    /// The partitions, such as orders-0.
    #[arg(value_name = "PARTITION", required_unless_present = "all")]
    partitions: Vec<PartitionArg>,
    /// All partitions that need an election.
    #[arg(long, conflicts_with = "partitions")]
    all: bool,
    /// Elect an out-of-sync replica if no in-sync replica is available. Records that it lacks are lost.
    #[arg(long)]
    unclean: bool,
    /// Only show which partitions need an election.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A partition that was to have another leader, in JSON.
#[derive(Serialize)]
struct ElectedRow {
    topic: String,
    partition: i32,
    done: bool,
}

pub(super) fn run(args: &ElectArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let needy = block_on(needy(args))?;
    if needy.is_empty() {
        say("every partition is led as it shall be");
        return Ok(Exit::Done);
    }
    if args.unclean && !args.dry_run {
        let names: Vec<String> = needy.iter().map(ToString::to_string).collect();
        let question = format!("elect leaders that may lack records, of {}?", names.join(", "));
        args.confirm.confirm(
            &args.connect,
            &question,
            "lost records cannot be recovered; confirm with --yes",
        )?;
    }
    block_on(elect(args, &needy, stdout))
}

/// The partitions that need an election: those without a leader and, unless `--unclean` is given, those that
/// their preferred replica does not lead.
async fn needy(args: &ElectArgs) -> Result<Vec<TopicPartition>, Failure> {
    let admin = args.connect.admin().await?;
    for PartitionArg(at) in &args.partitions {
        let view = known_topic(admin.cluster(), &at.topic).await?;
        if view.partition(at.partition).is_none() {
            return Err(klamm_client::ClientError::UnknownPartition { partition: at.clone() }.into());
        }
    }
    let mut needy = Vec::new();
    for topic in admin.list_topics().await? {
        let Ok(name) = TopicName::new(&topic.view.name) else { continue };
        for partition in &topic.view.partitions {
            let at = TopicPartition::new(name.clone(), PartitionId(partition.partition.0));
            let is_wanted = args.all || args.partitions.iter().any(|wanted| wanted.0 == at);
            let needs_it = partition.is_offline() || !(args.unclean || partition.is_led_by_preferred());
            if is_wanted && needs_it {
                needy.push(at);
            }
        }
    }
    Ok(needy)
}

async fn elect(args: &ElectArgs, needy: &[TopicPartition], stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut exit = Exit::Done;
    let mut elected = Vec::new();
    if args.dry_run {
        let row = |at: &TopicPartition| ElectedRow {
            topic: at.topic.to_string(),
            partition: at.partition.0,
            done: false,
        };
        elected.extend(needy.iter().map(row));
    } else {
        let admin = args.connect.admin().await?;
        for (topic, partition, result) in admin.elect_leaders(args.unclean, Some(needy)).await? {
            match result {
                Ok(()) => elected.push(ElectedRow { topic, partition: partition.0, done: true }),
                Err(error) => {
                    let subject = format!("partition {topic}-{partition}");
                    exit = exit.max(complain(&Failure::Rejected { subject, error }));
                }
            }
        }
    }
    let head = ["TOPIC", "PARTITION", "LEADER"];
    rows::print(
        stdout,
        args.format.format(),
        elected,
        (head, |row: &ElectedRow| {
            let leader = if row.done { "elected" } else { "to be elected" };
            [row.topic.clone(), row.partition.to_string(), leader.to_owned()]
        }),
    )?;
    Ok(exit)
}

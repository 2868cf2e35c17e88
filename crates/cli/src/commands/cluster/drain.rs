//! `klamm cluster drain`.

use std::io::Write;

use klamm_client::Admin;
use klamm_types::{BrokerId, PartitionId, TopicName, TopicPartition};

use super::{complain, say};
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::reassignment::moves::{Move, MoveRow, run_moves};
use crate::reassignment::placement::{Candidate, Placement};
use crate::session::{ConnectArgs, FormatArgs, block_on};

/// The broker to drain.
///
/// Each of its replicas moves to the broker with the fewest replicas, if possible on a rack without another replica.
/// Records are copied first, and the old replica is removed when the new one is in sync. New topics may still be
/// placed on the broker until it is stopped.
#[derive(Debug, clap::Args)]
pub struct DrainArgs {
    /// The broker id.
    #[arg(value_name = "BROKER", value_parser = clap::value_parser!(i32).range(0..))]
    broker: i32,
    /// Only show which replicas would move, and where to.
    #[arg(long)]
    dry_run: bool,
    /// Start the moves and do not wait; `klamm partition progress` shows their progress.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) fn run(args: &DrainArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let (moves, stuck) = block_on(async { plan(&args.connect.admin().await?, BrokerId(args.broker)).await })?;
    let mut exit = Exit::Done;
    for at in &stuck {
        exit = complain(&Failure::NoPlace { partition: at.clone() });
    }
    if moves.is_empty() {
        say(&format!("broker {} keeps nothing that can be moved", args.broker));
        return Ok(exit);
    }
    if args.dry_run {
        MoveRow::print_all(stdout, args.format.format(), &moves, false)?;
        return Ok(exit);
    }
    let question = format!("move {} partitions off broker {}?", moves.len(), args.broker);
    args.confirm.confirm(&question, "--dry-run shows the moves; --yes starts them")?;
    block_on(async {
        let admin = args.connect.admin().await?;
        run_moves(&admin, &moves, !args.no_wait).await
    })?;
    MoveRow::print_all(stdout, args.format.format(), &moves, true)?;
    Ok(exit)
}

/// The moves, and the partitions for which there is no other broker.
async fn plan(admin: &Admin, drained: BrokerId) -> Result<(Vec<Move>, Vec<TopicPartition>), Failure> {
    let cluster = admin.describe_cluster().await?;
    if cluster.brokers.iter().all(|broker| broker.id != drained) {
        return Err(Failure::Usage {
            message: format!("there is no broker {drained}"),
            hint: "`klamm cluster brokers` shows the brokers that exist",
        });
    }
    let others = cluster.brokers.into_iter().filter(|broker| broker.id != drained && !broker.is_fenced);
    let candidates = others.map(|broker| Candidate { id: broker.id, rack: broker.rack });
    let topics = admin.list_topics().await?;
    let partitions =
        || topics.iter().flat_map(|topic| topic.view.partitions.iter().map(move |p| (&topic.view.name, p)));
    let mut placement =
        Placement::new(candidates, partitions().flat_map(|(_, partition)| &partition.replicas));
    let (mut moves, mut stuck) = (Vec::new(), Vec::new());
    for (name, partition) in partitions().filter(|(_, partition)| partition.replicas.contains(&drained)) {
        // A broker names no topic that none can have.
        let Ok(name) = TopicName::new(name) else { continue };
        let at = TopicPartition::new(name, PartitionId(partition.partition.0));
        match placement.replace(&partition.replicas, drained) {
            Some(to) => moves.push(Move { at, from: partition.replicas.clone(), to: Some(to) }),
            None => stuck.push(at),
        }
    }
    Ok((moves, stuck))
}

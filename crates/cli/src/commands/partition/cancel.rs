//! `klamm partition cancel`.

use std::io::Write;

use super::say;
use crate::exit::{Exit, Failure};
use crate::input::places::PartitionArg;
use crate::reassignment::moves::{Move, MoveRow, run_moves};
use crate::session::{ConnectArgs, FormatArgs};

/// The moves to cancel.
#[derive(Debug, clap::Args)]
pub struct CancelArgs {
    /// The partitions, such as orders-0.
    #[arg(value_name = "PARTITION", required_unless_present = "all")]
    partitions: Vec<PartitionArg>,
    /// All running reassignments.
    #[arg(long, conflicts_with = "partitions")]
    all: bool,
    /// Only show which reassignments would be cancelled.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn run(args: &CancelArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let under_way = admin.list_reassignments().await?;
    let is_moving = |wanted: &&PartitionArg| under_way.iter().any(|one| one.partition == wanted.0);
    if let Some(still) = args.partitions.iter().find(|wanted| !is_moving(wanted)) {
        return Err(Failure::Usage {
            message: format!("{} does not move", still.0),
            hint: "`klamm partition progress` shows the moves that are under way",
        });
    }
    let is_wanted = |at| args.all || args.partitions.iter().any(|wanted| wanted.0 == at);
    let stopped = under_way.into_iter().filter(|one| is_wanted(one.partition.clone()));
    let moves: Vec<Move> =
        stopped.map(|one| Move { at: one.partition, from: one.replicas, to: None }).collect();
    if moves.is_empty() {
        say("nothing moves");
        return Ok(Exit::Done);
    }
    if !args.dry_run {
        run_moves(&admin, &moves, false).await?;
    }
    MoveRow::print_all(stdout, args.format.format(), &moves, !args.dry_run)?;
    Ok(Exit::Done)
}

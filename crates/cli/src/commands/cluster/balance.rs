//! `klamm cluster balance`.

use std::io::Write;

use klamm_client::{GoalChange, PlannerAdmin};

use crate::exit::{Exit, Failure};
use crate::output::Format;
use crate::output::say;
use crate::reassignment::goals::{GoalArgs, follow, preview, print_moves, until_fulfilled};
use crate::session::{ConnectArgs, FormatArgs};

const GOAL: &str = "balance";

/// Options of the balancing.
///
/// It runs once, also if klamm.planner.enable is false, and goes on when this command is interrupted.
#[derive(Debug, clap::Args)]
pub struct BalanceArgs {
    /// Also move replicas that were placed by hand, now and later.
    #[arg(long)]
    all: bool,
    /// Cancel a requested rebalance. Unless the planner is on, that cancels its moves.
    #[arg(long, conflicts_with_all = ["all", "dry_run"])]
    cancel: bool,
    #[command(flatten)]
    goal: GoalArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn run(args: &BalanceArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let planner = PlannerAdmin::new(args.connect.admin().await?);
    if args.cancel {
        planner.change_goals(&[(GOAL.to_owned(), None)]).await?;
        say("no balancing is requested now");
        return Ok(Exit::Done);
    }
    let goal = [(GOAL.to_owned(), Some(if args.all { "all" } else { "unpinned" }.to_owned()))];
    balance(&planner, &goal, args.goal, args.format.format(), stdout).await
}

/// Makes `changes`, among which is the goal to balance, and prints the moves.
pub(in crate::commands) async fn balance(
    planner: &PlannerAdmin,
    changes: &[GoalChange],
    args: GoalArgs,
    format: Format,
    stdout: &mut impl Write,
) -> Result<Exit, Failure> {
    let plan = preview(planner, changes).await?;
    if !plan.balancing_waits_for.is_empty() && (args.dry_run || args.no_wait) {
        say(&format!("balancing waits for {}", plan.balancing_waits_for));
    }
    if !args.dry_run {
        planner.change_goals(changes).await?;
    }
    if !args.dry_run && !args.no_wait {
        follow(planner, until_fulfilled(GOAL)).await?;
    }
    print_moves(stdout, format, plan.moves.iter(), !args.dry_run)?;
    Ok(Exit::Done)
}

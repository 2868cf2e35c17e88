//! `klamm node cancel`.

use std::io::Write;

use klamm_client::PlannerAdmin;
use klamm_types::BrokerId;
use serde::Serialize;

use super::{find, goal_key, node_id, unknown};
use crate::exit::{Exit, Failure};
use crate::output::rows;
use crate::reassignment::goals::preview;
use crate::session::{ConnectArgs, FormatArgs};

/// The node to keep.
///
/// Replicas that have left it return only when the cluster is balanced, and a vote that was removed stays so.
#[derive(Debug, clap::Args)]
pub struct CancelArgs {
    /// The node id.
    #[arg(value_name = "NODE", value_parser = node_id)]
    node: BrokerId,
    /// Only show what would be cancelled.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The result, in JSON.
#[derive(Serialize)]
struct CancelRow {
    node: i32,
    /// The JSON field is called `wish`, because released field names must not change.
    #[serde(rename = "wish")]
    goal: Option<String>,
    moves: usize,
    applied: bool,
}

pub(super) async fn run(args: &CancelArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let planner = PlannerAdmin::new(args.connect.admin().await?);
    let id = args.node;
    let plan = preview(&planner, &[]).await?;
    let goal = Some(find(&plan, id).ok_or_else(|| unknown(id))?.goal.clone()).filter(|goal| !goal.is_empty());
    let drains = plan.moves.iter().filter(|one| one.is_under_way && one.reason == "drain");
    let moves = drains.filter(|one| one.from.contains(&id.0) && !one.to.contains(&id.0)).count();
    if goal.is_some() && !args.dry_run {
        planner.change_goals(&[(goal_key(id), None)]).await?;
    }
    let cells = |row: &CancelRow| {
        let state = match (&row.goal, row.applied) {
            (None, _) => "nothing to cancel".to_owned(),
            (Some(goal), true) => format!("{goal} cancelled"),
            (Some(goal), false) => format!("{goal} would be cancelled"),
        };
        [row.node.to_string(), row.moves.to_string(), state]
    };
    let row = CancelRow { node: id.0, goal, moves, applied: !args.dry_run };
    rows::print(stdout, args.format.format(), [row], (["NODE", "MOVES", "STATE"], cells))?;
    Ok(Exit::Done)
}

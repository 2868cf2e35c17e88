//! `klamm node cancel`.

use std::io::Write;

use klamm_client::PlannerAdmin;
use klamm_types::BrokerId;
use serde::Serialize;

use super::{find, node_id, unknown, wish_key};
use crate::exit::{Exit, Failure};
use crate::output::rows;
use crate::reassignment::wishes::preview;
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
    wish: Option<String>,
    moves: usize,
    applied: bool,
}

pub(super) async fn run(args: &CancelArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let planner = PlannerAdmin::new(args.connect.admin().await?);
    let id = args.node;
    let plan = preview(&planner, &[]).await?;
    let wish = Some(find(&plan, id).ok_or_else(|| unknown(id))?.wish.clone()).filter(|wish| !wish.is_empty());
    let drains = plan.moves.iter().filter(|one| one.is_under_way && one.reason == "drain");
    let moves = drains.filter(|one| one.from.contains(&id.0) && !one.to.contains(&id.0)).count();
    if wish.is_some() && !args.dry_run {
        planner.wish(&[(wish_key(id), None)]).await?;
    }
    let cells = |row: &CancelRow| {
        let state = match (&row.wish, row.applied) {
            (None, _) => "nothing to cancel".to_owned(),
            (Some(wish), true) => format!("{wish} cancelled"),
            (Some(wish), false) => format!("{wish} would be cancelled"),
        };
        [row.node.to_string(), row.moves.to_string(), state]
    };
    let row = CancelRow { node: id.0, wish, moves, applied: !args.dry_run };
    rows::print(stdout, args.format.format(), [row], (["NODE", "MOVES", "STATE"], cells))?;
    Ok(Exit::Done)
}

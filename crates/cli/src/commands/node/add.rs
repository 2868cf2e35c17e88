//! `klamm node add`.

use std::io::Write;

use klamm_client::{NodeAddress, PlannerAdmin};
use klamm_types::BrokerId;
use tokio::time::{Instant, sleep};

use super::{find, goal_key, node_id};
use crate::commands::cluster::balance::balance;
use crate::exit::{Exit, Failure};
use crate::output::say;
use crate::reassignment::goals::{GoalArgs, TICK, no_planner};
use crate::session::{ConnectArgs, FormatArgs};

/// The node to add.
///
/// Start it first. This also takes back a drain or a removal.
#[derive(Debug, clap::Args)]
pub struct AddArgs {
    /// The node id.
    #[arg(value_name = "NODE", value_parser = node_id)]
    node: BrokerId,
    /// Make it a voter of the metadata quorum; the other controllers reach its controller listener at this address.
    #[arg(long, value_name = "HOST:PORT")]
    voter: Option<NodeAddress>,
    #[command(flatten)]
    goal: GoalArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn run(args: &AddArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let planner = PlannerAdmin::new(args.connect.admin().await?);
    let id = args.node;
    let mut changes = vec![(goal_key(id), None)];
    if let Some(address) = &args.voter {
        add_voter(&planner, id, address, args.goal).await?;
        let plan = planner.plan(&[], 0).await?.ok_or_else(no_planner)?;
        if find(&plan, id).is_none_or(|node| !node.is_broker) {
            return Ok(Exit::Done);
        }
    }
    until_active(&planner, id, &args.connect).await?;
    changes.push(("balance".to_owned(), Some("unpinned".to_owned())));
    balance(&planner, &changes, args.goal, args.format.format(), stdout).await
}

pub(super) async fn add_voter(
    planner: &PlannerAdmin,
    id: BrokerId,
    address: &NodeAddress,
    goal: GoalArgs,
) -> Result<(), Failure> {
    if !goal.dry_run {
        planner.add_voter(id, address).await?;
    }
    say(&format!("node {id} {} a voter", if goal.dry_run { "would be" } else { "is" }));
    Ok(())
}

/// Waits until a broker, which may have been started a moment ago, can take replicas.
pub(super) async fn until_active(
    planner: &PlannerAdmin,
    id: BrokerId,
    connect: &ConnectArgs,
) -> Result<(), Failure> {
    let deadline = Instant::now() + connect.timeout();
    loop {
        let plan = planner.plan(&[], 0).await?.ok_or_else(no_planner)?;
        match find(&plan, id).filter(|node| node.is_broker && node.is_active) {
            Some(node) if node.is_cordoned => {
                let hint = "remove `cordoned.log.dirs` from its settings";
                return Err(Failure::Impossible { message: format!("broker {id} is cordoned"), hint });
            }
            Some(_) => return Ok(()),
            None => {}
        }
        if Instant::now() >= deadline {
            let hint = "start it first, with the id and the controllers of this cluster; `klamm node status` shows the nodes";
            return Err(Failure::Impossible { message: format!("no broker {id} is active"), hint });
        }
        sleep(TICK).await;
    }
}

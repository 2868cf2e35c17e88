//! `klamm node drain`, `remove` and `replace`.

use std::io::Write;

use klamm_client::{GoalChange, NodeAddress, Plan, PlannedMove, PlannerAdmin, TrashAdmin};
use klamm_types::BrokerId;

use super::add::{add_voter, until_active};
use super::{find, goal_key, node_id, unknown};
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::columns::ids;
use crate::output::say;
use crate::reassignment::goals::{GoalArgs, check_possible, follow, preview, print_moves};
use crate::session::{ConnectArgs, FormatArgs, block_on};

/// The nodes that are to have no replicas.
///
/// Records are copied first, and an old replica is removed when the new one is in sync. This also works for a node that
/// is down.
#[derive(Debug, clap::Args)]
pub struct LeaveArgs {
    /// The node ids. Name all at once, so that no replica moves from one of them to another.
    #[arg(required = true, value_name = "NODE", value_parser = node_id)]
    nodes: Vec<BrokerId>,
    #[command(flatten)]
    options: LeaveOptions,
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct LeaveOptions {
    #[command(flatten)]
    pub(in crate::commands) goal: GoalArgs,
    #[command(flatten)]
    pub(in crate::commands) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(in crate::commands) connect: ConnectArgs,
    #[command(flatten)]
    pub(in crate::commands) format: FormatArgs,
}

/// The node to remove, and the one that takes its place.
#[derive(Debug, clap::Args)]
pub struct ReplaceArgs {
    /// The id of the old node.
    #[arg(value_name = "OLD", value_parser = node_id)]
    old: BrokerId,
    /// The id of the new node, which must be running.
    #[arg(value_name = "NEW", value_parser = node_id)]
    new: BrokerId,
    /// Make the new node a voter first; the other controllers reach its controller listener at this address.
    #[arg(long, value_name = "HOST:PORT")]
    voter: Option<NodeAddress>,
    #[command(flatten)]
    options: LeaveOptions,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::commands) enum Leave {
    Drain,
    Remove,
    Replace(BrokerId),
}

impl Leave {
    fn goal(self, id: BrokerId) -> GoalChange {
        let value = match self {
            Self::Drain => "drain".to_owned(),
            Self::Remove => "remove".to_owned(),
            Self::Replace(new) => format!("replace:{new}"),
        };
        (goal_key(id), Some(value))
    }
}

pub(super) fn replace(args: &ReplaceArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let old = args.old;
    let new = args.new;
    if old == new {
        return Err(Failure::Usage {
            message: "a node cannot replace itself".to_owned(),
            hint: "give the new node another node.id",
        });
    }
    let is_broker = block_on(async {
        let planner = PlannerAdmin::new(args.options.connect.admin().await?);
        let plan = preview(&planner, &[]).await?;
        let node = find(&plan, old).ok_or_else(|| unknown(old))?;
        if node.is_voter && args.voter.is_none() && find(&plan, new).is_none_or(|node| !node.is_voter) {
            let hint = "give --voter HOST:PORT; to go on with one voter fewer, use `klamm node remove`";
            return Err(Failure::Usage {
                message: format!("node {old} is a voter, and node {new} is none"),
                hint,
            });
        }
        let is_broker = node.is_broker || node.replicas > 0;
        if is_broker {
            until_active(&planner, new, &args.options.connect).await?;
        }
        Ok(is_broker)
    })?;
    let leave = if is_broker { Leave::Replace(new) } else { Leave::Remove };
    carry_out(&args.options, &[old], leave, args.voter.as_ref().map(|address| (new, address)), stdout)
}

pub(super) fn run(args: &LeaveArgs, leave: Leave, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut nodes = args.nodes.clone();
    nodes.sort_unstable();
    nodes.dedup();
    carry_out(&args.options, &nodes, leave, None, stdout)
}

/// Shows the moves, and drains or removes `nodes`. `voter` is added to the quorum before they leave.
pub(in crate::commands) fn carry_out(
    args: &LeaveOptions,
    nodes: &[BrokerId],
    leave: Leave,
    voter: Option<(BrokerId, &NodeAddress)>,
    stdout: &mut impl Write,
) -> Result<Exit, Failure> {
    let goals: Vec<_> = nodes.iter().map(|id| leave.goal(*id)).collect();
    let plan = block_on(async { preview(&PlannerAdmin::new(args.connect.admin().await?), &goals).await })?;
    check(&plan, nodes, leave != Leave::Drain && voter.is_none())?;
    block_on(warn_of_trash(&args.connect, nodes, leave))?;
    let moves = || {
        plan.moves.iter().filter(|one: &&PlannedMove| {
            nodes.iter().any(|id| one.from.contains(&id.0) && !one.to.contains(&id.0))
        })
    };
    if !args.goal.dry_run && (moves().next().is_some() || leave != Leave::Drain) {
        let removes = if leave == Leave::Drain { "" } else { ", and remove it from the cluster" };
        let question = format!("move {} partitions off node {}{removes}?", moves().count(), ids(nodes));
        args.confirm.confirm(&args.connect, &question, "--dry-run shows the moves; --yes starts them")?;
    }
    block_on(async {
        let planner = PlannerAdmin::new(args.connect.admin().await?);
        if let Some((new, address)) = voter {
            add_voter(&planner, new, address, args.goal).await?;
        }
        if !args.goal.dry_run {
            planner.change_goals(&goals).await?;
        }
        for id in nodes.iter().filter(|_| !args.goal.dry_run && !args.goal.no_wait) {
            follow(&planner, |plan| outcome(plan, *id, leave)).await?;
        }
        Ok::<_, Failure>(())
    })?;
    print_moves(stdout, args.format.format(), moves(), !args.goal.dry_run)?;
    Ok(Exit::Done)
}

/// Names the deleted topics that need these nodes to come back whole. Their logs do not move.
async fn warn_of_trash(connect: &ConnectArgs, nodes: &[BrokerId], leave: Leave) -> Result<(), Failure> {
    let Ok(trash) = TrashAdmin::new(connect.admin().await?).list().await? else { return Ok(()) };
    let mut needed = trash.topics.iter().rev().filter(|topic| topic.may_depend_on(nodes));
    if let Some(newest) = needed.next() {
        let more = match needed.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let verb = if leave == Leave::Drain { "does not move" } else { "loses" };
        say(&format!(
            "this {verb} the last local copy of records of the deleted topic {}{more}; to keep them, run \
             `klamm topic undelete` first",
            newest.name
        ));
    }
    Ok(())
}

/// Fails if the nodes cannot leave in `plan`, which assumes that they do.
fn check(plan: &Plan, nodes: &[BrokerId], removes_votes: bool) -> Result<(), Failure> {
    let found =
        nodes.iter().map(|id| find(plan, *id).ok_or_else(|| unknown(*id))).collect::<Result<Vec<_>, _>>()?;
    check_possible(plan, |blocked| nodes.iter().any(|id| blocked.leaving.contains(&id.0)))?;
    let keeps_a_voter =
        plan.nodes.iter().any(|node| node.is_voter && ["", "drain"].contains(&node.goal.as_str()));
    let obstacle = found.iter().map(|node| node.vote_obstacle.as_str()).find(|obstacle| !obstacle.is_empty());
    match obstacle.or((!keeps_a_voter).then_some("no voter of the metadata quorum would be left")) {
        Some(message) if removes_votes => {
            let hint =
                "nothing was changed; start the other controllers, or add one with `klamm node add --voter`";
            Err(Failure::Impossible { message: message.to_owned(), hint })
        }
        _ => Ok(()),
    }
}

fn outcome(plan: &Plan, id: BrokerId, leave: Leave) -> Option<Result<(), Failure>> {
    let Some(node) = find(plan, id) else { return Some(Ok(())) };
    if node.replicas == 0 && (leave == Leave::Drain || !node.is_voter) {
        if leave != Leave::Drain && node.is_active {
            say(&format!("node {id} can be stopped now, which ends its registration"));
        }
        return Some(Ok(()));
    }
    let message = format!("node {id} is to stay, since its goal was cancelled");
    node.goal
        .is_empty()
        .then_some(Err(Failure::Impossible { message, hint: "`klamm node status` shows the nodes" }))
}

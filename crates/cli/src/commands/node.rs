//! `klamm node`.

use std::io::Write;

use clap::Subcommand;
use klamm_client::{NodePlan, Plan};
use klamm_types::BrokerId;

use crate::exit::{Exit, Failure};
use crate::session::block_on;

mod add;
mod can_stop;
mod cancel;
pub(super) mod leave;
mod status;

/// Add, drain, remove and replace nodes.
///
/// The cluster stores each goal and fulfils it by itself, so a command may be interrupted or repeated at any time.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Move a share of the replicas to a running node now, and optionally make it a voter.
    Add(add::AddArgs),
    /// Move all replicas off a broker, and place no new ones on it.
    Drain(leave::LeaveArgs),
    /// Decommission a node: drain it and remove it from the voters. The cluster unregisters it when it is stopped.
    Remove(leave::LeaveArgs),
    /// Remove a node, and move its replicas to a new one.
    Replace(leave::ReplaceArgs),
    /// Show the nodes with their replicas, and the moves with their progress.
    Status(status::StatusArgs),
    /// Keep a node that is being drained, removed or replaced, and cancel its moves.
    Cancel(cancel::CancelArgs),
    /// Check that a node can stop now without making partitions or the metadata quorum unavailable.
    CanStop(can_stop::CanStopArgs),
}

impl NodeCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::Add(args) => block_on(add::run(&args, stdout)),
            Self::Drain(args) => leave::run(&args, leave::Leave::Drain, stdout),
            Self::Remove(args) => leave::run(&args, leave::Leave::Remove, stdout),
            Self::Replace(args) => leave::replace(&args, stdout),
            Self::Status(args) => block_on(status::run(&args, stdout)),
            Self::Cancel(args) => block_on(cancel::run(&args, stdout)),
            Self::CanStop(args) => block_on(can_stop::run(&args, stdout)),
        }
    }
}

fn node_id(text: &str) -> Result<BrokerId, String> {
    text.parse()
        .ok()
        .filter(|id| *id >= 0)
        .map(BrokerId)
        .ok_or_else(|| "a node's id is a number from 0".to_owned())
}

/// The key of a node's goal.
pub(super) fn goal_key(id: BrokerId) -> String {
    format!("node/{id}")
}

pub(super) fn find(plan: &Plan, id: BrokerId) -> Option<&NodePlan> {
    plan.nodes
        .iter()
        .find(|node| node.node_id == id.0 && (node.is_broker || node.is_voter || node.replicas > 0))
}

pub(super) fn unknown(id: BrokerId) -> Failure {
    Failure::Usage {
        message: format!("there is no node {id}"),
        hint: "`klamm node status` shows the nodes that exist",
    }
}

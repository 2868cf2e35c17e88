//! `klamm node status`.

use std::io::{self, Write};

use klamm_client::{NodePlan, Plan, PlannerAdmin};
use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::output::columns::{Columns, ids, or_hyphen, printable, size};
use crate::output::{Format, json};
use crate::reassignment::goals::{blocked_text, follow, kept_votes, no_planner, progress_text};
use crate::session::{ConnectArgs, FormatArgs};

/// How many moves under way, and how many blocked partitions, are listed.
const LISTED_MAX: u32 = 20;

/// Options of the status.
#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    /// Show the progress until nothing is left to move, and then the status.
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The status, in JSON.
#[derive(Serialize)]
struct StatusRow<'a> {
    automatic: bool,
    nodes: Vec<NodeRow<'a>>,
    moves_under_way: u64,
    moves_queued: u64,
    bytes_left: u64,
    bytes_per_second: u64,
    balancing_waits_for: Option<&'a str>,
    partitions_blocked: u64,
    /// The blocked partitions. The controller lists at most a hundred.
    blocked: Vec<BlockedRow<'a>>,
}

#[derive(Serialize)]
struct NodeRow<'a> {
    node: i32,
    broker: bool,
    voter: bool,
    state: String,
    rack: Option<&'a str>,
    replicas: u32,
    final_replicas: u32,
    leaders: u32,
    log_bytes: u64,
    disk_used_percent: Option<u64>,
}

#[derive(Serialize)]
struct BlockedRow<'a> {
    topic: &'a str,
    partition: i32,
    code: &'a str,
    message: &'a str,
}

pub(super) async fn run(args: &StatusArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let planner = PlannerAdmin::new(args.connect.admin().await?);
    if args.watch {
        let is_done = |plan: &Plan| plan.moves_under_way + plan.moves_queued + plan.partitions_blocked == 0;
        follow(&planner, |plan| is_done(plan).then_some(Ok(()))).await?;
    }
    let plan = planner.plan(&[], LISTED_MAX).await?.ok_or_else(no_planner)?;
    let row = status_row(&plan);
    match args.format.format() {
        Format::Json => json::line(stdout, &row)?,
        Format::Table => print(&plan, &row.nodes, stdout)?,
    }
    Ok(Exit::Done)
}

fn status_row(plan: &Plan) -> StatusRow<'_> {
    let blocked = plan.blocked.iter().map(|one| BlockedRow {
        topic: &one.topic,
        partition: one.partition_id,
        code: &one.code,
        message: &one.message,
    });
    StatusRow {
        automatic: plan.is_automatic,
        nodes: plan.nodes.iter().map(node_row).collect(),
        moves_under_way: plan.moves_under_way,
        moves_queued: plan.moves_queued,
        bytes_left: plan.bytes_left,
        bytes_per_second: plan.bytes_per_second,
        balancing_waits_for: Some(plan.balancing_waits_for.as_str()).filter(|reason| !reason.is_empty()),
        partitions_blocked: plan.partitions_blocked,
        blocked: blocked.collect(),
    }
}

fn node_row(node: &NodePlan) -> NodeRow<'_> {
    let presence = match node {
        NodePlan { is_active: true, .. } => "up",
        NodePlan { is_broker: false, is_voter: false, .. } => "unregistered",
        _ => "down",
    };
    let intent = match (node.goal.as_str(), node.replicas) {
        ("", _) if node.is_given_up => ", given up",
        ("", _) if node.is_cordoned => ", cordoned",
        ("", _) => "",
        ("drain", 0) => ", drained",
        ("drain", _) => ", draining",
        (_, 0) if !node.is_voter => ", removed",
        _ => ", leaving",
    };
    NodeRow {
        node: node.node_id,
        broker: node.is_broker,
        voter: node.is_voter,
        state: format!("{presence}{intent}"),
        rack: node.rack.as_deref(),
        replicas: node.replicas,
        final_replicas: node.final_replicas,
        leaders: node.leaders,
        log_bytes: node.log_bytes,
        disk_used_percent: node
            .capacity_bytes
            .saturating_sub(node.free_bytes)
            .checked_div(node.capacity_bytes / 100),
    }
}

fn print(plan: &Plan, nodes: &[NodeRow<'_>], out: &mut impl Write) -> io::Result<()> {
    let head = ["NODE", "ROLES", "STATE", "RACK", "REPLICAS", "PLANNED", "LEADERS", "LOGS", "DISK"];
    let mut columns = Columns::new(head).only_if(nodes.iter().any(|node| node.rack.is_some()), &["RACK"]);
    for node in nodes {
        let roles: Vec<_> = [(node.broker, "broker"), (node.voter, "voter")]
            .into_iter()
            .filter_map(|(has, role)| has.then_some(role))
            .collect();
        columns.row([
            node.node.to_string(),
            ids(&roles),
            node.state.clone(),
            or_hyphen(node.rack.map(printable)),
            node.replicas.to_string(),
            node.final_replicas.to_string(),
            node.leaders.to_string(),
            size(node.log_bytes),
            or_hyphen(node.disk_used_percent.map(|percent| format!("{percent} %"))),
        ]);
    }
    columns.print(out)?;
    let mode = if plan.is_automatic { "on" } else { "off (klamm.planner.enable)" };
    match plan.moves_under_way + plan.moves_queued + plan.partitions_blocked {
        0 if kept_votes(plan).next().is_none() => {
            writeln!(out, "nothing is to be moved; automatic moves are {mode}")?;
        }
        _ => writeln!(out, "{}", progress_text(plan))?,
    }
    for one in plan.moves.iter().filter(|one| one.is_under_way) {
        let from = ids(&one.from);
        let to = ids(&one.to);
        let copied = size(one.copied_bytes);
        let all = size(one.bytes);
        writeln!(
            out,
            "  {}-{}: from {from} to {to} ({}), {copied} of {all}",
            one.topic, one.partition_id, one.reason
        )?;
    }
    plan.blocked
        .iter()
        .skip(1)
        .take(LISTED_MAX as usize)
        .try_for_each(|one| writeln!(out, "  {}", blocked_text(one)))
}

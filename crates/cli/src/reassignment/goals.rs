//! Gives the planner a goal: shows what it would do, refuses what cannot be, and follows its progress.

use std::io::Write;
use std::time::Duration;

use klamm_client::{BlockedPartition, GoalChange, Plan, PlannedMove, PlannerAdmin};
use serde::Serialize;
use tokio::time::sleep;

use crate::clock::duration;
use crate::exit::Failure;
use crate::output::columns::{ids, size};
use crate::output::progress::Progress;
use crate::output::say;
use crate::output::{Format, rows};

/// The most moves that a command lists.
const MOVES_MAX: u32 = 200_000;
/// The time between two looks at the progress.
pub(crate) const TICK: Duration = Duration::from_millis(500);

/// The options of all commands that move replicas by a goal.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct GoalArgs {
    /// Only show which replicas would move, and where to.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not wait for the moves; `klamm node status` shows their progress.
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// A move, in JSON.
#[derive(Serialize)]
struct MoveRow<'a> {
    topic: &'a str,
    partition: i32,
    from: &'a [i32],
    to: &'a [i32],
    started: bool,
    reason: &'a str,
    bytes: u64,
}

pub(crate) fn no_planner() -> Failure {
    let message = "this cluster has no planner".to_owned();
    Failure::Impossible {
        message,
        hint: "only Klamm has one; with Apache Kafka, use kafka-reassign-partitions.sh",
    }
}

/// The plan with all its moves, if the goals changed as `assumed`.
pub(crate) async fn preview(planner: &PlannerAdmin, assumed: &[GoalChange]) -> Result<Plan, Failure> {
    planner.plan(assumed, MOVES_MAX).await?.ok_or_else(no_planner)
}

/// Fails if one of the partitions that `concerns` the goal has nowhere to go. Other obstacles may end by themselves.
pub(crate) fn check_possible(
    plan: &Plan,
    concerns: impl Fn(&BlockedPartition) -> bool,
) -> Result<(), Failure> {
    let is_final =
        |one: &&BlockedPartition| ["no-target", "no-room"].contains(&one.code.as_str()) && concerns(one);
    plan.blocked.iter().find(is_final).map_or(Ok(()), |one| {
        Err(Failure::Impossible {
            message: blocked_text(one),
            hint: "nothing was changed; add a broker first, or keep fewer replicas (`klamm topic alter -r`)",
        })
    })
}

pub(crate) fn blocked_text(one: &BlockedPartition) -> String {
    format!("{}-{} cannot be moved: {}", one.topic, one.partition_id, one.message)
}

/// Prints `moves`, which have been `started` or not.
pub(crate) fn print_moves<'a>(
    out: &mut impl Write,
    format: Format,
    moves: impl Iterator<Item = &'a PlannedMove>,
    started: bool,
) -> Result<(), Failure> {
    let row = |one: &'a PlannedMove| MoveRow {
        topic: &one.topic,
        partition: one.partition_id,
        from: &one.from,
        to: &one.to,
        started,
        reason: &one.reason,
        bytes: one.bytes,
    };
    let rows: Vec<_> = moves.map(row).collect();
    let total = rows.iter().fold(0, |sum: u64, row| sum.saturating_add(row.bytes));
    match (rows.len(), started) {
        (0, _) => {
            say("no replica has to move");
            return Ok(());
        }
        (count, false) => say(&format!("{count} moves would copy {}", size(total))),
        (_, true) => {}
    }
    let cells = |row: &MoveRow<'_>| {
        [
            row.topic.to_owned(),
            row.partition.to_string(),
            ids(row.from),
            ids(row.to),
            size(row.bytes),
            row.reason.to_owned(),
        ]
    };
    Ok(rows::print(out, format, rows, (["TOPIC", "PARTITION", "FROM", "TO", "SIZE", "REASON"], cells))?)
}

/// Why nodes that are being removed still vote.
pub(crate) fn kept_votes(plan: &Plan) -> impl Iterator<Item = String> {
    let leaving = plan.nodes.iter().filter(|node| !["", "drain"].contains(&node.goal.as_str()));
    leaving
        .filter(|node| !node.vote_obstacle.is_empty())
        .map(|node| format!("node {} keeps its vote: {}", node.node_id, node.vote_obstacle))
}

/// How far the moves are, in one line.
pub(crate) fn progress_text(plan: &Plan) -> String {
    let mut parts = vec![format!(
        "{} moves under way, {} queued, {} left",
        plan.moves_under_way,
        plan.moves_queued,
        size(plan.bytes_left)
    )];
    if let Some(seconds) = plan.bytes_left.checked_div(plan.bytes_per_second) {
        parts.push(format!(
            "{}/s, about {} more",
            size(plan.bytes_per_second),
            duration(seconds.saturating_add(1).saturating_mul(1_000))
        ));
    }
    if !plan.balancing_waits_for.is_empty() && plan.moves_under_way == 0 {
        parts.push(format!("balancing waits for {}", plan.balancing_waits_for));
    }
    parts.extend(kept_votes(plan));
    parts.extend(
        plan.blocked
            .first()
            .map(|first| format!("{} blocked: {}", plan.partitions_blocked, blocked_text(first))),
    );
    parts.join("; ")
}

/// Shows the progress until `outcome` returns a result. The moves go on when a node fails, so this keeps
/// polling after temporary errors.
pub(crate) async fn follow(
    planner: &PlannerAdmin,
    outcome: impl Fn(&Plan) -> Option<Result<(), Failure>>,
) -> Result<(), Failure> {
    let mut progress = Progress::new();
    loop {
        match planner.plan(&[], 0).await {
            Ok(Some(plan)) => match outcome(&plan) {
                Some(result) => return result,
                None => progress.show(&progress_text(&plan)),
            },
            Ok(None) => return Err(no_planner()),
            Err(error) if error.is_retryable() => progress.show(&format!("the progress is unknown: {error}")),
            Err(error) => return Err(error.into()),
        }
        sleep(TICK).await;
    }
}

/// An outcome for [`follow`] once the planner has ended the goal with this key.
pub(crate) fn until_fulfilled(key: &str) -> impl Fn(&Plan) -> Option<Result<(), Failure>> {
    move |plan| plan.goals.iter().all(|goal| goal.key != key).then_some(Ok(()))
}

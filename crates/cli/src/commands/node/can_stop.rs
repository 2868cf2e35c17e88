//! `klamm node can-stop`.

use std::io::Write;
use std::time::Duration;

use klamm_client::PlannerAdmin;
use klamm_client::duration::seconds;
use klamm_types::BrokerId;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{find, node_id, unknown};
use crate::exit::{Exit, Failure};
use crate::output::progress::Progress;
use crate::output::{Format, json};
use crate::reassignment::goals::{TICK, no_planner};
use crate::session::{ConnectArgs, FormatArgs};

/// The node to check. This changes nothing.
///
/// Exit codes: 0 it can stop; 1 it should wait. Harm that no waiting avoids, as to a partition with one replica, is only
/// a warning.
#[derive(Debug, clap::Args)]
pub struct CanStopArgs {
    /// The node id.
    #[arg(value_name = "NODE", value_parser = node_id)]
    node: BrokerId,
    /// Wait up to this long until it can: seconds, or a duration such as 10m.
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u32::MAX))]
    wait: Option<u32>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The result, in JSON.
#[derive(Serialize)]
struct CanStopRow {
    node: i32,
    can_stop: bool,
    obstacles: Vec<String>,
    warnings: Vec<String>,
}

pub(super) async fn run(args: &CanStopArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let row = check(args).await?;
    if args.format.format() == Format::Json {
        json::line(stdout, &row)?;
    } else {
        writeln!(stdout, "node {} {} stop now", row.node, if row.can_stop { "can" } else { "should NOT" })?;
        row.obstacles.iter().try_for_each(|line| writeln!(stdout, "  {line}"))?;
        row.warnings.iter().try_for_each(|line| writeln!(stdout, "  warning: {line}"))?;
    }
    Ok(if row.can_stop { Exit::Done } else { Exit::Failed })
}

async fn check(args: &CanStopArgs) -> Result<CanStopRow, Failure> {
    let planner = PlannerAdmin::new(args.connect.admin().await?);
    let deadline = Instant::now() + Duration::from_secs(args.wait.unwrap_or(0).into());
    let mut progress = Progress::new();
    loop {
        let plan = planner.plan(&[], 0).await?.ok_or_else(no_planner)?;
        let node = find(&plan, args.node).ok_or_else(|| unknown(args.node))?.clone();
        let can_stop = node.stop_obstacles.is_empty();
        if can_stop || Instant::now() >= deadline {
            return Ok(CanStopRow {
                node: node.node_id,
                can_stop,
                obstacles: node.stop_obstacles,
                warnings: node.stop_warnings,
            });
        }
        progress.show(&format!("waiting: {}", node.stop_obstacles.join("; ")));
        sleep(TICK).await;
    }
}

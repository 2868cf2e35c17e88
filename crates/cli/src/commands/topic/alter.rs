//! `klamm topic alter`.

use std::io::Write;

use klamm_client::{Admin, ConfigOperation, ConfigResource, PlannerAdmin};
use klamm_types::TopicId;

use super::complain;
use crate::commands::config::change::{
    ApplyOptions, ChangeRow, Operation, apply, apply_keeping_records, operation,
};
use crate::commands::config::resource::rejected;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::reassignment::goals::{check_possible, follow, preview, print_moves, until_fulfilled};
use crate::session::{ConnectArgs, FormatArgs};

/// The topics and settings to change.
#[derive(Debug, clap::Args)]
pub struct AlterArgs {
    /// Names of the topics.
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    /// A setting, such as retention.ms=7d; += and -= add and remove items of a list. May be repeated.
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = operation)]
    config: Vec<Operation>,
    /// A setting to reset to its default; may be repeated.
    #[arg(long, value_name = "NAME", required_unless_present_any = ["config", "replication_factor"])]
    unset: Vec<String>,
    /// The new number of replicas of each partition; the planner adds or removes them.
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    /// Only validate the request, and show which replicas would move; change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not wait until the replicas are added; `klamm node status` shows their progress.
    #[arg(long, requires = "replication_factor")]
    no_wait: bool,
    /// Refuse the settings for each topic in which they would delete records, or in which that cannot be counted.
    #[arg(long)]
    keep_records: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn run(args: &AlterArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let unset = args.unset.iter().map(|name| (name.clone(), ConfigOperation::Delete));
    let changes: Vec<Operation> = args.config.iter().cloned().chain(unset).collect();
    let mut exit = Exit::Done;
    for name in args.names.iter().filter(|_| !changes.is_empty()) {
        let resource = ConfigResource::Topic(name.clone());
        let outcome = if args.keep_records {
            apply_keeping_records(&admin, &resource, &changes, args.dry_run).await
        } else {
            let options =
                ApplyOptions { dry_run: args.dry_run, confirm: args.confirm, connect: &args.connect };
            apply(&admin, &resource, &changes, options).await
        };
        match outcome {
            Ok(()) => ChangeRow::print(
                stdout,
                args.format.format(),
                &format!("topic/{name}"),
                &changes,
                args.dry_run,
            )?,
            Err(failure) => exit = exit.max(complain(&failure)),
        }
    }
    match args.replication_factor {
        Some(factor) if exit == Exit::Done => set_factor(args, admin, factor, stdout).await,
        _ => Ok(exit),
    }
}

async fn set_factor(
    args: &AlterArgs,
    admin: Admin,
    factor: u16,
    stdout: &mut impl Write,
) -> Result<Exit, Failure> {
    let mut goals = Vec::new();
    for name in &args.names {
        let topic =
            admin.cluster().topic(name).await.map_err(|error| rejected(&format!("topic {name}"), error))?;
        goals.push((format!("replicas/{}", TopicId(topic.topic_id.0)), Some(factor.to_string())));
    }
    goals.sort_unstable();
    goals.dedup();
    let planner = PlannerAdmin::new(admin);
    let plan = preview(&planner, &goals).await?;
    check_possible(&plan, |blocked| args.names.contains(&blocked.topic))?;
    if !args.dry_run {
        planner.change_goals(&goals).await?;
    }
    for (key, _) in goals.iter().filter(|_| !args.dry_run && !args.no_wait) {
        follow(&planner, until_fulfilled(key)).await?;
    }
    let moves =
        plan.moves.iter().filter(|one| one.from.len() != one.to.len() && args.names.contains(&one.topic));
    print_moves(stdout, args.format.format(), moves, !args.dry_run)?;
    Ok(Exit::Done)
}

//! `klamm restore`, which rebuilds a cluster from an object store.

mod plan;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use klamm_cli::{ConfirmArgs, shown_size, shown_time};
use klamm_node::{CopyProgress, Restore, RestoreError, RestoreOptions, RestorePlan};
use klamm_types::Timestamp;

use crate::recovery::NodeArgs;
use crate::{EXIT_CONFIGURATION, EXIT_FAILED, complain};

#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Use the last backup made at or before this time: 2026-01-31T12:00:00Z, 2h (ago) or @MILLISECONDS.
    #[arg(long, value_name = "TIME", value_parser = klamm_cli::parse_time)]
    at: Option<Timestamp>,
    /// Copy from this store into the empty one of klamm.remote.url. The source is only read, and its cluster may run.
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// Settings with the credentials and the backup key of the source. Default: those of this node.
    #[arg(long, value_name = "FILE", requires = "from")]
    from_config: Option<PathBuf>,
    /// The ids of the new cluster's brokers, over which the replicas are spread. Default: each replica stays on its id.
    #[arg(long, value_name = "ID,...", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    brokers: Vec<i32>,
    /// The backup to use, if the newest is corrupt or of another history. With --at, the last one that may be used.
    /// Both options lift retention limits that would delete restored records within an hour.
    #[arg(long, value_name = "KEY")]
    backup: Option<String>,
    /// Give up the records of partitions that the plan names as unreadable. Their objects are then deleted.
    #[arg(long)]
    skip_damaged: bool,
    /// Only print what would be restored; change nothing. This works on any node, also beside a running cluster.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

pub(crate) fn run(args: RestoreArgs) -> ExitCode {
    restore(args).unwrap_or_else(|error| {
        error.to_string().lines().for_each(complain);
        if let RestoreError::TooEarly { times: Some((oldest, newest)) } = error {
            complain(&format!(
                "the backups are from {} to {}",
                shown_time(Some(oldest)),
                shown_time(Some(newest))
            ));
        }
        ExitCode::from(if error.is_configuration() { EXIT_CONFIGURATION } else { EXIT_FAILED })
    })
}

/// A closed stdout does not interrupt a restore; the exit code still shows the result.
fn restore(args: RestoreArgs) -> Result<ExitCode, RestoreError> {
    let RestoreArgs { node, at, from, from_config, brokers, backup, skip_damaged, dry_run, confirm } = args;
    let takes_store = from.is_none();
    let options = RestoreOptions { brokers, backup, at, from, from_config, skip_damaged };
    let restore = Restore::new(&node.into_sources()?, options, klamm_cli::now())?;
    if !dry_run {
        restore.check_node()?;
    }
    let plan = restore.plan()?;
    let mut out = io::stdout().lock();
    let _ = plan::print(&mut out, &plan);
    restore.check_damage(&plan)?;
    if dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    restore.check_brokers(&plan)?;
    if restore.follows_another()? {
        complain(
            "a restore has already run, and this one replaces it; if that was on another node, move the directories there away",
        );
    }
    let question = if takes_store {
        warn_of_old_cluster(&plan);
        "take the object store from the old cluster, and restore this?"
    } else {
        "copy these records into this node's store, and restore this?"
    };
    if let Err(refusal) = confirm.ask(&plan.cluster_id, question) {
        complain(&refusal);
        return Ok(ExitCode::from(EXIT_CONFIGURATION));
    }
    let announced = (plan.choice.chosen, plan.partitions.clone());
    let restored = restore.run(plan, &show_progress)?;
    if restored.plan.choice.chosen != announced.0 {
        let _ = writeln!(out, "\nThe old cluster has made a newer backup, which is restored instead.\n");
        let _ = plan::print(&mut out, &restored.plan);
    } else if restored.plan.partitions != announced.1 {
        let _ = writeln!(out, "\nThe store lacks objects of that plan, so this one is restored instead.\n");
        let _ = plan::print(&mut out, &restored.plan);
    }
    let _ = writeln!(
        out,
        "\nrestored; committed offsets that were beyond the restored records and are lowered: {}\n\
         Start this node, and the others with empty directories and CLUSTER_ID={}.",
        restored.lowered_offsets, restored.cluster_id
    );
    Ok(ExitCode::SUCCESS)
}

fn warn_of_old_cluster(plan: &RestorePlan) {
    let running = Restore::running_brokers(plan);
    if running.is_empty() {
        return complain(
            "no broker of the old cluster responds here; if that cluster runs elsewhere, this restore takes its store, \
             and --from would leave it alone",
        );
    }
    complain(&format!("the old cluster still runs: {} accept connections", running.join(", ")));
    complain("this restore takes its store, and it can then neither upload nor back up");
    complain("to leave it alone, give this node another klamm.remote.url, and name the old one with --from");
    complain("the way back after this restore is `klamm tier claim` on the old cluster");
}

fn show_progress(CopyProgress { bytes, total_bytes, deleted_objects }: CopyProgress) {
    let mut out = io::stderr().lock();
    if deleted_objects > 0 {
        let _ = writeln!(out, "deleted {deleted_objects} objects that an interrupted copy has left");
    }
    let _ = writeln!(out, "copied {} of {}", shown_size(bytes), shown_size(total_bytes));
}

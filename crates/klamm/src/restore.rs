//! `klamm restore`, which rebuilds a cluster from its object store.

use std::io::{self, Write};
use std::process::ExitCode;

use klamm_cli::{Columns, ConfirmArgs, shown_size, shown_time};
use klamm_node::{Restore, RestoreError, RestoreOptions, RestorePlan, RestoredPartition};

use crate::recovery::NodeArgs;
use crate::{EXIT_CONFIGURATION, EXIT_FAILED, complain};

const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The last lines of a plan say in words what is lost with these.
const STATE_TOPICS: [&str; 3] = [OFFSETS_TOPIC, "__share_group_state", "__transaction_state"];

#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// The ids of the new cluster's brokers, over which the replicas are spread. Default: each replica stays on its id.
    #[arg(long, value_name = "ID,...", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    brokers: Vec<i32>,
    /// An older backup to use, if the newest is damaged. Some of its objects may have been deleted.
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
        ExitCode::from(if error.is_configuration() { EXIT_CONFIGURATION } else { EXIT_FAILED })
    })
}

/// A closed stdout does not interrupt a restore; the exit code still shows the result.
fn restore(args: RestoreArgs) -> Result<ExitCode, RestoreError> {
    let RestoreArgs { node, brokers, backup, skip_damaged, dry_run, confirm } = args;
    let restore = Restore::new(&node.into_sources()?, RestoreOptions { brokers, backup, skip_damaged })?;
    if !dry_run {
        restore.check_node()?;
    }
    let plan = restore.plan()?;
    let mut out = io::stdout().lock();
    let _ = print(&mut out, &plan);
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
    if let Err(refusal) = confirm.ask("take the object store from the old cluster, and restore this?") {
        complain(&refusal);
        return Ok(ExitCode::from(EXIT_CONFIGURATION));
    }
    let announced = plan.backup;
    let restored = restore.run(plan)?;
    if restored.plan.backup != announced {
        let _ = writeln!(out, "\nThe old cluster has made a newer backup, which is restored instead.\n");
        let _ = print(&mut out, &restored.plan);
    }
    let _ = writeln!(
        out,
        "\nrestored; committed offsets that were beyond the restored records and are lowered: {}\n\
         Start this node, and the others with empty directories and CLUSTER_ID={}.",
        restored.lowered_offsets, restored.cluster_id
    );
    Ok(ExitCode::SUCCESS)
}

fn print(out: &mut impl Write, plan: &RestorePlan) -> io::Result<()> {
    let RestorePlan { cluster_id, users, acls, .. } = plan;
    writeln!(out, "backup:  {}, made {}", plan.backup.key(), shown_time(Some(plan.made_at)))?;
    writeln!(
        out,
        "cluster: {cluster_id}, with its topics, settings and quotas; users: {users}, ACLs: {acls}"
    )?;
    writeln!(out, "brokers: {}\n", listed(&plan.brokers))?;
    let mut table = Columns::new(["TOPIC", "PARTITION", "START", "END", "SIZE", "NEWEST RECORD"]);
    let is_shown = |partition: &&RestoredPartition| {
        partition.damage.is_none()
            && (partition.topic.as_str() != OFFSETS_TOPIC || !partition.pointer.is_empty())
    };
    for RestoredPartition { topic, key, pointer, .. } in plan.partitions.iter().filter(is_shown) {
        table.row([
            topic.to_string(),
            key.partition.to_string(),
            pointer.start.to_string(),
            pointer.end.to_string(),
            shown_size(pointer.bytes),
            shown_time(pointer.newest.map(|_| pointer.max_timestamp)),
        ]);
    }
    table.print(out)?;
    writeln!(out, "\nmissing after the restore:")?;
    missing(plan).iter().try_for_each(|line| writeln!(out, "- {line}"))
}

fn missing(plan: &RestorePlan) -> Vec<String> {
    let mut lines = vec!["the records of each partition from its END on".to_owned()];
    for RestoredPartition { topic, key, damage, .. } in &plan.partitions {
        lines.extend(
            damage.iter().map(|damage| format!("all records of {topic}-{}: {damage}", key.partition)),
        );
    }
    let untiered: Vec<_> =
        plan.untiered_topics.iter().filter(|topic| !STATE_TOPICS.contains(&topic.as_str())).collect();
    if !untiered.is_empty() {
        lines.push(format!("all records of topics that are not in the store: {}", listed(untiered)));
    }
    let of_offsets = plan.partitions.iter().filter(|partition| partition.topic.as_str() == OFFSETS_TOPIC);
    let newest_commit = of_offsets.filter_map(|of| of.pointer.newest.map(|_| of.pointer.max_timestamp)).max();
    lines.push(match newest_commit {
        Some(time) => {
            format!("commits of groups after {}, or for some groups earlier", shown_time(Some(time)))
        }
        None => "all commits of groups".to_owned(),
    });
    if !plan.narrowed_topics.is_empty() {
        lines.push(format!(
            "replicas, for lack of brokers; check min.insync.replicas: {}",
            listed(&plan.narrowed_topics)
        ));
    }
    lines.push("schemas that were registered after the backup; new ones skip a million ids".to_owned());
    lines.push("changes of the metadata after the backup, and settings of single brokers".to_owned());
    lines.push(
        "the progress of share groups, and transactional ids; a transaction at an END may be partial"
            .to_owned(),
    );
    lines
}

fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

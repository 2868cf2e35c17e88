//! `klamm cluster drain`. Without a planner, as in Apache Kafka or before an upgrade is complete, it plans by itself.

use std::collections::BTreeMap;
use std::io::Write;

use klamm_client::{Admin, PlannerAdmin};
use klamm_types::{BrokerId, PartitionId, TopicName, TopicPartition};

use super::{complain, say};
use crate::commands::node::leave::{Leave, LeaveOptions, carry_out};
use crate::exit::{Exit, Failure};
use crate::reassignment::moves::{Move, MoveRow, run_moves};
use crate::reassignment::placement::{Candidate, Placement};
use crate::session::block_on;

/// The broker to drain.
#[derive(Debug, clap::Args)]
pub struct DrainArgs {
    /// The broker id.
    #[arg(value_name = "BROKER", value_parser = clap::value_parser!(i32).range(0..))]
    broker: i32,
    #[command(flatten)]
    options: LeaveOptions,
}

pub(super) fn run(args: &DrainArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let broker = BrokerId(args.broker);
    let args = &args.options;
    // This previews a harmless change of the goals, which succeeds only if the cluster has a planner that can
    // store goals.
    let assumed = [("balance".to_owned(), None)];
    let has_planner = async {
        Ok::<_, Failure>(PlannerAdmin::new(args.connect.admin().await?).plan(&assumed, 0).await?.is_some())
    };
    if block_on(has_planner)? {
        return carry_out(args, &[broker], Leave::Drain, None, stdout);
    }
    let (moves, stuck) = block_on(async { plan(&args.connect.admin().await?, broker).await })?;
    let mut exit = Exit::Done;
    for at in &stuck {
        exit = complain(&Failure::NoPlace { partition: at.clone() });
    }
    if moves.is_empty() {
        say(&format!("broker {broker} keeps nothing that can be moved"));
        return Ok(exit);
    }
    if args.goal.dry_run {
        MoveRow::print_all(stdout, args.format.format(), &moves, false)?;
        return Ok(exit);
    }
    let question = format!("move {} partitions off broker {broker}?", moves.len());
    args.confirm.confirm(&args.connect, &question, "--dry-run shows the moves; --yes starts them")?;
    block_on(async {
        let admin = args.connect.admin().await?;
        run_moves(&admin, &moves, !args.goal.no_wait).await
    })?;
    MoveRow::print_all(stdout, args.format.format(), &moves, true)?;
    Ok(exit)
}

/// The moves, and the partitions for which there is no other broker.
async fn plan(admin: &Admin, drained: BrokerId) -> Result<(Vec<Move>, Vec<TopicPartition>), Failure> {
    let cluster = admin.describe_cluster().await?;
    if cluster.brokers.iter().all(|broker| broker.id != drained) {
        return Err(Failure::Usage {
            message: format!("there is no broker {drained}"),
            hint: "`klamm cluster brokers` shows the brokers that exist",
        });
    }
    let others = cluster.brokers.into_iter().filter(|broker| broker.id != drained && !broker.is_fenced);
    let candidates = others.map(|broker| Candidate { id: broker.id, rack: broker.rack });
    let mut topics = admin.list_topics().await?;
    // A move under way counts as ended. Otherwise its old and its new replicas would all be kept.
    let under_way = admin.list_reassignments().await?;
    let removing: BTreeMap<_, _> = under_way
        .iter()
        .map(|one| ((one.partition.topic.as_str(), one.partition.partition), &one.removing))
        .collect();
    for topic in &mut topics {
        for view in &mut topic.view.partitions {
            let removing = removing.get(&(topic.view.name.as_str(), view.partition));
            view.replicas.retain(|broker| removing.is_none_or(|removing| !removing.contains(broker)));
        }
    }
    let partitions =
        || topics.iter().flat_map(|topic| topic.view.partitions.iter().map(move |p| (&topic.view.name, p)));
    let mut placement =
        Placement::new(candidates, partitions().flat_map(|(_, partition)| &partition.replicas));
    let (mut moves, mut stuck) = (Vec::new(), Vec::new());
    for (name, partition) in partitions().filter(|(_, partition)| partition.replicas.contains(&drained)) {
        // Brokers return only valid topic names.
        let Ok(name) = TopicName::new(name) else { continue };
        let at = TopicPartition::new(name, PartitionId(partition.partition.0));
        match placement.replace(&partition.replicas, drained) {
            Some(to) => moves.push(Move { at, from: partition.replicas.clone(), to: Some(to) }),
            None => stuck.push(at),
        }
    }
    Ok((moves, stuck))
}

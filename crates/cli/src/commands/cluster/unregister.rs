//! `klamm cluster unregister`.

use std::io::Write;

use klamm_client::LifecycleAdmin;
use klamm_types::BrokerId;
use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs};

/// The broker to unregister.
#[derive(Debug, clap::Args)]
pub struct UnregisterArgs {
    /// The broker id.
    #[arg(value_name = "BROKER", value_parser = clap::value_parser!(i32).range(0..))]
    broker: i32,
    /// Also if the broker is active or has replicas. Its replicas stay assigned to it, and drop out of the ISR.
    #[arg(long)]
    force: bool,
    /// Only check that the broker can be unregistered.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The result, in JSON.
#[derive(Serialize)]
struct UnregisterRow {
    broker: i32,
    replicas: usize,
    applied: bool,
}

pub(super) async fn run(args: &UnregisterArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let id = BrokerId(args.broker);
    let refuse = |message, hint| Err(Failure::Usage { message, hint });
    let admin = args.connect.admin().await?;
    let cluster = admin.describe_cluster().await?;
    let Some(broker) = cluster.brokers.iter().find(|broker| broker.id == id) else {
        return refuse(
            format!("there is no broker {id}"),
            "`klamm cluster brokers` shows the brokers that exist",
        );
    };
    if !broker.is_fenced && !args.force {
        return refuse(format!("broker {id} is active"), "stop it first");
    }
    let topics = admin.list_topics().await?;
    let partitions = topics.iter().flat_map(|topic| &topic.view.partitions);
    let replicas = partitions.filter(|partition| partition.replicas.contains(&id)).count();
    if replicas > 0 && !args.force {
        let hint = "`klamm node drain` moves them to other brokers; --force leaves them offline";
        return refuse(format!("broker {id} still has {replicas} replicas"), hint);
    }
    if !args.dry_run {
        LifecycleAdmin::new(admin).unregister_broker(id).await?;
    }
    let row = UnregisterRow { broker: args.broker, replicas, applied: !args.dry_run };
    let cells = |row: &UnregisterRow| {
        let state = if row.applied { "unregistered" } else { "would be unregistered" };
        [row.broker.to_string(), row.replicas.to_string(), state.to_owned()]
    };
    rows::print(stdout, args.format.format(), [row], (["BROKER", "REPLICAS", "STATE"], cells))?;
    Ok(Exit::Done)
}

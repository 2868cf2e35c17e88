//! `klamm partition list`.

use std::io::Write;

use klamm_client::{ApiError, PartitionView};
use klamm_protocol::ErrorCode;
use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::output::columns::{ids, or_hyphen};
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs};

/// Filters for partitions. A partition must match all of them.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Only partitions of these topics. Default: all topics.
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Partitions that have a replica on this broker.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Partitions that this broker leads.
    #[arg(long, value_name = "ID")]
    leader: Option<i32>,
    /// Partitions with fewer in-sync replicas than replicas.
    #[arg(long)]
    under_replicated: bool,
    /// Partitions without a leader.
    #[arg(long)]
    unavailable: bool,
    /// Partitions whose leader is not the preferred replica.
    #[arg(long)]
    not_preferred: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A partition, in JSON.
#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: i32,
    leader: Option<i32>,
    leader_epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    offline: Vec<i32>,
}

impl ListArgs {
    fn shows(&self, partition: &PartitionView) -> bool {
        let leader = partition.leader.map(|id| id.0);
        let has = |id: i32| partition.replicas.iter().any(|replica| replica.0 == id);
        self.broker.is_none_or(has)
            && self.leader.is_none_or(|id| leader == Some(id))
            && (!self.under_replicated || partition.is_under_replicated())
            && (!self.unavailable || partition.is_offline())
            && (!self.not_preferred || !partition.is_led_by_preferred())
    }
}

pub(super) async fn run(args: &ListArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let topics = args.connect.admin().await?.list_topics().await?;
    if let Some(unknown) =
        args.topics.iter().find(|name| topics.iter().all(|topic| topic.view.name != **name))
    {
        let error = ApiError { code: ErrorCode::UnknownTopicOrPartition, message: None };
        return Err(Failure::Rejected { subject: format!("topic {unknown}"), error });
    }
    let wanted =
        topics.into_iter().filter(|topic| args.topics.is_empty() || args.topics.contains(&topic.view.name));
    let numbers = |ids: &[klamm_types::BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    let found = wanted.flat_map(|topic| {
        let name = topic.view.name;
        let shown = topic.view.partitions.into_iter().filter(|partition| args.shows(partition));
        shown.map(move |partition| PartitionRow {
            topic: name.clone(),
            partition: partition.partition.0,
            leader: partition.leader.map(|id| id.0),
            leader_epoch: partition.leader_epoch.0,
            replicas: numbers(&partition.replicas),
            isr: numbers(&partition.in_sync_replicas),
            offline: numbers(&partition.offline_replicas),
        })
    });
    let head = ["TOPIC", "PARTITION", "LEADER", "REPLICAS", "ISR", "OFFLINE"];
    rows::print(
        stdout,
        args.format.format(),
        found,
        (head, |row: &PartitionRow| {
            [
                row.topic.clone(),
                row.partition.to_string(),
                or_hyphen(row.leader),
                ids(&row.replicas),
                ids(&row.isr),
                ids(&row.offline),
            ]
        }),
    )?;
    Ok(Exit::Done)
}

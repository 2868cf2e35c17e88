//! The output of `kafka-topics.sh --describe`.

use std::io::Write;

use klamm_client::status::{AddingReplicas, min_isr};
use klamm_client::{
    Admin, ConfigEntry, ConfigResource, ConfigSource, PartitionDescription, Reassignment, TopicSummary,
};
use klamm_types::BrokerId;

use super::{failed, rejected};
use crate::kafka::{Ended, java_order, warn};

/// Filters for partitions: shows those that match any of them, without the lines of their topics.
#[derive(Clone, Copy, Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of Kafka's tool")]
pub(super) struct Filter {
    /// Show partitions that lack in-sync replicas.
    #[arg(long)]
    under_replicated_partitions: bool,
    /// Show partitions without a leader.
    #[arg(long)]
    unavailable_partitions: bool,
    /// Show partitions with fewer in-sync replicas than the minimum.
    #[arg(long)]
    under_min_isr_partitions: bool,
    /// Show partitions with just the minimum of in-sync replicas.
    #[arg(long)]
    at_min_isr_partitions: bool,
    /// Show only topics that have settings of their own, without partitions.
    #[arg(long)]
    topics_with_overrides: bool,
}

impl Filter {
    fn is_set(self) -> bool {
        self.under_replicated_partitions
            || self.unavailable_partitions
            || self.under_min_isr_partitions
            || self.at_min_isr_partitions
    }

    fn needs_settings(self) -> bool {
        self.under_min_isr_partitions || self.at_min_isr_partitions || self.topics_with_overrides
    }

    fn shows(self, partition: &PartitionDescription, minimum: usize, adding: usize) -> bool {
        let view = &partition.view;
        !self.is_set()
            || (self.under_replicated_partitions && view.is_under_replicated_except(adding))
            || (self.unavailable_partitions && view.is_offline())
            || (self.under_min_isr_partitions && view.compare_isr_with(minimum).is_lt())
            || (self.at_min_isr_partitions && view.compare_isr_with(minimum).is_eq())
    }
}

pub(super) async fn run(
    filter: Filter,
    admin: &Admin,
    topics: Vec<TopicSummary>,
    out: &mut impl Write,
) -> Result<(), Ended> {
    let names: Vec<String> = topics.into_iter().map(|topic| topic.view.name).collect();
    if names.is_empty() {
        return Ok(());
    }
    let moves = match admin.list_reassignments().await {
        // This needs a permission on the cluster. Kafka's tool also continues without it.
        Err(error) if error.is_denied() => Vec::new(),
        moves => moves.map_err(|error| rejected(&error))?,
    };
    let adding = AddingReplicas::new(&moves);
    for (name, result) in admin.describe_topics(&names).await.map_err(|error| rejected(&error))? {
        let topic = result.map_err(|error| failed(error.text()))?;
        let configs = match admin.describe_configs(&ConfigResource::Topic(name.clone())).await {
            Err(error) if error.is_denied() && !filter.needs_settings() => {
                warn(&format!("WARN The settings of topic {name} are not shown: {error}"));
                Vec::new()
            }
            configs => configs.map_err(|error| rejected(&error))?,
        };
        let own = own_settings(&configs);
        if filter.topics_with_overrides && own.is_empty() {
            continue;
        }
        if !filter.is_set() {
            let replicas = topic
                .partitions
                .first()
                .map_or(0, |partition| adding.replication_factor(&name, &partition.view));
            writeln!(
                out,
                "Topic: {name}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {replicas}\tConfigs: {own}",
                topic.topic_id,
                topic.partitions.len(),
            )?;
        }
        if filter.topics_with_overrides {
            continue;
        }
        let minimum = min_isr(&configs).unwrap_or(1);
        for partition in &topic.partitions {
            let is_it = |one: &&Reassignment| {
                one.partition.topic.as_str() == name && one.partition.partition == partition.view.partition
            };
            let moving = moves.iter().find(is_it);
            if filter.shows(partition, minimum, moving.map_or(0, |one| one.adding.len())) {
                print_partition(out, &name, partition, moving)?;
            }
        }
    }
    Ok(())
}

/// The settings that are not at their defaults, in the order of Kafka's tool.
fn own_settings(configs: &[ConfigEntry]) -> String {
    let mut own: Vec<_> = configs.iter().filter(|config| config.source != ConfigSource::Default).collect();
    java_order::sort(&mut own, configs.len(), |config| &config.name);
    let shown =
        own.iter().map(|config| format!("{}={}", config.name, config.value.as_deref().unwrap_or("null")));
    shown.collect::<Vec<_>>().join(",")
}

fn print_partition(
    out: &mut impl Write,
    topic: &str,
    partition: &PartitionDescription,
    moving: Option<&Reassignment>,
) -> std::io::Result<()> {
    let ids = |ids: &[BrokerId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let or_absent = |list: &Option<Vec<BrokerId>>| list.as_deref().map_or_else(|| "N/A".to_owned(), ids);
    let view = &partition.view;
    let leader = view.leader.map_or_else(|| "none".to_owned(), |id| id.to_string());
    write!(
        out,
        "\tTopic: {topic}\tPartition: {}\tLeader: {leader}\tReplicas: {}\tIsr: {}\tElr: {}\tLastKnownElr: {}",
        view.partition,
        ids(&view.replicas),
        ids(&view.in_sync_replicas),
        or_absent(&partition.eligible_leader_replicas),
        or_absent(&partition.last_known_elr),
    )?;
    if let Some(moving) = moving {
        write!(
            out,
            "\tAdding Replicas: {}\tRemoving Replicas: {}",
            ids(&moving.adding),
            ids(&moving.removing)
        )?;
    }
    writeln!(out)
}

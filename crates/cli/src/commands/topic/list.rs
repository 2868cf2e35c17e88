//! `klamm topic list`.

use std::io::Write;

use klamm_client::status::PartitionCounts;
use klamm_registry::client::schema_topics;
use serde::Serialize;

use super::pattern::Pattern;
use crate::exit::{Exit, Failure};
use crate::output::columns::Columns;
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs};

/// The topics to list.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Only the topics whose whole name matches, such as 'orders-*'; * stands for any text, and ? for one character.
    #[arg(value_name = "PATTERN")]
    pattern: Option<Pattern>,
    /// Leave out internal topics.
    #[arg(long)]
    exclude_internal: bool,
    /// List the deleted topics that can be restored, oldest first.
    #[arg(long, conflicts_with = "exclude_internal")]
    deleted: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A topic, in JSON.
#[derive(Serialize)]
struct TopicRow<'a> {
    topic: &'a str,
    topic_id: String,
    internal: bool,
    partitions: usize,
    replication_factor: usize,
    under_replicated_partitions: usize,
    leaderless_partitions: usize,
}

pub(super) async fn run(args: &ListArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    if args.deleted {
        return super::trash::list(&admin, args.pattern.as_ref(), args.format.format(), stdout).await;
    }
    let mut topics = admin.list_topics().await?;
    if let Some(pattern) = &args.pattern {
        pattern.retain(&mut topics, |topic| topic.view.name.as_str());
    }
    let with_schemas = schema_topics(admin.cluster()).await?;
    for topic in &mut topics {
        topic.view.is_internal |= with_schemas.contains(&topic.view.name);
    }
    let views = Vec::from_iter(topics.iter().map(|topic| &topic.view));
    let adding = admin.adding_replicas(&views).await;
    let rows = views.into_iter().filter(|view| !(args.exclude_internal && view.is_internal)).map(|view| {
        let counts = PartitionCounts::new([view], &adding);
        TopicRow {
            topic: &view.name,
            topic_id: view.topic_id.to_string(),
            internal: view.is_internal,
            partitions: counts.total,
            replication_factor: view
                .partitions
                .first()
                .map_or(0, |partition| adding.replication_factor(&view.name, partition)),
            under_replicated_partitions: counts.under_replicated,
            leaderless_partitions: counts.offline,
        }
    });
    match args.format.format() {
        Format::Json => {
            for row in rows {
                json::line(stdout, &row)?;
            }
        }
        Format::Table => {
            let mut columns =
                Columns::new(["TOPIC", "PARTITIONS", "REPLICAS", "UNDER-REPLICATED", "LEADERLESS"]);
            for row in rows {
                columns.row([
                    row.topic.to_owned(),
                    row.partitions.to_string(),
                    row.replication_factor.to_string(),
                    row.under_replicated_partitions.to_string(),
                    row.leaderless_partitions.to_string(),
                ]);
            }
            columns.print(stdout)?;
        }
    }
    Ok(Exit::Done)
}

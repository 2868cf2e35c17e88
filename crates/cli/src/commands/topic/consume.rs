//! `klamm topic consume`.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use klamm_client::{Cluster, ConsumedRecord, Consumer, ConsumerOptions, Isolation, Position, Reset};
use klamm_types::{Offset, TopicPartition};

use crate::exit::{Exit, Failure};
use crate::new_partitions::NewPartitions;
use crate::output::Format;
use crate::places::{Place, TopicArg, partitions_of, place, resolve};
use crate::record_line::LineArgs;
use crate::session::{ConnectArgs, FormatArgs};

/// How long one look for new records takes.
const PATIENCE: Duration = Duration::from_millis(500);

/// The records to read, and how to print them.
///
/// Reads the existing records and ends; --follow waits for new ones.
#[derive(Debug, clap::Args)]
pub struct ConsumeArgs {
    /// The topics.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<TopicArg>,
    /// Only these partitions.
    #[arg(long, short, value_delimiter = ',', value_name = "N,...", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// The start in each partition: beginning, end, an offset, -N for the last N records, or a time such as
    /// 2026-01-31T12:00:00Z or 15m (ago). Default: the beginning, or the end with --follow.
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true, value_parser = place)]
    from: Option<Place>,
    /// Wait for new records, also in partitions that are added.
    #[arg(long, short)]
    follow: bool,
    /// Stop after this many records.
    #[arg(long, short = 'n', value_name = "N")]
    count: Option<u64>,
    /// Leave out records of transactions that were aborted or are not committed yet.
    #[arg(long)]
    committed: bool,
    #[command(flatten)]
    line: LineArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn run(args: &ConsumeArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let line = args.line.clone().or_json(args.format.format() == Format::Json);
    let cluster = args.connect.cluster(|_| {}).await?;
    let mut partitions = Vec::new();
    for topic in &args.topics {
        partitions.extend(partitions_of(&cluster, &topic.0, &args.partition).await?);
    }
    let reading = Reading {
        from: args.from.unwrap_or(if args.follow { Place::End } else { Place::Beginning }),
        isolation: if args.committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted },
        follow: args.follow,
        count: args.count,
        added: (args.follow && args.partition.is_empty()).then(|| {
            let topics = args.topics.iter().map(|topic| topic.0.to_string()).collect();
            NewPartitions::new(&cluster, Some(topics), &partitions)
        }),
    };
    reading
        .run(&cluster, &partitions, |records| {
            records.iter().try_for_each(|record| line.write(stdout, record))?;
            // With --follow, print records immediately.
            if args.follow { stdout.flush() } else { Ok(()) }
        })
        .await?;
    Ok(Exit::Done)
}

/// A running read of several partitions.
#[derive(Debug)]
struct Reading {
    from: Place,
    isolation: Isolation,
    follow: bool,
    count: Option<u64>,
    added: Option<NewPartitions>,
}

impl Reading {
    /// Passes on records until all existing ones were read, or the requested number.
    async fn run(
        mut self,
        cluster: &Cluster,
        partitions: &[TopicPartition],
        mut print: impl FnMut(&[ConsumedRecord]) -> std::io::Result<()>,
    ) -> Result<(), Failure> {
        let starts = resolve(cluster, partitions, self.from, self.isolation).await?;
        let mut ends: BTreeMap<TopicPartition, Offset> = if self.follow {
            BTreeMap::new()
        } else {
            resolve(cluster, partitions, Place::End, self.isolation).await?
        };
        // Continue if retention deletes the records before they are read.
        let reset = if self.follow { Reset::Earliest } else { Reset::Error };
        let options = ConsumerOptions { isolation: self.isolation, reset, ..ConsumerOptions::default() };
        let mut consumer = Consumer::new(cluster, options);
        ends.retain(|at, end| starts.get(at).is_none_or(|start| start < end));
        for (at, start) in starts {
            if self.follow || ends.contains_key(&at) {
                consumer.assign(at, Position::Offset(start));
            }
        }
        let mut left = self.count.unwrap_or(u64::MAX);
        while left > 0 && (self.follow || !ends.is_empty()) {
            if let Some(added) = &mut self.added {
                added.assign(&mut consumer, |_| true).await;
            }
            let mut records = consumer.poll(PATIENCE).await?;
            records.retain(|record| {
                self.follow || ends.get(&record.partition).is_some_and(|end| record.offset < *end)
            });
            records.truncate(usize::try_from(left).unwrap_or(usize::MAX));
            left -= records.len() as u64;
            print(&records)?;
            ends.retain(|at, end| {
                let is_open = consumer.position(at).is_none_or(|next| next < *end);
                if !is_open {
                    consumer.unassign(at);
                }
                is_open
            });
        }
        Ok(())
    }
}

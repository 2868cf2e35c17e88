//! `klamm topic consume`.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Write};
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use klamm_cli_records::{LineArgs, LinePrinter, LineUse, RecordDecoder, retain_before};
use klamm_client::{Cluster, Consumer, ConsumerOptions, Isolation, OffsetSpec, Position, Reset, Stall};
use klamm_schema::{Dates, RecordPart};
use klamm_types::{Offset, TopicPartition};
use tokio::time::Instant;

use super::say;
use crate::clock::now;
use crate::exit::{Exit, Failure};
use crate::input::places::{Place, TopicArg, partitions_of, place, resolve};
use crate::output::{Format, warn_unused};
use crate::records::new_partitions::NewPartitions;
use crate::records::stalls::StallWarnings;
use crate::session::registry::RegistryArgs;
use crate::session::{ConnectArgs, FormatArgs};

mod group;
mod share;

/// How long one poll waits for records.
const PATIENCE: Duration = Duration::from_millis(500);

/// The records to read, and how to print them.
///
/// Reads the existing records and ends; --follow waits for new ones.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  klamm topic consume orders --from -10 --follow
  klamm topic consume orders --from 2h --until 1h --fields timestamp,key,value
  klamm topic consume orders --group billing --count 100")]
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
    /// Stop before this place in each partition: an offset, -N to leave out the last N records, or a time. A place
    /// after the end counts as the end.
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true, value_parser = place, conflicts_with = "follow")]
    until: Option<Place>,
    /// Read as a member of this consumer group, which shares the partitions with its other members, and commit what
    /// was printed. --from applies only to partitions for which the group has no offset.
    #[arg(long, short, value_name = "GROUP", conflicts_with = "partition", value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Wait for new records, also in partitions that are added.
    #[arg(long, short)]
    follow: bool,
    /// Stop after this many records.
    #[arg(long, short = 'n', value_name = "N")]
    count: Option<u64>,
    /// Leave out records of transactions that were aborted or are not committed yet.
    #[arg(long)]
    committed: bool,
    /// Take the records as a member of this share group, and accept each after printing it. A new group starts where
    /// its setting share.auto.offset.reset says, by default at the end. Without --follow, ends when the group has no lag,
    /// or has delivered nothing for 3 seconds.
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["partition", "until", "group", "committed"])]
    share: Option<String>,
    /// Print keys and values unchanged. By default those with a schema of the registry are printed as JSON.
    #[arg(long, conflicts_with = "schema_registry")]
    raw: bool,
    /// Print the dates and times in keys and values with a schema as ISO text, such as 2026-01-31.
    #[arg(long, conflicts_with = "raw")]
    iso_dates: bool,
    #[command(flatten)]
    line: LineArgs,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

impl ConsumeArgs {
    fn start(&self) -> Place {
        self.from.unwrap_or(if self.follow { Place::End } else { Place::Beginning })
    }

    /// The format of the lines. Warns of the options that have no effect on it.
    fn line(&self) -> LineArgs {
        let line = self.line.clone().or_json(self.format.format() == Format::Json);
        if self.line.names_text() && line.is_json() {
            warn_unused("--format text", "the output is JSON");
        }
        if self.iso_dates && !line.shows_decoded(RecordPart::Key) && !line.shows_decoded(RecordPart::Value) {
            warn_unused("--iso-dates", "no key and no value is printed as text");
        }
        for (option, reason) in line.unused(LineUse::Print) {
            warn_unused(option, reason);
        }
        line
    }

    fn isolation(&self) -> Isolation {
        if self.committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
    }

    /// Why the read is empty, if the arguments alone show it. Times are compared before they are resolved,
    /// since two times often resolve to the same offset.
    fn empty_range(&self) -> Option<&'static str> {
        const REVERSED: &str = "--from is after --until, so nothing is read; swap the two";
        match (self.from?, self.until) {
            (Place::Time(from), Some(Place::Time(until))) if from > until => Some(REVERSED),
            (Place::Offset(from), Some(Place::Offset(until))) if from > until => Some(REVERSED),
            (Place::Last(from), Some(Place::Last(until))) if from < until => Some(REVERSED),
            (Place::Time(from), _) if from > now() && !self.follow => {
                Some("--from is in the future; a time without a zone is in UTC")
            }
            _ => None,
        }
    }

    /// The offset before which a read without `--follow` stops in each partition.
    async fn ends(
        &self,
        cluster: &Cluster,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
        let mut ends = resolve(cluster, partitions, Place::End, self.isolation()).await?;
        if let Some(until) = self.until {
            for (at, wanted) in resolve(cluster, partitions, until, self.isolation()).await? {
                ends.entry(at).and_modify(|end| *end = wanted.min(*end));
            }
        }
        Ok(ends)
    }
}

pub(super) async fn run(args: &ConsumeArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let line = args.line();
    let registry = args.registry.checked_address()?;
    let cluster = args.connect.cluster(|_| {}).await?;
    let mut partitions = Vec::new();
    for topic in &args.topics {
        partitions.extend(partitions_of(&cluster, &topic.0, &args.partition).await?);
    }
    let dates = if args.iso_dates { Dates::Iso } else { Dates::Plain };
    let decoder = (!args.raw).then(|| RecordDecoder::new(cluster.clone(), registry, dates));
    let mut printer = LinePrinter::new(stdout, line, decoder);
    if !io::stdout().is_terminal() {
        printer.warn_of_loss();
    }
    if let Some(group) = &args.share {
        return share::run(args, group, &cluster, &partitions, &mut printer).await;
    }
    if let Some(group) = &args.group {
        return Box::pin(group::run(args, group, &cluster, &partitions, &mut printer)).await;
    }
    args.empty_range().inspect(|reason| say(reason));
    let reading = Reading {
        args,
        unstarted: partitions.iter().map(|at| (at.clone(), None)).collect(),
        next_start: Instant::now(),
        ends: BTreeMap::new(),
        added: (args.follow && args.partition.is_empty()).then(|| {
            let topics = args.topics.iter().map(|topic| topic.0.to_string()).collect();
            NewPartitions::new(&cluster, Some(topics), &partitions)
        }),
    };
    reading.run(&cluster, &mut printer).await?;
    Ok(Exit::Done)
}

/// A running read of several partitions.
#[derive(Debug)]
struct Reading<'a> {
    args: &'a ConsumeArgs,
    added: Option<NewPartitions>,
    /// The partitions whose leader has not responded yet.
    unstarted: BTreeMap<TopicPartition, Option<Stall>>,
    next_start: Instant,
    /// Without `follow`, the ends of the partitions that are being read.
    ends: BTreeMap<TopicPartition, Offset>,
}

impl Reading<'_> {
    /// Prints records until all existing ones were read, or the requested number.
    async fn run(mut self, cluster: &Cluster, printer: &mut LinePrinter<'_>) -> Result<(), Failure> {
        // Continue if retention deletes the records before they are read.
        let reset = if self.args.follow { Reset::Earliest } else { Reset::Error };
        let options =
            ConsumerOptions { isolation: self.args.isolation(), reset, ..ConsumerOptions::default() };
        let mut consumer = Consumer::new(cluster, options);
        let mut warnings = StallWarnings::default();
        let mut left = self.args.count.unwrap_or(u64::MAX);
        while left > 0 {
            self.start_partitions(cluster, &mut consumer).await?;
            if !self.args.follow && self.is_finished(&consumer, cluster.options().operation_timeout)? {
                break;
            }
            warnings.of_partitions(self.stalls(&consumer)).inspect(|warning| say(warning));
            if let Some(added) = &mut self.added {
                added.assign(&mut consumer, |_| true).await;
            }
            let mut records = consumer.poll(PATIENCE).await?;
            if !self.args.follow {
                retain_before(&mut records, &self.ends);
            }
            records.truncate(usize::try_from(left).unwrap_or(usize::MAX));
            left -= records.len() as u64;
            printer.print(&records).await?;
            self.ends.retain(|at, end| {
                let is_open = consumer.position(at).is_none_or(|next| next < *end);
                if !is_open {
                    consumer.unassign(at);
                }
                is_open
            });
        }
        Ok(())
    }

    /// Assigns the partitions whose leader responds. The others must not delay them.
    async fn start_partitions(&mut self, cluster: &Cluster, consumer: &mut Consumer) -> Result<(), Failure> {
        if self.unstarted.is_empty() || Instant::now() < self.next_start {
            return Ok(());
        }
        let queries = self.unstarted.keys().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
        let mut log_ends = BTreeMap::new();
        for (at, end) in cluster.offsets_once(queries, self.args.isolation()).await {
            match end {
                Ok(found) => {
                    log_ends.insert(at, found.offset.unwrap_or(Offset::ZERO));
                }
                Err(error) if error.is_retryable() => {
                    Stall::extend(self.unstarted.entry(at).or_default(), error);
                }
                Err(error) => return Err(Failure::Partition { partition: at, error }),
            }
        }
        let ready: Vec<_> = log_ends.keys().cloned().collect();
        let starts = resolve(cluster, &ready, self.args.start(), self.args.isolation()).await?;
        let ends = self.args.ends(cluster, &ready).await?;
        if self.args.empty_range().is_none() {
            let sequel = if self.args.follow { "; such a partition is read from its beginning" } else { "" };
            late_start(&starts, &ends, &log_ends).inspect(|notice| say(&format!("{notice}{sequel}")));
        }
        for ((at, start), end) in starts.into_iter().zip(ends.into_values()) {
            self.unstarted.remove(&at);
            if self.args.follow || start < end {
                consumer.assign(at.clone(), Position::Offset(start));
            }
            if !self.args.follow && start < end {
                self.ends.insert(at, end);
            }
        }
        self.next_start = Instant::now() + PATIENCE;
        Ok(())
    }

    fn stalls<'a>(&'a self, consumer: &'a Consumer) -> impl Iterator<Item = (&'a TopicPartition, &'a Stall)> {
        let unstarted = self.unstarted.iter().filter_map(|(at, stall)| Some((at, stall.as_ref()?)));
        unstarted.chain(consumer.stalls())
    }

    /// Whether all partitions are read. Fails if only those are left that have been unavailable for `timeout`.
    fn is_finished(&self, consumer: &Consumer, timeout: Duration) -> Result<bool, Failure> {
        let open = self.unstarted.len() + self.ends.len();
        check_stalls(self.stalls(consumer), open, timeout)?;
        Ok(open == 0)
    }
}

/// One line about the partitions whose read would start after its end.
fn late_start(
    starts: &BTreeMap<TopicPartition, Offset>,
    ends: &BTreeMap<TopicPartition, Offset>,
    log_ends: &BTreeMap<TopicPartition, Offset>,
) -> Option<String> {
    let mut late = starts.iter().filter(|(at, start)| ends.get(*at).is_some_and(|end| *start > end));
    let (at, start) = late.next()?;
    let limit = match log_ends.get(at).filter(|end| start > *end) {
        Some(end) => format!("beyond the end of {at}, which is offset {}", end.0),
        None => format!("after --until in {at}, which is offset {}", ends.get(at)?.0),
    };
    let others = match late.count() {
        0 => String::new(),
        1 => "; one more partition ends before the start".to_owned(),
        more => format!("; {more} more partitions end before the start"),
    };
    Some(format!("the start at offset {} is {limit}{others}", start.0))
}

/// Fails if all of the `open` partitions have been unavailable for `timeout`.
fn check_stalls<'a>(
    stalls: impl Iterator<Item = (&'a TopicPartition, &'a Stall)>,
    open: usize,
    timeout: Duration,
) -> Result<(), Failure> {
    let late: Vec<_> = stalls.filter(|(_, stall)| stall.since.elapsed() >= timeout).collect();
    match late.first() {
        Some((at, stall)) if late.len() == open => {
            Err(Failure::Partition { partition: (*at).clone(), error: stall.last.clone() })
        }
        _ => Ok(()),
    }
}

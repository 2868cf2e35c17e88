//! `klamm mirror verify`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use klamm_mirror::{Difference, MirrorError, PartitionStatus, Verified, VerifyProgress};
use klamm_types::TopicName;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::file::MirrorFile;
use super::{items, status};
use crate::clock::duration;
use crate::exit::{Exit, Failure};
use crate::output::columns::{or_hyphen, printable};
use crate::output::progress::Progress;
use crate::output::{rows, say};
use crate::session::{ConnectArgs, FormatArgs};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
const BAR_WIDTH: usize = 25;

/// It changes nothing, and may run beside copiers and applications, or after the stop.
#[derive(Debug, clap::Args)]
pub struct VerifyArgs {
    /// Only these topics. Default: all that the file selects.
    #[arg(value_name = "TOPIC", value_parser = TopicName::new)]
    topics: Vec<TopicName>,
    /// The file of `klamm mirror run`.
    #[arg(long, value_name = "FILE")]
    mirror_config: PathBuf,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A partition, in JSON.
#[derive(Serialize)]
struct VerifiedRow<'a> {
    topic: &'a str,
    partition: i32,
    start_offset: Option<i64>,
    end_offset: Option<i64>,
    /// The number of committed records that are equal.
    records: Option<u64>,
    /// The number of the source's offsets from `end_offset` on, which are not copied or not committed.
    not_compared: Option<i64>,
    /// `equal`, `different` or `unknown`.
    result: &'static str,
    differs_at: Option<i64>,
    reason: Option<String>,
}

impl<'a> VerifiedRow<'a> {
    fn new(status: &'a PartitionStatus, found: Option<&Result<Verified, MirrorError>>) -> Self {
        let verified = found.and_then(|found| found.as_ref().ok());
        let difference = verified.and_then(|it| it.difference);
        let (result, reason) = match (found, difference) {
            (_, Some(difference)) => ("different", Some(difference.to_string())),
            (Some(Ok(_)), None) => ("equal", None),
            (Some(Err(error)), None) => ("unknown", Some(error.to_string())),
            (None, None) => ("unknown", Some("it cannot be read in both clusters".to_owned())),
        };
        Self {
            topic: status.partition.topic.as_str(),
            partition: status.partition.partition.0,
            start_offset: verified.map(|it| it.offsets.start.0),
            end_offset: verified.map(|it| it.offsets.end.0),
            records: verified.map(|it| it.records),
            not_compared: verified.zip(status.source_end).map(|(it, end)| (end.0 - it.offsets.end.0).max(0)),
            result,
            differs_at: difference.map(Difference::offset).map(|offset| offset.0),
            reason,
        }
    }
}

pub(super) async fn run(args: &VerifyArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mirror = MirrorFile::read(&args.mirror_config, &args.connect)?.mirror(&args.connect).await?;
    let mut comparison = mirror.compare(&args.topics).await?;
    status::check_selection(&mirror, &args.topics, &comparison.partitions)?;
    let deleted: Vec<_> = comparison.items.iter().filter(|item| item.is_cutover_notice()).collect();
    items::explain(deleted.iter().copied());
    // They must not fail the verification of later waves.
    if args.topics.is_empty() {
        comparison
            .partitions
            .retain(|row| deleted.iter().all(|item| item.name != row.partition.topic.as_str()));
    }
    let progress = VerifyProgress::default();
    let results = tokio::select! {
        results = mirror.verify(&comparison.partitions, &progress) => BTreeMap::from_iter(results?),
        never = show(&progress) => match never {},
    };
    let found: Vec<_> =
        comparison.partitions.iter().map(|it| VerifiedRow::new(it, results.get(&it.partition))).collect();
    let head = ["TOPIC", "PARTITION", "FROM", "TO", "RECORDS", "NOT COMPARED", "RESULT"];
    let cells = |row: &&VerifiedRow<'_>| {
        [
            row.topic.to_owned(),
            row.partition.to_string(),
            or_hyphen(row.start_offset),
            or_hyphen(row.end_offset),
            or_hyphen(row.records),
            or_hyphen(row.not_compared),
            row.result.to_owned(),
        ]
    };
    rows::print(stdout, args.format.format(), &found, (head, cells))?;
    stdout.flush()?;
    status::explain(&comparison.partitions);
    items::summarize(&comparison.items);
    items::explain(comparison.items.iter().filter(|item| item.is_left_behind() && item.kind != "topic"));
    for VerifiedRow { topic, partition, reason, .. } in &found {
        reason.iter().for_each(|reason| say(&printable(&format!("{topic}-{partition}: {reason}"))));
    }
    if found.iter().any(|row| row.differs_at.is_some()) {
        say(
            "read that offset in both clusters; until the stop, `klamm mirror restart` copies a partition again",
        );
    }
    Ok(if found.iter().any(|row| row.reason.is_some()) {
        Exit::Failed
    } else {
        items::exit(&comparison.items)
    })
}

async fn show(counts: &VerifyProgress) -> Infallible {
    let started = Instant::now();
    let mut progress = Progress::new();
    loop {
        sleep(PROGRESS_INTERVAL).await;
        progress.show(&bar(counts.done.get(), counts.total.get(), started.elapsed()));
    }
}

fn bar(done: u64, total: u64, elapsed: Duration) -> String {
    let percent = usize::try_from(u128::from(done) * 100 / u128::from(total.max(1))).unwrap_or(100);
    let filled = "#".repeat(percent * BAR_WIDTH / 100);
    let left = (elapsed.as_millis() * u128::from(total.saturating_sub(done))).checked_div(done.into());
    let left =
        left.and_then(|millis| u64::try_from(millis).ok()).map(|it| format!(", {} left", duration(it)));
    format!("[{filled:.<BAR_WIDTH$}] {percent}% of {total} offsets{}", left.unwrap_or_default())
}

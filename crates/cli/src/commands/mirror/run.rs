//! `klamm mirror run`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use klamm_mirror::{Mirror, Monitor, Pace, RunOptions, Totals};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::file::{MirrorFile, warn_of_patterns};
use super::items;
use crate::clock::duration;
use crate::exit::{Exit, Failure};
use crate::output::columns::{printable, size};
use crate::output::progress::Progress;
use crate::output::{Format, json, say};
use crate::records::signals::StopSignals;
use crate::session::{ConnectArgs, FormatArgs, wait_for_broker};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Any number of copiers may run at once, and each may be killed at any time.
#[derive(Debug, clap::Args)]
pub struct RunArgs {
    /// The properties of the source: bootstrap.servers, TLS and SASL, and the patterns of what to copy.
    #[arg(long, value_name = "FILE")]
    mirror_config: PathBuf,
    /// Only list what would be copied, and what would not carry over. Exits with 1 if a selected
    /// topic, group or ACL cannot be copied.
    #[arg(long)]
    dry_run: bool,
    /// Read at most this many bytes per second from the source; K, M and G are powers of 1024.
    #[arg(long, value_name = "BYTES", value_parser = rate, conflicts_with = "dry_run")]
    rate_limit: Option<u64>,
    /// Serve /metrics, /livez and /readyz at this address, without authentication.
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "dry_run")]
    pub(super) admin: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The progress in JSON, once a second.
#[derive(Serialize)]
struct ProgressRow {
    partitions: u64,
    failed_partitions: u64,
    waiting_partitions: u64,
    lag: u64,
    records: u64,
    bytes: u64,
    bytes_per_second: u64,
    /// `null` unless the lag falls.
    time_left_ms: Option<u64>,
}

fn rate(text: &str) -> Result<u64, &'static str> {
    klamm_config::units::size_bytes(text)
        .filter(|bytes| *bytes >= 1 << 10)
        .ok_or("write at least 1K, as in 500000 or 20M")
}

pub(super) async fn run(args: &RunArgs, monitor: Monitor, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let file = MirrorFile::read(&args.mirror_config, &args.connect)?;
    let options =
        RunOptions { rate_limit: args.rate_limit, refresh_interval: file.refresh_interval, monitor };
    let mirror = file.mirror(&args.connect).await?;
    let warn = |error: &_| say(&format!("the source: {error}; still trying"));
    wait_for_broker(mirror.source.cluster(), args.connect.timeout(), warn).await.map_err(Failure::Source)?;
    if args.dry_run {
        return preview(&mirror, args.format.format(), stdout).await;
    }
    let mut signals = StopSignals::new()?;
    let progress = RefCell::new(Progress::new());
    let note = |text: &str| progress.borrow_mut().say(&printable(text));
    let monitor = options.monitor.clone();
    tokio::select! {
        () = signals.next() => Ok(Exit::Done),
        result = mirror.run(options, &note) => match result? {},
        result = show_progress(&monitor, &progress, args.format.format(), stdout) => result,
    }
}

async fn show_progress(
    monitor: &Monitor,
    progress: &RefCell<Progress>,
    format: Format,
    stdout: &mut impl Write,
) -> Result<Exit, Failure> {
    let started = Instant::now();
    let mut pace = Pace::default();
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let totals = monitor.totals();
        let (bytes_per_second, left) = pace.add(started.elapsed(), totals);
        let Totals { partitions, failed_partitions, waiting_partitions, lag_records: lag, records, bytes } =
            totals;
        let time_left_ms = left.and_then(|left| u64::try_from(left.as_millis()).ok());
        let row = ProgressRow {
            partitions,
            failed_partitions,
            waiting_partitions,
            lag,
            records,
            bytes,
            bytes_per_second,
            time_left_ms,
        };
        if format == Format::Json {
            json::line(stdout, &row)?;
            stdout.flush()?;
        } else {
            progress.borrow_mut().show(&row.text());
        }
    }
}

impl ProgressRow {
    fn text(&self) -> String {
        let mut parts = vec![format!("{} partitions", self.partitions)];
        parts.extend((self.failed_partitions > 0).then(|| format!("{} FAILED", self.failed_partitions)));
        parts.extend((self.waiting_partitions > 0).then(|| format!("{} waiting", self.waiting_partitions)));
        parts.push(format!("{} copied at {}/s", size(self.bytes), size(self.bytes_per_second)));
        let is_sound = self.partitions > 0 && self.failed_partitions + self.waiting_partitions == 0;
        parts.push(if self.lag == 0 && is_sound {
            "no lag".to_owned()
        } else {
            format!("{} records behind", self.lag)
        });
        parts.extend(
            self.time_left_ms.filter(|_| self.lag > 0).map(|millis| format!("{} left", duration(millis))),
        );
        parts.join(", ")
    }
}

/// For people it counts what is copied, and lists only the topics and what is not copied.
async fn preview(mirror: &Mirror, format: Format, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut found = mirror.preview().await?;
    let exit = items::exit(&found);
    let topics = found.iter().filter(|row| row.kind == "topic" && row.name != "*");
    warn_of_patterns(mirror, topics.clone().map(|row| row.name.as_str()));
    let names: Vec<_> = topics.filter(|row| items::is_copied(row)).map(|row| printable(&row.name)).collect();
    if format == Format::Table {
        let mut counts = BTreeMap::from([("topic", 0)]);
        found
            .iter()
            .filter(|row| items::is_copied(row))
            .for_each(|row| *counts.entry(row.kind).or_default() += 1);
        let counts: Vec<_> = counts.iter().rev().map(|(kind, count)| format!("{kind}s: {count}")).collect();
        writeln!(stdout, "This would be copied: {}.", counts.join(", "))?;
        if !names.is_empty() {
            writeln!(stdout, "The topics are {}.", names.join(", "))?;
        }
        found.retain(|row| row.reason.is_some());
        if found.is_empty() {
            return Ok(Exit::Done);
        }
        writeln!(stdout, "This needs your attention:\n")?;
    }
    items::print(stdout, format, &found)?;
    if format == Format::Json {
        items::explain(found.iter().filter(|row| row.is_left_behind()));
    }
    let problems = found.iter().filter(|row| row.is_problem).count();
    if problems > 0 {
        say(&format!("{problems} of these must be mended or excluded before the move"));
    }
    Ok(exit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_has_an_optional_unit() {
        assert_eq!(["2000", "20M", "1g"].map(|text| rate(text).unwrap()), [2_000, 20 << 20, 1 << 30]);
        assert!(["", "0", "20", "M", "2X", "1.5M", "99999999999G"].iter().all(|text| rate(text).is_err()));
    }
}

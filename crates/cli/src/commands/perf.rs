//! `klamm perf`: connects to the topic, runs one of the loads of `klamm-perf`, and prints its result.

use std::io::Write;

use clap::Subcommand;
use klamm_perf::{ConsumeLoad, KeyedLoad, LatencyLoad, Load, ProduceLoad, RunRow, Target};
use tokio::runtime::Builder;

use crate::clock::now;
use crate::exit::{Exit, Failure};
use crate::output::{Format, json, say};
use crate::session::FormatArgs;

mod target;

use target::TargetArgs;

/// Measure the performance of a cluster.
#[derive(Debug, Subcommand)]
pub enum PerfCommand {
    /// Measure producer throughput and acknowledgement latency.
    Produce(LoadArgs<ProduceLoad>),
    /// Measure consumer throughput.
    Consume(LoadArgs<ConsumeLoad>),
    /// Measure many producers that send small batches at a fixed rate, partitioned by key.
    Keyed(LoadArgs<KeyedLoad>),
    /// Measure the time until a record is acknowledged, and until a waiting consumer has read it.
    Latency(LoadArgs<LatencyLoad>),
}

/// The topic, the load, and how to print the result.
#[derive(Debug, clap::Args)]
pub struct LoadArgs<L: clap::Args> {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    load: L,
    #[command(flatten)]
    format: FormatArgs,
}

impl PerfCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::Produce(args) => run(&args.target, &args.load, args.format, stdout),
            Self::Consume(args) => run(&args.target, &args.load, args.format, stdout),
            Self::Keyed(args) => run(&args.target, &args.load, args.format, stdout),
            Self::Latency(args) => run(&args.target, &args.load, args.format, stdout),
        }
    }
}

fn run(
    target: &TargetArgs,
    load: &dyn Load,
    format: FormatArgs,
    stdout: &mut impl Write,
) -> Result<Exit, Failure> {
    load.check()?;
    let runtime = Builder::new_multi_thread().worker_threads(target.threads()).enable_all().build();
    let runtime = runtime.map_err(Failure::Runtime)?;
    let rows = runtime.block_on(async {
        let (cluster, partitions) = target.open(load.in_flight_max()).await?;
        Ok::<_, Failure>(load.run(Target { cluster, partitions, now, say }).await?)
    })?;
    for row in &rows {
        match format.format() {
            Format::Table => row.print(stdout)?,
            Format::Json => json::line(stdout, row)?,
        }
    }
    Ok(if rows.iter().any(RunRow::has_errors) { Exit::Failed } else { Exit::Done })
}

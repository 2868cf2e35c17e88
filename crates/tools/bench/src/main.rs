//! Klamm beside Apache Kafka, and beside the bare work, on one machine in one run.
//!
//! **For:** the rows of `docs/concepts/performance.md` that compare brokers: throughput, CPU per GiB, latency, memory, start.
//! Contenders take turns, so that a neighbour who makes the machine slower makes it slower for all of them; what counts
//! are the ratios of one pass.
//!
//! **Not for:** parts of a broker (those have benches of their own), and nothing that a test could fail by.
//!
//! **Called by:** `cargo xtask bench`. **Calls:** the test harness, which starts the clusters; load generators, as child
//! processes; `client`.

mod ballast;
mod bare;
mod bed;
mod chosen;
mod disk;
mod light;
mod load;
mod machine;
mod publish;
mod ratio;
mod report;
mod rows;
mod usage;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "klamm-bench", about = "Klamm beside Apache Kafka")]
struct Arguments {
    #[command(subcommand)]
    verb: Option<Verb>,
    #[command(flatten)]
    options: Options,
}

#[derive(Subcommand)]
enum Verb {
    /// Lists the rows
    List,
    /// Measures the figures of the README and the manual, and writes their tables. It resumes after an interruption
    Publish,
    /// Runs the light client of the row `ordinary` against a cluster, and prints one line
    Light(light::Options),
    /// A part of the bare work
    #[command(subcommand)]
    Bare(bare::Bare),
    /// The server of a slow disk
    #[command(hide = true)]
    Device(disk::device::Options),
}

/// The rows to measure, and the number of passes.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Only these rows [default: all but overload-*]; `capped` and `overload` name all rows with that prefix
    #[arg(long, value_name = "ROW", value_delimiter = ',')]
    rows: Vec<String>,
    /// The programs that generate load
    #[arg(
        long,
        value_enum,
        value_name = "TOOL",
        value_delimiter = ',',
        default_value = "perf,librdkafka,java"
    )]
    tools: Vec<load::Tool>,
    /// Leave out the cases whose titles contain one of these texts
    #[arg(long, value_name = "TEXT", value_delimiter = ',')]
    skip: Vec<String>,
    /// Another build of Klamm to compare with: the path of its program
    #[arg(long, value_name = "PROGRAM", value_parser = existing_file)]
    baseline: Option<PathBuf>,
    /// Leave out these contenders
    #[arg(long, value_enum, value_name = "CONTENDER", value_delimiter = ',')]
    without: Vec<rows::Contender>,
    /// The number of measured passes
    #[arg(long, value_name = "N", default_value_t = 7)]
    passes: usize,
    /// The length of a pass of `ordinary`, `capped-sustained` and `capped-latency`, and the least length of one in the rows of producers' throughput
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    pass_time: u32,
    /// Which contenders run a first pass that is not counted
    #[arg(long, value_enum, value_name = "CONTENDERS", default_value = "all")]
    first_pass: rows::FirstPass,
    /// The share of the usual amount of work, and of the time for which idle nodes are watched
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0)]
    scale: f64,
    /// For how many seconds Kafka is warmed at most, before its first row and with each load. If it is not warm by
    /// then, no ratio to it is printed
    #[arg(long, value_name = "SECONDS", default_value_t = 1200)]
    warm_up: u64,
    /// Do not fill the free memory before each pass
    #[arg(long)]
    no_fill: bool,
    #[command(flatten)]
    disk: disk::device::Limits,
    /// Give each node its own slow disk, instead of one for all
    #[arg(long, requires = "Limits")]
    disk_per_node: bool,
    /// Add Klamm on disks of 250 MB/s that flush in 1 and in 3 ms as contenders. The others keep the machine's disk
    #[arg(long, conflicts_with = "Limits")]
    slow_disks: bool,
    /// The file for all samples, as lines of JSON
    #[arg(long, value_name = "FILE", default_value = "target/bench.jsonl")]
    samples: PathBuf,
    #[command(flatten)]
    capped: rows::CappedOptions,
    #[command(flatten)]
    ordinary: rows::OrdinaryOptions,
    #[command(flatten)]
    overload: rows::OverloadOptions,
}

/// The absolute path, since a node runs in its own directory.
fn existing_file(path: &str) -> Result<PathBuf, String> {
    let path = std::fs::canonicalize(path).map_err(|error| error.to_string())?;
    if path.is_file() { Ok(path) } else { Err("it is not a file".to_owned()) }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let done = match arguments.verb {
        Some(Verb::List) => {
            rows::list();
            Ok(())
        }
        Some(Verb::Light(options)) => light::print(&options),
        Some(Verb::Bare(part)) => part.run(),
        Some(Verb::Publish) => publish::run(),
        Some(Verb::Device(options)) => disk::device::serve(options),
        None => rows::run(&arguments.options),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

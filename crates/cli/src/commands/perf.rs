//! `klamm perf`: a load generator that is light enough not to be the bottleneck.
//!
//! Batches are encoded once and sent again and again. A closed loop keeps a number of requests under way; an open loop
//! (`--rate`) sends by the clock and measures from when a request was *due*, so that a stall is seen by all requests
//! that it held up.

use std::io::Write;

use clap::Subcommand;

use crate::exit::{Exit, Failure};

mod consume;
mod keyed;
mod latency;
mod pace;
mod produce;
mod report;
mod target;

/// Measure the performance of a cluster.
#[derive(Debug, Subcommand)]
pub enum PerfCommand {
    /// Measure producer throughput and acknowledgement latency.
    Produce(produce::ProduceArgs),
    /// Measure consumer throughput.
    Consume(consume::ConsumeArgs),
    /// Measure many producers that send small batches at a fixed rate, partitioned by key.
    Keyed(keyed::KeyedArgs),
    /// Measure the time until a record is acknowledged, and until a waiting consumer has read it.
    Latency(latency::LatencyArgs),
}

impl PerfCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::Produce(args) => produce::run(&args, stdout),
            Self::Consume(args) => consume::run(&args, stdout),
            Self::Keyed(args) => keyed::run(&args, stdout),
            Self::Latency(args) => latency::run(&args, stdout),
        }
    }
}

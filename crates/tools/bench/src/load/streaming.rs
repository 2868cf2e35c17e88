//! One producer and one consumer that follows it, with the client settings of the OpenMessaging benchmark.

use std::process::Command;

use anyhow::bail;
use klamm_tests::tools::{self, JavaProgram};

use super::paced::PacedSample;
use super::{PRODUCE_SECONDS_MAX, Tool, Tools, perf};
use crate::bed::Side;

/// The rate that stands for "as fast as possible" in the workload files.
const HIGHEST_RATE: u64 = 10_000_000;
/// `batch.size` of `driver-kafka/kafka-latency.yaml` and of `driver-kafka/kafka-throughput.yaml`. Both have `linger.ms=1`.
const LATENCY_BATCH: usize = 128 << 10;
const THROUGHPUT_BATCH: usize = 1 << 20;
/// The size of a batch's header.
const BATCH_OVERHEAD: usize = 61;
/// The most bytes that a record takes besides its value.
const RECORD_OVERHEAD: usize = 9;

/// A stream of records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Streaming {
    pub(crate) partitions: i32,
    pub(crate) record_size: usize,
    /// Records per second; `None` for the highest rate.
    pub(crate) rate: Option<u64>,
    pub(crate) records: u64,
}

impl Streaming {
    pub(crate) fn run(
        &self,
        tool: Tool,
        tools: &Tools,
        side: &Side,
        topic: &str,
    ) -> anyhow::Result<PacedSample> {
        let mut command = match tool {
            Tool::Perf => self.perf(tools, side, topic),
            Tool::Java => self.java(tools, side, topic)?,
            Tool::Librdkafka => bail!("{} has no streaming load", tool.name()),
        };
        PacedSample::measured(&mut command, side, self.record_size, self.records)
    }

    /// `klamm perf` sends batches of a fixed size. At a fixed rate a batch has the records of one millisecond, as with
    /// a producer that keeps up. At the highest rate it is full.
    fn perf(&self, tools: &Tools, side: &Side, topic: &str) -> Command {
        let partitions = u64::from(self.partitions.unsigned_abs());
        let (batch_size, in_flight) = match self.rate {
            Some(rate) => {
                (BATCH_OVERHEAD + rate as usize / 1_000 * (self.record_size + RECORD_OVERHEAD), 256)
            }
            // Five for each leader, and at least one for each partition.
            None => (THROUGHPUT_BATCH, partitions.max(5 * partitions.min(3))),
        };
        let mut command = perf(tools, "latency", side, topic);
        for (name, value) in [
            ("--rate", self.rate.unwrap_or(HIGHEST_RATE)),
            ("--records", self.records),
            ("--record-size", self.record_size as u64),
            ("--batch-size", batch_size as u64),
            ("--in-flight", in_flight),
            ("--duration", PRODUCE_SECONDS_MAX),
            ("--timeout", PRODUCE_SECONDS_MAX),
        ] {
            command.arg(name).arg(value.to_string());
        }
        command
    }

    fn java(&self, tools: &Tools, side: &Side, topic: &str) -> anyhow::Result<Command> {
        let source = tools::workspace().join("crates/tools/bench/java/StreamingLoad.java");
        let mut command = JavaProgram::compile(tools.jars.clone(), &source)?.command();
        let batch_size = if self.rate.is_some() { LATENCY_BATCH } else { THROUGHPUT_BATCH };
        let numbers =
            [self.records, self.record_size as u64, self.rate.unwrap_or(HIGHEST_RATE), batch_size as u64];
        command.args([&side.bootstrap, topic]).args(numbers.map(|number| number.to_string()));
        Ok(command)
    }
}

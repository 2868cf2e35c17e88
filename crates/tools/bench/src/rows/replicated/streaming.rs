//! The streaming loads of the OpenMessaging benchmark.
//!
//! The loads are named after their files in `workloads/` of <https://github.com/openmessaging/benchmark> (commit 8559989).
//! Each has one topic, one producer and one consumer; its Kafka driver sets three replicas, `min.insync.replicas=2` and
//! `acks=all`. Here a pass takes seconds instead of minutes, and the consumer has no group and commits no offsets.

use anyhow::Context;

use super::latency::{BROKERS, VIEWS, lines};
use crate::load::Tool;
use crate::load::streaming::Streaming;
use crate::report::Figures;
use crate::rows::Run;

/// The name, the partitions, and the bytes of a record.
type Workload = (&'static str, i32, usize);

const RATE: u64 = 50_000;
const AT_FIXED_RATE: [Workload; 5] = [
    ("1-topic-1-partition-100b", 1, 100),
    ("1-topic-1-partition-1kb", 1, 1024),
    ("1-topic-16-partition-100b", 16, 100),
    ("1-topic-16-partitions-1kb", 16, 1024),
    ("1-topic-100-partitions-1kb", 100, 1024),
];
const AT_HIGHEST_RATE: [Workload; 6] = [
    ("max-rate-1-topic-1-partition-1p-1c-100b", 1, 100),
    ("max-rate-1-topic-1-partition-1p-1c-1kb", 1, 1024),
    ("max-rate-1-topic-16-partitions-100b", 16, 100),
    ("max-rate-1-topic-16-partitions-1kb", 16, 1024),
    ("max-rate-1-topic-100-partitions-1p-1c-100b", 100, 100),
    ("max-rate-1-topic-100-partitions-1p-1c-1kb", 100, 1024),
];
/// As in `replicated-large`, the three copies of a pass stay below 1.2 GiB.
const BYTES: u64 = 400_000_000;

pub(in crate::rows) async fn at_fixed_rate(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let (rate, records) = (Some(RATE), run.scaled(8 * RATE));
    for (name, partitions, record_size) in AT_FIXED_RATE {
        measure(run, row, name, Streaming { partitions, record_size, rate, records }).await?;
    }
    Ok(())
}

pub(in crate::rows) async fn at_highest_rate(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    for (name, partitions, record_size) in AT_HIGHEST_RATE {
        let records = run.scaled(BYTES / record_size as u64);
        measure(run, row, name, Streaming { partitions, record_size, rate: None, records }).await?;
    }
    Ok(())
}

async fn measure(run: &mut Run<'_>, row: &'static str, name: &str, load: Streaming) -> anyhow::Result<()> {
    let pace =
        load.rate.map_or_else(|| "as fast as possible".to_owned(), |rate| format!("at {rate} per second"));
    let what = format!("{name}: {} records {pace}, acks=all, with a consumer", load.records);
    for tool in [Tool::Perf, Tool::Java] {
        if !run.has_tool(tool) || run.skips(&what) {
            continue;
        }
        let (entries, passes) = (run.entries(&BROKERS), run.options.passes.min(2));
        let found = run.take_turns(&entries, passes, async |run, entry| {
            run.on_new_topic(entry, load.partitions, |run, side, topic| {
                load.run(tool, run.tools, side, topic)
            })
            .await
        });
        let found = found.await.with_context(|| format!("{}: {name}", tool.name()))?;
        if load.rate.is_none() {
            let lines = lines(&entries, &found, |sample| sample.acknowledged);
            run.add_table(row, what.clone(), tool, Figures::Throughput, lines)?;
            continue;
        }
        for (span, view) in VIEWS {
            run.add_table(
                row,
                format!("{what}; {span}"),
                tool,
                Figures::Latency,
                lines(&entries, &found, view),
            )?;
        }
    }
    Ok(())
}

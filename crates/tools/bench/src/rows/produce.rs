//! Producing to one node, and what durability costs.

use anyhow::Context;

use super::{BARE, Entry, KAFKA, KAFKA_SYNCED, KLAMM, KLAMM_CACHED, Run, floor};
use crate::bed::System;
use crate::load::{Produce, Sample, Tool};
use crate::report::Figures;

/// One table of a row.
pub(super) struct Case {
    what: &'static str,
    load: Produce,
    partitions: i32,
    entries: &'static [Entry],
    /// The load generators besides our own.
    tools: &'static [Tool],
}

const BOTH: &[Tool] = &[Tool::Librdkafka, Tool::Java];
const RECORD: usize = 1024;
/// No pass writes more than half a gigabyte, and each deletes its data. Otherwise a virtual machine may return free
/// memory to its host, and getting it back made writing a file five times slower.
const MIB_BATCH: Produce = Produce {
    records: 400_000,
    record_size: RECORD,
    batch_size: 1_000_000,
    codec: "none",
    acks: "1",
    in_flight: 5,
    connections: 1,
};
const KIB_BATCH: Produce = Produce { records: 300_000, batch_size: 16 << 10, ..MIB_BATCH };

pub(super) const LARGE: [Case; 1] = [Case {
    what: "one partition, acks=1, batches of 1,000,000 bytes of records of 1 KiB, 5 in flight",
    load: MIB_BATCH,
    partitions: 1,
    entries: &[KLAMM, KAFKA, BARE],
    tools: BOTH,
}];

pub(super) const SMALL: [Case; 1] = [Case {
    what: "one partition, acks=1, batches of 16 KiB of records of 1 KiB, 5 in flight",
    load: KIB_BATCH,
    partitions: 1,
    entries: &[KLAMM, KAFKA, BARE],
    tools: BOTH,
}];

pub(super) const COMPRESSED: [Case; 4] = [
    Case {
        what: "as produce-large with lz4; rates and bytes are of the records as they are before compression",
        load: Produce { codec: "lz4", ..MIB_BATCH },
        partitions: 1,
        entries: &[KLAMM, KAFKA],
        tools: BOTH,
    },
    Case {
        what: "as produce-large with zstd",
        load: Produce { codec: "zstd", ..MIB_BATCH },
        partitions: 1,
        entries: &[KLAMM, KAFKA],
        tools: &[Tool::Java],
    },
    Case {
        what: "as produce-small with lz4",
        load: Produce { codec: "lz4", ..KIB_BATCH },
        partitions: 1,
        entries: &[KLAMM, KAFKA],
        tools: BOTH,
    },
    Case {
        what: "as produce-small with zstd",
        load: Produce { codec: "zstd", ..KIB_BATCH },
        partitions: 1,
        entries: &[KLAMM, KAFKA],
        tools: &[Tool::Java],
    },
];

pub(super) const SINGLE: [Case; 2] = [
    Case {
        what: "one partition, acks=1, one record of 1 KiB per request, 1 connection with 5 in flight",
        load: Produce { records: 60_000, batch_size: 1, ..MIB_BATCH },
        partitions: 1,
        entries: &[KLAMM, KAFKA, BARE],
        tools: BOTH,
    },
    Case {
        what: "the same, 64 connections with 1 in flight each",
        load: Produce { records: 120_000, batch_size: 1, in_flight: 1, connections: 64, ..MIB_BATCH },
        partitions: 1,
        entries: &[KLAMM, KAFKA],
        // Sixty-four Java machines would measure their start.
        tools: &[Tool::Librdkafka],
    },
];

pub(super) const SYNCED: [Case; 3] = [
    Case {
        what: "acks=all, on disk before the acknowledgement; one partition, batches of 16 KiB, 5 in flight",
        load: Produce { records: 50_000, acks: "all", ..KIB_BATCH },
        partitions: 1,
        entries: &[KLAMM, KAFKA_SYNCED, KAFKA],
        tools: BOTH,
    },
    Case {
        what: "the same with 64 partitions, 5 in flight to each",
        load: Produce { records: 200_000, acks: "all", ..KIB_BATCH },
        partitions: 64,
        entries: &[KLAMM, KAFKA_SYNCED, KAFKA],
        tools: BOTH,
    },
    Case {
        what: "the same with one partition and batches of 1,000,000 bytes",
        load: Produce { records: 400_000, acks: "all", ..MIB_BATCH },
        partitions: 1,
        entries: &[KLAMM, KAFKA_SYNCED, KAFKA],
        tools: BOTH,
    },
];

pub(super) const DURABLE: [Case; 3] = [
    Case {
        what: "acks=all, batches of 16 KiB, 16 in flight",
        load: Produce { records: 300_000, acks: "all", in_flight: 16, ..KIB_BATCH },
        partitions: 1,
        entries: &[KLAMM, KLAMM_CACHED, KAFKA],
        tools: BOTH,
    },
    Case {
        what: "acks=all, batches of 16 KiB, 64 in flight",
        load: Produce { records: 300_000, acks: "all", in_flight: 64, ..KIB_BATCH },
        partitions: 1,
        entries: &[KLAMM, KLAMM_CACHED, KAFKA],
        tools: BOTH,
    },
    Case {
        what: "acks=all, batches of 1,000,000 bytes, 16 in flight",
        load: Produce { records: 400_000, acks: "all", in_flight: 16, ..MIB_BATCH },
        partitions: 1,
        entries: &[KLAMM, KLAMM_CACHED, KAFKA],
        tools: BOTH,
    },
];

pub(super) async fn run(run: &mut Run<'_>, row: &'static str, cases: &[Case]) -> anyhow::Result<()> {
    for case in cases {
        for tool in [Tool::Perf].iter().chain(case.tools) {
            table(run, row, case, *tool).await?;
        }
    }
    Ok(())
}

async fn table(run: &mut Run<'_>, row: &'static str, case: &Case, tool: Tool) -> anyhow::Result<()> {
    if !run.has_tool(tool) || run.skips(case.what) {
        return Ok(());
    }
    // Other tools run only once, and cannot use the bare sink.
    let (is_ours, passes) = (tool == Tool::Perf, run.options.passes);
    let entries = case.entries.iter().copied().filter(|entry| is_ours || entry.system != System::Bare);
    let entries: Vec<Entry> = entries.collect();
    let passes = if is_ours { passes } else { passes.min(3) };
    let records = (case.load.records as f64 * tool.share()) as u64;
    let load = Produce { records: run.scaled(records), ..case.load };
    let lines = run.turns(&entries, passes, async |run, entry| match entry.system {
        System::Bare => floor::produce(run, entry, case.partitions, &load),
        _ => sample(run, entry, case.partitions, &load, tool).await,
    });
    let lines = lines.await.with_context(|| format!("{}: {}", tool.name(), case.what))?;
    run.add_table(row, case.what.to_owned(), tool, Figures::Throughput, lines)
}

/// One run of a load on a new topic.
pub(super) async fn sample(
    run: &mut Run<'_>,
    entry: &Entry,
    partitions: i32,
    load: &Produce,
    tool: Tool,
) -> anyhow::Result<Sample> {
    run.on_new_topic(entry, partitions, |run, side, topic| load.run(tool, run.tools, side, topic)).await
}

//! The rows that measure the throughput of producers, most of them with three replicas on three nodes.

use anyhow::Context;

use super::{Contender, Entry, Run, floor};
use crate::bed::System;
use crate::load::{Produce, Sample, Tool};
use crate::report::Figures;

/// With three replicas, two must have a batch before it is acknowledged (with durable settings: on disk).
pub(super) const KLAMM: Entry = Entry { topic: &[("min.insync.replicas", "2")], replicas: 3, ..super::KLAMM };
pub(super) const KLAMM_CACHED: Entry = Entry {
    topic: &[("min.insync.replicas", "2"), ("write.caching", "true")],
    replicas: 3,
    ..super::KLAMM_CACHED
};
pub(super) const KAFKA: Entry = Entry { topic: &[("min.insync.replicas", "2")], replicas: 3, ..super::KAFKA };
pub(super) const KAFKA_SYNCED: Entry = Entry {
    topic: &[("min.insync.replicas", "2"), ("flush.messages", "1")],
    replicas: 3,
    ..super::KAFKA_SYNCED
};
/// Each system with and without a sync before the acknowledgement.
pub(super) const BROKERS: [Entry; 4] = [KLAMM, KLAMM_CACHED, KAFKA_SYNCED, KAFKA];
/// The same load on the same nodes for one replica: what the other two cost.
const KLAMM_ALONE: Entry =
    Entry { name: "Klamm, one replica", contender: Some(Contender::OneReplica), ..super::KLAMM };

/// One table of a row.
pub(super) struct Case {
    what: &'static str,
    load: Produce,
    /// The fraction of the load for Kafka: rates are compared, and a pass should not take minutes.
    kafka_share: f64,
    partitions: i32,
    entries: &'static [Entry],
    /// The load generators besides our own.
    pub(super) tools: &'static [Tool],
}

const OTHER_TOOLS: &[Tool] = &[Tool::Librdkafka, Tool::Java];

/// The three copies of a pass stay below 1.2 GiB, and each pass deletes its data. Otherwise a virtual machine may
/// return free memory to its host, and getting it back makes writing a file five times slower.
const MIB_BATCH: Produce = Produce {
    records: 400_000,
    record_size: 1024,
    batch_size: 1_000_000,
    codec: "none",
    acks: "all",
    in_flight: 5,
    connections: 1,
};
pub(super) const KIB_BATCH: Produce = Produce { records: 150_000, batch_size: 16 << 10, ..MIB_BATCH };
const RECORD: Produce = Produce { records: 30_000, batch_size: 1, ..MIB_BATCH };

pub(super) const ONE_NODE: [Case; 1] = [Case {
    what: "one partition, acks=1, batches of 1,000,000 bytes of records of 1 KiB, 5 in flight",
    load: Produce { acks: "1", ..MIB_BATCH },
    kafka_share: 1.0,
    partitions: 1,
    entries: &[super::KLAMM, super::KAFKA],
    tools: OTHER_TOOLS,
}];

pub(super) const LARGE: [Case; 1] = [Case {
    what: "one partition, acks=all, batches of 1,000,000 bytes of records of 1 KiB, 5 in flight",
    load: MIB_BATCH,
    kafka_share: 1.0,
    partitions: 1,
    entries: &[KLAMM, KLAMM_CACHED, KAFKA, KAFKA_SYNCED, floor::SEGMENTS, floor::CACHED, KLAMM_ALONE],
    tools: OTHER_TOOLS,
}];

pub(super) const SMALL: [Case; 1] = [Case {
    what: "one partition, acks=all, batches of 16 KiB of records of 1 KiB, 5 in flight",
    load: KIB_BATCH,
    kafka_share: 0.4,
    partitions: 1,
    entries: &[
        KLAMM,
        KLAMM_CACHED,
        KAFKA,
        KAFKA_SYNCED,
        floor::SEGMENTS,
        floor::JOURNAL,
        floor::CACHED,
        KLAMM_ALONE,
    ],
    tools: OTHER_TOOLS,
}];

pub(super) const MANY: [Case; 1] = [Case {
    what: "64 partitions on three leaders with a connection each, acks=all, batches of 16 KiB, 5 in flight to each partition; bare: one leader",
    load: Produce { records: 300_000, ..KIB_BATCH },
    kafka_share: 0.4,
    partitions: 64,
    entries: &[
        KLAMM,
        KLAMM_CACHED,
        KAFKA,
        KAFKA_SYNCED,
        floor::SEGMENTS,
        floor::JOURNAL,
        floor::ONE_FILE,
        floor::CACHED,
    ],
    tools: OTHER_TOOLS,
}];

pub(super) const SINGLE: [Case; 2] = [
    Case {
        what: "one partition, acks=all, one record of 1 KiB per request, 1 connection with 5 in flight",
        load: RECORD,
        kafka_share: 0.3,
        partitions: 1,
        entries: &[KLAMM, KLAMM_CACHED, KAFKA, KAFKA_SYNCED, floor::SEGMENTS, floor::JOURNAL, floor::CACHED],
        tools: OTHER_TOOLS,
    },
    Case {
        what: "the same, 64 connections with 1 in flight each",
        load: Produce { records: 80_000, in_flight: 1, connections: 64, ..RECORD },
        kafka_share: 0.5,
        partitions: 1,
        entries: &BROKERS,
        tools: &[],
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
    let is_ours = tool == Tool::Perf;
    let is_only_for_ours =
        |entry: &Entry| matches!(entry.contender, Some(Contender::Bare | Contender::OneReplica));
    let entries: Vec<Entry> =
        case.entries.iter().copied().filter(|entry| is_ours || !is_only_for_ours(entry)).collect();
    let passes = if is_ours { run.options.passes } else { run.options.passes.min(3) };
    let mut measure = async |run: &mut Run<'_>, entry: &Entry| {
        let share = if entry.system == System::Kafka { case.kafka_share } else { 1.0 };
        let records = run.scaled((case.load.records as f64 * share * tool.share()) as u64);
        let load = Produce { records, ..case.load };
        match entry.system {
            System::Bare => floor::produce(run, entry, case.partitions, &load),
            _ => sample(run, entry, case.partitions, &load, tool).await,
        }
    };
    if let Some(first) = entries.first().filter(|_| tool == Tool::Java && run.options.warm_up > 0) {
        run.bed.pause_others(first.system).await?;
        run.warm_with(vec![run.tools.java_producer.pid()], first, &mut measure).await?;
    }
    let lines = run.turns(&entries, passes, measure).await;
    let lines = lines.with_context(|| format!("{}: {}", tool.name(), case.what))?;
    run.add_table(row, case.what.to_owned(), tool, Figures::Throughput, lines)
}

/// Runs a load once on a new topic.
async fn sample(
    run: &mut Run<'_>,
    entry: &Entry,
    partitions: i32,
    load: &Produce,
    tool: Tool,
) -> anyhow::Result<Sample> {
    run.on_new_topic(entry, partitions, |run, side, topic| load.run(tool, run.tools, side, topic)).await
}

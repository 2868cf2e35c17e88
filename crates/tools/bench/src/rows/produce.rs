//! The rows that measure the throughput of producers, most of them with three replicas on three nodes.

use anyhow::Context;

use super::{Contender, Entry, Run, floor};
use crate::bed::System;
use crate::load::{Produce, Sample, Tool};
use crate::report::{Figures, Line};

/// A pass may be so much faster than its probe, and still last long enough.
const MARGIN: f64 = 1.25;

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
pub(super) const KLAMM_1_MS: Entry = Entry {
    name: "Klamm, 1 ms disks",
    system: System::OnSlowDisks,
    sync_ms: 1,
    contender: Some(Contender::SlowDisks),
    ..KLAMM
};
pub(super) const KLAMM_3_MS: Entry = Entry { name: "Klamm, 3 ms disks", sync_ms: 3, ..KLAMM_1_MS };
/// Each system with and without a sync before the acknowledgement.
pub(super) const BROKERS: [Entry; 4] = [KLAMM, KLAMM_CACHED, KAFKA_SYNCED, KAFKA];
/// The same load on the same nodes for one replica: what the other two cost.
const KLAMM_ALONE: Entry =
    Entry { name: "Klamm, one replica", contender: Some(Contender::OneReplica), ..super::KLAMM };

/// One table of a row.
pub(super) struct Case {
    what: &'static str,
    load: Produce,
    partitions: i32,
    entries: &'static [Entry],
    /// The load generators besides our own.
    pub(super) tools: &'static [Tool],
}

const OTHER_TOOLS: &[Tool] = &[Tool::Librdkafka, Tool::Java];

/// The numbers of records are those of a probe, whose rate decides how many a pass has.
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
    partitions: 1,
    entries: &[super::KLAMM, super::KAFKA],
    tools: OTHER_TOOLS,
}];

pub(super) const LARGE: [Case; 1] = [Case {
    what: "one partition, acks=all, batches of 1,000,000 bytes of records of 1 KiB, 5 in flight",
    load: MIB_BATCH,
    partitions: 1,
    entries: &[
        KLAMM,
        KLAMM_CACHED,
        KLAMM_1_MS,
        KLAMM_3_MS,
        KAFKA,
        KAFKA_SYNCED,
        floor::SEGMENTS,
        floor::CACHED,
        KLAMM_ALONE,
    ],
    tools: OTHER_TOOLS,
}];

pub(super) const SMALL: [Case; 1] = [Case {
    what: "one partition, acks=all, batches of 16 KiB of records of 1 KiB, 5 in flight",
    load: KIB_BATCH,
    partitions: 1,
    entries: &[
        KLAMM,
        KLAMM_CACHED,
        KLAMM_1_MS,
        KLAMM_3_MS,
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
    partitions: 64,
    entries: &[
        KLAMM,
        KLAMM_CACHED,
        KLAMM_1_MS,
        KLAMM_3_MS,
        KAFKA,
        KAFKA_SYNCED,
        floor::SEGMENTS,
        floor::JOURNAL,
        floor::ONE_FILE,
        floor::CACHED,
    ],
    tools: OTHER_TOOLS,
}];

pub(super) const VERY_MANY: [Case; 1] = [Case {
    what: "600 partitions, acks=all, batches of 16 KiB, 5 in flight to each partition; bare: one leader",
    load: Produce { records: 300_000, ..KIB_BATCH },
    partitions: 600,
    entries: &[KLAMM, KLAMM_CACHED, KAFKA, floor::SEGMENTS, floor::JOURNAL, floor::CACHED],
    tools: OTHER_TOOLS,
}];

pub(super) const COMPRESSED: [Case; 1] = [Case {
    what: "12 partitions, acks=1, zstd batches of 256 KiB of text, 5 in flight to each partition; bare: one leader, acks=all",
    load: Produce { records: 1_000_000, batch_size: 256 << 10, codec: "zstd", acks: "1", ..MIB_BATCH },
    partitions: 12,
    entries: &[KLAMM, KLAMM_CACHED, KAFKA, floor::SEGMENTS, floor::JOURNAL, floor::CACHED],
    tools: OTHER_TOOLS,
}];

pub(super) const SINGLE: [Case; 2] = [
    Case {
        what: "one partition, acks=all, one record of 1 KiB per request, 1 connection with 5 in flight",
        load: RECORD,
        partitions: 1,
        entries: &[
            KLAMM,
            KLAMM_CACHED,
            KLAMM_1_MS,
            KLAMM_3_MS,
            KAFKA,
            KAFKA_SYNCED,
            floor::SEGMENTS,
            floor::JOURNAL,
            floor::CACHED,
        ],
        tools: OTHER_TOOLS,
    },
    Case {
        what: "the same, 64 connections with 1 in flight each",
        load: Produce { records: 80_000, in_flight: 1, connections: 64, ..RECORD },
        partitions: 1,
        entries: &BROKERS,
        tools: &[],
    },
];

pub(super) async fn run(run: &mut Run<'_>, row: &'static str, cases: &[Case]) -> anyhow::Result<()> {
    for case in cases {
        for tool in [Tool::Perf].iter().chain(case.tools) {
            table(run, row, case, *tool).await.with_context(|| format!("{}: {}", tool.name(), case.what))?;
        }
    }
    Ok(())
}

async fn table(run: &mut Run<'_>, row: &'static str, case: &Case, tool: Tool) -> anyhow::Result<()> {
    if !run.has_tool(tool) || run.skips(&format!("{}; {}", case.what, tool.name())) {
        return Ok(());
    }
    let is_ours = tool == Tool::Perf;
    let is_only_for_ours =
        |entry: &Entry| matches!(entry.contender, Some(Contender::Bare | Contender::OneReplica));
    let entries: Vec<Entry> =
        case.entries.iter().copied().filter(|entry| is_ours || !is_only_for_ours(entry)).collect();
    let passes = if is_ours { run.options.passes } else { run.options.passes.min(3) };
    let entries = run.entries(&entries);
    let mut measure = async |run: &mut Run<'_>, entry: &Entry| probe(run, entry, case, tool).await;
    if let Some(first) = entries.first().filter(|_| tool == Tool::Java && run.options.warm_up > 0) {
        run.bed.pause_others(first.system).await?;
        run.warm_with(vec![run.tools.java_producer.pid()], first, &mut measure).await?;
    }
    let rates: Vec<f64> = run.take_turns(&entries, 1, measure).await?.concat();
    let seconds = f64::from(run.options.pass_time);
    let mut needed: Vec<f64> = rates.iter().map(|rate| rate * seconds * MARGIN).collect();
    let mut lines: Vec<Line> =
        entries.iter().map(|entry| Line { contender: entry.name.to_owned(), samples: Vec::new() }).collect();
    for number in 1..=passes {
        let pass = Pass { row, case, tool, number };
        for (line, sample) in lines.iter_mut().zip(pass.take(run, &entries, &mut needed).await?) {
            line.samples.push(sample);
        }
    }
    run.bed.resume_all().await?;
    run.add_table(row, case.what.to_owned(), tool, Figures::Throughput, lines)
}

/// One counted turn of each entry of a table.
struct Pass<'a> {
    row: &'static str,
    case: &'a Case,
    tool: Tool,
    number: usize,
}

impl Pass<'_> {
    /// A turn that ends early raises the records that its entry has `needed`. It is then repeated, and so are the turns
    /// of the entries that must get the same number.
    async fn take(
        &self,
        run: &mut Run<'_>,
        entries: &[Entry],
        needed: &mut [f64],
    ) -> anyhow::Result<Vec<Sample>> {
        let seconds = f64::from(run.options.pass_time);
        let mut taken: Vec<Option<(u64, Sample)>> = entries.iter().map(|_| None).collect();
        loop {
            let counts: Vec<u64> =
                entries.iter().map(|entry| deciding_count(entry, entries, needed) as u64).collect();
            let is_due =
                |index: &usize| taken[*index].as_ref().is_none_or(|(count, _)| *count != counts[*index]);
            let mut due = (0..entries.len()).filter(is_due);
            let Some(index) = (if self.number % 2 == 1 { due.next_back() } else { due.next() }) else {
                return Ok(taken.into_iter().flatten().map(|(_, sample)| sample).collect());
            };
            let records = counts[index].min(records_max(run, &entries[index], self.case)?);
            let sample = self.turn(run, &entries[index], records).await?;
            if sample.seconds() < seconds && records == counts[index] {
                needed[index] = sample.records_per_second * seconds * MARGIN;
            }
            taken[index] = Some((counts[index], sample));
        }
    }

    async fn turn(&self, run: &mut Run<'_>, entry: &Entry, records: u64) -> anyhow::Result<Sample> {
        run.prepare_turn(entry).await?;
        let sample = sample(run, entry, self.case, self.tool, records).await.context(entry.name)?;
        let remark = if sample.seconds() < f64::from(run.options.pass_time) { "; too short" } else { "" };
        let text = format!(
            "{} records in {:.1} s, {:.1} MiB/s{remark}",
            sample.records,
            sample.seconds(),
            sample.mib_per_second
        );
        run.report.pass([self.row, self.tool.name(), entry.name], &text, &sample)?;
        Ok(sample)
    }
}

/// How many records an entry gets. Klamm, the baseline and Kafka with their defaults get the same
/// number, which the fastest of them needs. The others can be twenty times as fast or slow, and get what they need.
fn deciding_count(entry: &Entry, entries: &[Entry], needed: &[f64]) -> f64 {
    let counts = |other: &Entry| other.name == entry.name || entry.contender.or(other.contender).is_none();
    entries.iter().zip(needed).filter(|(other, _)| counts(other)).map(|(_, count)| *count).fold(0.0, f64::max)
}

/// The records that fill half of the free space of a disk.
fn records_max(run: &Run<'_>, entry: &Entry, case: &Case) -> anyhow::Result<u64> {
    let slow = run.slow_disks.directories().pop().filter(|_| entry.system == System::OnSlowDisks);
    let disk = rustix::fs::statvfs(slow.as_deref().unwrap_or(run.bed.disk_of(0)))?;
    let copies = if run.options.disk_per_node || slow.is_some() { 1 } else { u64::from(run.bed.nodes) };
    Ok(disk.f_bavail * disk.f_frsize / 2 / copies / case.load.record_size as u64)
}

/// The records per second in a run of at least a fifth of a pass. A shorter one mostly measures how a client starts.
async fn probe(run: &mut Run<'_>, entry: &Entry, case: &Case, tool: Tool) -> anyhow::Result<f64> {
    let seconds = f64::from(run.options.pass_time) / 5.0;
    let records_max = records_max(run, entry, case)?;
    let mut records = run.scaled(case.load.records);
    loop {
        let sample = sample(run, entry, case, tool, records.min(records_max)).await?;
        if sample.seconds() >= seconds || records >= records_max {
            return Ok(sample.records_per_second);
        }
        records = (sample.records_per_second * seconds * 1.5).ceil() as u64;
    }
}

/// Runs a load once on a new topic.
async fn sample(
    run: &mut Run<'_>,
    entry: &Entry,
    case: &Case,
    tool: Tool,
    records: u64,
) -> anyhow::Result<Sample> {
    let load = Produce { records, ..case.load };
    if entry.system == System::Bare {
        return floor::produce(run, entry, case.partitions, &load);
    }
    Box::pin(
        run.on_new_topic(entry, case.partitions, |run, side, topic| load.run(tool, run.tools, side, topic)),
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn klamm_and_kafka_get_the_records_that_the_faster_one_needs() {
        let rates = BROKERS.map(|entry| deciding_count(&entry, &BROKERS, &[3.0, 9.0, 1.0, 5.0]));
        assert_eq!(rates, [5.0, 9.0, 1.0, 5.0]);
    }
}

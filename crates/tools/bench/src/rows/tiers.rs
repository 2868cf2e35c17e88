//! Tiered storage, with a store whose every call is delayed.

mod growth;
mod latency;
mod reads;

use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_client::{Consumer, ConsumerOptions, Isolation, NewTopic, OffsetSpec, Position};
use klamm_tests::cluster::wait_for;
use klamm_types::{BrokerId, Offset};
use tokio::time::{Instant, sleep};

use super::{KLAMM, Run};
use crate::bed::nodes::{PATIENCE, at};
use crate::bed::store::CALL_DELAY;
use crate::bed::{Side, System};
use crate::load::{Consume, Produce, Tool};

const RECORD_SIZE: usize = 1024;
const TIERED: (&str, &str) = ("remote.storage.enable", "true");
/// It has the only replica of the topics that are read.
const READ_NODE: u16 = 1;

#[derive(Clone, Copy)]
pub(super) enum Case {
    Latency,
    Reads,
    Growth,
}

pub(super) async fn run(run: &mut Run<'_>, row: &'static str, case: Case) -> anyhow::Result<()> {
    match case {
        Case::Latency => latency::run(run, row).await,
        Case::Reads => reads::run(run, row).await,
        Case::Growth => growth::run(run, row).await,
    }
}

/// A tiered topic whose only replica is on [`READ_NODE`].
struct Topic {
    name: String,
    partitions: i32,
    records: u64,
}

impl Topic {
    async fn create(run: &mut Run<'_>, partitions: i32, settings: &[(&str, &str)]) -> anyhow::Result<Self> {
        let name = run.topic_name();
        let setting = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let topic = NewTopic {
            assignment: (0..partitions).map(|_| vec![BrokerId(i32::from(READ_NODE))]).collect(),
            configs: settings.iter().chain([&TIERED]).map(setting).collect(),
            ..NewTopic::named(&name)
        };
        let admin = run.bed.side(System::Klamm).admin;
        for (name, result) in admin.create_topics(&[topic], false).await? {
            result.with_context(|| format!("create {name}"))?;
        }
        admin.wait_for_leaders(&name).await?;
        Ok(Self { name, partitions, records: 0 })
    }

    /// A topic with `mib` in all, of which nothing is local.
    async fn remote(run: &mut Run<'_>, partitions: i32, mib: u64) -> anyhow::Result<Self> {
        let settings = [("local.retention.ms", "1000"), ("segment.bytes", "268435456")];
        let mut topic = Self::create(run, partitions, &settings).await?;
        topic.grow_to(run, mib, 0).await?;
        Ok(topic)
    }

    /// Fills it up to `mib`, and waits until at most `local_mib` are local. The store has no delay meanwhile.
    async fn grow_to(&mut self, run: &mut Run<'_>, mib: u64, local_mib: u64) -> anyhow::Result<()> {
        let side = run.bed.side(System::Klamm);
        run.bed.store.proxy().set_delay(Duration::ZERO);
        let load = Produce {
            records: records_in(mib).saturating_sub(self.records),
            record_size: RECORD_SIZE,
            batch_size: 128 << 10,
            codec: "none",
            acks: "all",
            in_flight: 5,
            connections: 1,
        };
        load.run(Tool::Perf, run.tools, &side, &self.name)?;
        self.records = self.sum_of_offsets(&side, OffsetSpec::Latest).await?;
        let trimmed = wait_for("uploaded records leave the disk", PATIENCE, async || {
            sleep(Duration::from_millis(100)).await;
            let remote = self.sum_of_offsets(&side, OffsetSpec::EarliestLocal).await;
            let local = self.records - remote.map_err(|error| error.to_string())?;
            if local <= records_in(local_mib) { Ok(()) } else { Err(format!("{local} records are local")) }
        });
        trimmed.await?;
        run.bed.store.proxy().set_delay(CALL_DELAY);
        Ok(())
    }

    async fn sum_of_offsets(&self, side: &Side, spec: OffsetSpec) -> anyhow::Result<u64> {
        let wanted = (0..self.partitions).map(|partition| Ok((at(&self.name, partition)?, spec)));
        let wanted = wanted.collect::<anyhow::Result<Vec<_>>>()?;
        let found = side.admin.cluster().offsets(&wanted, Isolation::ReadUncommitted).await;
        found.into_values().map(|found| Ok(found?.offset.context("no offset")?.0.unsigned_abs())).sum()
    }

    fn reading_all(&self) -> Consume {
        Consume { records: self.records, record_size: RECORD_SIZE, fetch_size: 1 << 20 }
    }

    /// The milliseconds until a consumer has its first record, from an offset after a tenth of partition 0.
    async fn first_record_ms(&self, side: &Side) -> anyhow::Result<f64> {
        // The client connects to the leader before the time counts.
        let offset = self.sum_of_offsets(side, OffsetSpec::Latest).await? / 10;
        let offset = Offset(i64::try_from(offset)? / i64::from(self.partitions));
        let mut consumer = Consumer::new(side.admin.cluster(), ConsumerOptions::default());
        let start = Instant::now();
        consumer.assign(at(&self.name, 0)?, Position::Offset(offset));
        let records = consumer.poll(PATIENCE).await?;
        ensure!(records.first().is_some_and(|record| record.offset == offset), "no record at {offset}");
        Ok(ms_since(start))
    }
}

/// Empties the cache of [`READ_NODE`]. Returns the milliseconds from its start until it serves the topic.
async fn restart(run: &mut Run<'_>, topic: &Topic) -> anyhow::Result<f64> {
    run.bed.klamm.node(READ_NODE).terminate(PATIENCE).await?;
    let start = Instant::now();
    run.bed.start_again(System::Klamm, READ_NODE)?;
    topic.sum_of_offsets(&run.bed.side(System::Klamm), OffsetSpec::Latest).await?;
    let time = ms_since(start);
    run.bed.wait_ready(System::Klamm).await?;
    Ok(time)
}

/// Reports the median of each figure of the passes.
fn report<const N: usize>(
    run: &mut Run<'_>,
    row: &str,
    load: &str,
    passes: &[[(&str, f64); N]],
) -> anyhow::Result<()> {
    for (index, (what, _)) in passes.first().into_iter().flatten().enumerate() {
        let values = passes.iter().filter_map(|pass| pass.get(index)).map(|(_, value)| *value).collect();
        run.report.figure(row, &format!("{what}: {load}"), &[(KLAMM.name, values)])?;
    }
    Ok(())
}

fn records_in(mib: u64) -> u64 {
    (mib << 20) / RECORD_SIZE as u64
}

fn ms_since(start: Instant) -> f64 {
    start.elapsed().as_secs_f64() * 1000.0
}

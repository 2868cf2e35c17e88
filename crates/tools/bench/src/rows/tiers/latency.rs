//! The latency of a producer while its brokers use the store, beside that of a topic without tiering.

use std::thread;

use anyhow::{Context, anyhow, ensure};
use klamm_client::{ConfigOperation, ConfigResource};
use klamm_tests::stores::StoreFault;

use super::{RECORD_SIZE, TIERED, Topic};
use crate::bed::System;
use crate::load::paced::Paced;
use crate::load::{Sample, Tool};
use crate::machine;
use crate::report::Line;
use crate::rows::{Entry, KLAMM, Run};

const LOAD: Paced = Paced { rate: 8_192.0, record_size: RECORD_SIZE, batch_size: 16 << 10, seconds: 4 };
/// A segment is full once a second.
const SEGMENT: (&str, &str) = ("segment.bytes", "8388608");
/// More than the cache holds, so that each reading is cold.
const COLD_MIB: u64 = 256;
/// With this quota, a reading lasts for a whole pass.
const COLD_BYTES_PER_SECOND: u64 = (COLD_MIB << 20) / (LOAD.seconds + 1);

const CALM: Entry = Entry { name: "without tiering", topic: &[SEGMENT], replicas: 3, ..KLAMM };
const UPLOADING: Entry = Entry { name: "uploading", topic: &[SEGMENT, TIERED], ..CALM };
const READING: Entry = Entry { name: "beside a cold reader", ..CALM };
const DEAD: Entry = Entry { name: "with the store gone", ..UPLOADING };
const ENTRIES: [Entry; 4] = [UPLOADING, CALM, READING, DEAD];

pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let cold = Topic::remote(run, 1, COLD_MIB).await?;
    change_quota(run, ConfigOperation::Set(COLD_BYTES_PER_SECOND.to_string())).await?;
    let passes = run.options.passes;
    let entries: Vec<_> = ENTRIES.into_iter().filter(|entry| !run.skips(entry.name)).collect();
    let found = run.turns(&entries, passes, async |run, entry| pass(run, entry, &cold).await).await?;
    report(run, row, "p50", &found, |sample| sample.p50_ms)?;
    report(run, row, "p99", &found, |sample| sample.p99_ms)?;
    change_quota(run, ConfigOperation::Delete).await?;
    run.bed.delete(System::Klamm, &cold.name).await
}

async fn change_quota(run: &mut Run<'_>, change: ConfigOperation) -> anyhow::Result<()> {
    let changes = [("remote.log.manager.fetch.max.bytes.per.second".to_owned(), change)];
    Ok(run.bed.side(System::Klamm).admin.alter_configs(&ConfigResource::AllBrokers, &changes).await?)
}

async fn pass(run: &mut Run<'_>, entry: &Entry, cold: &Topic) -> anyhow::Result<Sample> {
    run.on_new_topic(entry, 1, |run, side, topic| {
        let tools = run.tools;
        let proxy = run.bed.store.proxy();
        let requests = proxy.requests();
        proxy.set_fault((entry.name == DEAD.name).then_some(StoreFault::Gone));
        let sample = thread::scope(|scope| {
            // A real consumer has its own machine.
            let read =
                || machine::in_idle_time(|| cold.reading_all().run(Tool::Perf, tools, side, &cold.name));
            let reader = (entry.name == READING.name).then(|| scope.spawn(read));
            let sample = LOAD.run(tools, side, topic);
            if let Some(reader) = reader {
                reader.join().map_err(|_| anyhow!("the reader has panicked"))??;
            }
            sample
        });
        proxy.set_fault(None);
        ensure!(entry.name == CALM.name || proxy.requests() > requests, "the store was not called");
        Ok(sample?.acknowledged)
    })
    .await
}

/// Compares each entry with [`CALM`].
fn report(
    run: &mut Run<'_>,
    row: &str,
    quantile: &str,
    found: &[Line],
    value: fn(&Sample) -> Option<f64>,
) -> anyhow::Result<()> {
    let lines = found.iter().map(|line| (&*line.contender, line.samples.iter().filter_map(value).collect()));
    let lines: Vec<(&str, Vec<f64>)> = lines.collect();
    let calm = lines.iter().find(|(name, _)| *name == CALM.name).context("no calm passes")?;
    let what = format!("ms until an acknowledgement, {quantile}: 8 MiB/s in batches of 16 KiB");
    for line in lines.iter().filter(|(name, _)| *name != CALM.name) {
        run.report.figure(row, &what, &[calm.clone(), line.clone()])?;
    }
    Ok(())
}

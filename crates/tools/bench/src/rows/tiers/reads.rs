//! Reads of records that are only in the store, from a broker whose cache is empty.

use super::{Topic, report, restart};
use crate::bed::System;
use crate::load::Tool;
use crate::rows::Run;

/// Four times the default cache.
const MIB: u64 = 1024;

pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    for partitions in [1, 250] {
        let load = format!("{} MiB in {partitions} partitions", run.scaled(MIB));
        if run.skips(&load) {
            continue;
        }
        let topic = Topic::remote(run, partitions, run.scaled(MIB)).await?;
        let mut passes = Vec::new();
        for _ in 0..run.options.passes {
            passes.push(pass(run, &topic).await?);
        }
        report(run, row, &load, &passes)?;
        run.bed.delete(System::Klamm, &topic.name).await?;
    }
    Ok(())
}

async fn pass(run: &mut Run<'_>, topic: &Topic) -> anyhow::Result<[(&'static str, f64); 4]> {
    restart(run, topic).await?;
    let first = topic.first_record_ms(&run.bed.side(System::Klamm)).await?;
    restart(run, topic).await?;
    let side = run.bed.side(System::Klamm);
    let before = run.bed.store.proxy().response_bytes();
    let read = topic.reading_all().run(Tool::Perf, run.tools, &side, &topic.name)?;
    let fetched_mib = (run.bed.store.proxy().response_bytes() - before) as f64 / f64::from(1 << 20);
    Ok([
        ("ms until the first record", first),
        ("MiB/s", read.mib_per_second),
        ("bytes fetched for each byte of values served", fetched_mib / read.mib),
        ("seconds of the brokers' CPU for a GiB", read.broker_seconds_per_gib()),
    ])
}

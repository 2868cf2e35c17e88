//! The row `footprint`: the memory and CPU time of idle nodes, and their memory after a load.

use std::time::Duration;

use tokio::time::sleep;

use super::Run;
use crate::bed::System;
use crate::load::{Produce, Tool};
use crate::machine;

const IDLE: Duration = Duration::from_secs(10);
const SYSTEMS: [System; 2] = [System::Klamm, System::Kafka];

pub(super) async fn run(run: &mut Run<'_>) -> anyhow::Result<()> {
    let nodes = run.bed.nodes;
    let mut fresh = [Vec::new(), Vec::new()];
    let mut cores = [Vec::new(), Vec::new()];
    sleep(run.scaled_time(IDLE)).await;
    let mut before = Vec::new();
    for system in SYSTEMS {
        before.push(machine::cpu_of(&run.bed.side(system).pids)?);
    }
    sleep(run.scaled_time(IDLE)).await;
    for (index, system) in SYSTEMS.iter().enumerate() {
        let pids = run.bed.side(*system).pids;
        fresh[index].push(machine::memory_kib(&pids, "VmRSS")? / 1024.0);
        cores[index].push((machine::cpu_of(&pids)? - before[index]) / run.scaled_time(IDLE).as_secs_f64());
    }
    add_figure(run, "footprint", &format!("MiB resident, {nodes} nodes that have just started"), fresh)?;
    add_figure(run, "footprint", &format!("share of a core, {nodes} idle nodes"), cores)?;
    loaded(run).await
}

fn add_figure(run: &mut Run<'_>, row: &str, what: &str, values: [Vec<f64>; 2]) -> anyhow::Result<()> {
    let [klamm, kafka] = values;
    run.report.figure(row, what, &[("Klamm", klamm), ("Kafka", kafka)])
}

/// Memory after load: the replicas of every record are on all nodes.
async fn loaded(run: &mut Run<'_>) -> anyhow::Result<()> {
    let load = Produce {
        records: run.scaled(1_000_000),
        record_size: 1024,
        batch_size: 64 << 10,
        codec: "none",
        acks: "all",
        in_flight: 5,
        connections: 2,
    };
    let replicas = i16::try_from(run.bed.nodes.min(3))?;
    let (mut after, mut peak) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for (index, system) in SYSTEMS.iter().enumerate() {
        let (topic, side) = (run.topic_name(), run.bed.side(*system));
        side.create(&topic, 12, replicas, &[]).await?;
        load.run(Tool::Perf, run.tools, &side, &topic)?;
        after[index].push(machine::memory_kib(&side.pids, "VmRSS")? / 1024.0);
        peak[index].push(machine::memory_kib(&side.pids, "VmHWM")? / 1024.0);
        run.bed.delete(*system, &topic).await?;
    }
    let what = |text: &str| {
        format!(
            "MiB resident, {text} {} MiB with {replicas} replicas, acks=all, 12 partitions",
            load.records >> 10
        )
    };
    add_figure(run, "footprint", &what("right after"), after)?;
    add_figure(run, "footprint", &what("at most while or before taking"), peak)
}

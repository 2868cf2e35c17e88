//! What must not grow with the remote data: memory, the start of a node, and the copy of a new replica.

use klamm_types::BrokerId;
use tokio::time::Instant;

use super::{READ_NODE, Topic, ms_since, report, restart};
use crate::bed::System;
use crate::bed::nodes::{at, impatient, wait_shown};
use crate::machine;
use crate::rows::Run;

const LOCAL_MIB: u64 = 16;
/// Small, so that the manifest of the larger size has a page.
const SEGMENT_MIB: u64 = 4;
const NEW_NODE: u16 = 2;

pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let local = (LOCAL_MIB << 20).to_string();
    let segment = (SEGMENT_MIB << 20).to_string();
    let settings = [("local.retention.bytes", &*local), ("segment.bytes", &*segment)];
    let mut topic = Topic::create(run, 1, &settings).await?;
    for factor in [10, 100] {
        let remote_mib = run.scaled(factor * LOCAL_MIB);
        topic.grow_to(run, LOCAL_MIB + remote_mib, LOCAL_MIB + SEGMENT_MIB).await?;
        let mut passes = Vec::new();
        for _ in 0..run.options.passes {
            passes.push(pass(run, &topic).await?);
        }
        report(run, row, &format!("{LOCAL_MIB} MiB local, {remote_mib} MiB remote"), &passes)?;
    }
    run.bed.delete(System::Klamm, &topic.name).await
}

async fn pass(run: &mut Run<'_>, topic: &Topic) -> anyhow::Result<[(&'static str, f64); 4]> {
    let start = restart(run, topic).await?;
    let pid = run.bed.klamm.node(READ_NODE).pid();
    let memory = machine::memory_kib(pid.as_slice(), "VmRSS")? / 1024.0;
    let first = topic.first_record_ms(&run.bed.side(System::Klamm)).await?;
    let copy = reassign(run, topic, &[READ_NODE, NEW_NODE]).await?;
    reassign(run, topic, &[READ_NODE]).await?;
    Ok([
        ("ms from a node's start until it serves", start),
        ("MiB of its memory then", memory),
        ("ms until the first remote record", first),
        ("ms until a new replica is in sync", copy),
    ])
}

/// Returns the milliseconds until exactly these replicas are in sync.
async fn reassign(run: &mut Run<'_>, topic: &Topic, nodes: &[u16]) -> anyhow::Result<f64> {
    let side = run.bed.side(System::Klamm);
    let replicas = nodes.iter().map(|id| BrokerId(i32::from(*id))).collect();
    let start = Instant::now();
    side.admin.reassign(&[(at(&topic.name, 0)?, Some(replicas))]).await?;
    wait_shown(&impatient(side.endpoints()?), &topic.name, "the move ends", |view| {
        view.partitions.iter().all(|partition| partition.in_sync_replicas.len() == nodes.len())
    })
    .await?;
    Ok(ms_since(start))
}

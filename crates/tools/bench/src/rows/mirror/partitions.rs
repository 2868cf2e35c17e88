//! The row `mirror-partitions`: the CPU time and the memory of a copier between two nodes of Klamm, with 1,000
//! and with 10,000 partitions. Each size is measured once, since creating the partitions takes most of the time.

use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use klamm_client::{OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::setup;
use tokio::time::{Instant, interval, sleep};

use super::{mirror_of, partitions_of, until_it_has};
use crate::bed::System;
use crate::machine;
use crate::rows::Run;

/// A mirror needs two clusters with different ids.
const TARGET_ID: &str = "kLaMmBeNcHtArGeTiD0001";
/// One request cannot create 10,000 partitions, so both sizes are one percent smaller.
const SIZES: [u64; 2] = [990, 9_900];
/// Two of the copier's rounds for settings and offsets fall into this time.
const WATCH_TIME: Duration = Duration::from_secs(10);
const RECORD_INTERVAL: Duration = Duration::from_millis(10);
/// A look at all partitions is itself work for the target.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
const TITLES: [&str; 5] = [
    "seconds until a first record of each partition is copied",
    "the copier's seconds of CPU until then",
    "its share of a core while no record comes",
    "its share of a core at 100 records a second",
    "its MiB resident at the peak",
];

pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    run.bed.pause_others(System::Klamm).await?;
    let mut sizes = Vec::new();
    for size in SIZES.map(|size| run.scaled(size)) {
        sizes.push((format!("{size} partitions:"), measure(run, i32::try_from(size)?).await?));
    }
    for (figure, title) in TITLES.iter().enumerate() {
        let values: Vec<_> = sizes.iter().map(|(size, found)| (size.as_str(), vec![found[figure]])).collect();
        run.report.figure(row, title, &values)?;
    }
    run.bed.resume_all().await
}

async fn measure(run: &mut Run<'_>, count: i32) -> anyhow::Result<[f64; 5]> {
    let topic = run.topic_name();
    let source = run.bed.side(System::Klamm);
    source.create(&topic, count, 1, &[]).await?;
    source.settled(&topic, 1).await?;
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }.with("klamm.cluster.id", TARGET_ID);
    let target = Cluster::start(&spec.with_default_timeouts()).await?;
    let partitions = partitions_of(&topic, count)?;
    let mirror = mirror_of(&topic, &source, &target.bootstrap())?;

    let start = Instant::now();
    let copier = mirror.run(&[]);
    let pid = [copier.id()];
    until_it_has(&target.client(), &partitions, count.into(), LOOK_INTERVAL)
        .await
        .with_context(|| mirror.logged())?;
    let first_time = start.elapsed().as_secs_f64();
    let first_cpu = machine::exact_cpu_of(copier.id())?;

    let watch_time = run.scaled_time(WATCH_TIME);
    sleep(watch_time).await;
    let idle_end_cpu = machine::exact_cpu_of(copier.id())?;

    let producer = Producer::new(source.admin.cluster().clone(), ProducerOptions::default());
    let records = usize::try_from(watch_time.as_millis() / RECORD_INTERVAL.as_millis())?;
    let mut ticks = interval(RECORD_INTERVAL);
    for at in partitions.iter().cycle().take(records) {
        ticks.tick().await;
        drop(producer.send(at, OwnedRecord::of_value(setup::now(), Bytes::from_static(b"later"))).await?);
    }
    let busy_end_cpu = machine::exact_cpu_of(copier.id())?;
    until_it_has(&target.client(), &partitions, i64::from(count) + i64::try_from(records)?, LOOK_INTERVAL)
        .await?;
    let memory = machine::memory_kib(&pid, "VmHWM")? / 1024.0;

    drop((copier, target));
    run.bed.delete(System::Klamm, &topic).await?;
    let share = |cpu: f64| cpu / watch_time.as_secs_f64();
    Ok([first_time, first_cpu, share(idle_end_cpu - first_cpu), share(busy_end_cpu - idle_end_cpu), memory])
}

//! The row `mirror-lag`: how long after Kafka's acknowledgement a record can be read in the copy, and how long
//! `mirror stop` takes once the producers have ended.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use klamm_client::{OwnedRecord, Producer, ProducerOptions};
use klamm_tests::distribution::Distribution;
use klamm_tests::process::Process;
use klamm_tests::setup;
use tokio::time::{Instant, sleep};

use super::{COPIER, mirror_of, partitions_of, until_it_has};
use crate::bed::nodes::at;
use crate::bed::{Side, System};
use crate::load::Produce;
use crate::rows::Run;

const PARTITIONS: i32 = 12;
const RECORDS_A_SECOND: u64 = 10_000;
const LOAD_TIME: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
const LOAD: Produce = Produce {
    records: u32::MAX as u64,
    record_size: 1024,
    batch_size: 16 << 10,
    codec: "none",
    acks: "all",
    in_flight: 5,
    connections: 1,
};

pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let mut passes = Vec::new();
    for _ in 0..run.options.passes {
        passes.push(pass(run).await?);
    }
    let load = format!("{} records of 1 KiB a second", run.scaled(RECORDS_A_SECOND));
    let titles = [
        format!("ms of lag at p50, {load}"),
        format!("ms of lag at p99, {load}"),
        format!("ms of lag at most, {load}"),
        "seconds of `mirror stop`".to_owned(),
    ];
    for (figure, title) in titles.iter().enumerate() {
        run.report.figure(row, title, &[(COPIER, passes.iter().map(|pass| pass[figure]).collect())])?;
    }
    Ok(())
}

async fn pass(run: &mut Run<'_>) -> anyhow::Result<[f64; 4]> {
    let topic = run.topic_name();
    let kafka = run.bed.side(System::Kafka);
    let klamm = run.bed.side(System::Klamm);
    kafka.create(&topic, PARTITIONS, 1, &[]).await?;
    kafka.settled(&topic, 1).await?;
    let mirror = mirror_of(&topic, &kafka, &klamm.endpoints()?)?;
    let copier = mirror.run(&[]);
    let partitions = partitions_of(&topic, PARTITIONS)?;
    until_it_has(klamm.admin.cluster(), &partitions, PARTITIONS.into(), PROBE_INTERVAL).await?;

    let mut load = LOAD.perf(run.tools, &kafka, &topic, run.scaled_time(LOAD_TIME).as_secs());
    load.args(["--rate", &run.scaled(RECORDS_A_SECOND).to_string()]).stdout(Stdio::null());
    let lags = probe(Process::spawn(&mut load)?, &kafka, &klamm, &topic).await?;
    let start = Instant::now();
    let stopped = mirror.output(&["stop", &topic, "--timeout", "120"]).await;
    let stop_time = start.elapsed();
    ensure!(stopped.code == Some(0), "{}{}", stopped.stdout, stopped.stderr);

    drop(copier);
    run.bed.delete(System::Kafka, &topic).await?;
    run.bed.delete(System::Klamm, &topic).await?;
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|part| lags.quantile(part).as_secs_f64() * 1000.0);
    Ok([p50, p99, max, stop_time.as_secs_f64()])
}

/// Times single records among the load's, until the load ends. The copy is polled every 6 ms or so, which is the
/// precision.
async fn probe(mut load: Process, source: &Side, copy: &Side, topic: &str) -> anyhow::Result<Distribution> {
    let producer = Producer::new(source.admin.cluster().clone(), ProducerOptions::default());
    let mut lags = Distribution::default();
    loop {
        if let Some(status) = load.try_wait()? {
            ensure!(status.success(), "the load: {status}");
            return Ok(lags);
        }
        let partition = [at(topic, i32::try_from(lags.len())? % PARTITIONS)?];
        let record = OwnedRecord::of_value(setup::now(), Bytes::from_static(b"probe"));
        let offset = producer.send(&partition[0], record).await?.wait().await?.offset.context("no offset")?;
        let acknowledged = Instant::now();
        until_it_has(copy.admin.cluster(), &partition, offset.0 + 1, Duration::ZERO).await?;
        lags.add(acknowledged.elapsed());
        sleep(PROBE_INTERVAL).await;
    }
}

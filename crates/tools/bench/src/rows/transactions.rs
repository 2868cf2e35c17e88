//! Transactions of 100 records, one after the other. The settings of a contender apply to the topic of
//! the records, and not to that of the coordinator.

use std::process::Command;

use anyhow::{Context, ensure};
use klamm_tests::tools::{self, JavaProgram};
use serde::Deserialize;

use super::produce::{BROKERS, KAFKA};
use super::{Entry, Run};

const RECORDS: u64 = 100;
/// The length of a round of the warm-up.
const WARM_UP_SECONDS: u64 = 40;

/// What `TransactionRate` prints.
#[derive(Deserialize)]
struct Rate {
    per_second: f64,
    /// The same records without transactions, acknowledged as often.
    plain_per_second: f64,
    /// The CPU time of all brokers for the records of one transaction, with and without it.
    cpu_ms: f64,
    plain_cpu_ms: f64,
    /// A transaction of one record, from its beginning until it is committed.
    small_p50_ms: f64,
    small_p99_ms: f64,
    /// From the call of the commit until a consumer has the last record.
    visible_p50_ms: f64,
    visible_p99_ms: f64,
}

type Figure = fn(&Rate) -> f64;

pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    warm_kafka(run).await?;
    let program = compile(run, "TransactionRate")?;
    let transactions = run.scaled(2_000).to_string();
    let passes = run.options.passes.min(3);
    let entries = run.entries(&BROKERS);
    let found = run.take_turns(&entries, passes, async |run, entry| {
        let (topic, side) = (run.topic_name(), run.bed.side(entry.system));
        side.create(&topic, 1, entry.replicas, entry.topic).await?;
        let mut command = program.command();
        command.args([&side.bootstrap, &topic, &transactions, &RECORDS.to_string()]);
        command.args(side.pids.iter().map(u32::to_string));
        let rate: Rate = serde_json::from_slice(&stdout_of(&mut command)?)?;
        run.bed.delete(entry.system, &topic).await?;
        Ok(rate)
    });
    let found = found.await?;
    let values = |value: Figure| -> Vec<(&str, Vec<f64>)> {
        let lines = entries.iter().zip(&found);
        lines.map(|(entry, rates)| (entry.name, rates.iter().map(value).collect())).collect()
    };
    let report = &mut *run.report;
    report.rate(row, "transactions of 100 records of 1 KiB per second", &values(|rate| rate.per_second))?;
    report.rate(row, "the same without transactions, per second", &values(|rate| rate.plain_per_second))?;
    let figures: [(&str, Figure); 7] = [
        ("percent more time than without transactions", |rate| {
            (rate.plain_per_second / rate.per_second - 1.0) * 100.0
        }),
        ("CPU of all brokers for a transaction, in ms", |rate| rate.cpu_ms),
        ("percent more CPU of the brokers than without transactions", |rate| {
            (rate.cpu_ms / rate.plain_cpu_ms - 1.0) * 100.0
        }),
        ("a transaction of one record, p50 in ms", |rate| rate.small_p50_ms),
        ("a transaction of one record, p99 in ms", |rate| rate.small_p99_ms),
        ("from the commit until a consumer of committed records has them, p50 in ms", |rate| {
            rate.visible_p50_ms
        }),
        ("from the commit until a consumer of committed records has them, p99 in ms", |rate| {
            rate.visible_p99_ms
        }),
    ];
    figures.into_iter().try_for_each(|(what, figure)| report.figure(row, what, &values(figure)))
}

/// Under the measured load alone, Kafka still compiles after seven minutes.
async fn warm_kafka(run: &mut Run<'_>) -> anyhow::Result<()> {
    if run.options.warm_up == 0 {
        return Ok(());
    }
    let program = compile(run, "TransactionLoad")?;
    let partitions = i32::from(run.bed.nodes);
    run.bed.pause_others(KAFKA.system).await?;
    let mut round = async |run: &mut Run<'_>, entry: &Entry| {
        run.on_new_topic(entry, partitions, |_, side, topic| {
            stdout_of(program.command().args([&side.bootstrap, topic, &WARM_UP_SECONDS.to_string()]))
        })
        .await
    };
    let pids = run.bed.side(KAFKA.system).pids;
    run.warm_with(pids, &KAFKA, &mut round).await.map(drop)
}

fn compile(run: &Run<'_>, name: &str) -> anyhow::Result<JavaProgram> {
    let source = tools::workspace().join(format!("tests/clients/java/{name}.java"));
    Ok(JavaProgram::compile(run.tools.jars.clone(), &source)?)
}

fn stdout_of(command: &mut Command) -> anyhow::Result<Vec<u8>> {
    let output = command.output().context("run Java")?;
    ensure!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

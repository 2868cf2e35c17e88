//! The rows on capped volumes, where the disk is the limit and not the processor.
//!
//! The cap holds only while a pass is measured. Topics are created and deleted, and Kafka is warmed, without it.

mod bursts;
mod steady;

use anyhow::ensure;
use klamm_tests::volume::{self, Cap, FileSystem};
use klamm_types::TopicPartition;

use super::{Entry, Row, Run};
use crate::Options;
use crate::bed::System;
use crate::bed::nodes::{at, wait_in_sync};
use crate::report::number;

/// The name of all these rows in `--rows`.
pub(super) const ALL: &str = "capped";
pub(super) const BURSTS: &str = "capped-bursts";
const PASSES_MAX: usize = 3;

#[derive(Clone, Copy, Debug)]
pub(super) enum Case {
    Bursts,
    Sustained,
    Latency,
}

#[derive(clap::Args)]
#[command(next_help_heading = "The rows capped-*")]
pub(crate) struct CappedOptions {
    /// The MiB that a volume writes per second
    #[arg(long, value_name = "MIB_PER_S", default_value_t = 25, value_parser = clap::value_parser!(u32).range(1..))]
    volume_rate: u32,
    /// The writes that a volume completes per second
    #[arg(long, value_name = "N", default_value_t = 3_000, value_parser = clap::value_parser!(u32).range(1..))]
    volume_iops: u32,
    /// Set `klamm.disk.bytes.per.second` and `klamm.disk.iops` to these two values
    #[arg(long)]
    pub(super) volume_stated: bool,
    /// The file system of the volumes: ext4 or xfs
    #[arg(long, value_name = "NAME", default_value = "ext4", value_parser = file_system)]
    pub(super) volume_fs: FileSystem,
}

fn file_system(name: &str) -> Result<FileSystem, &'static str> {
    [FileSystem::Ext4, FileSystem::Xfs]
        .into_iter()
        .find(|it| it.name() == name)
        .ok_or("it is not ext4 or xfs")
}

impl CappedOptions {
    pub(super) fn cap(&self) -> Cap {
        Cap { bytes_per_second: u64::from(self.volume_rate) << 20, iops: self.volume_iops }
    }
}

/// Leaves these rows out if they cannot run. That is an error only if `--rows` names them.
pub(super) fn remove_if_unavailable(options: &Options, rows: &mut Vec<&Row>) -> anyhow::Result<()> {
    if !rows.iter().any(|row| row.is_capped()) {
        return Ok(());
    }
    let obstacle = if options.disk.is_slow() {
        Some("the machine's own disk, without --disk-rate and --disk-sync".to_owned())
    } else {
        volume::available(options.capped.volume_fs).err().map(|missing| missing.to_string())
    };
    if let Some(needs) = obstacle {
        ensure!(options.rows.is_empty(), "the rows capped-* need {needs}");
        println!("skipped: the rows capped-* need {needs}");
        rows.retain(|row| !row.is_capped());
    }
    Ok(())
}

pub(super) async fn run(run: &mut Run<'_>, row: &'static str, case: Case) -> anyhow::Result<()> {
    let CappedOptions { volume_rate, volume_iops, volume_fs, .. } = &run.options.capped;
    run.report.disk = format!("{} volumes of {volume_rate} MiB/s and {volume_iops} IOPS", volume_fs.name());
    println!("\n{row}: {}\n", run.report.disk);
    match case {
        Case::Bursts => bursts::run(run, row).await,
        Case::Sustained => steady::sustained(run, row).await,
        Case::Latency => steady::latency(run, row).await,
    }
}

/// The named figures of one pass.
type Figures = Vec<(&'static str, f64)>;

/// Lets the entries take turns, prints each pass when it ends, and then a line for each figure.
async fn table(
    run: &mut Run<'_>,
    [row, what]: [&str; 2],
    all: &[Entry],
    mut measure: impl AsyncFnMut(&mut Run<'_>, &Entry) -> anyhow::Result<Figures>,
) -> anyhow::Result<()> {
    if run.skips(what) {
        return Ok(());
    }
    let entries = run.entries(all);
    // An uncounted pass of bursts would take minutes.
    let passes = usize::from(row == BURSTS)..=run.options.passes.min(PASSES_MAX);
    run.report.is_kafka_warm = run.is_kafka_warm;
    let found = run.take_passes(&entries, passes, async |run, entry| {
        let figures = measure(run, entry).await?;
        let text: Vec<_> = figures.iter().map(|(name, value)| format!("{} {name}", number(*value))).collect();
        run.report.pass([row, what, entry.name], &text.join("; "), &figures)?;
        run.bed.volumes(entry.system).trim()?;
        Ok(figures)
    });
    let found = found.await?;
    if run.bed.has(System::Kafka) && !run.report.is_kafka_warm {
        println!("{row}: {what}: Kafka is not warm");
    }
    for (index, (name, _)) in found[0][0].iter().enumerate() {
        let values = |passes: &Vec<Figures>| passes.iter().map(|figures| figures[index].1).collect();
        let values: Vec<_> = entries.iter().map(|entry| entry.name).zip(found.iter().map(values)).collect();
        run.report.figures(row, &format!("{what}: {name}"), &values, None)?;
    }
    Ok(())
}

/// Creates a topic whose replicas are in sync, and returns its name and its partitions.
async fn create_topic(
    run: &mut Run<'_>,
    entry: &Entry,
    partitions: i32,
) -> anyhow::Result<(String, Vec<TopicPartition>)> {
    let topic = run.topic_name();
    // The last pass may have left a broker fenced.
    run.bed.wait_ready(entry.system).await?;
    let side = run.bed.side(entry.system);
    side.create(&topic, partitions, entry.replicas, entry.topic).await?;
    wait_in_sync(side.admin.cluster(), &topic, usize::try_from(entry.replicas)?).await?;
    let partitions = (0..partitions).map(|partition| at(&topic, partition)).collect::<anyhow::Result<_>>()?;
    Ok((topic, partitions))
}

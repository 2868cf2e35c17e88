//! A hundred thousand partitions with three replicas: their creation, a failover, and the return of a killed node.
//! Kafka cannot hold so many on one machine, since it maps two files of each into memory.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use klamm_client::Cluster as Client;
use klamm_protocol::messages::metadata_response::MetadataResponsePartition;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::partitions::{PER_TOPIC, create};
use super::{KLAMM, Run};
use crate::bed::System;
use crate::bed::nodes::PATIENCE;
use crate::machine;

const TOPICS: u64 = 100;
/// The file in which a log directory keeps its recovery points.
const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// The file with the summaries of idle logs, whose second line is their number.
const SUMMARIES: &str = "log-summaries";
/// A node with at most this many logs keeps no summaries.
const SMALL_NODE_LOGS_MAX: u64 = 10_000;
/// The bare programs create only one in so many of the directories, because removing them takes as long again.
const BARE_PART: u64 = 10;
const CHECKPOINT_TIME_MAX: Duration = Duration::from_secs(900);

pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let names: Vec<_> = (0..run.scaled(TOPICS)).map(|_| run.topic_name()).collect();
    let count = names.len() as u64 * PER_TOPIC;
    let report = |run: &mut Run<'_>, what: &str, values: Vec<f64>| {
        run.report.figure(
            row,
            &format!("{what}, {count} partitions of three replicas"),
            &[(KLAMM.name, values)],
        )
    };
    let bare =
        (0..run.options.passes.min(3)).map(|_| create_bare(run, count)).collect::<anyhow::Result<_>>()?;
    let what = format!(
        "s to create a directory with one file for each replica, {count} partitions of three replicas"
    );
    run.report.figure(row, &what, &[("bare", bare)])?;
    let start = Instant::now();
    for name in &names {
        create(run, System::Klamm, name, i32::try_from(PER_TOPIC)?).await?;
    }
    // A broker shows a partition only after it has created its replica.
    for id in run.bed.ids() {
        until_all(&run.bed.klamm.client_at(id), &names, is_in_sync).await?;
    }
    report(run, "s to create them", vec![start.elapsed().as_secs_f64()])?;
    let start = Instant::now();
    let side = run.bed.side(System::Klamm);
    for name in &names {
        side.settled(name, 3).await?;
    }
    report(run, "s to write a first record to each", vec![start.elapsed().as_secs_f64()])?;
    let victim = run.bed.broker_only(System::Klamm).await?;
    let (_, returned) = kill_and_start(run, &names, victim).await?;
    report(run, "s until a node that is killed right after that is in sync", vec![returned])?;
    until_checkpointed(run, count).await?;
    let memory = machine::memory_kib(&run.bed.side(System::Klamm).pids, "VmRSS")? / 1024.0 / 3.0;
    report(run, "MiB resident for each node", vec![memory])?;
    let mut failovers = Vec::new();
    let mut returns = Vec::new();
    for _ in 0..run.options.passes.min(3) {
        drop(run.bed.side(System::Klamm).admin.elect_leaders(false, None).await?);
        let is_preferred =
            |one: &MetadataResponsePartition| one.replica_nodes.first() == Some(&one.leader_id);
        until_all(&run.bed.klamm.client(), &names, is_preferred).await?;
        let victim = run.bed.broker_only(System::Klamm).await?;
        let (failover, returned) = kill_and_start(run, &names, victim).await?;
        failovers.push(failover);
        returns.push(returned);
    }
    report(run, "s from kill -9 of a broker that leads a third until all have leaders", failovers)?;
    report(run, "s from its start until it is in sync, with idle logs", returns)
}

/// Estimates the seconds that the file system needs for the files of `count` new partitions, with a thread for each node.
fn create_bare(run: &Run<'_>, count: u64) -> anyhow::Result<f64> {
    let homes = (0..3).map(|index| tempfile::tempdir_in(run.bed.disk_of(index)));
    let homes = homes.collect::<Result<Vec<_>, _>>()?;
    let fill = |home: &Path| {
        (0..count / BARE_PART).try_for_each(|number| {
            let directory = home.join(format!("bare-{number}"));
            fs::create_dir(&directory)?;
            fs::write(directory.join("partition.metadata"), [b'.'; 80])
        })
    };
    let start = Instant::now();
    let results = std::thread::scope(|scope| {
        let threads: Vec<_> = homes.iter().map(|home| scope.spawn(|| fill(home.path()))).collect();
        threads.into_iter().map(|thread| thread.join().ok()).collect::<Option<Vec<_>>>()
    });
    results.context("a thread has panicked")?.into_iter().collect::<Result<(), _>>()?;
    Ok(start.elapsed().as_secs_f64() * BARE_PART as f64)
}

/// Returns the seconds from the kill until others lead, and from the start until the node is in sync.
async fn kill_and_start(run: &mut Run<'_>, names: &[String], victim: u16) -> anyhow::Result<(f64, f64)> {
    let others = run.bed.others(System::Klamm, victim);
    let killed = Instant::now();
    run.bed.signal(System::Klamm, victim, Signal::KILL)?;
    until_all(&others, names, |one| one.leader_id >= 0 && one.leader_id != i32::from(victim)).await?;
    let failover = killed.elapsed();
    run.bed.clean_up_killed(System::Klamm, victim)?;
    until_all(&others, names, |one| !is_in_sync(one)).await?;
    let started = Instant::now();
    run.bed.start_again(System::Klamm, victim)?;
    until_all(&others, names, is_in_sync).await?;
    Ok((failover.as_secs_f64(), started.elapsed().as_secs_f64()))
}

fn is_in_sync(partition: &MetadataResponsePartition) -> bool {
    partition.isr_nodes.len() == 3
}

/// Waits until `is_wanted` holds for all partitions. It asks for one topic at a time, since repeated responses with
/// all topics would keep the nodes from their work.
async fn until_all(
    cluster: &Client,
    names: &[String],
    is_wanted: impl Fn(&MetadataResponsePartition) -> bool,
) -> anyhow::Result<()> {
    let start = Instant::now();
    for name in names {
        loop {
            let answer = cluster.metadata(Some(std::slice::from_ref(name))).await;
            let found = answer.iter().flat_map(|answer| &answer.topics).flat_map(|topic| &topic.partitions);
            if found.filter(|partition| is_wanted(partition)).count() as u64 == PER_TOPIC {
                break;
            }
            ensure!(start.elapsed() < PATIENCE, "{name} is not as wanted after {} s", PATIENCE.as_secs());
            sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

/// Waits until each node has stored a recovery point behind the record of each partition, and a large node also
/// the summary of each log.
async fn until_checkpointed(run: &Run<'_>, count: u64) -> anyhow::Result<()> {
    let start = Instant::now();
    for directory in run.bed.data_directories(System::Klamm) {
        loop {
            let points = fs::read_to_string(directory.join(RECOVERY_POINTS))?;
            let is_done = |line: &&str| line.starts_with(super::TOPIC_PREFIX) && !line.ends_with(" 0");
            let has_summaries = count <= SMALL_NODE_LOGS_MAX || count_summaries(&directory) >= Some(count);
            if has_summaries && points.lines().filter(is_done).count() as u64 >= count {
                break;
            }
            ensure!(start.elapsed() < CHECKPOINT_TIME_MAX, "{} lacks checkpoints", directory.display());
            sleep(Duration::from_secs(1)).await;
        }
    }
    Ok(())
}

fn count_summaries(directory: &Path) -> Option<u64> {
    BufReader::new(fs::File::open(directory.join(SUMMARIES)).ok()?).lines().nth(1)?.ok()?.parse().ok()
}

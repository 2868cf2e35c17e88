//! Consumer groups: how long they take to share partitions, commits of offsets, and what a million of them cost.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use klamm_tests::cluster::{HarnessError, wait_for};
use klamm_tests::distribution::Distribution;
use klamm_tests::group_load::{GroupLoad, SAMPLED_GROUPS};
use klamm_tests::light_group::{LightGroup, Protocol, coordinator, leave_all};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at, sleep};

use super::{Entry, KAFKA, KLAMM, Run};
use crate::bed::{Side, System};
use crate::machine;

const ENTRIES: [Entry; 2] = [KLAMM, KAFKA];
/// The members of `rebalances`, and what they share.
const MEMBERS: usize = 100;
const PARTITIONS: usize = 200;
/// Short, so that the coordinator's part of the time counts, and not the members'.
const HEARTBEAT: Duration = Duration::from_millis(20);
/// The times of a join and of a leave are means of so many.
const CHANGES: u32 = 10;
/// The groups of `offset-commits`, each with a connection that commits so often.
const COMMITTERS: usize = 100;
const COMMIT_INTERVAL: Duration = Duration::from_millis(10);
/// The groups that have a million offsets together, each one for all partitions of a topic.
const LOADED_GROUPS: u64 = 10_000;
const LOADED_PARTITIONS: usize = 100;
/// Members whose memory is measured. All must join and leave within a session timeout.
const LOADED_MEMBERS: u64 = 10_000;
const PATIENCE: Duration = Duration::from_secs(60);
/// The last version that names topics.
const BY_NAME: i16 = 9;

/// Neither system has an initial delay here.
pub(super) async fn rebalances(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    const STEPS: [&str; 3] = ["100 members join at once", "one more joins", "one leaves"];
    for protocol in [Protocol::Classic, Protocol::Consumer] {
        let measure = async |run: &mut Run<'_>, entry: &Entry| {
            let (topic, side) = (run.topic_name(), run.bed.side(entry.system));
            side.create(&topic, i32::try_from(PARTITIONS)?, 1, &[]).await?;
            let group =
                LightGroup::new(side.admin.cluster().clone(), topic.clone(), &topic, protocol).await?;
            let times = share(&Arc::new(LightGroup { heartbeat: HEARTBEAT, ..group })).await?;
            run.bed.delete(entry.system, &topic).await?;
            Ok(times)
        };
        let found = run.take_turns(&ENTRIES, run.options.passes, measure).await?;
        for (index, step) in STEPS.iter().enumerate() {
            let what = format!("ms until {PARTITIONS} partitions are shared, {protocol:?} protocol: {step}");
            run.report.figure(row, &what, &values(&found, |times| ms(times[index])))?;
        }
    }
    Ok(())
}

/// One value of each pass, by contender, as a report takes them.
fn values<T>(found: &[Vec<T>], value: impl Fn(&T) -> f64) -> Vec<(&'static str, Vec<f64>)> {
    ENTRIES
        .iter()
        .zip(found)
        .map(|(entry, passes)| (entry.name, passes.iter().map(&value).collect()))
        .collect()
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

async fn share(group: &Arc<LightGroup>) -> anyhow::Result<[Duration; 3]> {
    let begun = Instant::now();
    let mut members: Vec<_> = (0..MEMBERS).map(|number| group.join(number)).collect();
    group.shared(PARTITIONS, MEMBERS).await?;
    let formed = begun.elapsed();
    let mut joined = Duration::ZERO;
    let mut left = Duration::ZERO;
    for change in 0..CHANGES {
        // A change takes one heartbeat or two, depending on when it begins. So each begins at another phase.
        let phase = HEARTBEAT + HEARTBEAT * change / CHANGES;
        sleep(phase).await;
        let begun = Instant::now();
        members.push(group.join(MEMBERS + change as usize));
        group.shared(PARTITIONS, MEMBERS + 1).await?;
        joined += begun.elapsed() / CHANGES;
        sleep(phase).await;
        let begun = Instant::now();
        members.remove(0).leave().await;
        group.shared(PARTITIONS, MEMBERS).await?;
        left += begun.elapsed() / CHANGES;
    }
    leave_all(members).await;
    let faults = group.view.borrow().faults.clone();
    ensure!(faults.is_empty(), "{faults:?}");
    Ok([formed, joined, left])
}

/// Commits offsets at a fixed rate.
pub(super) async fn commits(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let seconds = run.scaled(20).max(2);
    let measure = async |run: &mut Run<'_>, entry: &Entry| {
        let (topic, side) = (run.topic_name(), run.bed.side(entry.system));
        side.create(&topic, 1, 1, &[]).await?;
        let found = commit(&side, &topic, Duration::from_secs(seconds)).await?;
        run.bed.delete(entry.system, &topic).await?;
        Ok(found)
    };
    let found = run.take_turns(&ENTRIES, run.options.passes.min(3), measure).await?;
    let load = format!(
        "{} commits a second by the clock from {COMMITTERS} groups, {seconds} s per pass",
        COMMITTERS as u128 * 1000 / COMMIT_INTERVAL.as_millis()
    );
    let p99 = values(&found, |(times, _)| ms(times.quantile(0.99)));
    run.report.figure(row, &format!("ms p99 from when a commit is due: {load}"), &p99)?;
    run.report.figure(
        row,
        &format!("µs of CPU per commit: {load}"),
        &values(&found, |(_, cpu_us)| *cpu_us),
    )?;
    if run.skips("a million offsets") { Ok(()) } else { many_offsets(run, row).await }
}

/// The times of all commits, and the broker's CPU time for each in microseconds.
async fn commit(side: &Side, topic: &str, time: Duration) -> anyhow::Result<(Distribution, f64)> {
    let mut committers = Vec::new();
    for number in 0..COMMITTERS {
        let client = side.admin.cluster().clone();
        let (group, topic) = (format!("committer-{number}"), topic.to_owned());
        // The first one has the cluster create its topic.
        let found = wait_for("the coordinator", PATIENCE, async || {
            let connection = coordinator(&client, &group).await.map_err(|error| error.to_string())?;
            let answer = connection.start(&request(&group, &topic, 0), BY_NAME, PATIENCE).await;
            let answer = answer.map_err(|error| error.to_string())?.wait().await;
            let answer = answer.map_err(|error| error.to_string())?;
            if is_committed(&answer) { Ok(connection) } else { Err(format!("{answer:?}")) }
        });
        committers.push((found.await?, group, topic));
    }
    let before = machine::cpu_of(&side.pids)?;
    let start = Instant::now();
    let deadline = start + time;
    let mut running = JoinSet::new();
    for (number, (connection, group, topic)) in (0..).zip(committers) {
        // Spread over the interval: commits that are due at the same moment would all share one append.
        let first = start + COMMIT_INTERVAL * number / u32::try_from(COMMITTERS)?;
        running.spawn(async move {
            let mut times = Vec::new();
            let mut clock = interval_at(first, COMMIT_INTERVAL);
            for offset in 1.. {
                let due = clock.tick().await;
                if due >= deadline {
                    break;
                }
                let sent = connection.start(&request(&group, &topic, offset), BY_NAME, PATIENCE).await?;
                let response = sent.wait().await?;
                ensure!(is_committed(&response), "{response:?}");
                times.push(due.elapsed());
            }
            anyhow::Ok(times)
        });
    }
    let mut times = Distribution::default();
    while let Some(done) = running.join_next().await {
        done??.into_iter().for_each(|time| times.add(time));
    }
    let cpu = machine::cpu_of(&side.pids)? - before;
    let count = times.len() as f64;
    Ok((times, cpu * 1e6 / count))
}

fn is_committed(response: &OffsetCommitResponse) -> bool {
    response.topics.iter().flat_map(|topic| &topic.partitions).all(|at| at.error_code == 0)
}

fn request(group: &str, topic: &str, offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition {
        committed_offset: offset,
        committed_metadata: Some(String::new()),
        ..OffsetCommitRequestPartition::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: topic.to_owned(),
        partitions: vec![partition],
        ..OffsetCommitRequestTopic::default()
    };
    OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    }
}

/// What groups cost a broker: bytes of memory for one of each, and the time from its start until it serves them.
struct Costs {
    group: f64,
    member: f64,
    offset: f64,
    start_with_few: Duration,
    start_with_all: Duration,
}

/// The second part of `offset-commits`. It restarts both brokers.
async fn many_offsets(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let groups = usize::try_from(run.scaled(LOADED_GROUPS))?.max(2 * SAMPLED_GROUPS);
    let members = usize::try_from(run.scaled(LOADED_MEMBERS))?;
    let mut found = Vec::new();
    for entry in ENTRIES {
        found.push(vec![costs(run, entry.system, groups, members).await.context(entry.name)?]);
    }
    let offsets = groups * LOADED_PARTITIONS;
    let start = |count: usize| format!("ms from the start of a broker until it serves {count} offsets");
    let memory = |what: &str| format!("bytes per {what} (Klamm: resident memory; Kafka: live heap)");
    let figures = [
        (start(SAMPLED_GROUPS), values(&found, |costs| ms(costs.start_with_few))),
        (start(offsets), values(&found, |costs| ms(costs.start_with_all))),
        (memory(&format!("group with one offset, of {groups}")), values(&found, |costs| costs.group)),
        (memory(&format!("member in groups of 10, of {members}")), values(&found, |costs| costs.member)),
        (memory(&format!("further offset, of {offsets}")), values(&found, |costs| costs.offset)),
    ];
    figures.iter().try_for_each(|(what, values)| run.report.figure(row, what, values))
}

async fn costs(run: &mut Run<'_>, system: System, groups: usize, members: usize) -> anyhow::Result<Costs> {
    let (topic, side) = (run.topic_name(), run.bed.side(system));
    side.create(&topic, i32::try_from(LOADED_PARTITIONS)?, 1, &[]).await?;
    let load = GroupLoad::new(side.admin.cluster().clone(), &topic);
    load.commit(SAMPLED_GROUPS, 1).await?;
    // Starts also keep memory that was freed before from hiding the growth.
    let start_with_few = restart(run, system, load.until_served(1)).await?;
    load.commit(SAMPLED_GROUPS, 1).await?;
    let group = growth(run, system, load.commit(groups, 1)).await? / (groups - SAMPLED_GROUPS) as f64;
    let member = growth(run, system, load.join(members)).await? / members as f64;
    load.leave(members).await?;
    restart(run, system, load.until_served(1)).await?;
    let further = groups * (LOADED_PARTITIONS - 1);
    let offset = growth(run, system, load.commit(groups, LOADED_PARTITIONS)).await? / further as f64;
    let start_with_all = restart(run, system, load.until_served(LOADED_PARTITIONS)).await?;
    run.bed.delete(system, &topic).await?;
    Ok(Costs { group, member, offset, start_with_few, start_with_all })
}

/// Stops the only node in order and starts it again. Returns the time from its start until `served` has ended.
pub(super) async fn restart(
    run: &mut Run<'_>,
    system: System,
    served: impl Future<Output = Result<(), HarnessError>>,
) -> anyhow::Result<Duration> {
    if system == System::Kafka {
        run.bed.kafka.terminate_all(PATIENCE).await?;
    } else {
        run.bed.klamm.node(1).send_terminate()?;
        run.bed.klamm.node(1).ended(PATIENCE).await?;
    }
    let start = Instant::now();
    run.bed.start_again(system, 1)?;
    served.await?;
    let time = start.elapsed();
    run.bed.wait_ready(system).await?;
    Ok(time)
}

/// By how many bytes `work` makes the broker's memory grow.
async fn growth(
    run: &mut Run<'_>,
    system: System,
    work: impl Future<Output = Result<(), HarnessError>>,
) -> anyhow::Result<f64> {
    let pids = run.bed.side(system).pids;
    let used = || match system {
        System::Kafka => pids.iter().map(|pid| live_heap_bytes(*pid)).sum(),
        _ => anyhow::Ok(machine::memory_kib(&pids, "VmRSS")? * 1024.0),
    };
    let before = used()?;
    work.await?;
    Ok(used()? - before)
}

/// The size of a Java process's objects after a full collection. Its resident memory depends only on its heap's limits.
fn live_heap_bytes(pid: u32) -> anyhow::Result<f64> {
    let output =
        Command::new("jcmd").args([&pid.to_string(), "GC.class_histogram"]).output().context("jcmd")?;
    // The last line is "Total INSTANCES BYTES".
    let text = String::from_utf8_lossy(&output.stdout);
    let total =
        text.lines().find_map(|line| line.strip_prefix("Total")?.split_whitespace().nth(1)?.parse().ok());
    total.with_context(|| format!("jcmd printed no total: {}", String::from_utf8_lossy(&output.stderr)))
}

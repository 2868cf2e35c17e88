//! Consumer groups: G1, how long they take to share partitions; G2, commits of offsets.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use klamm_tests::cluster::wait_for;
use klamm_tests::distribution::Distribution;
use klamm_tests::light_group::{LightGroup, Protocol, coordinator, leave_all};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};

use super::Run;
use crate::bed::{Side, System};
use crate::machine;

const SYSTEMS: [System; 2] = [System::Klamm, System::Kafka];
/// The members of G1, and what they share.
const MEMBERS: usize = 100;
const PARTITIONS: usize = 200;
/// Short, so that the coordinator's part of the time counts, and not the members'.
const HEARTBEAT: Duration = Duration::from_millis(20);
/// The groups of G2, each with a connection that commits so often.
const COMMITTERS: usize = 100;
const COMMIT_INTERVAL: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(60);
/// The last version that names topics.
const BY_NAME: i16 = 9;

/// G1. Neither system has an initial delay here.
pub(super) async fn rebalances(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    const STEPS: [&str; 3] = ["100 members join at once", "one more joins", "one leaves"];
    for protocol in [Protocol::Classic, Protocol::Consumer] {
        let mut found: [[Vec<f64>; 2]; 3] = Default::default();
        for pass in 0..run.options.passes.min(3) {
            for (place, system) in SYSTEMS.into_iter().enumerate() {
                let (topic, side) = (run.topic_name(), run.bed.side(system));
                side.create(&topic, i32::try_from(PARTITIONS)?, 1, &[]).await?;
                let id = format!("{protocol:?}-{pass}");
                let client = side.admin.cluster().clone();
                let group = LightGroup::new(client, id, &topic, protocol).await?;
                let times = share(&Arc::new(LightGroup { heartbeat: HEARTBEAT, ..group })).await?;
                for (found, time) in found.iter_mut().zip(times) {
                    found[place].push(time.as_secs_f64() * 1000.0);
                }
                run.bed.delete(system, &topic).await?;
            }
        }
        for (step, [klamm, kafka]) in STEPS.iter().zip(found) {
            let what = format!("ms until {PARTITIONS} partitions are shared, {protocol:?} protocol: {step}");
            run.report.figure(row, &what, &[("Klamm", klamm), ("Kafka", kafka)])?;
        }
    }
    Ok(())
}

async fn share(group: &Arc<LightGroup>) -> anyhow::Result<[Duration; 3]> {
    let begun = Instant::now();
    let mut members: Vec<_> = (0..MEMBERS).map(|number| group.join(number)).collect();
    group.shared(PARTITIONS, MEMBERS).await?;
    let formed = begun.elapsed();
    let begun = Instant::now();
    members.push(group.join(MEMBERS));
    group.shared(PARTITIONS, MEMBERS + 1).await?;
    let joined = begun.elapsed();
    let begun = Instant::now();
    members.swap_remove(0).leave().await;
    group.shared(PARTITIONS, MEMBERS).await?;
    let left = begun.elapsed();
    leave_all(members).await;
    let faults = group.view.borrow().faults.clone();
    ensure!(faults.is_empty(), "{faults:?}");
    Ok([formed, joined, left])
}

/// G2.
pub(super) async fn commits(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let seconds = run.scaled(20).max(2);
    let [mut p99, mut cpu]: [[Vec<f64>; 2]; 2] = Default::default();
    for _ in 0..run.options.passes.min(3) {
        for (place, system) in SYSTEMS.into_iter().enumerate() {
            let (topic, side) = (run.topic_name(), run.bed.side(system));
            side.create(&topic, 1, 1, &[]).await?;
            let (times, cpu_us) = commit(&side, &topic, Duration::from_secs(seconds)).await?;
            p99[place].push(times.quantile(0.99).as_secs_f64() * 1000.0);
            cpu[place].push(cpu_us);
            run.bed.delete(system, &topic).await?;
        }
    }
    let load = format!(
        "{} commits a second by the clock from {COMMITTERS} groups, {seconds} s per pass",
        COMMITTERS as u128 * 1000 / COMMIT_INTERVAL.as_millis()
    );
    for (what, [klamm, kafka]) in [("ms p99 from when a commit is due", p99), ("µs of CPU per commit", cpu)]
    {
        run.report.figure(row, &format!("{what}: {load}"), &[("Klamm", klamm), ("Kafka", kafka)])?;
    }
    Ok(())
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
    let deadline = Instant::now() + time;
    let mut running = JoinSet::new();
    for (connection, group, topic) in committers {
        running.spawn(async move {
            let mut times = Vec::new();
            let mut clock = interval(COMMIT_INTERVAL);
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

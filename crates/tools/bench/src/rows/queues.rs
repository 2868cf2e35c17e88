//! Share groups: how many records their members fetch and accept.

pub(super) mod delays;

use std::time::Duration;

use anyhow::ensure;
use klamm_client::{ConfigOperation, ConfigResource};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::{Entry, KAFKA, KLAMM, KLAMM_CACHED, Run};
use crate::bed::{Side, System};
use crate::load::share::{ShareSession, form_group};
use crate::load::{Produce, Tool};
use crate::machine;

const STATE_TOPIC: &str = "__share_group_state";
const MEMBERS: [usize; 3] = [1, 10, 100];
const PARTITIONS: [i32; 2] = [1, 12];
/// A pass ends after this time, or once nine tenths of the records are accepted.
const PASS_TIME: Duration = Duration::from_secs(3);
const JOBS: Produce = Produce {
    records: 6_000_000,
    record_size: 100,
    batch_size: 16 << 10,
    codec: "none",
    acks: "all",
    in_flight: 5,
    connections: 1,
};

/// A topic that all systems have filled. Each pass reads it with a new group.
struct Queue {
    topic: String,
    records: u64,
}

struct Pass {
    per_second: f64,
    /// The CPU time of all brokers for a million records, in seconds.
    cpu: f64,
}

pub(super) async fn consumers(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let replicas = i16::try_from(run.bed.nodes)?;
    // The ratio is that of the first entry and the last one.
    let entries: Vec<_> = [KLAMM, KLAMM_CACHED, KAFKA].into_iter().filter(|it| run.includes(it)).collect();
    for partitions in PARTITIONS {
        let queue = Queue { topic: run.topic_name(), records: run.scaled(JOBS.records) };
        for system in [System::Klamm, System::Kafka] {
            let side = run.bed.side(system);
            side.create(&queue.topic, partitions, replicas, &[]).await?;
            Produce { records: queue.records, ..JOBS }.run(Tool::Perf, run.tools, &side, &queue.topic)?;
        }
        // Nothing but the state is written to the disk during the passes.
        rustix::fs::sync();
        for members in MEMBERS {
            let load = format!("{members} members, {partitions} partitions, records of 100 bytes");
            if run.skips(&load) {
                continue;
            }
            let measure = async |run: &mut Run<'_>, entry: &Entry| pass(run, entry, &queue, members).await;
            let found = run.take_turns(&entries, run.options.passes.min(3), measure).await?;
            let values = |value: fn(&Pass) -> f64| -> Vec<(&str, Vec<f64>)> {
                let lines = entries.iter().zip(&found);
                lines.map(|(entry, passes)| (entry.name, passes.iter().map(value).collect())).collect()
            };
            let rates = values(|pass| pass.per_second);
            run.report.rate(row, &format!("accepted records per second: {load}"), &rates)?;
            let cpu = values(|pass| pass.cpu);
            run.report.figure(row, &format!("seconds of CPU per million records: {load}"), &cpu)?;
        }
        for system in [System::Klamm, System::Kafka] {
            run.bed.delete(system, &queue.topic).await?;
        }
    }
    Ok(())
}

async fn pass(run: &mut Run<'_>, entry: &Entry, queue: &Queue, members: usize) -> anyhow::Result<Pass> {
    let group = run.topic_name();
    let side = run.bed.side(entry.system);
    let sessions = form_group(&side, &group, &queue.topic, members, &[]).await?;
    if entry.system == System::Klamm {
        configure_state_topic(&side, entry).await?;
    }
    let (progress, mut watched) = watch::channel(0);
    let mut running = JoinSet::new();
    for session in sessions {
        running.spawn(work(session, progress.clone()));
    }
    let time = run.scaled_time(PASS_TIME);
    let measured = async {
        let first = *watched.wait_for(|accepted| *accepted > 0).await?;
        let cpu_before = machine::cpu_of(&side.pids)?;
        let start = Instant::now();
        // A fetch that finds no more records waits, and its accepts with it.
        let most = queue.records / 10 * 9;
        drop(timeout(time, watched.wait_for(|accepted| *accepted > most.max(first))).await);
        let accepted = (*watched.borrow() - first) as f64;
        let per_second = accepted / start.elapsed().as_secs_f64();
        ensure!(accepted > 0.0, "no record was accepted");
        Ok(Pass { per_second, cpu: (machine::cpu_of(&side.pids)? - cpu_before) * 1e6 / accepted })
    };
    tokio::select! {
        pass = measured => pass,
        Some(failed) = running.join_next() => Err(failed?),
    }
}

/// Acknowledgements are writes to the topic of the state, so that one gets the settings of the entry.
async fn configure_state_topic(side: &Side, entry: &Entry) -> anyhow::Result<()> {
    let change = |(name, value): &(&str, &str)| {
        let is_set = entry.topic.contains(&(name, value));
        let operation =
            if is_set { ConfigOperation::Set((*value).to_owned()) } else { ConfigOperation::Delete };
        ((*name).to_owned(), operation)
    };
    let changes: Vec<_> = KLAMM_CACHED.topic.iter().map(change).collect();
    side.admin.alter_configs(&ConfigResource::Topic(STATE_TOPIC.to_owned()), &changes).await?;
    Ok(())
}

/// Fetches and accepts until a request fails, and adds the confirmed accepts to `progress`.
async fn work(mut session: ShareSession, progress: watch::Sender<u64>) -> anyhow::Error {
    loop {
        match session.accept_and_fetch().await {
            Ok(accepted) => progress.send_modify(|all| *all += accepted),
            Err(error) => return error,
        }
    }
}

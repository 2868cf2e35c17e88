//! The row `mirror-rate`. Each contender is paused while its topic gets a backlog, and is then timed until the
//! backlog is on the target's disk. The copier and MirrorMaker read one broker of Kafka and write to one node of
//! Klamm. The follower reads a leader of Klamm.

use std::time::Duration;

use anyhow::Context;
use klamm_client::{Cluster as Client, NewTopic};
use klamm_tests::cluster::{Cluster, ClusterSpec, NodeRoles};
use klamm_tests::setup;
use klamm_types::BrokerId;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::Instant;

use super::{COPIER, maker, mirror_of, partitions_of, until_it_has};
use crate::bed::{Side, System};
use crate::load::{Produce, Tool};
use crate::machine;
use crate::rows::Run;
use crate::rows::warm_up::Compilers;

/// The name starts with that of Kafka, so that a ratio to it is printed only if it is warm.
const MAKER: &str = "Kafka's MirrorMaker 2";
const FOLLOWER: &str = "a follower";
const PARTITIONS: i32 = 4;
const BACKLOG: Produce = Produce {
    records: 256 << 10,
    record_size: 1024,
    batch_size: 64 << 10,
    codec: "none",
    acks: "1",
    in_flight: 5,
    connections: 1,
};

/// A process that copies a topic.
struct Contender {
    pid: u32,
    topic: String,
    source: Side,
    target: Client,
    /// The records that its topic has got so far.
    records: i64,
    /// For each pass: the MiB a second, its own CPU seconds for a GiB, and the MiB that were resident at its peak.
    passes: Vec<[f64; 3]>,
}

pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let topics = [run.topic_name(), run.topic_name(), run.topic_name()];
    let [ours, theirs, replicated] = &topics;
    let kafka = run.bed.side(System::Kafka);
    let klamm = run.bed.side(System::Klamm);
    for topic in [ours, theirs] {
        kafka.create(topic, PARTITIONS, 1, &[]).await?;
    }
    let mirror = mirror_of(ours, &kafka, &klamm.endpoints()?)?;
    let copier = mirror.run(&[]);
    let maker = maker::start(&kafka, &klamm, theirs, run.bed.scratch())?;
    let (_pair, follower) = start_follower(replicated).await?;
    let mut from_kafka = |pid, topic: &str| {
        Contender::new(pid, topic, run.bed.side(System::Kafka), klamm.admin.cluster().clone())
    };
    let mut contenders = [from_kafka(copier.id(), ours), from_kafka(maker.id(), theirs), follower];
    for contender in &mut contenders {
        // A contender that is paused before it has started would be timed for its start.
        contender.source.settled(&contender.topic, 1).await?;
        contender.until_copied(PARTITIONS.into()).await.with_context(|| mirror.logged())?;
    }

    let [_, maker_turns, _] = &mut contenders;
    let is_warm = maker_turns.warm_up(run).await?;
    for pass in 0..=run.options.passes {
        for contender in &mut contenders {
            let figures = contender.pass(run).await?;
            contender.passes.extend((pass > 0).then_some(figures));
        }
        contenders.reverse();
    }
    contenders.sort_by_key(|contender| topics.iter().position(|topic| *topic == contender.topic));
    run.report.is_kafka_warm = is_warm;
    report(run, row, &contenders)?;
    drop((copier, maker));
    for topic in [ours, theirs] {
        run.bed.delete(System::Kafka, topic).await?;
        run.bed.delete(System::Klamm, topic).await?;
    }
    Ok(())
}

fn report(run: &mut Run<'_>, row: &str, [copier, maker, follower]: &[Contender; 3]) -> anyhow::Result<()> {
    let beside = |name, other: &Contender, figure: usize| {
        let values = |contender: &Contender| contender.passes.iter().map(|pass| pass[figure]).collect();
        [(COPIER, values(copier)), (name, values(other))]
    };
    let rate =
        format!("MiB/s, a backlog of {} MiB in {PARTITIONS} partitions", run.scaled(BACKLOG.records) >> 10);
    run.report.rate(row, &rate, &beside(MAKER, maker, 0))?;
    run.report.rate(row, &rate, &beside(FOLLOWER, follower, 0))?;
    run.report.figure(row, "its own seconds of CPU for a GiB", &beside(MAKER, maker, 1))?;
    run.report.figure(row, "MiB resident at the peak", &beside(MAKER, maker, 2))
}

/// Starts a leader and a follower. With `min.insync.replicas=2`, the high watermark waits for the follower's disk.
async fn start_follower(topic: &str) -> anyhow::Result<(Cluster, Contender)> {
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }.with_default_timeouts();
    let spec = spec.with("broker.session.timeout.ms", "120000");
    let mut pair = Cluster::start(&spec).await?;
    pair.add_node(&spec, 2, NodeRoles::Broker)?;
    pair.wait_ready().await?;
    let replicated = NewTopic {
        assignment: (0..PARTITIONS).map(|_| vec![BrokerId(1), BrokerId(2)]).collect(),
        configs: setup::configs(&[("min.insync.replicas", "2")]),
        ..NewTopic::named(topic)
    };
    setup::create_topic(&pair.admin(), replicated).await;
    let leader = Side {
        bootstrap: pair.endpoint(1).to_string(),
        pids: Vec::new(),
        admin: pair.admin(),
        secured: None,
    };
    let follower =
        Contender::new(pair.node(2).pid().context("no follower")?, topic, leader, pair.client_at(1));
    Ok((pair, follower))
}

impl Contender {
    fn new(pid: u32, topic: &str, source: Side, target: Client) -> Self {
        Self { pid, topic: topic.to_owned(), source, target, records: 0, passes: Vec::new() }
    }

    /// Repeats passes until a Java machine has stopped compiling. Returns false if the time ends first.
    async fn warm_up(&mut self, run: &mut Run<'_>) -> anyhow::Result<bool> {
        let end = run.warm_up_end();
        let mut quiet_passes = 0;
        while quiet_passes < 2 && Instant::now() < end {
            let compilers = Compilers::watch(vec![self.pid])?;
            let [rate, ..] = self.pass(run).await?;
            quiet_passes = if compilers.were_quiet()? { quiet_passes + 1 } else { 0 };
            eprintln!("MirrorMaker: {rate:.0} MiB/s, {quiet_passes} passes without compiling");
        }
        Ok(quiet_passes == 2)
    }

    async fn pass(&mut self, run: &mut Run<'_>) -> anyhow::Result<[f64; 3]> {
        let pid = Pid::from_raw(self.pid.try_into()?).context("no process")?;
        run.ballast.fill()?;
        kill_process(pid, Signal::STOP)?;
        let backlog = Produce { records: run.scaled(BACKLOG.records), ..BACKLOG };
        let written = backlog.run(Tool::Perf, run.tools, &self.source, &self.topic)?;
        // Otherwise the source's pages would go to the disk while the target syncs.
        rustix::fs::sync();
        let cpu = machine::cpu_of(&[self.pid])?;
        let start = Instant::now();
        kill_process(pid, Signal::CONT)?;
        self.until_copied(written.records as i64).await?;
        let rate = written.mib / start.elapsed().as_secs_f64();
        let cpu_for_gib = (machine::cpu_of(&[self.pid])? - cpu) / written.mib * 1024.0;
        Ok([rate, cpu_for_gib, machine::memory_kib(&[self.pid], "VmHWM")? / 1024.0])
    }

    async fn until_copied(&mut self, new_records: i64) -> anyhow::Result<()> {
        self.records += new_records;
        until_it_has(&self.target, &partitions_of(&self.topic, PARTITIONS)?, self.records, Duration::ZERO)
            .await
    }
}

//! The loads.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use klamm_client::{ConfigOperation, ConfigResource, Isolation, OffsetSpec};
use klamm_tests::crowd::{Batch, Crowd, CrowdSpec, Work};
use klamm_types::Offset;
use tokio::time::{Instant, sleep, timeout};

use super::pass::{Figures, Pass, is_in_sync, partitions, seconds_until};
use super::site::{Environment, Fault, IDS, Site};
use super::{Cell, ClientIds};
use crate::bed::System;
use crate::bed::nodes::PATIENCE;
use crate::rows::partitions::PER_TOPIC;
use crate::rows::warm_up::Compilers;
use crate::{Options, machine};

const SECOND: Duration = Duration::from_secs(1);
const MIB: f64 = (1 << 20) as f64;
const PARTITIONS: usize = 12;
/// The bytes that consumers have to catch up on, in all partitions together.
const BACKLOG_BYTES: usize = 300 << 20;
/// The work of a login is measured with so many.
const SAMPLED_LOGINS: usize = 120;
/// Kafka maps two files of each partition into memory, and keeps a third open.
const KAFKA_PARTITIONS_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::rows) enum Case {
    Producers,
    Memory,
    Consumers,
    Logins,
    Failover(Fault),
    Retention,
    LongLink,
}

impl Case {
    pub(super) fn has_crowd(self) -> bool {
        !matches!(self, Self::Retention | Self::LongLink)
    }

    /// The number of clients or partitions.
    fn size(self, options: &Options) -> usize {
        let full = match self {
            Self::Producers | Self::Failover(_) => 400.0,
            Self::Memory => 600.0,
            Self::Consumers => 300.0,
            Self::Logins => 2_000.0,
            Self::Retention => 100_000.0,
            Self::LongLink => 0.0,
        };
        (full * options.scale).ceil() as usize
    }

    pub(super) fn fits(self, system: System, options: &Options) -> bool {
        self != Self::Retention || system != System::Kafka || self.size(options) <= KAFKA_PARTITIONS_MAX
    }

    pub(super) fn memory_mib(self, is_cpu_limited: bool) -> Option<u64> {
        match self {
            Self::Memory => Some(256),
            // The partitions alone take most of a GiB.
            Self::Retention => is_cpu_limited.then_some(4096),
            _ => is_cpu_limited.then_some(1024),
        }
    }

    /// The work of the crowd. A case without one uses it only to warm Kafka.
    fn work(self) -> Work {
        match self {
            Self::Producers | Self::Failover(_) => Work::Produce(Batch::plain(900, 1_000)),
            Self::Memory => Work::Produce(Batch::compressed(7_000)),
            Self::Consumers => Work::Consume(Batch::plain(900, 1_000)),
            Self::Logins => Work::Idle,
            Self::Retention | Self::LongLink => Work::Produce(Batch::plain(1, 100)),
        }
    }
}

/// Runs one pass. The figures that it has found before an error stay valid.
pub(super) async fn run(
    environment: &Environment<'_>,
    site: &mut Site,
    cell: &Cell,
    figures: &mut Figures,
) -> anyhow::Result<()> {
    if site.system == System::Kafka {
        if site.warmed_for != Some(cell.case) {
            site.is_warm = warm(environment, site, cell).await.context("warm up")?;
            site.warmed_for = Some(cell.case);
        }
        delete_topics(site).await?;
    }
    let crowd = prepare(environment, site, cell).await?;
    let mut pass = Pass::begin(environment, site, cell, figures, crowd.topic.clone()).await?;
    let loaded = match cell.case {
        Case::Producers | Case::Memory | Case::Consumers => throughput(&mut pass, crowd).await,
        Case::Logins => logins(&mut pass, crowd).await,
        Case::Failover(fault) => failover(&mut pass, crowd, fault).await,
        Case::Retention => retention(&mut pass).await,
        Case::LongLink => long_link(&mut pass).await,
    };
    loaded.and(pass.end().await)
}

async fn delete_topics(site: &mut Site) -> anyhow::Result<()> {
    let admin = site.side().admin;
    let topics = admin.cluster().metadata(None).await?.topics;
    for name in topics.into_iter().filter_map(|topic| topic.name) {
        admin.delete_topics(&[name]).await?.into_iter().try_for_each(|(_, result)| result.map(drop))?;
    }
    Ok(())
}

/// Creates the topic of a crowd, with a backlog if the crowd reads.
async fn prepare(environment: &Environment<'_>, site: &mut Site, cell: &Cell) -> anyhow::Result<CrowdSpec> {
    let side = site.side();
    let name = site.topic_name();
    let retention = if cell.case == Case::Consumers { "-1" } else { "50000000" };
    side.create(
        &name,
        PARTITIONS as i32,
        3,
        &[("retention.bytes", retention), ("segment.bytes", "20000000")],
    )
    .await?;
    let login = (cell.case == Case::Logins).then(|| environment.login()).transpose()?;
    let spec = CrowdSpec {
        members: cell.case.size(environment.options),
        work: cell.case.work(),
        topic: side.admin.wait_for_leaders(&name).await?,
        brokers: site.listeners(login.is_some()),
        has_own_client_ids: cell.client_ids == ClientIds::Own,
        login,
        ramp_up: Duration::ZERO,
    };
    if let Work::Consume(batch) = &spec.work {
        let work = Work::Produce(batch.clone());
        let writers = Crowd::start(CrowdSpec { members: PARTITIONS, work, ..spec.clone() })?;
        let seconds =
            seconds_until(Instant::now(), PATIENCE, async || writers.counts().bytes >= BACKLOG_BYTES);
        ensure!(seconds.await.is_finite(), "the backlog cannot be written");
    }
    Ok(spec)
}

/// Gives Kafka many small requests, whose number decides what a JVM compiles, and a small crowd of the case. Returns
/// whether its compilers have come to rest.
async fn warm(environment: &Environment<'_>, site: &mut Site, cell: &Cell) -> anyhow::Result<bool> {
    let end = Instant::now() + Duration::from_secs(environment.options.warm_up);
    let members = if cell.case == Case::Logins { SAMPLED_LOGINS } else { PARTITIONS };
    let own = CrowdSpec { members, ..prepare(environment, site, cell).await? };
    let batch = Batch::plain(1, 100);
    let small = prepare(environment, site, &Cell { case: Case::Producers, ..*cell }).await?;
    let writers = CrowdSpec { members: PARTITIONS, work: Work::Produce(batch.clone()), ..small };
    let readers = CrowdSpec { work: Work::Consume(batch), ..writers.clone() };
    while Instant::now() < end {
        let compilers = Compilers::watch(site.pids())?;
        for (spec, seconds) in [(&writers, 5), (&readers, 1), (&own, 4)] {
            let _crowd = Crowd::start(spec.clone())?;
            sleep(seconds * SECOND).await;
        }
        if compilers.were_quiet()? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The MiB/s of a crowd that has just started, during all but the first fifth of `time`.
async fn rate(crowd: &Crowd, time: Duration) -> f64 {
    sleep(time / 5).await;
    let start = Instant::now();
    let before = crowd.counts().bytes;
    sleep(time * 4 / 5).await;
    (crowd.counts().bytes - before) as f64 / MIB / start.elapsed().as_secs_f64()
}

/// The share of a core that the nodes together and this process use during `work`.
async fn cores_during<T>(site: &mut Site, work: impl Future<Output = T>) -> anyhow::Result<(T, [f64; 2])> {
    let nodes = site.pids();
    let used = || anyhow::Ok([machine::cpu_of(&nodes)?, machine::cpu_of(&[std::process::id()])?]);
    let start = Instant::now();
    let before = used()?;
    let result = work.await;
    let after = used()?;
    Ok((result, [0, 1].map(|at| (after[at] - before[at]) / start.elapsed().as_secs_f64())))
}

/// Runs `work` as the load of a pass, and notes what shows whether the nodes or the machine were at their limit.
async fn load<T>(pass: &mut Pass<'_>, work: impl Future<Output = T>) -> anyhow::Result<T> {
    pass.load_start = Instant::now();
    let (result, [nodes, clients]) = cores_during(pass.site, work).await?;
    pass.figures.add("cores that a node uses", nodes / IDS.len() as f64);
    pass.figures.add("cores that the clients use", clients);
    pass.figures.add("MiB in the machine's TCP buffers", machine::tcp_buffer_bytes()? / MIB);
    Ok(result)
}

async fn throughput(pass: &mut Pass<'_>, mut spec: CrowdSpec) -> anyhow::Result<()> {
    let time = pass.options.load_time;
    pass.apply_limits()?;
    let mut peak = 0.0_f64;
    for members in [IDS.len(), PARTITIONS] {
        peak = peak.max(rate(&Crowd::start(CrowdSpec { members, ..spec.clone() })?, time / 4).await);
    }
    spec.ramp_up = SECOND;
    let stalled = if pass.cell.case == Case::Consumers { spec.members / 3 } else { 0 };
    let _stalled = Crowd::start(CrowdSpec { members: stalled, work: Work::StopReading, ..spec.clone() })?;
    let crowd = Crowd::start(CrowdSpec { members: spec.members - stalled, ..spec })?;
    let useful = load(pass, rate(&crowd, time)).await?;
    pass.counts = Some(crowd.stop());
    pass.figures.add("MiB/s at the peak", peak);
    pass.figures.add("MiB/s under overload", useful);
    pass.figures.add("% of the peak", 100.0 * useful / peak);
    Ok(())
}

async fn logins(pass: &mut Pass<'_>, spec: CrowdSpec) -> anyhow::Result<()> {
    let members = spec.members;
    let ((), [idle, _]) = cores_during(pass.site, sleep(2 * SECOND)).await?;
    let few = Crowd::start(CrowdSpec { members: SAMPLED_LOGINS, ramp_up: 2 * SECOND, ..spec.clone() })?;
    let all_in =
        seconds_until(Instant::now(), 60 * SECOND, async || few.counts().connected == SAMPLED_LOGINS);
    let (seconds, [busy, _]) = cores_during(pass.site, all_in).await?;
    ensure!(seconds.is_finite(), "clients cannot log in even without limits: {:?}", few.stop());
    drop(few);
    let cost = (busy - idle) * seconds / SAMPLED_LOGINS as f64;
    let machine = std::thread::available_parallelism()?.get() as f64;
    let cores = pass.cell.cores.map_or(machine, |cores| machine.min(cores * IDS.len() as f64));
    let work = cost * members as f64 / (cores - idle).max(0.0);
    pass.apply_limits()?;
    let crowd = Crowd::start(spec)?;
    let all_in =
        seconds_until(pass.load_start, pass.options.patience, async || crowd.counts().connected == members);
    let seconds = load(pass, all_in).await?;
    let counts = pass.counts.insert(crowd.stop());
    pass.figures.add("clients that are logged in", counts.connected as f64);
    pass.figures.add("ms of CPU for a login", cost * 1e3);
    pass.figures.add("s of work in all logins", work);
    pass.figures.add("s until all are logged in", seconds);
    pass.figures.add("times their work", seconds / work);
    Ok(())
}

async fn failover(pass: &mut Pass<'_>, spec: CrowdSpec, fault: Fault) -> anyhow::Result<()> {
    let time = pass.options.load_time;
    let victim = pass.choose_victim().await?;
    pass.apply_limits()?;
    let crowd = Crowd::start(CrowdSpec { ramp_up: SECOND, ..spec })?;
    pass.figures.add("MiB/s before the fault", rate(&crowd, time / 2).await);
    pass.fail(victim, fault).await?;
    pass.figures.add("MiB/s after the failover", rate(&crowd, time / 4).await);
    pass.counts = Some(crowd.stop());
    pass.site.revive(victim, fault)
}

async fn long_link(pass: &mut Pass<'_>) -> anyhow::Result<()> {
    let victim = pass.choose_victim().await?;
    pass.apply_limits()?;
    pass.environment.link.set_round_trip(Duration::from_millis(pass.options.round_trip));
    sleep(pass.options.load_time).await;
    let start = *pass.load_end.insert(Instant::now());
    let name = pass.site.topic_name();
    let created = timeout(pass.options.patience, pass.site.side().create(&name, 1, 3, &[])).await;
    let seconds = if matches!(created, Ok(Ok(()))) { start.elapsed().as_secs_f64() } else { f64::INFINITY };
    pass.figures.add("s to create a topic", seconds);
    let failed = pass.fail(victim, Fault::Kill).await;
    pass.environment.link.set_round_trip(Duration::ZERO);
    failed.and_then(|()| pass.site.revive(victim, Fault::Kill))
}

async fn retention(pass: &mut Pass<'_>) -> anyhow::Result<()> {
    let count = pass.cell.case.size(pass.environment.options);
    let per_topic = count.min(PER_TOPIC as usize);
    let names: Vec<_> = (0..count / per_topic).map(|_| pass.site.topic_name()).collect();
    let side = pass.site.side();
    for name in &names {
        side.create(name, i32::try_from(per_topic)?, 3, &[]).await?;
        side.settled(name, IDS.len()).await?;
    }
    let victim = pass.choose_victim().await?;
    pass.apply_limits()?;
    let expire = [("retention.ms".to_owned(), ConfigOperation::Set("1".to_owned()))];
    for name in &names {
        side.admin.alter_configs(&ConfigResource::Topic(name.clone()), &expire).await?;
    }
    pass.fail(victim, Fault::Kill).await?;
    pass.site.revive(victim, Fault::Kill)?;
    // One topic is asked for at a time, and seldom, since such large responses keep the nodes from their work.
    let start = Instant::now();
    let mut connection = None;
    let mut seconds = 0.0;
    for name in names.chunks(1) {
        let is_done = async || or_pause(pass.shows(&mut connection, name, is_in_sync).await).await;
        seconds = seconds_until(start, pass.options.patience, is_done).await.max(seconds);
    }
    pass.figures.add("s from its start until it is in sync", seconds);
    for name in &names {
        let starts: Vec<_> =
            partitions(name, per_topic)?.into_iter().map(|at| (at, OffsetSpec::Earliest)).collect();
        let is_done = async || {
            let starts = side.admin.cluster().offsets(&starts, Isolation::ReadUncommitted).await;
            or_pause(starts.into_values().all(|start| start.is_ok_and(|it| it.offset > Some(Offset::ZERO))))
                .await
        };
        seconds = seconds_until(start, pass.options.patience, is_done).await.max(seconds);
    }
    pass.figures.add("s until all partitions are also empty", seconds);
    pass.figures.add("partitions", (names.len() * per_topic) as f64);
    Ok(())
}

async fn or_pause(is_done: bool) -> bool {
    if !is_done {
        sleep(SECOND).await;
    }
    is_done
}

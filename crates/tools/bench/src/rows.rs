//! The benchmarks, and how they are run. Each is a *row* of the report with a name such as `replicated-large`;
//! `cargo xtask bench -- list` explains the names.

mod bare_nodes;
mod capped;
mod compaction;
mod consume;
mod floor;
mod footprint;
mod groups;
mod latency;
mod mirror;
mod ordinary;
mod overload;
mod partitions;
mod produce;
mod queues;
mod restarts;
mod tail;
mod tiers;
mod transactions;
mod turns;
mod validation;
mod warm_up;

use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_tests::hosts::Namespace;
use klamm_tests::tools;
use tokio::time::Instant;

pub(crate) use self::capped::CappedOptions;
pub(crate) use self::ordinary::OrdinaryOptions;
pub(crate) use self::overload::OverloadOptions;
use self::turns::{BARE, Entry, KAFKA, KAFKA_SYNCED, KLAMM, KLAMM_CACHED};
pub(crate) use self::turns::{Contender, FirstPass};
use crate::Options;
use crate::ballast::Ballast;
use crate::bed::{Bed, BedSpec, Side};
use crate::disk::SlowDisks;
use crate::load::{Tool, Tools};
use crate::report::{Figures, Line, Report, Table};

const NODES_MAX: u16 = 3;
const TOPIC_PREFIX: &str = "bench-";
/// CPU time is counted in ticks of 10 ms, so shorter times say little.
const WATCH_TIME_MIN: Duration = Duration::from_secs(2);

/// The context of a row.
struct Run<'a> {
    options: &'a Options,
    tools: &'a Tools,
    bed: &'a mut Bed,
    report: &'a mut Report,
    ballast: &'a mut Ballast,
    slow_disks: &'a SlowDisks,
    /// Topics so far: each pass has its own.
    topics: u32,
    /// The processes that have had their warm-up.
    warmed: Vec<u32>,
    /// Whether Kafka's rate had stopped rising at its end.
    is_kafka_warm: bool,
    /// The row `ordinary` warms Kafka with its own load.
    has_kafka_had_ordinary_load: bool,
}

/// A row, of one or more tables.
struct Row {
    name: &'static str,
    what: &'static str,
    nodes: u16,
    has_tls: bool,
    work: Work,
}

enum Work {
    Capped(capped::Case),
    Ordinary,
    Produce(&'static [produce::Case]),
    Consume,
    Latency,
    Tail,
    Partitions,
    Restarts,
    Footprint,
    Rebalances,
    Commits,
    Queues,
    Delays,
    Compaction,
    Transactions,
    Validation,
    Tiers(tiers::Case),
    Mirror(mirror::Case),
}

impl Work {
    /// Whether it compares any contenders. The others compare this build with Kafka.
    fn takes_any_contenders(&self) -> bool {
        matches!(
            self,
            Self::Capped(_)
                | Self::Ordinary
                | Self::Produce(_)
                | Self::Consume
                | Self::Latency
                | Self::Tail
                | Self::Restarts
                | Self::Delays
                | Self::Validation
                | Self::Tiers(_)
                | Self::Mirror(mirror::Case::Partitions)
        )
    }

    /// Whether it runs the other generators of `--tools` too.
    fn uses(&self, tool: Tool) -> bool {
        match self {
            Self::Produce(cases) => cases.iter().any(|case| case.tools.contains(&tool)),
            Self::Consume => true,
            Self::Tail => tool == Tool::Librdkafka,
            _ => false,
        }
    }
}

/// Neighbours with the same number of nodes, TLS and store share their clusters.
const ROWS: &[Row] = &[
    replicated(
        capped::BURSTS,
        "capped volumes: bursts above the cap, beside a quiet producer",
        Work::Capped(capped::Case::Bursts),
    ),
    replicated(
        "capped-sustained",
        "capped volumes: the highest rate, its bytes and IOPS",
        Work::Capped(capped::Case::Sustained),
    ),
    replicated(
        "capped-latency",
        "capped volumes: latency at 0.7 of the cap",
        Work::Capped(capped::Case::Latency),
    ),
    replicated(
        ordinary::ROW,
        "20 producers, 100 partitions, far below the peak: latency and CPU",
        Work::Ordinary,
    ),
    single("consume", "reading all of a topic, from the page cache and from the disk", Work::Consume),
    single("rebalances", "groups of 100 members rebalance", Work::Rebalances),
    single("offset-commits", "10,000 commits of offsets a second", Work::Commits),
    single("share-consumers", "1 to 100 share consumers on 1 and 12 partitions", Work::Queues),
    single("delayed-records", "1,000,000 records wait for their due times; Klamm only", Work::Delays),
    single("compaction", "compaction of 4 GiB", Work::Compaction),
    single(
        "mirror-rate",
        "a copy from Kafka, beside MirrorMaker 2 and a follower",
        Work::Mirror(mirror::Case::Rate),
    ),
    single(
        "mirror-lag",
        "its lag under a steady load, and the time of `stop`",
        Work::Mirror(mirror::Case::Lag),
    ),
    single(
        "mirror-partitions",
        "a copier with 1,000 and 10,000 partitions; Klamm only",
        Work::Mirror(mirror::Case::Partitions),
    ),
    // This row starts new clusters, because it needs nodes that have not had any load yet.
    replicated("footprint", "memory, and the CPU of idle nodes", Work::Footprint),
    replicated("replicated-large", "three replicas, batches of 1 MB", Work::Produce(&produce::LARGE)),
    replicated("replicated-small", "three replicas, batches of 16 KiB", Work::Produce(&produce::SMALL)),
    replicated("replicated-wide", "three replicas, 64 partitions", Work::Produce(&produce::MANY)),
    replicated("replicated-widest", "three replicas, 600 partitions", Work::Produce(&produce::VERY_MANY)),
    replicated(
        "replicated-zstd",
        "three replicas, compressed logs with acks=1",
        Work::Produce(&produce::COMPRESSED),
    ),
    replicated("replicated-single", "three replicas, a record per batch", Work::Produce(&produce::SINGLE)),
    replicated("transactions", "three replicas, transactions of 100 records", Work::Transactions),
    replicated(
        "validation",
        "three replicas, with and without the check of schema ids and of values; Klamm only",
        Work::Validation,
    ),
    replicated("replicated-latency", "three replicas, latency of single records", Work::Latency),
    replicated("replicated-tail", "three replicas, 1 and 10 groups at the end of a partition", Work::Tail),
    // This row is the last of its clusters, because it leaves a broker of each dead.
    replicated("replicated-partitions", "1,000 and 10,000 partitions of three replicas", Work::Partitions),
    replicated(
        "tiered-latency",
        "a producer while the store is used; Klamm only",
        Work::Tiers(tiers::Case::Latency),
    ),
    replicated("tiered-reads", "reads from the store; Klamm only", Work::Tiers(tiers::Case::Reads)),
    replicated(
        "tiered-growth",
        "10 and 100 times the local size in the store; Klamm only",
        Work::Tiers(tiers::Case::Growth),
    ),
    single("produce-large-tls", "batches of 1 MB over TLS", Work::Produce(&produce::ONE_NODE)).with_tls(),
    single("consume-tls", "consume over TLS", Work::Consume).with_tls(),
    replicated(
        "replicated-small-tls",
        "replicated-small over TLS, between the nodes too",
        Work::Produce(&produce::SMALL),
    )
    .with_tls(),
    replicated("many-partitions", "a restart with 100,000 partitions; Klamm only", Work::Restarts),
];

const fn replicated(name: &'static str, what: &'static str, work: Work) -> Row {
    Row { name, what, nodes: NODES_MAX, has_tls: false, work }
}

const fn single(name: &'static str, what: &'static str, work: Work) -> Row {
    Row { name, what, nodes: 1, has_tls: false, work }
}

impl Row {
    const fn with_tls(self) -> Self {
        Self { has_tls: true, ..self }
    }

    fn shares_clusters_with(&self, next: &Self) -> bool {
        let clusters =
            |row: &Self| (row.nodes, row.has_tls, row.has_store(), row.has_others(), row.is_capped());
        clusters(self) == clusters(next) && !matches!(next.work, Work::Footprint)
    }

    fn is_capped(&self) -> bool {
        matches!(self.work, Work::Capped(_))
    }

    fn has_store(&self) -> bool {
        matches!(self.work, Work::Tiers(_))
    }

    /// Whether its clusters may include Kafka and a baseline.
    fn has_others(&self) -> bool {
        !matches!(self.work, Work::Tiers(_) | Work::Restarts)
    }
}

pub(crate) fn list() {
    for row in ROWS {
        println!("{:<22} {}", row.name, row.what);
    }
    for (name, _, what) in overload::ROWS {
        println!("{name:<22} {what}");
    }
}

/// Runs the requested rows.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let mut rows = chosen(options)?;
    ensure!(options.passes > 0 && options.scale > 0.0, "nothing would be measured");
    raise_open_files()?;
    // The process starts again for the rows of overload, and has run the others by then.
    if Namespace::entered().is_none() {
        capped::remove_if_unavailable(options, &mut rows)?;
        if !rows.is_empty() {
            run_in_turns(options, &rows)?;
        }
    }
    overload::run(options)
}

fn run_in_turns(options: &Options, rows: &[&Row]) -> anyhow::Result<()> {
    // Dropped last, after the clusters that have their files on it.
    let disks = SlowDisks::set_up(&options.disk, if options.disk_per_node { NODES_MAX } else { 1 })?;
    let slow_disks = SlowDisks::for_contenders(if options.slow_disks { NODES_MAX } else { 0 })?;
    let data_disks = disks.directories();
    let has_kafka = !options.without.contains(&Contender::Kafka);
    let tools = find_tools(options, rows, has_kafka)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let mut report = Report::open(&tools::workspace().join(&options.samples))?;
    let mut ballast = Ballast::new(!options.no_fill)?;
    let start = Instant::now();
    ballast.fill()?;
    print_time("filling the memory", start);
    for rows in rows.chunk_by(|one, next| one.shares_clusters_with(next)) {
        let Some(first) = rows.first() else { continue };
        let is_ordinary = matches!(first.work, Work::Ordinary);
        let spec = BedSpec {
            nodes: first.nodes,
            has_tls: first.has_tls,
            has_tls_listener: is_ordinary && options.ordinary.needs_tls_listener(),
            settings: if is_ordinary { options.ordinary.settings() } else { &[] },
            has_store: first.has_store(),
            kafka: (has_kafka && first.has_others()).then(|| &*tools.jars),
            data_disks: &data_disks,
            slow_disks: &if first.is_capped() { Vec::new() } else { slow_disks.directories() },
            volumes: first.is_capped().then_some(options.capped.volume_fs),
            stated_cap: (first.is_capped() && options.capped.volume_stated).then(|| options.capped.cap()),
            // An older build may lack the settings.
            baseline: options.baseline.as_deref().filter(|_| !first.has_tls && first.has_others()),
        };
        runtime.block_on(async {
            let start = Instant::now();
            let mut bed = Bed::start(&spec).await?;
            print_time("starting the clusters", start);
            let (report, ballast) = (&mut report, &mut ballast);
            report.is_kafka_warm = false;
            let mut run = Run {
                options,
                tools: &tools,
                bed: &mut bed,
                report,
                ballast,
                slow_disks: &slow_disks,
                topics: 0,
                warmed: Vec::new(),
                is_kafka_warm: false,
                has_kafka_had_ordinary_load: false,
            };
            for speed in options.disk.speeds() {
                if !first.is_capped() {
                    disks.set_speed(speed, run.report)?;
                }
                run.rows(rows).await?;
            }
            anyhow::Ok(())
        })?;
    }
    ensure!(report.failures == 0, "{} turns have failed; see the lines with FAILED", report.failures);
    Ok(())
}

fn find_tools(options: &Options, rows: &[&Row], has_kafka: bool) -> anyhow::Result<Tools> {
    let needs = |tool| {
        let is_used = |row: &&Row| row.work.uses(tool) && tool.works(row.has_tls);
        // The groups at the tail have no other client.
        rows.iter()
            .copied()
            .filter(is_used)
            .any(|row| options.tools.contains(&tool) || matches!(row.work, Work::Tail))
    };
    Tools::find(needs(Tool::Librdkafka), needs(Tool::Java), has_kafka)
}

/// The rows of `--rows`, or all that the contenders allow, in the order of [`ROWS`].
fn chosen(options: &Options) -> anyhow::Result<Vec<&'static Row>> {
    let can_run = |row: &Row| row.work.takes_any_contenders() || !options.without.contains(&Contender::Kafka);
    for name in options.rows.iter().filter(|name| !overload::has_row(name) && *name != capped::ALL) {
        let row = ROWS.iter().find(|row| row.name == name);
        let row = row.with_context(|| format!("no row {name}; see `klamm-bench list`"))?;
        ensure!(can_run(row), "row {name} compares with Kafka only, and cannot run without it");
    }
    let is_named = |row: &Row| {
        let names_it = |name: &String| name == row.name || name == capped::ALL && row.is_capped();
        options.rows.is_empty() || options.rows.iter().any(names_it)
    };
    Ok(ROWS.iter().filter(|row| is_named(row) && can_run(row)).collect())
}

fn print_time(what: &str, start: Instant) {
    eprintln!("{what} took {:.0} s", start.elapsed().as_secs_f64());
}

/// The nodes inherit the limit, and need a file for each of thousands of partitions.
fn raise_open_files() -> anyhow::Result<()> {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).context("raise the limit of open files")
}

impl Run<'_> {
    async fn rows(&mut self, rows: &[&Row]) -> anyhow::Result<()> {
        for row in rows {
            // In the rows of the mirror, Kafka is only the source that all contenders read.
            if !matches!(row.work, Work::Ordinary | Work::Footprint | Work::Mirror(_)) {
                let start = Instant::now();
                self.warm_up().await.context("warm up")?;
                print_time("warming up", start);
            }
            let start = Instant::now();
            let ran = self.row(row).await.inspect_err(|_| self.bed.print_log_ends());
            ran.with_context(|| format!("row {}", row.name))?;
            print_time(row.name, start);
        }
        Ok(())
    }

    async fn row(&mut self, row: &Row) -> anyhow::Result<()> {
        match row.work {
            Work::Capped(case) => Box::pin(capped::run(self, row.name, case)).await,
            Work::Ordinary => ordinary::run(self).await,
            Work::Produce(cases) => Box::pin(produce::run(self, row.name, cases)).await,
            Work::Consume => consume::run(self, row.name).await,
            Work::Latency => latency::run(self, row.name).await,
            Work::Tail => tail::run(self, row.name).await,
            Work::Restarts => restarts::run(self, row.name).await,
            Work::Partitions => partitions::run(self, row.name).await,
            Work::Footprint => footprint::run(self).await,
            Work::Rebalances => groups::rebalances(self, row.name).await,
            Work::Commits => groups::commits(self, row.name).await,
            Work::Queues => queues::consumers(self, row.name).await,
            Work::Delays => queues::delays::run(self, row.name).await,
            Work::Compaction => compaction::run(self, row.name).await,
            Work::Transactions => transactions::run(self, row.name).await,
            Work::Validation => validation::run(self, row.name).await,
            Work::Tiers(case) => tiers::run(self, row.name, case).await,
            Work::Mirror(case) => mirror::run(self, row.name, case).await,
        }
    }

    /// A name for a topic that there was not yet.
    fn topic_name(&mut self) -> String {
        self.topics += 1;
        format!("{TOPIC_PREFIX}{}", self.topics)
    }

    /// A number of operations, reduced by `--scale`.
    fn scaled(&self, count: u64) -> u64 {
        ((count as f64 * self.options.scale) as u64).max(1)
    }

    /// A time for which nodes are watched, reduced by `--scale`.
    fn scaled_time(&self, time: Duration) -> Duration {
        time.mul_f64(self.options.scale.min(1.0)).max(WATCH_TIME_MIN)
    }

    /// Whether `--tools` names this generator, and it can connect.
    fn has_tool(&self, tool: Tool) -> bool {
        self.options.tools.contains(&tool) && tool.works(self.bed.is_secured())
    }

    /// Whether `--skip` leaves out the case with this title.
    fn skips(&self, what: &str) -> bool {
        self.options.skip.iter().any(|text| what.contains(text))
    }

    /// Runs a load on a new topic of an entry, and deletes the topic. On several nodes, its replicas are in sync first.
    async fn on_new_topic<T>(
        &mut self,
        entry: &Entry,
        partitions: i32,
        load: impl FnOnce(&Self, &Side, &str) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let topic = self.topic_name();
        let side = self.bed.side(entry.system);
        side.create(&topic, partitions, entry.replicas, entry.topic).await?;
        if self.bed.nodes > 1 {
            side.settled(&topic, usize::try_from(entry.replicas)?).await?;
        }
        let found = load(self, &side, &topic)?;
        self.bed.delete(entry.system, &topic).await?;
        Ok(found)
    }

    fn add_table(
        &mut self,
        row: &'static str,
        what: String,
        tool: Tool,
        figures: Figures,
        lines: Vec<Line>,
    ) -> anyhow::Result<()> {
        self.report.table(&Table { row, what, tool: tool.name(), figures, lines })
    }
}

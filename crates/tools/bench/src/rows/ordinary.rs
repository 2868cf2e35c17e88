//! An ordinary day: many producers with default settings write keyed records to many partitions, far below the peak.

use std::time::Duration;

use anyhow::Context;
use clap::value_parser;
use serde::Serialize;
use tokio::time::Instant;

use super::bare_nodes::BareNodes;
use super::produce::{KAFKA, KLAMM, KLAMM_1_MS, KLAMM_3_MS, KLAMM_CACHED};
use super::warm_up::Compilers;
use super::{Entry, Run, floor};
use crate::bed::nodes::at;
use crate::bed::{Side, System};
use crate::light::{self, LEAD_IN, Latency, Schedule, Target, Topic};
use crate::load::{Generator, Tool};
use crate::usage::Usage;

pub(super) const ROW: &str = "ordinary";
/// The report compares the first with the last.
const ENTRIES: [Entry; 6] = [KLAMM, KLAMM_CACHED, KLAMM_1_MS, KLAMM_3_MS, floor::JOURNAL, KAFKA];
/// The smallest segments that Kafka allows, and the records that nearly fill one.
const RETENTION: [(&str, &str); 2] = [("segment.bytes", "1048576"), ("retention.bytes", "1048576")];
const SEGMENT_RECORDS: u64 = 1000;
const BACKLOG_BATCHES: [u64; 3] = [SEGMENT_RECORDS; 3];
/// A Kafka that has just started is warm after so many passes in a row in which its compilers rest.
const QUIET_PASSES: u32 = 3;

type Figure = fn(&Pass) -> f64;

const FIGURES: [(&str, Figure); 5] = [
    ("p50 ms", |pass| pass.latency.p50_ms),
    ("p99 ms", |pass| pass.latency.p99_ms),
    ("cores of the nodes", |pass| pass.usage.node_cores),
    ("cores of the client", |pass| pass.usage.client_cores),
    ("context switches per record", |pass| pass.usage.switches),
];

#[derive(clap::Args)]
#[command(next_help_heading = "The row ordinary")]
pub(crate) struct OrdinaryOptions {
    /// The variations of the load, which run in this order on the same clusters
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "calm,narrow,wide,crowd,tls,retention,backlog"
    )]
    variations: Vec<Variation>,
    /// Records per second, of all producers together
    #[arg(long, value_delimiter = ',', default_value = "1000,4000", value_parser = value_parser!(u32).range(1..))]
    rates: Vec<u32>,
    /// How fast the backlog is read at most
    #[arg(long, value_name = "MB_PER_S", default_value_t = 50, value_parser = value_parser!(u32).range(1..))]
    backlog_rate: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Variation {
    /// 20 producers and 100 partitions; the only one that the other clients of --tools run
    Calm,
    /// 10 partitions
    Narrow,
    /// 1,000 partitions
    Wide,
    /// 50 producers
    Crowd,
    /// The clients use TLS
    Tls,
    /// All partitions are at the limit of their retention
    Retention,
    /// A third consumer reads old records meanwhile
    Backlog,
}

impl OrdinaryOptions {
    pub(super) fn needs_tls_listener(&self) -> bool {
        self.variations.contains(&Variation::Tls)
    }

    /// With the default of five minutes, no pass would see a deletion.
    pub(super) fn settings(&self) -> &'static [(&'static str, &'static str)] {
        if self.variations.contains(&Variation::Retention) {
            &[("log.retention.check.interval.ms", "5000")]
        } else {
            &[]
        }
    }
}

impl Variation {
    fn partitions(self) -> i32 {
        match self {
            Self::Narrow => 10,
            Self::Wide => 1000,
            _ => 100,
        }
    }

    fn has_floor(self) -> bool {
        matches!(self, Self::Calm | Self::Narrow | Self::Wide | Self::Crowd)
    }

    /// The numbers of records in the batches that a partition has before the load.
    fn old_batches(self, partition: i32) -> Vec<u64> {
        match self {
            // The second segments are filled unevenly, so that the partitions roll and delete one after the other.
            Self::Retention => {
                vec![SEGMENT_RECORDS, SEGMENT_RECORDS * (partition + 1) as u64 / self.partitions() as u64]
            }
            Self::Backlog => BACKLOG_BATCHES.to_vec(),
            _ => Vec::new(),
        }
    }
}

/// A variation with its client.
struct Case {
    variation: Variation,
    what: String,
    /// `None` for the light client.
    generator: Option<Generator>,
}

impl Case {
    /// The other clients only confirm how the systems compare with their defaults.
    fn includes(&self, entry: &Entry) -> bool {
        match entry.system {
            _ if self.generator.is_some() => entry.contender.is_none(),
            System::Bare => self.variation.has_floor(),
            System::OnSlowDisks => self.variation == Variation::Calm,
            _ => true,
        }
    }
}

#[derive(Clone, Copy, Serialize)]
struct Pass {
    rate: u32,
    #[serde(flatten)]
    latency: Latency,
    #[serde(flatten)]
    usage: Usage,
    backlog_mb_per_second: Option<f64>,
    /// Whether the compilers of all JVMs have rested.
    is_warm: bool,
}

/// The passes of one contender on one topic.
struct Turn<'a> {
    case: &'a Case,
    entry: &'a Entry,
    target: Target,
    /// The bootstrap servers and the topic, for a generator.
    place: Vec<String>,
    pids: Vec<u32>,
}

pub(super) async fn run(run: &mut Run<'_>) -> anyhow::Result<()> {
    let options = run.options;
    for (tool, client) in
        [(Tool::Perf, "light client"), (Tool::Librdkafka, "librdkafka"), (Tool::Java, "Java")]
    {
        for &variation in &options.ordinary.variations {
            let name = format!("{variation:?}").to_lowercase();
            let what = format!("{name}, {client}");
            if run.has_tool(tool) && !run.skips(&what) && (tool == Tool::Perf || variation == Variation::Calm)
            {
                let case = Case { variation, what, generator: tool.ordinary_generator()? };
                Box::pin(table(run, &case)).await.with_context(|| case.what.clone())?;
            }
        }
    }
    Ok(())
}

async fn table(run: &mut Run<'_>, case: &Case) -> anyhow::Result<()> {
    let options = run.options;
    let mut entries = run.entries(&ENTRIES);
    entries.retain(|entry| case.includes(entry));
    let turns = options.passes.min(3);
    let found: Vec<Vec<Vec<Pass>>> = run
        .take_passes(&entries, 1..=turns, async |run, entry| Box::pin(turn(run, case, entry)).await)
        .await?;
    let found: Vec<(&str, Vec<Pass>)> =
        entries.iter().zip(found).map(|(entry, turns)| (entry.name, turns.concat())).collect();
    let mut of_kafka = found.iter().filter(|(name, _)| *name == KAFKA.name).flat_map(|(_, passes)| passes);
    run.report.is_kafka_warm = options.warm_up > 0 && of_kafka.all(|pass| pass.is_warm);
    for &rate in &options.ordinary.rates {
        for (name, figure) in FIGURES {
            let values = values(&found, |pass| (pass.rate == rate).then(|| figure(pass)));
            run.report.figure(ROW, &format!("{}, {rate} records/s: {name}", case.what), &values)?;
        }
    }
    Ok(())
}

fn values<'a>(
    found: &[(&'a str, Vec<Pass>)],
    value: impl Fn(&Pass) -> Option<f64>,
) -> Vec<(&'a str, Vec<f64>)> {
    found.iter().map(|(name, passes)| (*name, passes.iter().filter_map(&value).collect())).collect()
}

async fn turn(run: &mut Run<'_>, case: &Case, entry: &Entry) -> anyhow::Result<Vec<Pass>> {
    let partitions = case.variation.partitions();
    if entry.system == System::Bare {
        let nodes = BareNodes::start(run.bed, entry, partitions)?;
        let target = Target::Bare { ports: nodes.ports.clone(), partitions };
        return Ok(Turn { case, entry, target, place: Vec::new(), pids: nodes.pids() }.take(run));
    }
    let name = run.topic_name();
    let side = run.bed.side(entry.system);
    Box::pin(create(&side, &name, case.variation, entry)).await?;
    let topic = match run.bed.tls_access(entry.system).filter(|_| case.variation == Variation::Tls) {
        Some(access) => Topic::new(&access.bootstrap, &name, Some(access.properties.as_path()))?,
        None => Topic::new(&side.bootstrap, &name, None)?,
    };
    let place = vec![side.bootstrap, name.clone()];
    let passes = Turn { case, entry, target: Target::Topic(topic), place, pids: side.pids }.take(run);
    run.bed.delete(entry.system, &name).await?;
    Ok(passes)
}

async fn create(side: &Side, topic: &str, variation: Variation, entry: &Entry) -> anyhow::Result<()> {
    let mut settings = entry.topic.to_vec();
    if variation == Variation::Retention {
        settings.extend(RETENTION);
    }
    side.create(topic, variation.partitions(), entry.replicas, &settings).await?;
    side.settled(topic, usize::try_from(entry.replicas)?).await?;
    for partition in 0..variation.partitions() {
        for records in variation.old_batches(partition) {
            light::fill(side.admin.cluster(), &at(topic, partition)?, records).await?;
        }
    }
    // The writeback of all this must not fall into a pass.
    rustix::fs::sync();
    Ok(())
}

impl Turn<'_> {
    /// A failure is reported and fails the run at its end, so that the other turns still get the warm Kafka.
    fn take(&self, run: &mut Run<'_>) -> Vec<Pass> {
        self.passes(run).unwrap_or_else(|error| {
            println!("{ROW}: {}: {} FAILED: {error:#}", self.case.what, self.entry.name);
            run.report.failures += 1;
            Vec::new()
        })
    }

    /// A pass for each rate.
    fn passes(&self, run: &mut Run<'_>) -> anyhow::Result<Vec<Pass>> {
        let options = run.options;
        if self.entry.system == System::Kafka && !run.has_kafka_had_ordinary_load {
            self.warm_kafka(run)?;
            run.has_kafka_had_ordinary_load = true;
        }
        // Each variation and each client runs some code that has not been compiled yet.
        let end = Instant::now() + Duration::from_secs(options.warm_up) / 10;
        let warm_pass = |rate: u32| -> anyhow::Result<Pass> {
            loop {
                let pass = self.pass(run, rate)?;
                if pass.is_warm || Instant::now() >= end {
                    return Ok(pass);
                }
            }
        };
        options.ordinary.rates.iter().copied().map(warm_pass).collect()
    }

    fn warm_kafka(&self, run: &mut Run<'_>) -> anyhow::Result<()> {
        let options = run.options;
        let end = run.warm_up_end();
        let mut quiet = 0;
        for &rate in options.ordinary.rates.iter().cycle() {
            if quiet == QUIET_PASSES || Instant::now() >= end {
                break;
            }
            quiet = if self.pass(run, rate)?.is_warm { quiet + 1 } else { 0 };
        }
        Ok(())
    }

    /// Runs the load once, and reports it at once.
    fn pass(&self, run: &mut Run<'_>, rate: u32) -> anyhow::Result<Pass> {
        let producers = if self.case.variation == Variation::Crowd { 50 } else { 20 };
        let schedule = Schedule { rate, producers, seconds: run.options.pass_time };
        let mut compiling: Vec<u32> = self.case.generator.iter().map(Generator::pid).collect();
        if self.entry.system == System::Kafka {
            compiling.extend(&self.pids);
        }
        let compilers = (!compiling.is_empty()).then(|| Compilers::watch(compiling)).transpose()?;
        let backlog = match &self.target {
            Target::Topic(topic) if self.case.variation == Variation::Backlog => Some(topic),
            _ => None,
        };
        let records = i64::try_from(BACKLOG_BATCHES.iter().sum::<u64>())?;
        let backlog_rate = run.options.ordinary.backlog_rate;
        // The other clients need some time to connect.
        let drain =
            || backlog.map(|topic| topic.drain(records, backlog_rate, schedule.whole_time() + LEAD_IN));
        let (drained, measured) = light::beside(drain, || self.measure(schedule));
        let (latency, usage) = measured?;
        let is_warm = compilers.map(Compilers::were_quiet).transpose()?.unwrap_or(true);
        let pass = Pass { rate, latency, usage, backlog_mb_per_second: drained.transpose()?, is_warm };
        let drained =
            pass.backlog_mb_per_second.map(|rate| format!("; backlog {rate:.0} MB/s")).unwrap_or_default();
        let text = format!(
            "{rate} records/s, {latency}; {usage}{drained}{}",
            if is_warm { "" } else { "; not warm" }
        );
        run.report.pass([ROW, &self.case.what, self.entry.name], &text, &pass)?;
        Ok(pass)
    }

    fn measure(&self, schedule: Schedule) -> anyhow::Result<(Latency, Usage)> {
        let Some(generator) = &self.case.generator else {
            return light::measure(&self.target, schedule, &self.pids);
        };
        let numbers =
            [schedule.rate, schedule.producers, u32::try_from(LEAD_IN.as_secs())?, schedule.seconds];
        let mut arguments = self.place.clone();
        arguments.extend(numbers.iter().map(u32::to_string));
        let mut usage = None;
        let text = generator
            .run_watched(&arguments, || usage = Some(light::watch(schedule, &self.pids, generator.pid())))?;
        let result = text.lines().find(|line| line.starts_with('{')).with_context(|| text.clone())?;
        Ok((serde_json::from_str(result)?, usage.context("the load has not started")??))
    }
}

//! Clusters that get more work than fits, within the limits of a container.
//!
//! These rows have their own clusters and order. Klamm reads its limits at the start, so each pass gets new nodes. Kafka
//! keeps its nodes, which are warmed without limits.

mod cases;
mod limits;
mod pass;
mod site;

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use klamm_tests::hosts::Namespace;
use klamm_tests::tools;
use tokio::signal::unix::{SignalKind, signal};

use self::cases::Case;
use self::pass::Figures;
use self::site::{Environment, Fault, Site};
use super::Contender;
use crate::Options;
use crate::bed::System;
use crate::load::Tools;
use crate::report::{Report, number};

/// The name in `--rows` that stands for all of these rows.
const ALL: &str = "overload";

/// The rows that restart a node come last, since Kafka must be warmed again after that.
pub(super) const ROWS: [(&str, Case, &str); 8] = [
    ("overload-producers", Case::Producers, "400 producers send more than fits"),
    ("overload-memory", Case::Memory, "600 producers send compressed batches to nodes of 256 MiB"),
    ("overload-consumers", Case::Consumers, "300 consumers catch up, and a third of them stop reading"),
    ("overload-logins", Case::Logins, "2,000 clients log in at once, by TLS and SCRAM"),
    ("overload-pause", Case::Failover(Fault::Pause), "a node hangs among 400 producers"),
    ("overload-kill", Case::Failover(Fault::Kill), "a node is killed among 400 producers"),
    ("overload-retention", Case::Retention, "retention empties 100,000 partitions while a node restarts"),
    ("overload-long-link", Case::LongLink, "the nodes are 120 ms apart, and one is killed"),
];

pub(super) fn has_row(name: &str) -> bool {
    name == ALL || ROWS.iter().any(|(row, ..)| *row == name)
}

#[derive(clap::Args)]
#[command(next_help_heading = "The rows overload-*")]
pub(crate) struct OverloadOptions {
    /// The CPU limits of a node; 0 means no limits
    #[arg(long, value_delimiter = ',', default_value = "0.1,0.2,0.5,0")]
    cores: Vec<f64>,
    /// The memory limit of Klamm's nodes [default: 256 in overload-memory, otherwise 1024 if the CPU is limited]
    #[arg(long, value_name = "MIB")]
    memory: Option<u64>,
    /// Whether the members of a crowd share one client id, or each has its own
    #[arg(long, value_enum, value_delimiter = ',', default_value = "shared,own")]
    client_ids: Vec<ClientIds>,
    /// How long an overload lasts
    #[arg(long, value_name = "SECONDS", default_value = "20", value_parser = seconds)]
    load_time: Duration,
    /// How long logins, a failover or a recovery may take; a longer time is reported as inf
    #[arg(long, value_name = "SECONDS", default_value = "300", value_parser = seconds)]
    patience: Duration,
    /// The round trip between the nodes of overload-long-link
    #[arg(long, value_name = "MS", default_value_t = 120)]
    round_trip: u64,
    /// Kill or pause the active controller, instead of another node
    #[arg(long)]
    fail_controller: bool,
}

fn seconds(text: &str) -> Result<Duration, std::num::ParseIntError> {
    text.parse().map(Duration::from_secs)
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ClientIds {
    Shared,
    Own,
}

/// A row with one choice of limits and client ids.
#[derive(Clone, Copy)]
struct Cell {
    row: &'static str,
    case: Case,
    cores: Option<f64>,
    client_ids: ClientIds,
}

impl Cell {
    fn all(options: &OverloadOptions, names: &[String]) -> Vec<Self> {
        let mut cells = Vec::new();
        let is_named = |row: &str| names.iter().any(|name| name == ALL || name == row);
        for (row, case, _) in ROWS.into_iter().filter(|(row, ..)| is_named(row)) {
            for cores in options.cores.iter().map(|cores| (*cores > 0.0).then_some(*cores)) {
                let variants = options.client_ids.iter().take(if case.has_crowd() { usize::MAX } else { 1 });
                cells.extend(variants.map(|&client_ids| Self { row, case, cores, client_ids }));
            }
        }
        cells
    }

    fn title(&self) -> String {
        let cores = self.cores.map_or("all cores".to_owned(), |cores| format!("{cores} cores"));
        match self.client_ids {
            _ if !self.case.has_crowd() => cores,
            ClientIds::Shared => format!("{cores}, shared client id"),
            ClientIds::Own => format!("{cores}, own client ids"),
        }
    }
}

/// The passes of one cell, each with the name of its contender.
type Passes = Vec<(&'static str, Figures)>;

/// Runs the rows in a network namespace. To get one, the process starts again, so these rows must be the last.
pub(super) fn run(options: &Options) -> anyhow::Result<()> {
    let cells = Cell::all(&options.overload, &options.rows);
    if cells.is_empty() {
        return Ok(());
    }
    // Kafka cannot be installed from inside the namespace.
    let tools = Tools::find(false, false, !options.without.contains(&Contender::Kafka))?;
    let namespace = Namespace::for_program().context("enter a network namespace, which needs root")?;
    let environment = Environment::new(options, tools, &namespace, &cells)?;
    let mut report = Report::open(&tools::workspace().join(&options.samples))?;
    let mut found = vec![Passes::new(); cells.len()];
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let result = runtime.block_on(async {
        // Control groups and Kafka's nodes would outlive a process that a signal ends.
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            result = Box::pin(measure(&environment, &cells, &mut found)) => result,
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    });
    cells.iter().zip(&found).try_for_each(|(cell, passes)| print(&mut report, cell, passes))?;
    result
}

/// Goes on after a pass that fails, since a cluster that breaks down is a result too.
async fn measure(environment: &Environment<'_>, cells: &[Cell], found: &mut [Passes]) -> anyhow::Result<()> {
    let options = environment.options;
    let mut failures = 0;
    for (name, system) in environment.systems() {
        let mut kept: Option<Site> = None;
        for (cell, passes) in cells.iter().zip(&mut *found) {
            let title = format!("{}: {name}, {}", cell.row, cell.title());
            if options.skip.iter().any(|text| title.contains(text)) || !cell.case.fits(system, options) {
                continue;
            }
            for _ in 0..options.passes {
                let mut site = match kept.take().filter(|site| site.can_serve(cell)) {
                    Some(site) => site,
                    None => Site::start(environment, system, cell).await.with_context(|| title.clone())?,
                };
                let mut figures = Figures::default();
                let result = Box::pin(cases::run(environment, &mut site, cell, &mut figures)).await;
                let is_cold = system == System::Kafka && !site.is_warm;
                eprintln!("{title}{}", if is_cold { ", not warm" } else { "" });
                figures.0.iter().for_each(|(what, value)| eprintln!("{:>10}  {what}", number(*value)));
                passes.push((if is_cold { "Kafka (not warm)" } else { name }, figures));
                site.keep_logs(
                    &tools::workspace().join(&options.samples).with_extension("logs").join(cell.row),
                )?;
                match result {
                    Ok(()) => kept = Some(site),
                    Err(error) => {
                        eprintln!("the pass ended early: {error:#}");
                        failures += 1;
                    }
                }
            }
        }
    }
    ensure!(failures == 0, "passes that ended early: {failures}");
    Ok(())
}

fn print(report: &mut Report, cell: &Cell, passes: &Passes) -> anyhow::Result<()> {
    let mut printed = Vec::new();
    for (what, _) in passes.iter().flat_map(|(_, figures)| &figures.0) {
        if !printed.contains(what) {
            printed.push(*what);
            let values = passes.chunk_by(|one, next| one.0 == next.0).map(|passes| {
                (passes[0].0, passes.iter().filter_map(|(_, figures)| figures.get(what)).collect())
            });
            report.figures(
                cell.row,
                &format!("{}: {what}", cell.title()),
                &values.collect::<Vec<_>>(),
                None,
            )?;
        }
    }
    Ok(())
}

//! `klamm-sim`: runs seeds, replays one, prints its trace.

use std::process::ExitCode;

use clap::Parser;
use klamm_sim::{run_detection, run_mirrors, run_mistakes, run_seed, run_seeds, run_volumes, trace_of};

// Deep scenarios allocate many small things.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs simulated clusters under seeds, and reports violated guarantees
#[derive(Parser)]
struct Arguments {
    /// Runs the campaign of operators' mistakes in place of that of faults
    #[arg(long, conflicts_with = "seed")]
    mistakes: bool,
    /// Runs the campaign in which a partition mirrors another cluster
    #[arg(long, conflicts_with_all = ["seed", "mistakes"])]
    mirrors: bool,
    /// Runs the campaign in which slow nodes on slow links watch each other
    #[arg(long, conflicts_with_all = ["seed", "mistakes", "mirrors"])]
    detection: bool,
    /// Runs the campaign in which brokers get more than their volumes can write
    #[arg(long, conflicts_with_all = ["seed", "mistakes", "mirrors", "detection"])]
    volumes: bool,
    /// How many seeds to run
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    seeds: u64,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    first: u64,
    /// Runs this seed alone
    #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "first"])]
    seed: Option<u64>,
    /// Prints everything that happens in that run
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Stop after this many violations
    #[arg(long, value_name = "N", default_value_t = 10)]
    violations: usize,
    /// How many runs at a time
    #[arg(long, value_name = "N", default_value_t = 2)]
    threads: usize,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(seed) = arguments.seed {
        return replay(seed, arguments.trace);
    }
    // A violation is a panic that the runner catches and reports with its seed.
    std::panic::set_hook(Box::new(|_| {}));
    let progress = |done: u64| {
        if done.is_multiple_of(10_000) {
            eprintln!("{done} seeds");
        }
    };
    let Arguments { mistakes, mirrors, detection, volumes, first, seeds, threads, violations, .. } =
        arguments;
    let totals = match mistakes {
        true => run_mistakes(first..first + seeds, threads, violations),
        false if mirrors => run_mirrors(first..first + seeds, threads, violations),
        false if detection => run_detection(first..first + seeds, threads, violations),
        false if volumes => run_volumes(first..first + seeds, threads, violations),
        false => run_seeds(first, seeds, threads, violations, &progress),
    };
    println!(
        "{} seeds: {} steps, {} records acknowledged, {} resumptions, {} s of virtual time, {} violations",
        totals.runs,
        totals.steps,
        totals.acknowledged,
        totals.resumptions,
        totals.virtual_us / 1_000_000,
        totals.violations.len()
    );
    for violation in &totals.violations {
        println!("seed {}: {}", violation.seed, violation.what);
        let options = match mistakes {
            true => "--mistakes --seeds 1 --first",
            false if mirrors => "--mirrors --seeds 1 --first",
            false if detection => "--detection --seeds 1 --first",
            false if volumes => "--volumes --seeds 1 --first",
            false => "--trace --seed",
        };
        println!("  replay: cargo run --release -p klamm-sim -- {options} {}", violation.seed);
    }
    if totals.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn replay(seed: u64, trace: bool) -> ExitCode {
    if trace {
        print!("{}", trace_of(seed));
    }
    match run_seed(seed) {
        Ok(outcome) => {
            println!("seed {seed}: {} steps, {} records acknowledged", outcome.steps, outcome.acknowledged);
            ExitCode::SUCCESS
        }
        Err(violation) => {
            println!("seed {seed}: {}", violation.what);
            ExitCode::FAILURE
        }
    }
}

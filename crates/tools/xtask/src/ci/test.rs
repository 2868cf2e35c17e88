//! The step `test`: every test program of the workspace.
//!
//! Tests that start nodes mostly wait: for elections, sessions, clients. Two of their programs run at a time. The
//! tests of services follow one program at a time: they take seconds, and have short timeouts. CPU-bound programs that
//! do not depend on time run in parallel with them, at low priority.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::{Context, fuzz};
use crate::command;
use crate::side_by_side::side_by_side;
use crate::test_programs::{self, TestProgram};
use crate::tidy::is_pure;
use crate::verdict::{Verdict, classify};

/// How long one program may run before it counts as hanging.
const RUN_TIME_MAX: Duration = Duration::from_secs(1800);
/// The same for a program in the background, which may get little of the processors.
const BACKGROUND_TIME_MAX: Duration = Duration::from_secs(2700);

/// The program that runs first and alone. Stored clusters need the ports that they had, which a connection of another
/// test could take.
const FIRST: &str = "released";

/// How many programs run at a time whose tests wait. More would slow one another down.
const WAITING_AT_ONCE: usize = 2;

/// The package whose tests start clusters and foreign clients, and so take minutes.
const WITH_CLUSTERS: &str = "klamm-tests";

/// Packages other than the pure ones whose tests do not depend on time.
const WITHOUT_CLOCK: [&str; 4] = ["klamm-codegen", "klamm-log", "klamm-sim", "xtask"];

/// The step. Prints a line for each program, and the whole output of those that fail.
pub(super) fn run(context: &Context<'_>) -> anyhow::Result<()> {
    let programs = test_programs::build(context.workspace, &[])?;
    let computes = |program: &&TestProgram| {
        is_pure(&program.package) || WITHOUT_CLOCK.contains(&program.package.as_str())
    };
    let (first, others): (Vec<_>, Vec<_>) = programs.iter().partition(|program| program.name == FIRST);
    let (computing, waiting): (Vec<_>, Vec<_>) = others.into_iter().partition(computes);
    let (long, short): (Vec<_>, Vec<_>) =
        waiting.into_iter().partition(|program| program.package == WITH_CLUSTERS);
    let fails = |program: &&TestProgram| !passes(context, program, false);
    let mut failed: Vec<_> = first.into_iter().filter(fails).map(ToString::to_string).collect();
    thread::scope(|scope| {
        let background = scope.spawn(|| {
            let fails = |program: &&TestProgram| !passes(context, program, true);
            let failed: Vec<_> = computing.into_iter().filter(fails).map(ToString::to_string).collect();
            if context.includes("fuzz") {
                fuzz::build_in_background(context.workspace);
            }
            failed
        });
        let run = |program: &&TestProgram| passes(context, program, false);
        side_by_side(WAITING_AT_ONCE, &long, run, |program, passed| {
            if !passed {
                failed.push(program.to_string());
            }
        });
        failed.extend(short.into_iter().filter(fails).map(ToString::to_string));
        failed.extend(background.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
    });
    ensure!(failed.is_empty(), "{} test programs failed: {}", failed.len(), failed.join(", "));
    Ok(())
}

fn passes(context: &Context<'_>, program: &TestProgram, in_background: bool) -> bool {
    #[expect(clippy::disallowed_methods, reason = "the line shows how long a program took")]
    let start = Instant::now();
    let (mut command, time_max) = if in_background {
        (command::in_background(&program.command()), BACKGROUND_TIME_MAX)
    } else {
        (program.command(), RUN_TIME_MAX)
    };
    let (verdict, output) = match command::run_within(context.skips.pass_to(&mut command), time_max) {
        Ok(ended) => (classify(std::slice::from_ref(&ended)), ended.output),
        Err(error) => (Verdict::Broken { reason: error.to_string() }, String::new()),
    };
    let passes = matches!(verdict, Verdict::Survived { .. } | Verdict::NoTests);
    let (output, failed) = if passes { (slow(&output), "") } else { (output, "FAILED: ") };
    println!("{output}{program}: {failed}{verdict} ({:.1} s)", start.elapsed().as_secs_f64());
    passes
}

/// The lines by which the test harness names tests that take more than a minute.
fn slow(output: &str) -> String {
    output.split_inclusive('\n').filter(|line| line.contains("has been running for over")).collect()
}

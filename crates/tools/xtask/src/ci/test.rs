//! The steps that run test programs: `nodes`, `services` and `unit`.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::Context;
use crate::command;
use crate::side_by_side::{processors, side_by_side};
use crate::test_programs::{self, TestProgram};
use crate::tidy::is_pure;
use crate::verdict::{Verdict, classify};

/// How long one program may run before it counts as hanging. It may wait for others, or get little of the processors.
const RUN_TIME_MAX: Duration = Duration::from_secs(2700);

/// The program that runs first and alone. Stored clusters need the ports that they had, which a connection of another
/// test could take.
const FIRST: &str = "released";

/// How many programs that start nodes run at a time. More would slow one another down.
const WITH_NODES_AT_ONCE: usize = 2;

/// Packages other than the pure ones whose tests do not depend on time.
const WITHOUT_CLOCK: [&str; 4] = ["klamm-codegen", "klamm-log", "klamm-sim", "xtask"];

/// Tests that start nodes and clients. They mostly wait: for elections, sessions, timeouts.
pub(super) fn nodes(context: &Context<'_>) -> anyhow::Result<()> {
    let programs = test_programs::build_with_nodes(context.workspace)?;
    let (first, others): (Vec<_>, Vec<_>) = programs.into_iter().partition(|program| program.name == FIRST);
    let first = run(context, 1, &first);
    run(context, WITH_NODES_AT_ONCE, &others).and(first)
}

/// Tests that run a service in their own process. They have short timeouts, so one program runs at a time.
pub(super) fn services(context: &Context<'_>) -> anyhow::Result<()> {
    let mut programs = test_programs::build(context.workspace, &[])?;
    programs.retain(|program| !program.starts_nodes() && !only_computes(program));
    run(context, 1, &programs)
}

/// Tests that do not depend on time.
pub(super) fn unit(context: &Context<'_>) -> anyhow::Result<()> {
    let mut programs = test_programs::build(context.workspace, &[])?;
    programs.retain(only_computes);
    run(context, processors(), &programs)
}

fn only_computes(program: &TestProgram) -> bool {
    is_pure(&program.package) || WITHOUT_CLOCK.contains(&program.package.as_str())
}

/// Prints a line for each program, and the whole output of those that fail.
fn run(context: &Context<'_>, at_once: usize, programs: &[TestProgram]) -> anyhow::Result<()> {
    let mut failed = Vec::new();
    side_by_side(
        at_once,
        programs,
        |program| passes(context, program),
        |program, passed| {
            if !passed {
                failed.push(program.to_string());
            }
        },
    );
    ensure!(failed.is_empty(), "{} test programs failed: {}", failed.len(), failed.join(", "));
    Ok(())
}

fn passes(context: &Context<'_>, program: &TestProgram) -> bool {
    #[expect(clippy::disallowed_methods, reason = "the line shows how long a program took")]
    let start = Instant::now();
    let (verdict, output) =
        match command::run_within(context.skips.pass_to(&mut program.command()), RUN_TIME_MAX) {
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

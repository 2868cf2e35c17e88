//! `cargo xtask ci`: the test command. Closes with a summary of times and skips.
//!
//! Tests with nodes mostly wait, and fail if they get too little of the processors. Everything else only computes. So
//! after the first steps two lanes run side by side, and the one that computes takes what the other leaves.

mod fuzz;
mod skips;
mod steps;
mod test;

use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;

use self::skips::Skips;
use self::steps::{Lane, STEPS, Step};
use crate::command;
use crate::workspace::Workspace;

/// The command line of `ci`.
#[derive(Args)]
pub(crate) struct Options {
    /// Treat a test that is skipped because of a missing tool as a failure
    #[arg(long)]
    no_skips: bool,
    /// Only these steps, in their usual order (fmt tidy build nodes services mutants unit clippy doc sim bench fuzz)
    #[arg(long, value_name = "STEP", value_delimiter = ',', value_parser = steps::parse_name)]
    only: Vec<&'static str>,
    /// How long to fuzz, in seconds, over all targets
    #[arg(long, value_name = "N", default_value_t = 30)]
    fuzz_seconds: u64,
}

/// The context of the steps.
struct Context<'a> {
    workspace: &'a Workspace,
    skips: Skips,
    fuzz_time: Duration,
    /// The path of this program, taken before a build can replace it.
    program: PathBuf,
}

/// How a step went.
enum Outcome {
    Passed(Duration),
    Failed(Duration, anyhow::Error),
    NotRun,
}

/// Runs the chosen steps.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    let context = Context {
        workspace,
        skips: Skips::new(workspace, options.no_skips)?,
        fuzz_time: Duration::from_secs(options.fuzz_seconds),
        program: std::env::current_exe()?,
    };
    let is_chosen = |step: &&Step| options.only.is_empty() || options.only.contains(&step.name);
    let lane = |lane| STEPS.iter().filter(is_chosen).filter(move |step| step.lane == lane);
    let mut outcomes: Vec<(&Step, Outcome)> = Vec::new();
    outcomes.extend(lane(Lane::First).map(|step| (step, run_step(step, &context))));
    if outcomes.iter().any(|(_, outcome)| matches!(outcome, Outcome::Failed(..))) {
        outcomes.extend(lane(Lane::Waiting).chain(lane(Lane::Computing)).map(|step| (step, Outcome::NotRun)));
    } else if lane(Lane::Waiting).next().is_none() {
        outcomes.extend(lane(Lane::Computing).map(|step| (step, run_step(step, &context))));
    } else {
        thread::scope(|scope| {
            let in_background = |step| (step, timed(|| run_in_background(step, &context)));
            let computing = scope.spawn(move || lane(Lane::Computing).map(in_background).collect::<Vec<_>>());
            outcomes.extend(lane(Lane::Waiting).map(|step| (step, run_step(step, &context))));
            outcomes.extend(computing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        });
    }
    let skipped = context.skips.read()?;
    if outcomes.len() > 1 {
        print!("\n{}", summary(&outcomes, &skipped));
    }
    let failures = outcomes.into_iter().filter_map(|(step, outcome)| match outcome {
        Outcome::Failed(_, error) => Some(format!("step {}: {error:#}", step.name)),
        Outcome::Passed(_) | Outcome::NotRun => None,
    });
    let failures: Vec<_> = failures.collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    ensure!(!options.no_skips || skipped.is_empty(), "--no-skips forbids: {}", skipped.join("; "));
    Ok(())
}

fn run_step(step: &Step, context: &Context<'_>) -> Outcome {
    println!("\n==> {}: {}", step.name, step.what);
    timed(|| (step.run)(context))
}

/// Runs the step in another process of this program, whose low priority all that it starts inherits.
fn run_in_background(step: &Step, context: &Context<'_>) -> anyhow::Result<()> {
    let mut command = Command::new(&context.program);
    command.args(["ci", "--only", step.name, "--fuzz-seconds", &context.fuzz_time.as_secs().to_string()]);
    command.args(context.skips.forbidden.then_some("--no-skips"));
    command::run(&mut command::in_background(context.skips.pass_to(&mut command)))
}

fn timed(work: impl FnOnce() -> anyhow::Result<()>) -> Outcome {
    #[expect(clippy::disallowed_methods, reason = "the summary shows how long a step took")]
    let start = Instant::now();
    match work() {
        Ok(()) => Outcome::Passed(start.elapsed()),
        Err(error) => Outcome::Failed(start.elapsed(), error),
    }
}

fn summary(outcomes: &[(&Step, Outcome)], skipped: &[String]) -> String {
    let mut text = String::from("summary\n");
    for (step, outcome) in outcomes {
        let name = step.name;
        text += &match outcome {
            Outcome::Passed(time) => format!("  {name:<8} {:>7.1} s\n", time.as_secs_f64()),
            Outcome::Failed(time, _) => format!("  {name:<8} {:>7.1} s  FAILED\n", time.as_secs_f64()),
            Outcome::NotRun => format!("  {name:<8}       -    not run\n"),
        };
    }
    for skip in skipped {
        text += &format!("skipped: {skip}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_names_times_failures_and_skips() {
        let outcomes = [
            (&STEPS[0], Outcome::Passed(Duration::from_millis(1234))),
            (&STEPS[1], Outcome::Failed(Duration::from_secs(61), anyhow::anyhow!("no"))),
            (&STEPS[2], Outcome::NotRun),
        ];
        let text = summary(&outcomes, &["reads_java needs java 17".to_owned()]);
        let expected = concat!(
            "summary\n  fmt          1.2 s\n  tidy        61.0 s  FAILED\n",
            "  build          -    not run\nskipped: reads_java needs java 17\n"
        );
        assert_eq!(text, expected);
    }
}

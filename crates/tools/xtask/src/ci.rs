//! `cargo xtask check`, `system` and `ci`: run the steps of their tiers, and close with a summary of times and skips.
//!
//! One step runs at a time, so that no test with a timeout shares the processors with a compiler.

mod fuzz;
mod nextest;
mod skips;
mod steps;
mod test_times;

use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;

use self::skips::Skips;
use self::steps::{NODES, STEPS, Step, Tier};
use self::test_times::TestTimes;
use crate::system_tests;
use crate::workspace::Workspace;

/// The options of all three commands.
#[derive(Args)]
pub(crate) struct Options {
    /// Treat a test that is skipped because of a missing tool as a failure
    #[arg(long)]
    no_skips: bool,
    /// Only these steps, in their usual order
    #[arg(long, value_name = "STEP", value_delimiter = ',', value_parser = steps::parse_name)]
    only: Vec<&'static str>,
    /// How long to fuzz, in seconds, over all targets
    #[arg(long, value_name = "N", default_value_t = 30)]
    fuzz_seconds: u64,
}

/// The command line of `system`.
#[derive(Args)]
pub(crate) struct SystemOptions {
    /// Modules of the system tests, such as `cluster` or `tier`, or steps, such as `mutants`. The default is all but
    /// `bench` and `fuzz`
    #[arg(value_name = "AREA", conflicts_with = "only")]
    areas: Vec<String>,
    #[command(flatten)]
    options: Options,
}

/// What a step needs to run.
struct Context<'a> {
    workspace: &'a Workspace,
    skips: Skips,
    test_times: TestTimes,
    fuzz_time: Duration,
    /// The modules of the system tests that the step `nodes` runs; all if empty.
    modules: Vec<&'a str>,
}

enum Outcome {
    Passed(Duration),
    Failed(Duration, anyhow::Error),
    NotRun,
}

/// `cargo xtask check`.
pub(crate) fn check(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    run(workspace, options, &choose(&[Tier::Check], &options.only), Vec::new())
}

/// `cargo xtask system`.
pub(crate) fn system(workspace: &Workspace, system: &SystemOptions) -> anyhow::Result<()> {
    let known = system_tests::areas(workspace)?;
    let known: Vec<_> = known.iter().map(String::as_str).collect();
    let (mut only, modules) = sort_areas(&system.areas, &known)?;
    only.extend(&system.options.only);
    run(workspace, &system.options, &choose(&[Tier::System], &only), modules)
}

/// `cargo xtask ci`: `cargo test`, `check` and `system`.
pub(crate) fn all(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    run(workspace, options, &choose(&[Tier::Test, Tier::Check, Tier::System], &options.only), Vec::new())
}

/// The steps of these tiers, or the named ones of any tier.
fn choose(tiers: &[Tier], only: &[&str]) -> Vec<&'static Step> {
    let is_chosen = |step: &&Step| match only {
        [] => tiers.contains(&step.tier),
        _ => only.contains(&step.name),
    };
    STEPS.iter().filter(is_chosen).collect()
}

/// The steps that these areas need, and the areas that are modules of the system tests.
fn sort_areas<'a>(areas: &'a [String], known: &[&str]) -> anyhow::Result<(Vec<&'static str>, Vec<&'a str>)> {
    let of_system: Vec<_> = choose(&[Tier::System, Tier::Soak], &[]).iter().map(|step| step.name).collect();
    let mut steps = Vec::new();
    let mut modules = Vec::new();
    for area in areas {
        if known.contains(&area.as_str()) {
            steps.extend(NODES);
            modules.push(area.as_str());
        } else {
            let step = of_system.iter().find(|step| *step == area);
            ensure!(step.is_some(), "no area {area}; there are {}", [known, &of_system].concat().join(", "));
            steps.extend(step);
        }
    }
    Ok((steps, modules))
}

fn run<'a>(
    workspace: &'a Workspace,
    options: &Options,
    steps: &[&Step],
    modules: Vec<&'a str>,
) -> anyhow::Result<()> {
    let skips = Skips::new(workspace, options.no_skips)?;
    let test_times = TestTimes::new(workspace)?;
    let context = Context {
        workspace,
        skips,
        test_times,
        fuzz_time: Duration::from_secs(options.fuzz_seconds),
        modules,
    };
    let mut outcomes = Vec::new();
    let mut goes_on = true;
    for step in steps {
        let outcome = if goes_on { run_step(step, &context) } else { Outcome::NotRun };
        goes_on &= !(steps::FAIL_FAST.contains(&step.name) && matches!(outcome, Outcome::Failed(..)));
        outcomes.push((step.name, outcome));
    }
    let skipped = context.skips.read()?;
    print!("{}\n{}", context.test_times.finish()?, summary(&outcomes, &skipped));
    let failures = outcomes.into_iter().filter_map(|(name, outcome)| match outcome {
        Outcome::Failed(_, error) => Some(format!("step {name}: {error:#}")),
        Outcome::Passed(_) | Outcome::NotRun => None,
    });
    let failures: Vec<_> = failures.collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    ensure!(!options.no_skips || skipped.is_empty(), "--no-skips forbids: {}", skipped.join("; "));
    Ok(())
}

fn run_step(step: &Step, context: &Context<'_>) -> Outcome {
    println!("\n==> {}: {}", step.name, step.what);
    #[expect(clippy::disallowed_methods, reason = "the summary shows how long a step took")]
    let start = Instant::now();
    match (step.run)(context) {
        Ok(()) => Outcome::Passed(start.elapsed()),
        Err(error) => {
            println!("==> {} FAILED: {error:#}", step.name);
            Outcome::Failed(start.elapsed(), error)
        }
    }
}

fn summary(outcomes: &[(&str, Outcome)], skipped: &[String]) -> String {
    let mut text = String::from("summary\n");
    for (name, outcome) in outcomes {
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
            ("fmt", Outcome::Passed(Duration::from_millis(1234))),
            ("build", Outcome::Failed(Duration::from_secs(61), anyhow::anyhow!("no"))),
            ("nodes", Outcome::NotRun),
        ];
        let text = summary(&outcomes, &["reads_java needs java 17".to_owned()]);
        let expected = concat!(
            "summary\n  fmt          1.2 s\n  build       61.0 s  FAILED\n",
            "  nodes          -    not run\nskipped: reads_java needs java 17\n"
        );
        assert_eq!(text, expected);
    }

    #[test]
    fn named_steps_run_in_their_usual_order_whatever_their_tier() {
        let chosen = choose(&[Tier::Check], &["fuzz", "fmt"]);
        assert_eq!(chosen.iter().map(|step| step.name).collect::<Vec<_>>(), ["fmt", "fuzz"]);
    }

    #[test]
    fn an_area_is_a_module_or_a_step() {
        let areas = ["tier", "mutants"].map(str::to_owned);
        let sorted = sort_areas(&areas, &["cluster", "tier"]).unwrap();
        assert_eq!(sorted, (vec!["install", "nodes", "mutants"], vec!["tier"]));
        let refusal = sort_areas(&areas, &["cluster"]).unwrap_err().to_string();
        assert!(refusal.starts_with("no area tier; there are cluster, "), "{refusal}");
    }
}

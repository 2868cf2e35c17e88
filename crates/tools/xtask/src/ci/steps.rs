//! The steps of the tiers, in order.

use std::process::Command;

use anyhow::ensure;

use self::Tier::{Check, Soak, System, Test};
use super::{Context, fuzz, nextest};
use crate::command::{cargo, run};
use crate::side_by_side::processors;
use crate::workspace::Package;
use crate::{dependencies, mutants, test_programs, tidy};

pub(super) struct Step {
    /// Its name for `--only`.
    pub(super) name: &'static str,
    pub(super) tier: Tier,
    /// Its description in one line.
    pub(super) what: &'static str,
    pub(super) run: fn(&Context<'_>) -> anyhow::Result<()>,
}

/// The command that runs a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tier {
    /// `cargo test`.
    Test,
    /// `cargo xtask check`.
    Check,
    /// `cargo xtask system`.
    System,
    /// Only if it is named, as in `cargo xtask system fuzz`.
    Soak,
}

/// If one of these steps fails, the run ends.
pub(super) const FAIL_FAST: [&str; 5] = ["fmt", "tidy", "deny", "clippy", "build"];

/// The steps that run the system tests.
pub(super) const NODES: [&str; 2] = ["install", "nodes"];

pub(super) const STEPS: [Step; 15] = [
    Step { name: "fmt", tier: Check, what: "sources are formatted", run: fmt },
    Step { name: "tidy", tier: Check, what: "layers, purity, cycles, sizes, names, texts, links", run: tidy },
    Step { name: "deny", tier: Check, what: "licences and sources of dependencies", run: deny },
    Step { name: "clippy", tier: Check, what: "no warnings", run: clippy },
    Step { name: "build", tier: Check, what: "all programs and tests compile", run: build },
    Step { name: "unit", tier: Test, what: "the README's test command", run: unit },
    Step { name: "doc", tier: Check, what: "the other crates' documentation tests", run: doc },
    Step { name: "services", tier: Check, what: "the other crates' tests", run: nextest::services },
    Step { name: "clusters", tier: Check, what: "some tests with nodes", run: nextest::clusters },
    Step { name: "sim", tier: Check, what: "simulated clusters under faults", run: sim },
    Step { name: "install", tier: System, what: "others' clients are installed", run: nextest::install },
    Step {
        name: "nodes",
        tier: System,
        what: "nodes with others' clients and a browser",
        run: nextest::nodes,
    },
    Step { name: "mutants", tier: System, what: "known bugs are caught", run: mutants },
    Step { name: "bench", tier: Soak, what: "every benchmark runs once", run: bench },
    Step { name: "fuzz", tier: Soak, what: "fuzzing within a time budget", run: fuzz::run },
];

/// Reads a value of `--only`.
pub(super) fn parse_name(name: &str) -> Result<&'static str, String> {
    let known = STEPS.iter().find(|step| step.name == name);
    known.map(|step| step.name).ok_or_else(|| {
        let names: Vec<_> = STEPS.iter().map(|step| step.name).collect();
        format!("the steps are {}", names.join(", "))
    })
}

/// The tests of the program mostly wait for their nodes, so one test for each core leaves a small machine half idle.
const UNIT_THREADS_MIN: usize = 5;

fn unit(context: &Context<'_>) -> anyhow::Result<()> {
    let mut command = cargo(&context.workspace.root);
    command.env("RUST_TEST_THREADS", processors().max(UNIT_THREADS_MIN).to_string());
    run(context.skips.pass_to(command.args(["test", "--locked"])))
}

fn fmt(context: &Context<'_>) -> anyhow::Result<()> {
    let root = &context.workspace.root;
    run(cargo(root).args(["fmt", "--all", "--check"]))?;
    run(cargo(root).args(["fmt", "--check", "--manifest-path", fuzz::MANIFEST]))
}

fn tidy(context: &Context<'_>) -> anyhow::Result<()> {
    tidy::check(context.workspace)
}

fn deny(context: &Context<'_>) -> anyhow::Result<()> {
    dependencies::check_policy(context.workspace)
}

fn build(context: &Context<'_>) -> anyhow::Result<()> {
    test_programs::build(context.workspace).map(drop)
}

fn clippy(context: &Context<'_>) -> anyhow::Result<()> {
    let mut command = cargo(&context.workspace.root);
    run(command.args(["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"]))
}

/// Rustdoc takes seconds even for a crate without examples, so it runs only on those that have some.
fn doc(context: &Context<'_>) -> anyhow::Result<()> {
    let workspace = context.workspace;
    let mut command = cargo(&workspace.root);
    // With the program among the packages, dependencies keep their features and are not compiled again.
    command.args(["test", "--doc", "--locked", "--quiet", "--package", "klamm"]);
    for package in &workspace.packages {
        if !workspace.default_ids.contains(&package.id) && has_examples(package)? {
            command.args(["--package", &package.name]);
        }
    }
    run(context.skips.pass_to(&mut command))
}

/// Whether the package's doc comments have a block of code that is not marked as text.
fn has_examples(package: &Package) -> anyhow::Result<bool> {
    let mut search = Command::new("git");
    search.current_dir(package.directory()).args(["grep", "-h", "^ *//[/!] *```", "--", "src"]);
    let fences = String::from_utf8(search.output()?.stdout)?;
    Ok(fences.lines().count() > 2 * fences.matches("```text").count())
}

/// How many seeds of the simulation run before each stop. The soak runs many more.
const SIM_SEEDS: &str = "300";

fn sim(context: &Context<'_>) -> anyhow::Result<()> {
    // Cargo builds the program for the tests of its package.
    test_programs::build(context.workspace)?;
    run(Command::new(context.workspace.program("klamm-sim")).args(["--seeds", SIM_SEEDS]))
}

fn mutants(context: &Context<'_>) -> anyhow::Result<()> {
    mutants::run_all(context.workspace)
}

fn bench(context: &Context<'_>) -> anyhow::Result<()> {
    let benches = context.workspace.targets_of_kind("bench");
    ensure!(!benches.is_empty(), "the workspace has no benchmarks");
    let mut command = cargo(&context.workspace.root);
    command.args(["test", "--workspace", "--locked"]);
    for bench in benches {
        command.args(["--bench", bench]);
    }
    run(context.skips.pass_to(command.args(["--", "--test"])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_known_by_name() {
        assert_eq!(parse_name("clippy"), Ok("clippy"));
        let refusal = parse_name("clipy").unwrap_err();
        assert!(refusal.contains("fmt, tidy, "), "{refusal}");
    }

    #[test]
    fn examples_are_told_from_diagrams() {
        let workspace = crate::workspace::Workspace::load().unwrap();
        let has = |name| has_examples(workspace.package(name).unwrap()).unwrap();
        assert!(has("klamm-tests") && !has("klamm-broker"));
    }

    #[test]
    fn the_steps_that_end_a_run_come_before_all_tests() {
        assert!(STEPS.map(|step| step.name).starts_with(&FAIL_FAST));
    }

    #[test]
    fn step_names_are_distinct() {
        let mut names: Vec<_> = STEPS.iter().map(|step| step.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), STEPS.len());
    }
}

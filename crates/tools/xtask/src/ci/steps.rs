//! The steps of the test command, in order.

use std::process::Command;

use anyhow::ensure;

use self::Lane::{Computing, First, Waiting};
use super::{Context, fuzz, test};
use crate::command::{cargo, run};
use crate::{mutants, test_programs, tidy};

pub(super) struct Step {
    /// Its name for `--only`.
    pub(super) name: &'static str,
    pub(super) lane: Lane,
    /// Its description in one line.
    pub(super) what: &'static str,
    pub(super) run: fn(&Context<'_>) -> anyhow::Result<()>,
}

/// When a step runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// Before all others, which do not run if it fails.
    First,
    /// It has timeouts, and so needs the processors when it asks for them.
    Waiting,
    /// Beside those that wait, at the lowest priority.
    Computing,
}

pub(super) const STEPS: [Step; 12] = [
    Step { name: "fmt", lane: First, what: "sources are formatted", run: fmt },
    Step {
        name: "tidy",
        lane: First,
        what: "layers, purity, sizes, names, texts, links, licences",
        run: tidy,
    },
    Step { name: "build", lane: First, what: "the program, and the tests that start it", run: build },
    Step { name: "nodes", lane: Waiting, what: "tests that start nodes and clients", run: test::nodes },
    Step { name: "services", lane: Waiting, what: "tests of services in one process", run: test::services },
    Step { name: "mutants", lane: Waiting, what: "known bugs are caught", run: mutants },
    Step { name: "unit", lane: Computing, what: "tests that do not depend on time", run: test::unit },
    Step { name: "clippy", lane: Computing, what: "no warnings", run: clippy },
    Step { name: "doc", lane: Computing, what: "documentation tests", run: doc },
    Step { name: "sim", lane: Computing, what: "simulated clusters under faults, short form", run: sim },
    Step { name: "bench", lane: Computing, what: "every benchmark runs once", run: bench },
    Step { name: "fuzz", lane: Computing, what: "fuzzing within a time budget", run: fuzz::run },
];

/// Reads a value of `--only`.
pub(super) fn parse_name(name: &str) -> Result<&'static str, String> {
    let known = STEPS.iter().find(|step| step.name == name);
    known.map(|step| step.name).ok_or_else(|| {
        let names: Vec<_> = STEPS.iter().map(|step| step.name).collect();
        format!("the steps are {}", names.join(", "))
    })
}

fn fmt(context: &Context<'_>) -> anyhow::Result<()> {
    let root = &context.workspace.root;
    run(cargo(root).args(["fmt", "--all", "--check"]))?;
    if root.join(fuzz::MANIFEST).is_file() {
        run(cargo(root).args(["fmt", "--check", "--manifest-path", fuzz::MANIFEST]))?;
    }
    Ok(())
}

fn clippy(context: &Context<'_>) -> anyhow::Result<()> {
    let mut command = cargo(&context.workspace.root);
    run(command.args(["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"]))
}

fn tidy(context: &Context<'_>) -> anyhow::Result<()> {
    tidy::check(context.workspace)
}

fn build(context: &Context<'_>) -> anyhow::Result<()> {
    test_programs::build_with_nodes(context.workspace).map(drop)
}

fn doc(context: &Context<'_>) -> anyhow::Result<()> {
    let mut command = cargo(&context.workspace.root);
    command.args(["test", "--workspace", "--doc", "--locked"]);
    run(context.skips.pass_to(&mut command))
}

/// How many seeds the short form of the simulation runs.
const SIM_SEEDS: &str = "3000";

fn sim(context: &Context<'_>) -> anyhow::Result<()> {
    // Cargo has built the program for the tests of its package.
    test_programs::build(context.workspace, &[])?;
    run(Command::new(context.workspace.target.join("debug/klamm-sim")).args(["--seeds", SIM_SEEDS]))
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
        assert!(refusal.contains("fmt, tidy, build"), "{refusal}");
    }

    #[test]
    fn step_names_are_distinct() {
        let mut names: Vec<_> = STEPS.iter().map(|step| step.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), STEPS.len());
    }
}

//! `cargo xtask mutants`: checks that the tests catch known bugs.
//!
//! Each mutant is a known bug of a real system, kept in the sources behind `mutant!("ID")`. The test programs are built
//! once; `KLAMM_MUTANT=ID` gives them the bug when they run. For each mutant the tests named in the table must fail by an
//! assertion; without one, the same tests must pass. A mutant that hangs the tests, or that kills the test process, is an
//! error, because it proves nothing.

mod finding;
mod page;
mod selection;
mod simulated;
mod table;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;

use self::page::Finding;
pub(crate) use self::table::MUTANTS;
use self::table::Mutant;
use crate::side_by_side::{processors, side_by_side};
use crate::test_programs::{self, TestProgram};
use crate::verdict::{Verdict, classify};
use crate::workspace::Workspace;

/// The command line of `mutants`.
#[derive(Args)]
pub(crate) struct Options {
    /// Only these mutants
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    only: Vec<String>,
    /// Prints the table and runs nothing
    #[arg(long)]
    list: bool,
    /// Simulates clusters with each mutant, too, and writes docs/internals/mutants.md
    #[arg(long, conflicts_with = "list")]
    table: bool,
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    for id in &options.only {
        ensure!(
            MUTANTS.iter().any(|mutant| mutant.id == id),
            "no mutant {id}; see `cargo xtask mutants --list`"
        );
    }
    let is_chosen =
        |mutant: &&Mutant| options.only.is_empty() || options.only.iter().any(|id| id == mutant.id);
    let chosen: Vec<_> = MUTANTS.iter().filter(is_chosen).collect();
    if options.list {
        for mutant in chosen {
            println!(
                "{:<5} {:<12} {}\n{:18} tests: {}",
                mutant.id, mutant.package, mutant.bug, "", mutant.tests
            );
        }
        return Ok(());
    }
    let packages: BTreeSet<_> = chosen.iter().map(|mutant| mutant.package).collect();
    // All packages are built as `ci` does it. A single one has other features of its dependencies.
    let packages = if options.only.is_empty() { Vec::new() } else { packages.into_iter().collect() };
    let programs = test_programs::build(workspace, &packages)?;
    check_without_mutant(&programs, &chosen)?;
    if options.table {
        write_table(workspace, &programs, &chosen)
    } else {
        check_with_mutants(workspace, &programs, &chosen)
    }
}

/// The step of `ci`: the mutants that concern the change. Earlier steps have shown that the tests pass without one.
pub(crate) fn run_for_change(workspace: &Workspace) -> anyhow::Result<()> {
    let programs = test_programs::build(workspace, &[])?;
    let chosen = selection::for_change(workspace);
    println!("{} of {} mutants; `cargo xtask mutants` runs all", chosen.len(), MUTANTS.len());
    check_with_mutants(workspace, &programs, &chosen)
}

fn check_with_mutants(
    workspace: &Workspace,
    programs: &[TestProgram],
    mutants: &[&Mutant],
) -> anyhow::Result<()> {
    for mutant in mutants {
        ensure_in_sources(workspace, mutant)?;
    }
    let mut missed = Vec::new();
    side_by_side(
        processors(),
        mutants,
        |mutant| try_mutant(programs, mutant),
        |mutant, (verdict, time)| {
            let caught = if verdict.is_caught() { "caught" } else { "MISSED" };
            println!("{:<14} {caught} {:>6.1} s  {verdict}", mutant.id, time.as_secs_f64());
            if !verdict.is_caught() {
                missed.push(mutant.id);
            }
        },
    );
    ensure!(missed.is_empty(), "of {} mutants not caught: {}", mutants.len(), missed.join(", "));
    Ok(())
}

/// Runs the simulation with each mutant as well, and writes the row of each.
fn write_table(workspace: &Workspace, programs: &[TestProgram], mutants: &[&Mutant]) -> anyhow::Result<()> {
    for mutant in mutants {
        let (verdict, _) = try_mutant(programs, mutant);
        let Verdict::Caught { by, output } = verdict else { bail!("mutant {}: {verdict}", mutant.id) };
        let simulated = simulated::simulate(workspace, mutant)?;
        println!("{} {simulated:?}", mutant.id);
        page::write(workspace, &Finding { mutant, test: by, panics: finding::panics(&output), simulated })?;
    }
    Ok(())
}

/// The tests of the chosen mutants must pass without a mutant, or their failures would prove nothing.
fn check_without_mutant(programs: &[TestProgram], mutants: &[&Mutant]) -> anyhow::Result<()> {
    let runs: BTreeSet<_> = mutants.iter().map(|mutant| (mutant.package, mutant.tests)).collect();
    for (package, tests) in runs {
        match classify(&test_programs::run(programs, package, &tests, None)?) {
            Verdict::Survived { tests: count } => {
                println!("without a mutant: {package}: {count} tests pass ({tests})");
            }
            verdict => bail!("without a mutant, {package} ({tests}): {verdict}"),
        }
    }
    Ok(())
}

fn try_mutant(programs: &[TestProgram], mutant: &Mutant) -> (Verdict, Duration) {
    #[expect(clippy::disallowed_methods, reason = "the table shows how long a mutant took")]
    let start = Instant::now();
    let verdict = match test_programs::run(programs, mutant.package, &mutant.tests, Some(mutant.id)) {
        Ok(runs) => classify(&runs),
        Err(error) => Verdict::Broken { reason: error.to_string() },
    };
    (verdict, start.elapsed())
}

/// A mutant that no source mentions would change nothing.
fn ensure_in_sources(workspace: &Workspace, mutant: &Mutant) -> anyhow::Result<()> {
    let package =
        workspace.package(mutant.package).with_context(|| format!("no package {}", mutant.package))?;
    let sources = package.directory().join("src");
    let found = mentions(&sources, mutant.id).with_context(|| sources.display().to_string())?;
    ensure!(found, "mutant {} of {} has no `mutant!(\"{0}\")` in its sources", mutant.id, mutant.package);
    Ok(())
}

fn mentions(directory: &Path, id: &str) -> anyhow::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let found = if path.is_dir() {
            mentions(&path, id)?
        } else {
            path.extension().is_some_and(|extension| extension == "rs")
                && ids_in(&fs::read_to_string(&path)?).iter().any(|(found, _)| *found == id)
        };
        if found {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The ids in `mutant!("ID")` of a source text, each with its line (from 1). Comments do not count.
pub(crate) fn ids_in(text: &str) -> Vec<(&str, usize)> {
    let mut ids = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        let tails = code.split("mutant!(\"").skip(1);
        ids.extend(tails.filter_map(|tail| Some((tail.split_once('"')?.0, index + 1))));
    }
    ids
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_found_in_code_only() {
        let text = "// mutant!(\"B1\")\nif !mutant!(\"B2\") {\n}\nlet bad = mutant!(\"B3\");\n";
        assert_eq!(ids_in(text), [("B2", 2), ("B3", 4)]);
    }

    #[test]
    fn ids_are_distinct() {
        let ids: BTreeSet<_> = MUTANTS.iter().map(|mutant| mutant.id).collect();
        assert_eq!(ids.len(), MUTANTS.len());
    }

    #[test]
    fn a_mention_is_found_in_a_sub_directory() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("inner")).unwrap();
        fs::write(root.path().join("inner/a.rs"), "if mutant!(\"B7\") {\n").unwrap();
        assert!(mentions(root.path(), "B7").unwrap());
        assert!(!mentions(root.path(), "B8").unwrap());
    }
}

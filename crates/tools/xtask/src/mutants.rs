//! `cargo xtask mutants`: checks that the tests catch known bugs.
//!
//! Each mutant is a bug that loses records, duplicates them or grants access, kept in the sources behind
//! `mutant!("NAME")`. The test programs are built once; `KLAMM_MUTANT=NAME` gives them the bug when they run. For each
//! mutant the tests named in the table must fail by an assertion; without one, the same tests must pass. A mutant that
//! hangs the tests, or that kills the test process, is an error, because it proves nothing.

mod table;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;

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
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Vec<String>,
    /// Prints the table and runs nothing
    #[arg(long)]
    list: bool,
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    for name in &options.only {
        ensure!(
            MUTANTS.iter().any(|mutant| mutant.name == name),
            "no mutant {name}; see `cargo xtask mutants --list`"
        );
    }
    let is_chosen =
        |mutant: &&Mutant| options.only.is_empty() || options.only.iter().any(|name| name == mutant.name);
    let chosen: Vec<_> = MUTANTS.iter().filter(is_chosen).collect();
    if options.list {
        for mutant in chosen {
            println!("{}\n    {}\n    tests: {} ({})", mutant.name, mutant.bug, mutant.package, mutant.tests);
        }
        return Ok(());
    }
    let programs = test_programs::build(workspace)?;
    check_without_mutant(&programs, &chosen)?;
    check_with_mutants(workspace, &programs, &chosen)
}

/// The step of `system`: all mutants. Earlier steps have shown that the tests pass without one.
pub(crate) fn run_all(workspace: &Workspace) -> anyhow::Result<()> {
    let programs = test_programs::build(workspace)?;
    check_with_mutants(workspace, &programs, &MUTANTS.iter().collect::<Vec<_>>())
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
            println!("{:<40} {caught} {:>6.1} s  {verdict}", mutant.name, time.as_secs_f64());
            if !verdict.is_caught() {
                missed.push(mutant.name);
            }
        },
    );
    ensure!(missed.is_empty(), "of {} mutants not caught: {}", mutants.len(), missed.join(", "));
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
    let verdict = match test_programs::run(programs, mutant.package, &mutant.tests, Some(mutant.name)) {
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
    let found = mentions(&sources, mutant.name).with_context(|| sources.display().to_string())?;
    ensure!(found, "mutant {} of {} has no `mutant!(\"{0}\")` in its sources", mutant.name, mutant.package);
    Ok(())
}

fn mentions(directory: &Path, name: &str) -> anyhow::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let found = if path.is_dir() {
            mentions(&path, name)?
        } else {
            path.extension().is_some_and(|extension| extension == "rs")
                && names_in(&fs::read_to_string(&path)?).iter().any(|(found, _)| *found == name)
        };
        if found {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The names in `mutant!("NAME")` of a source text, each with its line (from 1). Comments do not count.
pub(crate) fn names_in(text: &str) -> Vec<(&str, usize)> {
    let mut names = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        let tails = code.split("mutant!(\"").skip(1);
        names.extend(tails.filter_map(|tail| Some((tail.split_once('"')?.0, index + 1))));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_code_only() {
        let text = "// mutant!(\"first\")\nif !mutant!(\"second\") {\n}\nlet bad = mutant!(\"third\");\n";
        assert_eq!(names_in(text), [("second", 2), ("third", 4)]);
    }

    #[test]
    fn names_are_distinct_and_in_kebab_case() {
        let names: BTreeSet<_> = MUTANTS.iter().map(|mutant| mutant.name).collect();
        assert_eq!(names.len(), MUTANTS.len());
        for name in names {
            assert!(name.chars().all(|c| c.is_ascii_lowercase() || c == '-'), "{name}");
        }
    }

    /// Every switch is wrong code that readers of the product have to step over.
    #[test]
    fn there_are_at_most_50_mutants() {
        assert!(MUTANTS.len() <= 50);
    }

    #[test]
    fn a_mention_is_found_in_a_sub_directory() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("inner")).unwrap();
        fs::write(root.path().join("inner/a.rs"), "if mutant!(\"present\") {\n").unwrap();
        assert!(mentions(root.path(), "present").unwrap());
        assert!(!mentions(root.path(), "absent").unwrap());
    }
}

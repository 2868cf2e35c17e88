//! Chooses the mutants of a `ci` run: those in packages that the change touches, directly or through a dependency, and a
//! sample of the others.
//!
//! A clean checkout does not show where its change begins. So the change is everything that is not committed, and the
//! commits of the day before the newest one.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::Context;

use super::table::{MUTANTS, Mutant};
use crate::command::stdout_of;
use crate::workspace::Workspace;

const CHANGE_SECONDS: u64 = 24 * 60 * 60;
/// One of this many other mutants runs. Which ones depends on the time of the newest commit.
const SAMPLE_ONE_IN: u64 = 8;
/// A change to one of these may affect the mutants of every package.
const AFFECTING_ALL: [&str; 5] =
    ["Cargo.toml", "Cargo.lock", "rust-toolchain.toml", "proto", "crates/tools/xtask"];

/// The mutants for the current change; all of them if git does not have its history.
pub(super) fn for_change(workspace: &Workspace) -> Vec<&'static Mutant> {
    match changed_files(&workspace.root) {
        Ok((files, committed_at)) => choose(&touched_packages(workspace, &files), committed_at),
        Err(_) => MUTANTS.iter().collect(),
    }
}

/// The files of the change, each followed by a zero byte, and the time of the newest commit.
fn changed_files(root: &Path) -> anyhow::Result<(String, u64)> {
    let git = |arguments: &[&str]| stdout_of(Command::new("git").current_dir(root).args(arguments));
    let committed_at: u64 = git(&["log", "-1", "--format=%ct"])?.trim().parse()?;
    let before = format!("--min-age={}", committed_at.saturating_sub(CHANGE_SECONDS));
    let base = git(&["rev-list", "-1", "--first-parent", &before, "HEAD"])?;
    let base = base.lines().next().context("no commit is old enough")?;
    let changed = git(&["diff", "-z", "--name-only", "--no-renames", base])?;
    Ok((changed + &git(&["ls-files", "-z", "--others", "--exclude-standard"])?, committed_at))
}

/// The packages with a changed file, and all that depend on them.
fn touched_packages<'a>(workspace: &'a Workspace, files: &str) -> BTreeSet<&'a str> {
    let is_changed =
        |place: &Path| files.split_terminator('\0').any(|file| workspace.root.join(file).starts_with(place));
    let affects_all = AFFECTING_ALL.iter().any(|place| is_changed(&workspace.root.join(place)));
    let mut touched = BTreeSet::new();
    while let Some(package) = workspace.packages.iter().find(|package| {
        !touched.contains(package.name.as_str())
            && (affects_all
                || package.manifest_path.parent().is_some_and(is_changed)
                || package.dependencies.iter().any(|dependency| touched.contains(dependency.name.as_str())))
    }) {
        touched.insert(package.name.as_str());
    }
    touched
}

fn choose(touched: &BTreeSet<&str>, rotation: u64) -> Vec<&'static Mutant> {
    let is_chosen = |(number, mutant): &(u64, &Mutant)| {
        touched.contains(mutant.package) || number.is_multiple_of(SAMPLE_ONE_IN)
    };
    (rotation..).zip(&MUTANTS).filter(is_chosen).map(|(_, mutant)| mutant).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_touches_its_packages_and_all_that_depend_on_them() {
        let workspace = Workspace::load().unwrap();
        let touched =
            touched_packages(&workspace, "crates/replica/src/leader.rs\0docs/internals/storage.md\0");
        assert!(["klamm-replica", "klamm-broker", "klamm-node"].iter().all(|name| touched.contains(name)));
        assert!(!touched.contains("klamm-log") && !touched.contains("klamm-control"), "{touched:?}");
        assert_eq!(touched_packages(&workspace, "README.md\0crates/log.md\0"), BTreeSet::new());
        assert_eq!(touched_packages(&workspace, "Cargo.lock\0").len(), workspace.packages.len());
    }

    #[test]
    fn all_mutants_of_touched_packages_run_and_the_others_take_turns() {
        let of_log =
            |mutants: &[&Mutant]| mutants.iter().filter(|mutant| mutant.package == "klamm-log").count();
        let (all, chosen) = (MUTANTS.iter().collect::<Vec<_>>(), choose(&BTreeSet::from(["klamm-log"]), 5));
        assert_eq!(of_log(&chosen), of_log(&all));
        assert!(chosen.len() < all.len() / 2, "{} of {}", chosen.len(), all.len());
        let samples = (0..SAMPLE_ONE_IN).flat_map(|rotation| choose(&BTreeSet::new(), rotation));
        assert_eq!(samples.map(|mutant| mutant.id).collect::<BTreeSet<_>>().len(), all.len());
    }
}

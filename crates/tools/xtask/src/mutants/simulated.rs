//! Counts how many simulated clusters it takes to catch a mutant.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;

use super::table::Mutant;
use crate::command::{self, MUTANT, cargo};
use crate::workspace::Workspace;

/// The seeds that a mutant may take: as many as `cargo xtask ci` runs without one.
pub(super) const SEEDS_MAX: u64 = 3_000;

/// How long those seeds may take. A mutant may make a run endless.
const TIME_MAX: Duration = Duration::from_secs(300);

/// The packages that the simulation runs.
const SIMULATED: [&str; 3] = ["klamm-control", "klamm-log", "klamm-replica"];

/// The result of a mutant in the simulation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Simulated {
    /// The package is not part of it.
    NotPart,
    /// The number of seeds, from 0 on, until one violated a guarantee, and the violation.
    Broken { seeds: u64, what: String },
    /// All seeds went well.
    Held,
    /// A seed did not finish in time.
    Endless,
}

/// Runs the simulation with the mutant until a check fails.
pub(super) fn simulate(workspace: &Workspace, mutant: &Mutant) -> anyhow::Result<Simulated> {
    // The mutants of groups, compaction and transactions are not simulated.
    let is_left_out = mutant.id.starts_with(['G', 'T']);
    if !SIMULATED.contains(&mutant.package) || is_left_out {
        return Ok(Simulated::NotPart);
    }
    command::run(cargo(&workspace.root).args([
        "build",
        "--quiet",
        "--profile",
        "ci",
        "--locked",
        "-p",
        "klamm-sim",
    ]))?;
    let mut run = Command::new(workspace.target.join("ci").join("klamm-sim"));
    run.env(MUTANT, mutant.id);
    run.args(["--threads", "1", "--violations", "1", "--seeds", &SEEDS_MAX.to_string()]);
    let Ok(ended) = command::run_within(&mut run, TIME_MAX) else { return Ok(Simulated::Endless) };
    if ended.status.success() {
        return Ok(Simulated::Held);
    }
    let violation = first_violation(&ended.output);
    ensure!(violation.is_some(), "mutant {}: the simulation ended with {}", mutant.id, ended.status);
    Ok(violation.map_or(Simulated::Held, |(seed, what)| Simulated::Broken { seeds: seed + 1, what }))
}

/// The first line `seed N: what`.
fn first_violation(output: &str) -> Option<(u64, String)> {
    output.lines().find_map(|line| {
        let (seed, what) = line.strip_prefix("seed ")?.split_once(": ")?;
        Some((seed.parse().ok()?, what.to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_seed_that_breaks_a_promise_is_found() {
        let output =
            "8 seeds: 10 steps, 1 violations\nseed 7: R-4: lost\n  replay: cargo run\nseed 9: other\n";
        assert_eq!(first_violation(output), Some((7, "R-4: lost".to_owned())));
        assert_eq!(first_violation("3000 seeds: 10 steps, 0 violations\n"), None);
    }
}

//! `cargo xtask soak`: every long campaign, with one table of results.
//!
//! Results are kept for the state of the sources that they were found on. A second run on the same sources goes on
//! with the campaigns that have not passed, so a run may be interrupted or given a time budget.

mod campaigns;
mod results;
mod work;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::Args;

use self::campaigns::{CAMPAIGNS, Campaign, Part};
use self::results::{Outcome, Results};
use self::work::{LongTests, Work};
use crate::command::{self, cargo, stdout_of};
use crate::system_tests;
use crate::verdict::count_passed;
use crate::workspace::Workspace;

/// The command line of `soak`.
#[derive(Args)]
pub(crate) struct Options {
    /// Only these campaigns, in their usual order
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = campaigns::parse_name)]
    only: Vec<&'static str>,
    /// Only one of several shares of the campaigns, such as 2/3
    #[arg(long, value_name = "N/COUNT", value_parser = Part::parse, default_value = "1/1")]
    part: Part,
    /// Start no campaign that is expected to end later than this many minutes from now
    #[arg(long, value_name = "N")]
    minutes: Option<u64>,
    /// Also run the campaigns that have passed on these sources
    #[arg(long)]
    again: bool,
    /// Print the table and run nothing
    #[arg(long)]
    list: bool,
    /// The profile of the programs and the tests
    #[arg(long, value_name = "NAME", default_value = "ci")]
    profile: String,
}

#[expect(clippy::disallowed_methods, reason = "the budget and the table are about elapsed time")]
pub(crate) fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    let directory = workspace.target.join("soak");
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    let sources = format!("{} {}", state_of_sources(&workspace.root)?, options.profile);
    let mut results = Results::load(directory.join("results.json"), sources);
    let is_chosen = |campaign: &&Campaign| options.only.is_empty() || options.only.contains(&campaign.name);
    let in_part = CAMPAIGNS.iter().enumerate().filter(|(index, _)| options.part.has(*index));
    let chosen: Vec<_> = in_part.map(|(_, campaign)| campaign).filter(is_chosen).collect();
    let runner = Runner { workspace, directory: &directory, profile: &options.profile };
    let start = Instant::now();
    for campaign in chosen.iter().filter(|_| !options.list) {
        let left = options.minutes.map(|all| Duration::from_secs(60 * all).saturating_sub(start.elapsed()));
        if !is_due(campaign, results.of(campaign.name).filter(|_| !options.again), left) {
            continue;
        }
        println!("==> {}: {} (about {} min)", campaign.name, campaign.what, campaign.minutes);
        let begun = Instant::now();
        let result = runner.run(campaign);
        if let Err(error) = &result {
            println!("{}: {error:#}", campaign.name);
        }
        results
            .store(campaign.name, Outcome { passed: result.is_ok(), seconds: begun.elapsed().as_secs() })?;
    }
    print!("\n{}", results.table(&chosen));
    let has_failed = |campaign: &&&Campaign| results.of(campaign.name).is_some_and(|outcome| !outcome.passed);
    let failed: Vec<_> = chosen.iter().filter(has_failed).map(|campaign| campaign.name).collect();
    ensure!(options.list || failed.is_empty(), "failed: {}; see {}", failed.join(", "), directory.display());
    Ok(())
}

/// Whether a campaign runs now. One that does not fit the budget makes way for shorter ones.
fn is_due(campaign: &Campaign, earlier: Option<Outcome>, time_left: Option<Duration>) -> bool {
    let fits = time_left.is_none_or(|left| Duration::from_secs(60 * campaign.minutes) <= left);
    fits && !earlier.is_some_and(|outcome| outcome.passed)
}

/// The tree of the tracked files, with their uncommitted changes.
fn state_of_sources(root: &Path) -> anyhow::Result<String> {
    let git = |args: &[&str]| stdout_of(Command::new("git").current_dir(root).args(args));
    // Makes a commit that nothing refers to, and prints nothing if there are no changes.
    let changed = git(&["-c", "user.name=soak", "-c", "user.email=soak", "stash", "create"])?;
    let commit = Some(changed.trim()).filter(|commit| !commit.is_empty()).unwrap_or("HEAD");
    Ok(git(&["rev-parse", &format!("{commit}^{{tree}}")])?.trim().to_owned())
}

struct Runner<'a> {
    workspace: &'a Workspace,
    directory: &'a Path,
    profile: &'a str,
}

impl Runner<'_> {
    /// Runs a campaign with its output in a file of its name.
    fn run(&self, campaign: &Campaign) -> anyhow::Result<()> {
        let path = self.directory.join(format!("{}.log", campaign.name));
        let log = File::create(&path).with_context(|| path.display().to_string())?;
        let mut command = self.command(&campaign.work)?;
        // A campaign that lacks a tool has shown nothing.
        command.env("KLAMM_NO_SKIPS", "1").stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let status = command.status().context("cargo")?;
        ensure!(status.success(), "{status}; the output is in {}", path.display());
        if let Work::Tests(tests) | Work::Upgrade(_, tests) = &campaign.work {
            let passed = count_passed(&String::from_utf8_lossy(&fs::read(&path)?));
            ensure!(
                passed >= tests.names.len().max(1),
                "only {passed} tests have the names {:?}",
                tests.names
            );
        }
        Ok(())
    }

    fn command(&self, work: &Work) -> anyhow::Result<Command> {
        let mut command = cargo(&self.workspace.root);
        match work {
            Work::Tests(tests) | Work::Upgrade(_, tests) => {
                command.args(self.cargo_test(tests)).args(["--nocapture", "--test-threads", "1"]);
                command.args(self.filters(tests)?);
            }
            Work::Simulation(args) => {
                command.args(["run", "--locked", "--profile", self.profile, "--package", "klamm-sim", "--"]);
                command.args(*args);
            }
            Work::Xtask(args) => _ = command.arg("xtask").args(*args),
        }
        if let Work::Upgrade(commit, _) = work {
            command.env("KLAMM_OLD_BIN", self.released_program(commit)?);
        }
        Ok(command)
    }

    /// Cargo's arguments for all ignored tests in the binaries that contain `tests`.
    fn cargo_test(&self, tests: &LongTests) -> Vec<&str> {
        let binaries = match tests.package {
            system_tests::PACKAGE => &[system_tests::BINARY],
            _ => tests.programs,
        };
        let mut args = vec!["test", "--locked", "--profile", self.profile, "--package", tests.package];
        args.extend(binaries.iter().flat_map(|binary| ["--test", *binary]));
        args.extend(["--", "--ignored"]);
        args
    }

    /// The arguments that select `tests` in those binaries.
    fn filters(&self, tests: &LongTests) -> anyhow::Result<Vec<String>> {
        if tests.package != system_tests::PACKAGE {
            return Ok(tests.names.iter().copied().map(str::to_owned).collect());
        }
        let listing = stdout_of(cargo(&self.workspace.root).args(self.cargo_test(tests)).arg("--list"))?;
        let selected = system_tests::select(&listing, tests.programs, tests.names);
        ensure!(!selected.is_empty(), "no test in {:?} has the names {:?}", tests.programs, tests.names);
        Ok(["--exact"].into_iter().chain(selected).map(str::to_owned).collect())
    }

    /// Builds a release from the history, once.
    fn released_program(&self, commit: &str) -> anyhow::Result<PathBuf> {
        let sources = self.directory.join(commit);
        let program = sources.join("target/debug/klamm");
        if !program.is_file() {
            let archive = self.directory.join("released.tar");
            let mut export = Command::new("git");
            export.current_dir(&self.workspace.root).args(["archive", commit, "--output"]);
            command::run(export.arg(&archive))?;
            fs::create_dir_all(&sources)?;
            command::run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&sources))?;
            command::run(cargo(&sources).args(["build", "--locked", "--quiet", "--target-dir", "target"]))?;
        }
        Ok(program)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_campaign_runs_until_it_has_passed_if_it_fits_the_budget() {
        let campaign = Campaign { name: "c", what: "", minutes: 10, work: Work::Xtask(&[]) };
        let earlier = |passed| Some(Outcome { passed, seconds: 1 });
        let minutes = |count: u64| Some(Duration::from_secs(60 * count));
        assert!(is_due(&campaign, None, None));
        assert!(is_due(&campaign, earlier(false), minutes(10)));
        assert!(!is_due(&campaign, earlier(true), None));
        assert!(!is_due(&campaign, None, minutes(9)));
    }
}

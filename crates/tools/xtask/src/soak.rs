//! `cargo xtask soak`: every long campaign, with one table of results.
//!
//! Each pass is kept with the revision that it has tested. A second run goes on with the campaigns that have not passed
//! on the current revision, so a run may be interrupted or given a time budget.

mod campaigns;
mod results;
mod work;

use std::env;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::Args;

pub(crate) use self::campaigns::CAMPAIGNS;
use self::campaigns::{Campaign, Part};
use self::results::{Results, Status};
pub(crate) use self::work::Work;
use crate::command::{self, cargo, stdout_of};
use crate::system_tests;
use crate::verdict::count_passed;
use crate::workspace::Workspace;

const PROFILE: &str = "ci";
/// Cargo chooses the dependencies' features by the selected packages. With one package at a time, it would compile
/// most crates again for each.
const WORKSPACE: &str = "--workspace";

/// The command line of `soak`.
#[derive(Args)]
pub(crate) struct Options {
    /// Only these campaigns, in their usual order
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = campaigns::parse_name)]
    only: Vec<&'static str>,
    /// Leave these campaigns out
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = campaigns::parse_name)]
    skip: Vec<&'static str>,
    /// Only one of several shares of the campaigns, such as 2/3
    #[arg(long, value_name = "N/COUNT", value_parser = Part::parse, default_value = "1/1")]
    part: Part,
    /// Start no campaign that is expected to end later than this many minutes from now
    #[arg(long, value_name = "N")]
    minutes: Option<u64>,
    /// Do not repeat the campaigns that have passed on other sources, such as those before a fix
    #[arg(long, conflicts_with = "again")]
    keep_outdated: bool,
    /// Also run the campaigns that have passed on these sources
    #[arg(long)]
    again: bool,
    /// Print the table and run nothing
    #[arg(long)]
    list: bool,
    /// The profile of the programs and the tests
    #[arg(long, value_name = "NAME", default_value = PROFILE)]
    profile: String,
}

#[expect(clippy::disallowed_methods, reason = "the budget and the table are about elapsed time")]
pub(crate) fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    let directory = workspace.target.join("soak");
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    let mut results = Results::load(directory.join("results.json"));
    let revision = || revision(&workspace.root, &options.profile);
    let in_part = CAMPAIGNS.iter().enumerate().filter(|(index, _)| options.part.has(*index));
    let chosen: Vec<_> =
        in_part.map(|(_, campaign)| campaign).filter(|one| options.selects(one.name)).collect();
    let runner = Runner { workspace, directory: &directory, profile: &options.profile };
    let start = Instant::now();
    for campaign in chosen.iter().filter(|_| !options.list) {
        let before = revision()?;
        let status = results.status(campaign.name, &before);
        if !options.is_due(status) {
            continue;
        }
        if !options.fits(campaign, start.elapsed()) {
            println!("==> {}: skipped, since its {} min exceed --minutes", campaign.name, campaign.minutes);
            continue;
        }
        println!("==> {}: {} (about {} min)", campaign.name, campaign.what, campaign.minutes);
        if status == Status::Failed {
            let log = runner.log_path(campaign);
            keep_failed_log(&log).with_context(|| log.display().to_string())?;
        }
        let begun = Instant::now();
        results.begin(campaign.name)?;
        let result = runner.run(campaign).inspect_err(|error| println!("{}: {error:#}", campaign.name));
        // If the sources have changed meanwhile, the campaign may have tested a mixture of both revisions.
        let after = revision()?;
        let tested = if after == before { after } else { format!("{before}..{after}") };
        results.end(campaign.name, &tested, result.is_ok(), begun.elapsed().as_secs())?;
    }
    let current = revision()?;
    print!("\n{}", results.table(CAMPAIGNS, &current));
    let has_failed = |name: &&str| matches!(results.status(name, &current), Status::Failed | Status::Flaky);
    let failed: Vec<_> = chosen.iter().map(|campaign| campaign.name).filter(has_failed).collect();
    ensure!(options.list || failed.is_empty(), "failed: {}; see {}", failed.join(", "), directory.display());
    Ok(())
}

impl Options {
    fn selects(&self, campaign: &str) -> bool {
        (self.only.is_empty() || self.only.contains(&campaign)) && !self.skip.contains(&campaign)
    }

    /// A campaign that does not fit the budget makes way for shorter ones.
    fn fits(&self, campaign: &Campaign, elapsed: Duration) -> bool {
        self.minutes.is_none_or(|all| elapsed.as_secs() + 60 * campaign.minutes <= 60 * all)
    }

    fn is_due(&self, status: Status) -> bool {
        match status {
            Status::NotRun | Status::Failed | Status::Flaky => true,
            Status::Outdated => !self.keep_outdated,
            Status::Passed => self.again,
        }
    }
}

/// Names what a campaign tests: the commit, then the tree of any uncommitted changes to tracked files, then any
/// profile but the usual one.
fn revision(root: &Path, profile: &str) -> anyhow::Result<String> {
    let git = |args: &[&str]| stdout_of(Command::new("git").current_dir(root).args(args));
    let short = |object: &str| git(&["rev-parse", "--short=8", object]).map(|id| id.trim().to_owned());
    let mut revision = short("HEAD")?;
    // Otherwise `stash create` fails if files were only touched.
    git(&["update-index", "-q", "--refresh"])?;
    // Makes a commit that nothing refers to, and prints nothing if there are no changes.
    let changed = git(&["-c", "user.name=soak", "-c", "user.email=soak", "stash", "create"])?;
    if !changed.trim().is_empty() {
        revision += &format!("+{}", short(&format!("{}^{{tree}}", changed.trim()))?);
    }
    if profile != PROFILE {
        revision += &format!("/{profile}");
    }
    Ok(revision)
}

/// A pass counts for these sources and the whole campaign, so no inherited variable may replace the program or
/// scale a test down.
fn remove_test_variables(command: &mut Command, inherited: impl Iterator<Item = OsString>) {
    for name in inherited.filter(|name| name.as_encoded_bytes().starts_with(b"KLAMM_")) {
        command.env_remove(name);
    }
}

/// Appends the log of a failed or interrupted run to those of earlier ones. It has the seed, and the next run
/// overwrites it.
fn keep_failed_log(log: &Path) -> io::Result<()> {
    if log.exists() {
        let mut kept = File::options().create(true).append(true).open(log.with_extension("failed.log"))?;
        io::copy(&mut File::open(log)?, &mut kept)?;
    }
    Ok(())
}

struct Runner<'a> {
    workspace: &'a Workspace,
    directory: &'a Path,
    profile: &'a str,
}

impl Runner<'_> {
    fn log_path(&self, campaign: &Campaign) -> PathBuf {
        self.directory.join(format!("{}.log", campaign.name))
    }

    /// Runs a campaign with its output in a file of its name.
    fn run(&self, campaign: &Campaign) -> anyhow::Result<()> {
        let path = &self.log_path(campaign);
        let work = &campaign.work;
        let log = File::create(path).with_context(|| path.display().to_string())?;
        let mut command = self.command(work)?;
        // A campaign that lacks a tool has shown nothing.
        command.env("KLAMM_NO_SKIPS", "1").stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let status = command.status().context("cargo")?;
        ensure!(status.success(), "{status}; the output is in {}", path.display());
        if let Work::Tests(tests) = work {
            let passed = count_passed(&String::from_utf8_lossy(&fs::read(path)?));
            ensure!(passed >= tests.names.len(), "only {passed} tests have the names {:?}", tests.names);
        }
        Ok(())
    }

    fn command(&self, work: &Work) -> anyhow::Result<Command> {
        let mut command = match work {
            Work::Simulation(_) => Command::new(self.program("klamm-sim", "seeds")?),
            Work::Tests(_) | Work::Xtask(_) => cargo(&self.workspace.root),
        };
        remove_test_variables(&mut command, env::vars_os().map(|(name, _)| name));
        match work {
            Work::Tests(tests) => {
                command.args(["test", "--locked", "--profile", self.profile]);
                match tests.binary {
                    Some(binary) => command.args([WORKSPACE, "--test", binary]),
                    None => command.args(["--package", tests.package, "--lib"]),
                };
                if tests.package == system_tests::PACKAGE {
                    command.env("KLAMM_BIN", self.program("klamm", system_tests::BINARY)?);
                }
                command.args([
                    "--",
                    "--ignored",
                    "--nocapture",
                    &format!("--test-threads={}", tests.threads),
                ]);
                command.args(tests.names).envs(tests.variables.iter().copied());
                if let Some(commit) = tests.release {
                    command.env("KLAMM_OLD_BIN", self.released_program(commit)?);
                }
            }
            Work::Simulation(args) => _ = command.current_dir(&self.workspace.root).args(*args),
            Work::Xtask(args) => _ = command.arg("xtask").args(*args),
        }
        Ok(command)
    }

    /// Builds a program together with a test binary, so that both use the same builds of their dependencies.
    fn program(&self, name: &str, test_binary: &str) -> anyhow::Result<PathBuf> {
        let mut build = cargo(&self.workspace.root);
        build.args(["build", "--locked", "--quiet", "--profile", self.profile, WORKSPACE]);
        command::run(build.args(["--bin", name, "--test", test_binary]))?;
        let directory = if self.profile == "dev" { "debug" } else { self.profile };
        Ok(self.workspace.target.join(directory).join(name))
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
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    #[test]
    fn a_campaign_runs_until_it_has_passed_if_it_fits_the_budget() {
        use Status::{Failed, NotRun, Outdated, Passed};
        let campaign = Campaign { name: "c", what: "", minutes: 10, work: Work::Xtask(&[]) };
        let due = |line: &str| {
            let options = Line::parse_from(line.split(' ')).options;
            [NotRun, Failed, Outdated, Passed]
                .map(|status| options.is_due(status) && options.fits(&campaign, Duration::from_secs(60)))
        };
        assert_eq!(due("soak --minutes 11"), [true, true, true, false]);
        assert_eq!(due("soak --minutes 10"), [false; 4]);
        assert_eq!(due("soak --keep-outdated"), [true, true, false, false]);
        assert_eq!(due("soak --again"), [true; 4]);
    }

    #[test]
    fn an_interrupted_rerun_does_not_replace_the_log_of_a_failure() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("upgrade.log");
        keep_failed_log(&log).unwrap();
        for output in ["seed 7 failed\n", "compiling\n"] {
            fs::write(&log, output).unwrap();
            keep_failed_log(&log).unwrap();
        }
        let kept = fs::read_to_string(directory.path().join("upgrade.failed.log")).unwrap();
        assert_eq!(kept, "seed 7 failed\ncompiling\n");
    }

    #[test]
    fn a_campaign_inherits_no_variable_of_the_tests() {
        let mut command = Command::new("cargo");
        let inherited = ["KLAMM_BIN", "KLAMM_CHAOS_FAULTS", "PATH"];
        remove_test_variables(&mut command, inherited.into_iter().map(OsString::from));
        let changed: Vec<_> =
            command.get_envs().map(|(name, value)| (name.to_str().unwrap(), value)).collect();
        assert_eq!(changed, [("KLAMM_BIN", None), ("KLAMM_CHAOS_FAULTS", None)]);
    }

    #[test]
    fn uncommitted_changes_and_another_profile_are_other_revisions() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let git =
            |line: &str| stdout_of(Command::new("git").current_dir(root).args(line.split(' '))).unwrap();
        let after_writing = |text| {
            fs::write(root.join("file"), text).unwrap();
            revision(root, PROFILE).unwrap()
        };
        fs::write(root.join("file"), "committed").unwrap();
        git("init");
        git("add file");
        git("-c user.name=a -c user.email=a -c commit.gpgsign=false commit -m first");
        let commit = revision(root, PROFILE).unwrap();
        assert!(git("rev-parse HEAD").starts_with(&commit));
        assert_eq!(revision(root, "dev").unwrap(), format!("{commit}/dev"));
        let changed = after_writing("changed");
        assert!(changed.starts_with(&format!("{commit}+")), "{changed}");
        assert_ne!(after_writing("changed again"), changed);
        assert_eq!(after_writing("changed"), changed);
        fs::write(root.join("file"), "committed").unwrap();
        let file = fs::File::options().write(true).open(root.join("file")).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
        assert_eq!(revision(root, PROFILE).unwrap(), commit);
    }
}

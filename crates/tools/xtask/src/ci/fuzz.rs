//! The step `fuzz`: every target of `tests/fuzz`, from its seeds, within a time budget.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::Context;
use crate::command::{self, cargo, on_path, stdout_of};
use crate::side_by_side::{processors, side_by_side};
use crate::workspace::Workspace;

/// The manifest of the fuzz targets. They are a separate workspace because they are built with other flags.
pub(super) const MANIFEST: &str = "tests/fuzz/Cargo.toml";

/// The time that a run gets on top of its share, to read its seeds and to exit.
const RUN_TIME_MARGIN: Duration = Duration::from_secs(120);

/// Up to this budget, optimising the targets would take longer than fuzzing them.
const UNOPTIMISED_TIME_MAX: Duration = Duration::from_secs(60);

/// Coverage for libFuzzer from the stable compiler.
const RUSTFLAGS: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares --cfg fuzzing";

/// This target fuzzes one type of request per run. The variable selects the type, whose seeds are in `request_TYPE`.
const REQUEST: &str = "request";
const REQUEST_VARIABLE: &str = "KLAMM_FUZZ_REQUEST";

/// Where the program `seeds` writes the seeds, below the target directory.
const SEEDS: &str = "fuzz/seeds";

/// One run of a fuzz target.
#[derive(PartialEq, Eq, Debug)]
struct Run {
    /// The name of the directory with its seeds.
    corpus: String,
    time: Duration,
}

impl Run {
    /// The type of request, if it is a run of the target `request`.
    fn request(&self) -> Option<&str> {
        self.corpus.strip_prefix(REQUEST)?.strip_prefix('_')
    }
}

/// The step: builds all targets, then fuzzes each for its share of the time.
pub(super) fn run(context: &Context<'_>) -> anyhow::Result<()> {
    let workspace = context.workspace;
    if on_path("g++").is_none() {
        return context.skips.add("fuzz", "g++");
    }
    let host = host(&workspace.root)?;
    let profile = if context.fuzz_time > UNOPTIMISED_TIME_MAX { "release" } else { "short" };
    command::run(&mut build(workspace, &host, profile))?;
    let programs = workspace.target.join("fuzz").join(&host).join(profile);
    let seeds = workspace.target.join(SEEDS);
    if seeds.exists() {
        fs::remove_dir_all(&seeds).with_context(|| seeds.display().to_string())?;
    }
    command::run(Command::new(programs.join("seeds")).arg(&seeds))?;
    let runs = runs(corpora(&seeds)?, context.fuzz_time)?;
    let mut failed = Vec::new();
    side_by_side(
        processors(),
        &runs,
        |run| fuzz(workspace, &programs, run),
        |run, result| match result {
            Ok(inputs) => println!("{}: {inputs} inputs", run.corpus),
            Err(error) => {
                println!("{error:#}");
                failed.push(run.corpus.as_str());
            }
        },
    );
    ensure!(failed.is_empty(), "fuzzing found something: {}", failed.join(", "));
    Ok(())
}

fn build(workspace: &Workspace, host: &str, profile: &str) -> Command {
    let mut build = cargo(&workspace.root);
    // Naming the target keeps the flags off build scripts.
    build.args([
        "build",
        "--profile",
        profile,
        "--locked",
        "--bins",
        "--manifest-path",
        MANIFEST,
        "--target",
        host,
    ]);
    build.arg("--target-dir").arg(workspace.target.join("fuzz")).env("RUSTFLAGS", RUSTFLAGS);
    build
}

/// The directories with seeds, one for each run.
fn corpora(seeds: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(seeds).with_context(|| seeds.display().to_string())? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort_unstable();
    Ok(names)
}

/// The request types share one half of the time, and the other targets share the other half: each of those targets
/// covers as much code as all requests together.
fn runs(corpora: Vec<String>, time: Duration) -> anyhow::Result<Vec<Run>> {
    let all = corpora.into_iter().map(|corpus| Run { corpus, time: Duration::ZERO });
    let (requests, others): (Vec<_>, Vec<_>) = all.partition(|run| run.request().is_some());
    let mut runs = Vec::new();
    for group in [others, requests] {
        let count = u32::try_from(group.len()).ok().filter(|count| *count > 0);
        let share = time / 2 / count.with_context(|| format!("{SEEDS} lacks directories"))?;
        runs.extend(group.into_iter().map(|run| Run { time: share, ..run }));
    }
    Ok(runs)
}

/// Fuzzes from the seeds and from the saved corpus. New inputs are stored below the target directory.
/// Returns how many inputs it tried.
fn fuzz(workspace: &Workspace, programs: &Path, run: &Run) -> anyhow::Result<u64> {
    let corpus = workspace.target.join("fuzz").join("corpus").join(&run.corpus);
    let artifacts = workspace.target.join("fuzz").join("artifacts").join(&run.corpus);
    for directory in [&corpus, &artifacts] {
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    }
    let program = programs.join(if run.request().is_some() { REQUEST } else { run.corpus.as_str() });
    let mut command = Command::new(&program);
    command.current_dir(&workspace.root);
    if let Some(request) = run.request() {
        command.env(REQUEST_VARIABLE, request);
    }
    command.arg(format!("-max_total_time={}", run.time.as_secs().max(1)));
    command.args([
        "-rss_limit_mb=2048",
        "-malloc_limit_mb=512",
        "-timeout=10",
        "-verbosity=0",
        "-print_final_stats=1",
    ]);
    command.arg(format!("-artifact_prefix={}/", artifacts.display())).arg(&corpus);
    command.arg(workspace.target.join(SEEDS).join(&run.corpus));
    let ended = command::run_within(&mut command, run.time + RUN_TIME_MARGIN)?;
    let counted = ended.output.lines().find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
    ensure!(ended.status.success(), "{}\nfuzz target {}: {}", ended.output, run.corpus, ended.status);
    counted.and_then(|count| count.trim().parse().ok()).context("libFuzzer printed no count")
}

/// The compiler's host, as `--target` takes it.
fn host(root: &Path) -> anyhow::Result<String> {
    let mut command = Command::new("rustc");
    let text = stdout_of(command.current_dir(root).arg("-vV"))?;
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    Ok(host.context("rustc -vV names no host")?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(corpora: &[&str]) -> anyhow::Result<Vec<Run>> {
        runs(corpora.iter().map(ToString::to_string).collect(), Duration::from_secs(40))
    }

    #[test]
    fn requests_get_one_half_of_the_time_and_the_others_the_other() {
        let runs =
            planned(&["frames", "records", "request_a", "request_b", "request_c", "request_d"]).unwrap();
        let shares: Vec<_> = runs.iter().map(|run| (run.request(), run.time.as_secs())).collect();
        let requests = ["a", "b", "c", "d"].map(|name| (Some(name), 5));
        assert_eq!(shares, [&[(None, 10), (None, 10)][..], &requests].concat());
    }

    #[test]
    fn no_seeds_for_requests_are_an_error() {
        assert!(planned(&["records"]).is_err());
    }
}

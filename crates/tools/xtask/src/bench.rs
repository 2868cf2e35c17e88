//! `cargo xtask bench`: builds the program as the packages do, and the bench that compares it with Kafka; runs the bench.

use clap::Args;

use crate::command::{self, cargo};
use crate::workspace::Workspace;

/// The command line of `bench`.
#[derive(Args)]
pub(crate) struct Options {
    /// Arguments for the benchmark
    #[arg(last = true, value_name = "ARGUMENT")]
    arguments: Vec<String>,
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    let mut build = cargo(&workspace.root);
    command::run(build.args([
        "build",
        "--profile",
        "speed",
        "--locked",
        "-p",
        "klamm",
        "-p",
        "klamm-bench",
    ]))?;
    let built = workspace.target.join("speed");
    let mut bench = std::process::Command::new(built.join("klamm-bench"));
    bench.current_dir(&workspace.root).env("KLAMM_BIN", built.join("klamm"));
    command::run(bench.args(&options.arguments))
}

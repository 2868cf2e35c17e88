//! The maintenance commands of this workspace, run as `cargo xtask COMMAND`.
//!
//! **For:** the tiers of tests above `cargo test` (`check`, `system`, `soak`), the rules that no compiler checks
//! (`tidy`), the check that the tests catch known bugs (`mutants`), the comparison with Kafka (`bench`), the package
//! (`dist`), the builds for other systems (`cross`), the test of what is shipped (`deploy-test`), known faults of
//! dependencies (`advisories`), and the commands that change sources (`fix`, `codegen`).
//!
//! **Not for:** anything a user runs. It depends on no product crate, only on `klamm-codegen`.
//!
//! **Called by:** developers and `.ci/run`. **Calls:** cargo, git, and what cargo built.

mod bench;
mod ci;
mod codegen;
mod command;
mod cross;
mod dependencies;
mod deploy_test;
mod dist;
mod fix;
mod foreign_tools;
mod mutants;
mod side_by_side;
mod soak;
mod system_tests;
mod test_programs;
mod tidy;
mod verdict;
mod workspace;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::workspace::Workspace;

#[derive(Parser)]
#[command(
    name = "cargo xtask",
    about = "Checks and maintenance commands of the Klamm workspace",
    disable_help_subcommand = true
)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Runs the linters, the tests of all crates that `cargo test` leaves out, and some clusters
    Check(ci::Options),
    /// Runs the tests with others' clients and a browser, and the mutants
    System(ci::SystemOptions),
    /// Runs `cargo test`, `check` and `system`; changes no source
    Ci(ci::Options),
    /// Runs the long campaigns that have not passed on these sources, and prints one table
    Soak(soak::Options),
    /// Compares Klamm with Apache Kafka: `cargo xtask bench -- --help`, `cargo xtask bench -- list`
    Bench(bench::Options),
    /// Looks for security advisories and yanked crates among the dependencies; needs the internet
    Advisories,
    /// Applies clippy's automatic fixes, then formats
    Fix,
    /// Builds a tarball, a Debian package and their checksums in `target/dist`
    Dist(dist::Options),
    /// Builds for macOS and for Linux on ARM, and runs the second in an emulator
    Cross(cross::Options),
    /// Tests the files of `deploy/`, the packages, the dashboard and the image
    DeployTest(deploy_test::Options),
    /// Regenerates the code of Kafka's messages from their listing, and of gRPC from `proto/`
    Codegen(codegen::Options),
    /// Checks layers, purity, cycles, sizes, names, texts, manifests and ignored tests
    Tidy,
    /// Runs the tests with known bugs, one at a time, and checks that they fail
    Mutants(mutants::Options),
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run(arguments.verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(verb: Verb) -> anyhow::Result<()> {
    let workspace = Workspace::load()?;
    match verb {
        Verb::Advisories => dependencies::check_advisories(&workspace),
        Verb::Bench(options) => bench::run(&workspace, &options),
        Verb::Check(options) => ci::check(&workspace, &options),
        Verb::System(options) => ci::system(&workspace, &options),
        Verb::Ci(options) => ci::all(&workspace, &options),
        Verb::Cross(options) => cross::run(&workspace, &options),
        Verb::DeployTest(options) => deploy_test::run(&workspace, &options),
        Verb::Dist(options) => dist::run(&workspace, &options),
        Verb::Codegen(options) => codegen::run(&workspace, &options),
        Verb::Soak(options) => soak::run(&workspace, &options),
        Verb::Fix => fix::run(&workspace),
        Verb::Tidy => tidy::check(&workspace),
        Verb::Mutants(options) => mutants::run(&workspace, &options),
    }
}

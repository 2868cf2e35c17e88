//! `cargo xtask deploy-test`: tries what `deploy/` holds, and what `dist` makes of it.

mod containers;
mod files;
mod packages;

use std::path::Path;
use std::process::Command;

use clap::{Args, ValueEnum};

use crate::command::{self, cargo};
use crate::dist;
use crate::foreign_tools;
use crate::system_tests;
use crate::workspace::Workspace;

const DASHBOARD: &str = "dashboard::each_query_of_the_dashboard_has_data_under_load";

/// The ignored tests that the parts run, as `module::function`.
pub(crate) const TESTS: [&str; 6] = [
    DASHBOARD,
    packages::CARRIES_A_RECORD,
    containers::COMPILED_INSIDE,
    containers::COMPILED_HERE,
    containers::APPLICATIONS,
    containers::SYSTEMD,
];

/// The command line of `deploy-test`.
#[derive(Args)]
pub(crate) struct Options {
    /// Only these parts, in their usual order
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    only: Vec<Part>,
    /// The profile that the program is built with, unless KLAMM_BIN names a program
    #[arg(long, value_name = "NAME", default_value = "dev")]
    profile: String,
    /// Compile inside the image, as a user does, and not beside it: ten minutes more
    #[arg(long)]
    compile: bool,
}

/// What can be tried by itself.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Manifests, settings, rules and the unit, by the programs that read them
    Files,
    /// The tarball and the Debian package
    Packages,
    /// The Debian package under systemd, from its installation to its removal
    Systemd,
    /// `cargo install` of the last commit, from a local git URL
    Install,
    /// Prometheus on a cluster under load: each query of the dashboard has data
    Monitoring,
    /// The image and the compose file, while containers are killed
    Containers,
    /// The image with Testcontainers, in compose files for other images, and as a client of `klamm dev`
    Applications,
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    let program = || match std::env::var_os("KLAMM_BIN") {
        Some(named) => Ok(std::path::absolute(named)?),
        None => dist::build(workspace, &options.profile),
    };
    for part in Part::value_variants() {
        if !options.only.is_empty() && !options.only.contains(part) {
            continue;
        }
        match part {
            Part::Files => files::check(workspace, &program()?)?,
            Part::Packages => packages::check(workspace, &program()?)?,
            Part::Systemd => containers::check_systemd(workspace, &program()?)?,
            Part::Install => packages::check_cargo_install(workspace, &options.profile)?,
            Part::Monitoring => check_dashboard(workspace, &program()?)?,
            Part::Containers => containers::check(workspace, &program()?, options.compile)?,
            Part::Applications => containers::check_applications(workspace, &program()?)?,
        }
    }
    Ok(())
}

fn check_dashboard(workspace: &Workspace, program: &Path) -> anyhow::Result<()> {
    let mut test = test_command(workspace, program, DASHBOARD);
    command::run(test.env("KLAMM_PROMETHEUS_DIR", foreign_tools::prometheus(workspace)?))
}

/// Runs one ignored test of `tests/chaos` with `program`. The tests have the harness that starts nodes.
fn test_command(workspace: &Workspace, program: &Path, test: &str) -> Command {
    let mut cargo = cargo(&workspace.root);
    cargo.args(["test", "--locked", "--workspace", "--test", system_tests::BINARY, "--"]);
    cargo.args(["--ignored", "--nocapture", "--exact", &format!("chaos::{test}")]);
    // This test was requested explicitly, so a skip is an error.
    cargo.env("KLAMM_BIN", program).env("KLAMM_NO_SKIPS", "1");
    cargo
}

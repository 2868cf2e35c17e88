//! `cargo xtask deploy-test`: tries what `deploy/` holds, and what `dist` makes of it.

mod containers;
mod files;
mod monitoring;
mod node;
mod packages;
mod tools;

use clap::{Args, ValueEnum};

use crate::dist;
use crate::workspace::Workspace;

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
    /// `cargo install` of the last commit, from a local git URL
    Install,
    /// Prometheus on a cluster under load: each query of the dashboard has data
    Monitoring,
    /// The image and the compose file, while containers are killed
    Containers,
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
            Part::Install => packages::check_cargo_install(workspace, &options.profile)?,
            Part::Monitoring => monitoring::check(workspace, &program()?)?,
            Part::Containers => containers::check(workspace, &program()?, options.compile)?,
        }
    }
    Ok(())
}

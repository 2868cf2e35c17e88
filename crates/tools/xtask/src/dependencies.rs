//! Checks the dependencies against `deny.toml` with cargo-deny.

use std::process::Command;

use crate::workspace::Workspace;
use crate::{command, foreign_tools};

/// The step `deny`: licences, sources and banned crates.
pub(crate) fn check_policy(workspace: &Workspace) -> anyhow::Result<()> {
    // Two versions of a crate are a warning, which `cargo xtask advisories` shows.
    command::run(cargo_deny(workspace)?.args([
        "--log-level",
        "error",
        "check",
        "licenses",
        "sources",
        "bans",
    ]))
}

/// `cargo xtask advisories`: all checks, for which cargo-deny fetches RustSec's database.
pub(crate) fn check_advisories(workspace: &Workspace) -> anyhow::Result<()> {
    command::run(cargo_deny(workspace)?.arg("check"))
}

fn cargo_deny(workspace: &Workspace) -> anyhow::Result<Command> {
    Ok(command::like_cargo(foreign_tools::rust(workspace, "cargo-deny", "0.19.0")?, &workspace.root))
}

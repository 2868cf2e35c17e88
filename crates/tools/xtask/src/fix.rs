//! `cargo xtask fix`: applies automatic fixes to the sources.

use crate::command::{self, cargo};
use crate::workspace::Workspace;

/// Applies clippy's fixes, then formats, since a fix may leave a line unformatted.
pub(crate) fn run(workspace: &Workspace) -> anyhow::Result<()> {
    command::run(cargo(&workspace.root).args([
        "clippy",
        "--fix",
        "--workspace",
        "--all-targets",
        "--allow-dirty",
        "--allow-staged",
    ]))?;
    command::run(cargo(&workspace.root).args(["fmt", "--all"]))
}

//! `cargo xtask advisories`: checks the dependencies with cargo-deny, which fetches RustSec's database.

use std::process::Command;

use crate::command::{self, on_path};
use crate::foreign_tools;
use crate::workspace::Workspace;

const PROGRAM: &str = "cargo-deny";
const VERSION: &str = "0.19.0";

/// Uses the machine's cargo-deny, or else builds one.
pub(crate) fn run(workspace: &Workspace) -> anyhow::Result<()> {
    let program = on_path(PROGRAM).map_or_else(|| foreign_tools::rust(workspace, PROGRAM, VERSION), Ok)?;
    command::run(Command::new(program).current_dir(&workspace.root).arg("check"))
}

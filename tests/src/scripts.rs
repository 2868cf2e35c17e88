//! Runs the Python campaigns that use the harness of `tests/findings`.

use std::io;
use std::process::{Command, ExitStatus};

use crate::node_process::binary;
use crate::tools::workspace;

const ISOLATED: &str = r#"export PATH="$0:$PATH:/usr/sbin:/sbin" PYTHONPATH="tests/findings:$PYTHONPATH"
    ip link set lo up && exec "$@""#;

/// Runs `python` in its own network namespace, with the program under test in `PATH`. This needs root.
pub fn run_isolated(python: &Command) -> io::Result<ExitStatus> {
    let bin = tempfile::tempdir()?;
    std::os::unix::fs::symlink(binary().map_err(io::Error::other)?, bin.path().join("klamm"))?;
    Command::new("unshare")
        .args(["--net", "sh", "-c", ISOLATED])
        .arg(bin.path())
        .arg(python.get_program())
        .args(python.get_args())
        .envs(python.get_envs().map(|(name, value)| (name, value.unwrap_or_default())))
        .current_dir(workspace())
        .status()
}

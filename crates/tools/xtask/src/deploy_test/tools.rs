//! Other people's programs that read our files, put below `target/tools` without being installed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command;
use crate::workspace::Workspace;

/// It carries the schemas of all versions of Kubernetes that it knows.
const KUBERNETES_VALIDATE: &str = "kubernetes-validate==1.37.0";

/// The `bin` directory of a Python environment with `kubernetes-validate` and a reader of YAML.
pub(super) fn python(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let directory = workspace.target.join("tools/deploy-python");
    fill_once(&directory, |into| {
        command::run(Command::new("python3").args(["-m", "venv"]).arg(into))?;
        command::run(Command::new(into.join("bin/pip")).args(["install", "--quiet", KUBERNETES_VALIDATE]))
    })?;
    Ok(directory.join("bin"))
}

/// The directory of `prometheus` and `promtool`, out of Debian's package.
pub(super) fn prometheus(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let directory = workspace.target.join("tools/deploy-prometheus");
    fill_once(&directory, |into| {
        let download = || {
            let mut command = Command::new("apt-get");
            command.args(["--quiet", "--option", "APT::Sandbox::User="]).current_dir(into);
            command
        };
        if command::run(download().args(["download", "prometheus"])).is_err() {
            command::run(download().arg("update"))?;
            command::run(download().args(["download", "prometheus"]))?;
        }
        for file in fs::read_dir(into)? {
            command::run(Command::new("dpkg").arg("-x").arg(file?.path()).arg(into))?;
        }
        Ok(())
    })?;
    Ok(directory.join("usr/bin"))
}

/// Has `fill` fill a directory, unless one that was filled to the end is there.
fn fill_once(directory: &Path, fill: impl FnOnce(&Path) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let marker = directory.join(".complete");
    if marker.is_file() {
        return Ok(());
    }
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    fs::create_dir_all(directory)?;
    fill(directory)?;
    Ok(fs::write(marker, "")?)
}

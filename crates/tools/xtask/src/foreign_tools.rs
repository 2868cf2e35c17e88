//! Other people's programs, put below `target/tools` without being installed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command;
use crate::workspace::Workspace;

/// The `bin` directory of a Python environment with `packages`, each pinned as `NAME==VERSION`.
pub(crate) fn python(workspace: &Workspace, packages: &[&str]) -> anyhow::Result<PathBuf> {
    let directory = workspace.target.join("tools").join(packages.join("+").replace("==", "-"));
    fill_once(&directory, |into| {
        command::run(Command::new("python3").args(["-m", "venv"]).arg(into))?;
        command::run(Command::new(into.join("bin/pip")).args(["install", "--quiet"]).args(packages))
    })?;
    Ok(directory.join("bin"))
}

/// The program of a crate. It comes from conda-forge if the machine has `micromamba`; otherwise it is compiled, which
/// takes minutes.
pub(crate) fn rust(workspace: &Workspace, name: &str, version: &str) -> anyhow::Result<PathBuf> {
    let directory = workspace.target.join("tools").join(format!("{name}-{version}"));
    let root = directory.join("root");
    fill_once(&directory, |_| {
        if let Some(micromamba) = command::on_path("micromamba") {
            let mut create = Command::new(micromamba);
            create.args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]);
            return command::run(create.arg("--prefix").arg(&root).arg(format!("{name}=={version}")));
        }
        let mut install = command::cargo(&workspace.root);
        command::run(install.args(["install", "--locked", name, "--version", version, "--root"]).arg(&root))
    })?;
    Ok(root.join("bin").join(name))
}

pub(crate) fn nextest(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    rust(workspace, "cargo-nextest", "0.9.132")
}

/// The root of a tree with the files of `packages`, in the versions of this machine's Debian.
pub(crate) fn debian(workspace: &Workspace, packages: &[&str]) -> anyhow::Result<PathBuf> {
    let directory = workspace.target.join("tools").join(packages.join("+"));
    fill_once(&directory, |into| {
        let apt = || {
            let mut command = Command::new("apt-get");
            command.args(["--quiet", "--option", "APT::Sandbox::User="]).current_dir(into);
            command
        };
        if command::run(apt().arg("download").args(packages)).is_err() {
            command::run(apt().arg("update"))?;
            command::run(apt().arg("download").args(packages))?;
        }
        for file in fs::read_dir(into)?.collect::<Result<Vec<_>, _>>()? {
            command::run(Command::new("dpkg").arg("-x").arg(file.path()).arg(into))?;
        }
        Ok(())
    })?;
    Ok(directory)
}

/// The directory of `prometheus` and `promtool`.
pub(crate) fn prometheus(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    Ok(debian(workspace, &["prometheus"])?.join("usr/bin"))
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

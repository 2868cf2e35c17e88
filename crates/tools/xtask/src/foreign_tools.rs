//! Other people's programs, kept in the tools cache, which all checkouts of a user share.

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command;
use crate::workspace::Workspace;

/// The `bin` directory of a Python environment with `packages`, each pinned as `NAME==VERSION`.
pub(crate) fn python(workspace: &Workspace, packages: &[&str]) -> anyhow::Result<PathBuf> {
    let names: Vec<_> = packages.iter().filter_map(|package| package.split("==").next()).collect();
    let directory = cache(workspace).join(names.join("+"));
    let python = command::stdout_of(Command::new("python3").arg("--version"))?;
    fill_once(&directory, &format!("{python}{}", packages.join("\n")), |into| {
        command::run(Command::new("python3").args(["-m", "venv"]).arg(into))?;
        command::run(Command::new(into.join("bin/pip")).args(["install", "--quiet"]).args(packages))
    })?;
    Ok(directory.join("bin"))
}

/// The program of a crate. It comes from conda-forge if the machine has `micromamba`; otherwise it is compiled, which
/// takes minutes.
pub(crate) fn rust(workspace: &Workspace, name: &str, version: &str) -> anyhow::Result<PathBuf> {
    let directory = cache(workspace).join(name);
    let root = directory.join("root");
    fill_once(&directory, version, |_| {
        if command::on_path("micromamba").is_some() {
            return install_from_conda_forge(&root, name, version);
        }
        let mut install = command::cargo(&workspace.root);
        command::run(install.args(["install", "--locked", name, "--version", version, "--root"]).arg(&root))
    })?;
    Ok(root.join("bin").join(name))
}

pub(crate) fn helm(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    const VERSION: &str = "4.2.0";
    let directory = cache(workspace).join("helm");
    let root = directory.join("root");
    fill_once(&directory, VERSION, |_| install_from_conda_forge(&root, "kubernetes-helm", VERSION))?;
    Ok(root.join("bin/helm"))
}

fn install_from_conda_forge(root: &Path, name: &str, version: &str) -> anyhow::Result<()> {
    let mut create = Command::new("micromamba");
    create.args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]);
    command::run(create.arg("--prefix").arg(root).arg(format!("{name}=={version}")))
}

pub(crate) fn nextest(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    rust(workspace, "cargo-nextest", "0.9.132")
}

/// The root of a tree with the files of `packages`, in the versions of this machine's Debian.
pub(crate) fn debian(workspace: &Workspace, packages: &[&str]) -> anyhow::Result<PathBuf> {
    let directory = cache(workspace).join(packages.join("+"));
    fill_once(&directory, &fs::read_to_string("/etc/os-release")?, |into| {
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

/// This program's part of the directory that `klamm_tests::tools::directory` names.
fn cache(workspace: &Workspace) -> PathBuf {
    let named = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let caches = named.or_else(|| Some(env::home_dir()?.join(".cache")));
    caches.unwrap_or_else(|| workspace.target.clone()).join("klamm-tests/tools/xtask")
}

/// Has `fill` fill an empty directory, unless it was filled to the end with this version. Other processes wait.
fn fill_once(
    directory: &Path,
    version: &str,
    fill: impl FnOnce(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    fs::create_dir_all(directory)?;
    let lock = File::create(directory.with_added_extension("lock"))?;
    lock.lock()?;
    let marker = directory.join(".complete");
    if fs::read_to_string(&marker).is_ok_and(|found| found == version) {
        return Ok(());
    }
    // An interrupted removal must not leave a valid marker.
    fs::write(&marker, "")?;
    fs::remove_dir_all(directory)?;
    fs::create_dir_all(directory)?;
    fill(directory)?;
    Ok(fs::write(marker, version)?)
}

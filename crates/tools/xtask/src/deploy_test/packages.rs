//! Installs the program outside the checkout in each supported way, and uses it from there.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::command::{self, cargo, stdout_of};
use crate::dist;
use crate::workspace::Workspace;

pub(super) const CARRIES_A_RECORD: &str = "installed::an_installed_program_carries_a_record";

/// What must be there besides the program.
const FILES: [&str; 5] = [
    "etc/klamm/server.properties",
    "usr/lib/systemd/system/klamm.service",
    "usr/share/bash-completion/completions/klamm",
    "usr/share/man/man1/klamm.1",
    "usr/share/man/man1/klamm-topic-create.1",
];

pub(super) fn check(workspace: &Workspace, program: &Path) -> anyhow::Result<()> {
    for file in dist::make(workspace, program)? {
        let unpacked = outside_the_checkout()?;
        let is_package = file.extension().is_some_and(|extension| extension == "deb");
        let mut unpack = Command::new(if is_package { "dpkg-deb" } else { "tar" });
        if is_package {
            unpack.arg("--extract").arg(&file).arg(&unpacked);
        } else {
            unpack.args(["--strip-components=1", "-xf"]).arg(&file).arg("-C").arg(&unpacked);
        }
        command::run(&mut unpack)?;
        works(workspace, &unpacked).with_context(|| file.display().to_string())?;
        fs::remove_dir_all(unpacked)?;
    }
    Ok(())
}

/// Installs the last commit with cargo. Dependencies that are compiled in the target directory are reused.
pub(super) fn check_cargo_install(workspace: &Workspace, profile: &str) -> anyhow::Result<()> {
    let root = outside_the_checkout()?;
    let url = format!("file://{}", workspace.root.display());
    let mut install = cargo(&workspace.root);
    install.args(["install", "--locked", "--git", &url, "klamm", "--profile", profile]);
    command::run(install.arg("--root").arg(&root).arg("--target-dir").arg(&workspace.target))?;
    carries_a_record(workspace, &root.join("bin/klamm"), &workspace.root.join("deploy/server.properties"))?;
    Ok(fs::remove_dir_all(root)?)
}

/// A new directory, which a failed check leaves behind for inspection.
fn outside_the_checkout() -> anyhow::Result<PathBuf> {
    let made = stdout_of(Command::new("mktemp").args(["--directory", "--tmpdir", "klamm-installed-XXXXXX"]))?;
    Ok(made.trim_end().into())
}

fn carries_a_record(workspace: &Workspace, program: &Path, settings: &Path) -> anyhow::Result<()> {
    command::run(
        super::test_command(workspace, program, CARRIES_A_RECORD).env("KLAMM_INSTALLED_SETTINGS", settings),
    )
}

fn works(workspace: &Workspace, tree: &Path) -> anyhow::Result<()> {
    for file in FILES {
        ensure!(tree.join(file).is_file(), "there is no {file}");
    }
    let settings = tree.join("etc/klamm/server.properties");
    let mut server = Command::new(tree.join("usr/bin/klamm"));
    let said = stdout_of(server.env_clear().arg("server").arg(&settings).arg("--check"))?;
    ensure!(said.contains("node 1 can start"), "{said}");
    let tools = fs::read_dir(tree.join("usr/lib/klamm/kafka/bin"))?;
    let mut count = 0;
    for tool in tools {
        let tool = tool?.path();
        let help = stdout_of(Command::new(&tool).arg("--help"))?;
        let name = tool.file_name().unwrap_or_default().to_string_lossy();
        ensure!(help.contains(&*name), "{name} --help: {help}");
        count += 1;
    }
    ensure!(count > 0, "there are no names of Kafka's tools");
    carries_a_record(workspace, &tree.join("usr/bin/klamm"), &settings)
}

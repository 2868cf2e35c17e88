//! `cargo xtask cross`: builds the program for ARM on a Debian machine with x86-64, and runs the build for Linux in an
//! emulator. Zig compiles the C code and links.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args, ValueEnum};

use crate::command;
use crate::foreign_tools;
use crate::workspace::Workspace;

const ZIG: [&str; 2] = ["cargo-zigbuild==0.25.1", "ziglang==0.17.1"];
const EMULATOR: [&str; 3] = ["qemu-user-static", "libc6-arm64-cross", "libgcc-s1-arm64-cross"];

/// The command line of `cross`.
#[derive(Args)]
pub(crate) struct Options {
    /// Only these systems
    #[arg(long, value_name = "SYSTEM", value_delimiter = ',')]
    only: Vec<System>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum System {
    /// Built, and run in qemu; needs Linux 6.7 or later
    Linux,
    /// Only built
    Macos,
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    let is_chosen = |system| options.only.is_empty() || options.only.contains(&system);
    if is_chosen(System::Linux) {
        // With the symbols of glibc 2.28, which Debian's library for the emulator has.
        emulate(workspace, &build(workspace, "aarch64-unknown-linux-gnu", ".2.28")?)?;
    }
    if is_chosen(System::Macos) {
        println!("built, not run: {}", build(workspace, "aarch64-apple-darwin", "")?.display());
    }
    Ok(())
}

/// Builds the program without optimisation, and returns its path.
fn build(workspace: &Workspace, target: &str, libc_suffix: &str) -> anyhow::Result<PathBuf> {
    command::run(Command::new("rustup").current_dir(&workspace.root).args(["target", "add", target]))?;
    let tools = foreign_tools::python(workspace, &ZIG)?;
    let path = env::var_os("PATH").unwrap_or_default();
    let mut zigbuild = command::like_cargo(tools.join("cargo-zigbuild"), &workspace.root);
    zigbuild.env("PATH", env::join_paths([tools].into_iter().chain(env::split_paths(&path)))?);
    zigbuild.args(["rustc", "--locked", "--package", "klamm", "--bin", "klamm", "--target"]);
    zigbuild.arg(format!("{target}{libc_suffix}"));
    // Zig describes only the C library of macOS.
    let frameworks = workspace.root.join("crates/tools/xtask/src/cross");
    command::run(zigbuild.args(["--", "-L"]).arg(format!("framework={}", frameworks.display())))?;
    Ok(workspace.target.join(target).join("debug/klamm"))
}

/// Runs `emulate.sh` in namespaces of its own, so that its ports, processes and rule for ARM programs end with it.
fn emulate(workspace: &Workspace, program: &Path) -> anyhow::Result<()> {
    let emulator = foreign_tools::debian(workspace, &EMULATOR)?;
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]);
    command::run(
        unshare
            .arg(workspace.root.join("crates/tools/xtask/src/cross/emulate.sh"))
            .arg(emulator)
            .arg(program),
    )
}

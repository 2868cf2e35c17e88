//! `cargo xtask dist`: what people install who have no checkout, as a tarball and as a Debian package.
//!
//! Both hold the same tree: the program, its manual and completions, the unit for systemd, and the names of Kafka's tools.
//! On macOS there is only a tarball, with the layout of `/usr/local` and without the files of a server.

use std::env::consts::{ARCH, OS};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use clap::Args;

use crate::command::{self, cargo, like_cargo, on_path, stdout_of};
use crate::workspace::Workspace;

/// The command line of `dist`.
#[derive(Args)]
pub(crate) struct Options {
    /// The profile that the program is built with
    #[arg(long, value_name = "NAME", default_value = "speed")]
    profile: String,
    /// Use profile-guided optimisation, as releases do. It builds the program twice
    #[arg(long, conflicts_with = "profile")]
    pgo: bool,
}

const IS_MACOS: bool = cfg!(target_os = "macos");

/// The names of Kafka's tools, without `kafka-` and `.sh`. The image has the same.
const KAFKA_TOOLS: &str = include_str!("../../../../deploy/kafka-tools");

/// Where shells look for completions, below `usr/share`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/klamm"),
    ("zsh", "zsh/vendor-completions/_klamm"),
    ("fish", "fish/vendor_completions.d/klamm.fish"),
];

pub(crate) fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<()> {
    let program = if options.pgo { build_with_pgo(workspace) } else { build(workspace, &options.profile) };
    let files = make(workspace, &program?)?;
    let sums = write_checksums(&workspace.target.join("dist"), &files)?;
    for file in files.iter().chain([&sums]) {
        println!("{}", file.display());
    }
    Ok(())
}

/// Writes `SHA256SUMS` for files of `directory`, and returns its path.
fn write_checksums(directory: &Path, files: &[PathBuf]) -> anyhow::Result<PathBuf> {
    let mut sum = Command::new(if IS_MACOS { "shasum" } else { "sha256sum" });
    if IS_MACOS {
        sum.args(["-a", "256"]);
    }
    sum.current_dir(directory).args(files.iter().filter_map(|file| file.file_name()));
    let path = directory.join("SHA256SUMS");
    fs::write(&path, stdout_of(&mut sum)?)?;
    Ok(path)
}

/// Makes the tarball and, where there is `dpkg-deb`, the package. Gives the files.
pub(crate) fn make(workspace: &Workspace, program: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let version = stdout_of(Command::new(program).arg("--version"))?;
    let version = version.split_whitespace().nth(1).context("the program does not print its version")?;
    let dist = workspace.target.join("dist");
    let name = format!("klamm-{version}-{ARCH}-{OS}");
    let tree = dist.join(&name);
    if dist.exists() {
        fs::remove_dir_all(&dist)?;
    }
    let mut tar = Command::new("tar");
    if IS_MACOS {
        lay_out(&workspace.root, program, &tree)?;
        // Without this variable, the tar of macOS adds a file for the extended attributes of each file.
        tar.args(["--uid", "0", "--gid", "0"]).env("COPYFILE_DISABLE", "1");
    } else {
        lay_out(&workspace.root, program, &tree.join("usr"))?;
        let deploy = workspace.root.join("deploy");
        put(&deploy.join("klamm.service"), &tree.join("usr/lib/systemd/system/klamm.service"))?;
        put(&deploy.join("debian/server.properties"), &tree.join("etc/klamm/server.properties"))?;
        tar.args(["--owner=0", "--group=0", "--sort=name"]);
    }
    let tarball = dist.join(format!("{name}.tar.gz"));
    tar.arg("-C").arg(&dist).arg("-czf").arg(&tarball);
    command::run(tar.arg(&name))?;
    let mut made = vec![tarball];
    if !IS_MACOS && on_path("dpkg-deb").is_some() {
        made.push(debian_package(&workspace.root, &tree, version)?);
    } else {
        println!("no Debian package: there is no dpkg-deb here");
    }
    fs::remove_dir_all(&tree)?;
    Ok(made)
}

/// Builds the program, and says where it is.
pub(crate) fn build(workspace: &Workspace, profile: &str) -> anyhow::Result<PathBuf> {
    let mut build = cargo(&workspace.root);
    command::run(build.args(["build", "--locked", "--package", "klamm", "--profile", profile]))?;
    // Cargo keeps the oldest profile below an older name.
    let directory = if profile == "dev" { "debug" } else { profile };
    Ok(workspace.target.join(directory).join("klamm"))
}

fn build_with_pgo(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let mut build = like_cargo(workspace.root.join("deploy/pgo/build.sh"), &workspace.root);
    command::run(build.env("CARGO_TARGET_DIR", &workspace.target))?;
    Ok(workspace.target.join("speed/klamm"))
}

/// Fills `tree`, which stands for `/usr`, with the program and what belongs to it on every system.
fn lay_out(root: &Path, program: &Path, tree: &Path) -> anyhow::Result<()> {
    put(program, &tree.join("bin/klamm"))?;
    put(&root.join("LICENSE"), &tree.join("share/doc/klamm/copyright"))?;
    let manual = tree.join("share/man/man1");
    fs::create_dir_all(&manual)?;
    command::run(Command::new(program).args(["man", "--dir"]).arg(&manual))?;
    for (shell, place) in COMPLETIONS {
        let file = tree.join("share").join(place);
        fs::create_dir_all(file.parent().unwrap_or(tree))?;
        fs::write(file, stdout_of(Command::new(program).args(["completion", shell]))?)?;
    }
    // Not in /opt/kafka/bin, where a machine may have Kafka's own.
    let tools = tree.join("lib/klamm/kafka/bin");
    fs::create_dir_all(&tools)?;
    for tool in KAFKA_TOOLS.lines() {
        symlink("../../../../bin/klamm", tools.join(format!("kafka-{tool}.sh")))?;
    }
    Ok(())
}

fn put(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to.parent().unwrap_or(to))?;
    fs::copy(from, to).with_context(|| format!("copy {}", from.display()))?;
    Ok(())
}

/// Adds to the tree what `dpkg` wants to know, and packs it.
fn debian_package(root: &Path, tree: &Path, version: &str) -> anyhow::Result<PathBuf> {
    let about = tree.join("DEBIAN");
    for script in ["postinst", "prerm"] {
        put(&root.join("deploy/debian").join(script), &about.join(script))?;
    }
    fs::write(about.join("conffiles"), "/etc/klamm/server.properties\n")?;
    let architecture = stdout_of(Command::new("dpkg").arg("--print-architecture"))?;
    // What it was linked with here; an older one may lack something.
    let libc = stdout_of(Command::new("dpkg-query").args(["-W", "-f", "${Version}", "libc6"]))?;
    let libc = libc.split('-').next().unwrap_or_default();
    let architecture = architecture.trim();
    let control = fs::read_to_string(root.join("deploy/debian/control"))?;
    let fields =
        format!("Version: {version}\nArchitecture: {architecture}\nDepends: libc6 (>= {libc}), passwd\n");
    fs::write(about.join("control"), fields + &control)?;
    let package = tree.with_file_name(format!("klamm_{version}_{architecture}.deb"));
    let mut pack = Command::new("dpkg-deb");
    command::run(pack.args(["--root-owner-group", "-Zgzip", "--build"]).arg(tree).arg(&package))?;
    Ok(package)
}

#[test]
fn checksums_name_their_files_without_a_directory() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("klamm.tar.gz");
    fs::write(&file, "abc").unwrap();
    let sums = fs::read_to_string(write_checksums(directory.path(), &[file]).unwrap()).unwrap();
    assert_eq!(sums, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad  klamm.tar.gz\n");
}

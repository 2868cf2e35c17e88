//! Foreign programs that tests drive: found on `PATH`, or installed once in the [tools cache](directory).
//!
//! What is installed is pinned by the caller, is shared by all checkouts of a user, and is made by one test
//! while the others wait.

mod bookworm;
mod compiled;
mod conda;
mod debian;
mod installation;
mod librdkafka;
mod maven;
mod node;
mod process;
mod python;

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub use bookworm::debian_tree;
pub use compiled::{GoProgram, JavaProgram};
pub use conda::{conda_environment, conda_program};
pub use debian::{debian_files, kcat};
pub use librdkafka::rdkafka_performance;
pub use maven::Jars;
pub use node::NodePackages;
pub use python::PythonEnvironment;

pub(crate) use process::run_to_end;

/// The timeout for getting a tool's version.
const VERSION_TIME_MAX: Duration = Duration::from_secs(60);

/// Why a tool cannot be had. Its message completes the sentence "skipped: TEST needs ...".
#[derive(Clone, Debug, thiserror::Error)]
pub enum ToolError {
    /// There is no executable of that name in `PATH`.
    #[error("{tool}")]
    NotOnPath {
        /// The file name looked for.
        tool: String,
    },
    /// The tool exists, but is too old or does not report its version.
    #[error("{tool} {required} or later (found {found})")]
    TooOld {
        /// The tool's name.
        tool: String,
        /// The lowest version that will do.
        required: String,
        /// The version that the tool reported.
        found: String,
    },
    /// An installation failed, as it does on a machine that reaches no package registry.
    #[error("{what} (installing it failed: {reason})")]
    NotInstalled {
        what: String,
        /// The error of the installer.
        reason: String,
    },
    /// The machine lacks the feature, or this user may not use it.
    #[error("{what} ({reason})")]
    Unavailable {
        what: String,
        /// The error of the system.
        reason: String,
    },
}

/// Finds an executable on `PATH`.
pub fn on_path(tool: &str) -> Result<PathBuf, ToolError> {
    let path = env::var_os("PATH").unwrap_or_default();
    let found =
        env::split_paths(&path).map(|directory| directory.join(tool)).find(|file| is_executable(file));
    found.ok_or_else(|| ToolError::NotOnPath { tool: tool.to_owned() })
}

/// Finds an administration program, whose directory may be missing in `PATH`.
pub fn administration(tool: &str) -> Result<PathBuf, ToolError> {
    let places = ["/usr/sbin", "/sbin"].map(|place| Path::new(place).join(tool));
    on_path(tool).or_else(|missing| places.into_iter().find(|file| is_executable(file)).ok_or(missing))
}

#[cfg(unix)]
fn is_executable(file: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}

#[cfg(not(unix))]
fn is_executable(file: &Path) -> bool {
    file.is_file()
}

/// Finds Python 3.14 or later. Returns the interpreter itself, since what a version manager's shim runs depends on the
/// working directory.
pub fn python3() -> Result<PathBuf, ToolError> {
    let python = recent("python3", "--version", &[3, 14])?;
    Ok(answer_of(Command::new(python).args(["-c", "import sys; print(sys.executable)"])).into())
}

/// Finds Java 25 or later.
pub fn java() -> Result<PathBuf, ToolError> {
    recent("java", "-version", &[25])
}

/// Finds Go 1.27 or later.
pub fn go() -> Result<PathBuf, ToolError> {
    recent("go", "version", &[1, 27])
}

/// Finds Node 26 or later.
pub fn node() -> Result<PathBuf, ToolError> {
    recent("node", "--version", &[26])
}

/// Finds Maven 3.10 or later.
pub fn mvn() -> Result<PathBuf, ToolError> {
    recent("mvn", "--version", &[3, 10])
}

/// Installs Protobuf's compiler.
pub fn protoc() -> Result<PathBuf, ToolError> {
    conda_program("libprotobuf", "7.35.1").map(|path| path.with_file_name("protoc"))
}

/// Finds a C++ compiler.
pub fn cxx() -> Result<PathBuf, ToolError> {
    on_path("g++").or_else(|missing| on_path("c++").or(Err(missing)))
}

/// The workspace's root directory.
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests package lies below the workspace root")
}

/// The tools cache: `klamm-tests/tools` below `XDG_CACHE_HOME` or `~/.cache`. Tools are used where they were
/// installed, since Python and conda environments contain absolute paths.
pub fn directory() -> PathBuf {
    let named = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let caches = named.or_else(|| Some(env::home_dir()?.join(".cache")));
    caches.unwrap_or_else(|| workspace().join("target")).join("klamm-tests/tools")
}

/// Names a runtime in a recipe. Its path without symbolic links, such as that of `python3.11`, changes with its release.
fn runtime_id(program: &Path) -> String {
    program.canonicalize().as_deref().unwrap_or(program).display().to_string()
}

/// Finds `tool`, if the version that it prints for `argument` is at least `required`.
fn recent(tool: &str, argument: &str, required: &[u32]) -> Result<PathBuf, ToolError> {
    let program = on_path(tool)?;
    let found = answer_of(Command::new(&program).arg(argument));
    if at_least(&found, required) {
        return Ok(program);
    }
    let required = required.iter().map(u32::to_string).collect::<Vec<_>>().join(".");
    Err(ToolError::TooOld { tool: tool.to_owned(), required, found })
}

/// The first line that a command prints, on either stream; empty if it fails.
fn answer_of(command: &mut Command) -> String {
    run_to_end(command, VERSION_TIME_MAX)
        .map_or_else(|_| String::new(), |output| first_line(&output).to_owned())
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

/// Compares the first dotted number in `text` with `required`, part by part; absent parts count as 0.
fn at_least(text: &str, required: &[u32]) -> bool {
    let Some(start) = text.find(|c: char| c.is_ascii_digit()) else { return false };
    let number = text.get(start..).unwrap_or_default();
    let end = number.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(number.len());
    let parts = number.get(..end).unwrap_or_default().split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    let mut found: Vec<u32> = parts.collect();
    found.resize(found.len().max(required.len()), 0);
    found.as_slice() >= required
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        assert!(at_least("Python 3.11.7", &[3, 9]));
        assert!(at_least("Python 3.9", &[3, 9]));
        assert!(!at_least("Python 3.8.19", &[3, 9]));
        assert!(at_least("openjdk version \"17.0.15\" 2025-04-15", &[17]));
        assert!(at_least("openjdk version \"21\" 2023-09-19", &[17]));
        assert!(!at_least("java version \"1.8.0_392\"", &[17]));
        assert!(at_least("go version go1.26.8 linux/amd64", &[1, 26]));
        assert!(!at_least("go version go1.19.8 linux/amd64", &[1, 26]));
        assert!(at_least("v20.20.2", &[18]));
        assert!(!at_least("", &[3, 9]));
        assert!(!at_least("no version here", &[1]));
    }

    #[test]
    fn an_absent_tool_is_named() {
        let missing = on_path("no-such-tool-of-klamm").unwrap_err();
        assert_eq!(missing.to_string(), "no-such-tool-of-klamm");
    }

    #[test]
    fn a_tool_is_found_on_path() {
        assert!(on_path("cargo").unwrap().is_file());
    }
}

//! The test programs of the workspace: building them, and running chosen tests in them for the mutants.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::Deserialize;

use crate::command::{self, Ended, MUTANT, cargo, stdout_of};
use crate::workspace::Workspace;

/// How long one test program may run with a mutant. If the mutant makes it hang, that is no proof.
const RUN_TIME_MAX: Duration = Duration::from_secs(300);

/// A choice of tests of a package.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Tests {
    /// The test programs by target name; all of the package if empty. A name that the package lacks means the
    /// program of another package.
    pub(crate) programs: &'static [&'static str],
    /// Selects tests whose name contains one of these; all if empty.
    pub(crate) names: &'static [&'static str],
}

impl fmt::Display for Tests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let programs = if self.programs.is_empty() { "all".to_owned() } else { self.programs.join(" ") };
        f.write_str(&programs)?;
        if self.names.is_empty() { Ok(()) } else { write!(f, ": {}", self.names.join(" ")) }
    }
}

/// A program that cargo has built from the tests of one target.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct TestProgram {
    /// The package it tests.
    package: String,
    /// Whether it is an integration test target. Unit tests are sorted first.
    is_integration: bool,
    /// The name of its target.
    name: String,
    file: PathBuf,
    /// The directory in which cargo would run it.
    directory: PathBuf,
}

/// A line of cargo's build report, with the needed fields only.
#[derive(Deserialize)]
struct Message {
    #[serde(default)]
    executable: Option<PathBuf>,
    #[serde(default)]
    manifest_path: PathBuf,
    #[serde(default)]
    profile: Option<Profile>,
    #[serde(default)]
    target: Option<Target>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

/// Builds all test programs. Compiler errors go to standard error.
pub(crate) fn build(workspace: &Workspace) -> anyhow::Result<Vec<TestProgram>> {
    let mut command = cargo(&workspace.root);
    command.args(["test", "--workspace", "--tests", "--no-run", "--locked"]);
    programs_in(workspace, &stdout_of(command.arg("--message-format=json-render-diagnostics"))?)
}

/// Runs the chosen tests of a package, one program after the other up to and including the first that fails.
pub(crate) fn run(
    programs: &[TestProgram],
    package: &str,
    tests: &Tests,
    mutant: Option<&str>,
) -> anyhow::Result<Vec<Ended>> {
    let is_own =
        |name: &str| programs.iter().any(|program| program.package == package && program.name == name);
    let is_chosen = |program: &&TestProgram| match tests.programs {
        [] => program.package == package,
        named => {
            named.contains(&program.name.as_str()) && (program.package == package || !is_own(&program.name))
        }
    };
    let mut runs = Vec::new();
    for program in programs.iter().filter(is_chosen) {
        let mut command = program.command();
        if let Some(mutant) = mutant {
            command.env(MUTANT, mutant);
        }
        let ended = command::run_within(command.args(tests.names), RUN_TIME_MAX)?;
        let failed = !ended.status.success();
        runs.push(ended);
        if failed {
            break;
        }
    }
    ensure!(!runs.is_empty(), "{package} has no such test programs ({tests})");
    Ok(runs)
}

impl TestProgram {
    /// The command that runs it as cargo would.
    fn command(&self) -> Command {
        let mut command = Command::new(&self.file);
        command.current_dir(&self.directory).env("CARGO_MANIFEST_DIR", &self.directory).env_remove(MUTANT);
        // A failing property must not leave its counterexample in the sources.
        command.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
        command
    }
}

/// The test programs that a build report names, sorted.
fn programs_in(workspace: &Workspace, report: &str) -> anyhow::Result<Vec<TestProgram>> {
    let mut programs = Vec::new();
    for line in report.lines().filter(|line| line.starts_with('{')) {
        let message: Message = serde_json::from_str(line).context("cargo's build report")?;
        let is_test = message.profile.is_some_and(|profile| profile.test);
        let (Some(file), Some(target), true) = (message.executable, message.target, is_test) else {
            continue;
        };
        let package = package_of(workspace, &message.manifest_path)?;
        let is_integration = target.kind.iter().any(|kind| kind == "test");
        let directory = message.manifest_path.parent().unwrap_or(&workspace.root).to_owned();
        programs.push(TestProgram { package, is_integration, name: target.name, file, directory });
    }
    programs.sort();
    Ok(programs)
}

fn package_of(workspace: &Workspace, manifest: &Path) -> anyhow::Result<String> {
    let package = workspace.packages.iter().find(|package| package.manifest_path == manifest);
    Ok(package.with_context(|| format!("{} is of no member", manifest.display()))?.name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::Package;

    fn workspace() -> Workspace {
        let package = Package {
            id: String::new(),
            name: "klamm-log".to_owned(),
            manifest_path: PathBuf::from("/w/log/Cargo.toml"),
            dependencies: Vec::new(),
            targets: Vec::new(),
        };
        Workspace {
            root: PathBuf::from("/w"),
            target: PathBuf::from("/w/target"),
            packages: vec![package],
            default_ids: Vec::new(),
        }
    }

    fn artifact(name: &str, kind: &str, is_test: bool, executable: &str) -> String {
        format!(
            r#"{{"reason":"compiler-artifact","manifest_path":"/w/log/Cargo.toml","profile":{{"test":{is_test}}},"#
        ) + &format!(r#""target":{{"name":"{name}","kind":["{kind}"]}},"executable":{executable}}}"#)
    }

    #[test]
    fn test_programs_are_taken_from_the_report_unit_tests_first() {
        let report = [
            artifact("crash", "test", true, r#""/t/crash-1""#),
            artifact("klamm", "bin", false, r#""/t/klamm""#),
            artifact("klamm_log", "lib", false, "null"),
            artifact("klamm_log", "lib", true, r#""/t/klamm_log-1""#),
            r#"{"reason":"build-finished","success":true}"#.to_owned(),
        ];
        let programs = programs_in(&workspace(), &report.join("\n")).unwrap();
        let files: Vec<_> = programs.iter().map(|program| program.file.as_path()).collect();
        assert_eq!(files, [Path::new("/t/klamm_log-1"), Path::new("/t/crash-1")]);
        assert!(programs.iter().all(|program| program.directory == Path::new("/w/log")));
    }

    #[test]
    fn a_broken_report_is_an_error() {
        assert!(programs_in(&workspace(), "{\"executable\": 7}\n").is_err());
    }

    #[test]
    fn a_choice_that_meets_no_program_is_an_error() {
        let tests = Tests { programs: &["storage"], names: &[] };
        assert!(run(&[], "klamm-log", &tests, None).is_err());
    }
}

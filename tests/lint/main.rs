//! Linters for the Python, JavaScript, workflows and Helm chart of this repository, and type checkers for what is
//! not a test and for the transcripts' tool.

use std::process::Command;

use klamm_tests::node_process::binary;
use klamm_tests::skip;
use klamm_tests::tools::{self, NodePackages, PythonEnvironment};

#[test]
fn python_passes_ruff_and_mypy() {
    let python = PythonEnvironment::with("lint", &["ruff==0.17.9", "mypy==2.5.0"]);
    let Some(python) = skip::unless("python_passes_ruff_and_mypy", python) else { return };
    let ruff = ["-m", "ruff", "check", "--no-cache", "--config", "tests/lint/ruff.toml"];
    check(python.command().args(ruff), "*.py");
    let mypy = ["-m", "mypy", "--strict", "--ignore-missing-imports", "--cache-dir", "/dev/null"];
    check(python.command().args(mypy), "crates/*.py");
    check(python.command().args(mypy), "docs/*.py");
    // mypy follows their imports into the package `behaviour`.
    check(python.command().args(mypy), "tests/released/*transcript.py");
}

#[test]
fn javascript_passes_eslint_and_typescript() {
    let node = NodePackages::of_lock("lint", &tools::workspace().join("tests/lint"));
    let Some(node) = skip::unless("javascript_passes_eslint_and_typescript", node) else { return };
    check(node.program("eslint").args(["--config", "tests/lint/eslint.config.js"]), "*.js");
    let tsc = ["--noEmit", "--checkJs", "--strict", "--skipLibCheck", "--target", "es2022"];
    check(node.program("tsc").args(tsc), "crates/*.js");
}

#[test]
fn workflows_pass_actionlint() {
    let actionlint = tools::conda_program("actionlint", "1.7.12");
    let Some(actionlint) = skip::unless("workflows_pass_actionlint", actionlint) else { return };
    // Without the linters that it would take from the machine, in any version.
    check(Command::new(actionlint).args(["-shellcheck=", "-pyflakes="]), ".github/workflows/*.yml");
}

#[test]
fn the_helm_chart_passes_its_checks() {
    let test = "the_helm_chart_passes_its_checks";
    let Some(helm) = skip::unless(test, tools::conda_program("kubernetes-helm", "4.2.0")) else { return };
    let Some(python) = skip::unless(test, PythonEnvironment::with("yaml", &["pyyaml==6.0.5"])) else {
        return;
    };
    let mut checks = python.command();
    checks.env("HELM", helm.with_file_name("helm")).env("KLAMM_BIN", binary().unwrap());
    run(checks.arg("tests/helm/test_chart.py"));
}

/// Runs a checker on the tracked files that match `pattern`.
fn check(checker: &mut Command, pattern: &str) {
    let files = run(Command::new("git").args(["ls-files", pattern]));
    assert!(!files.is_empty(), "no file matches {pattern}");
    run(checker.args(files.lines()));
}

fn run(command: &mut Command) -> String {
    let output = command.current_dir(tools::workspace()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

//! Runs the examples for Testcontainers on the page "Testing your application", as they are printed there.

use std::fs;
use std::path::Path;
use std::process::Command;

use klamm_tests::containers::Engine;
use klamm_tests::examples;
use klamm_tests::tools::{
    GoProgram, Jars, JavaProgram, NodePackages, PythonEnvironment, ToolError, directory, workspace,
};
use tempfile::TempDir;

const PAGE: &str = "docs/develop/testing.md";
const IMAGE: &str = "klamm:8.4.0";
const PYTHON_PACKAGES: [&str; 4] =
    ["testcontainers==4.16.0", "packaging==26.4", "pytest==9.2.0", PythonEnvironment::CONFLUENT_KAFKA];
/// Without them, the modules would pull images for their own checks, or take this machine for a container.
const VARIABLES: [(&str, &str); 5] = [
    ("TESTCONTAINERS_RYUK_DISABLED", "true"),
    ("TESTCONTAINERS_CHECKS_DISABLE", "true"),
    ("TESTCONTAINERS_HOST_OVERRIDE", "127.0.0.1"),
    ("TC_HOST", "127.0.0.1"),
    ("TESTCONTAINERS_CONNECTION_MODE", "docker_host"),
];

/// The examples, ready to run.
pub(super) struct Modules {
    dir: TempDir,
    /// The name of each, its command, and what that prints if its tests have run and passed.
    examples: Vec<(&'static str, Command, &'static str)>,
}

impl Modules {
    pub(super) fn install() -> Result<Self, ToolError> {
        let dir = tempfile::tempdir().unwrap();
        let pinned = workspace().join("tests/applications/testcontainers");
        // The fixture of the section "Python" replaces the first one.
        for section in ["Without Docker", "Python", "Java", "Node"] {
            examples::save(PAGE, section, dir.path());
        }
        let jars = Jars::of_pom("testcontainers", &pinned.join("java/pom.xml"))?;
        let java = JavaProgram::compile(jars, &dir.path().join("OrdersTest.java"))?.junit();

        let module = dir.path().join("go");
        examples::save(PAGE, "Go", &module);
        for file in ["go.mod", "go.sum"] {
            fs::copy(pinned.join("go").join(file), module.join(file)).unwrap();
        }
        let mut go = GoProgram::build_tests("testcontainers", &module)?.command();
        go.args(["-test.v", "-test.timeout=5m"]);

        let mut python = PythonEnvironment::with("testcontainers", &PYTHON_PACKAGES)?.command();
        python.args(["-m", "pytest"]);

        let mut node = NodePackages::of_lock("testcontainers", &pinned.join("node"))?.command();
        node.args(["--test", "--test-timeout=300000"]);
        let examples = vec![
            ("Java", java, " 2 tests successful"),
            ("Go", go, "--- PASS: TestAnOrderArrives"),
            ("Python", python, "1 passed"),
            ("Node", node, "pass 1"),
            ("Rust", rust_example(&pinned.join("rust"), &dir.path().join("rust")), "1 passed"),
        ];
        Ok(Self { dir, examples })
    }

    /// Returns the failures.
    pub(super) fn run(self, engine: &Engine) -> Vec<String> {
        // This fails without the image, which a module would try to pull.
        engine.docker(["tag", "klamm", IMAGE]).unwrap();
        let mut failures = Vec::new();
        for (name, mut command, passed) in self.examples {
            command.envs(VARIABLES).env("DOCKER_HOST", engine.host()).env_remove("DOCKER_CONTEXT");
            let output = command.current_dir(&self.dir).output().unwrap();
            let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            if output.status.success() && printed.contains(passed) {
                println!("the module for {name} starts the image");
            } else {
                failures.push(format!("{name}: {printed}"));
            }
        }
        failures
    }
}

/// Compiles the example in `dir`, and returns the command that runs it.
fn rust_example(pinned: &Path, dir: &Path) -> Command {
    examples::save(PAGE, "Rust", dir);
    for file in ["Cargo.toml", "Cargo.lock"] {
        fs::copy(pinned.join(file), dir.join(file)).unwrap();
    }
    let test = || {
        let mut cargo = Command::new("cargo");
        cargo.args(["test", "--locked", "--manifest-path"]).arg(dir.join("Cargo.toml"));
        cargo.arg("--target-dir").arg(directory().join("rust/testcontainers")).current_dir(dir);
        cargo
    };
    assert!(test().arg("--no-run").status().unwrap().success());
    test()
}

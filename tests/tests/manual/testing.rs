//! The fixture for pytest on the page "Testing your application". `cargo xtask deploy-test` runs the other examples.

use std::{env, fs};

use klamm_tests::node_process::binary;
use klamm_tests::tools::PythonEnvironment;
use klamm_tests::{examples, skip};

#[test]
fn the_fixture_for_pytest_serves_a_test_and_leaves_nothing() {
    let python = PythonEnvironment::with("pytest", &["pytest==9.2.0", PythonEnvironment::CONFLUENT_KAFKA]);
    let Some(python) = skip::unless("the_fixture_for_pytest_serves_a_test_and_leaves_nothing", python) else {
        return;
    };
    let home = tempfile::tempdir().unwrap();
    let temporary = tempfile::tempdir().unwrap();
    examples::save("docs/develop/testing.md", "Without Docker", home.path());
    std::os::unix::fs::symlink(binary().unwrap(), home.path().join("klamm")).unwrap();
    let path = [home.path().to_owned()].into_iter();
    let path = env::join_paths(path.chain(env::split_paths(&env::var_os("PATH").unwrap()))).unwrap();
    let mut pytest = python.command();
    pytest.args(["-m", "pytest"]).current_dir(&home).env("PATH", path).env("TMPDIR", temporary.path());
    let output = pytest.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0);
}

//! Runs compose files of the kinds that projects have for the images of Bitnami and Apache.
//!
//! In each file of `tests/applications/compose`, the service `check` starts when the nodes are healthy. It writes
//! one record and prints all. A file with a volume runs twice, and must keep its first record.

use std::fs;
use std::path::Path;

use klamm_tests::containers::Engine;
use klamm_tests::tools::workspace;

/// Returns the failures.
pub(super) fn run(engine: &Engine) -> Vec<String> {
    let entries = fs::read_dir(workspace().join("tests/applications/compose")).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(!files.is_empty());
    files.iter().filter_map(|file| run_file(engine, file).err()).collect()
}

fn run_file(engine: &Engine, file: &Path) -> Result<(), String> {
    let compose = |arguments: &str| {
        let mut command = engine.command("docker-compose");
        command.arg("--file").arg(file).args(arguments.split(' ')).output().unwrap()
    };
    let has_volume = fs::read_to_string(file).unwrap().contains("\nvolumes:");
    let mut outcome = Ok(());
    for records in 1..=1 + usize::from(has_volume) {
        let check = compose(&format!("run --rm -T -e RECORDS={records} check"));
        let printed = String::from_utf8_lossy(&check.stdout);
        if !check.status.success() || printed.lines().filter(|line| *line == "an order").count() != records {
            let logs = compose("logs --tail 20").stdout;
            outcome = Err(format!("{}: {check:?}\n{}", file.display(), String::from_utf8_lossy(&logs)));
        }
        assert!(compose("down --timeout 60").status.success());
    }
    assert!(compose("down --volumes").status.success());
    outcome.inspect(|()| println!("{} runs", file.display()))
}

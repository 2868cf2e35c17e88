//! The CPU time of each test that cargo-nextest runs. `.config/time-test` measures it.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;

use crate::workspace::Workspace;

/// How many tests the summary shows.
const TOP: usize = 20;

/// Collects the times of one run.
pub(super) struct TestTimes {
    /// The tests append to this file.
    log: PathBuf,
}

impl TestTimes {
    pub(super) fn new(workspace: &Workspace) -> anyhow::Result<Self> {
        let directory = workspace.target.join("xtask");
        fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let log = directory.join(format!("test-times-{}", std::process::id()));
        fs::write(&log, "").with_context(|| log.display().to_string())?;
        Ok(Self { log })
    }

    pub(super) fn pass_to(&self, nextest: &mut Command) {
        nextest.env("TEST_TIMES_FILE", &self.log);
    }

    /// Writes the table of all tests to a file, and returns its top. A run without tests keeps the previous table.
    pub(super) fn finish(self) -> anyhow::Result<String> {
        let log = fs::read_to_string(&self.log).with_context(|| self.log.display().to_string())?;
        fs::remove_file(&self.log)?;
        if log.is_empty() {
            return Ok(String::new());
        }
        let table = table(&log);
        let file = self.log.with_file_name("test-times.txt");
        fs::write(&file, &table).with_context(|| file.display().to_string())?;
        let top: String = table.split_inclusive('\n').take(1 + TOP).collect();
        Ok(format!("\ntests with the most CPU time; all are in {}\n{top}", file.display()))
    }
}

/// A heading and a row for each test, the most expensive first.
fn table(log: &str) -> String {
    let mut times: Vec<_> = log.lines().filter_map(TestTime::parse).collect();
    times.sort_by(|left, right| right.cpu_seconds.total_cmp(&left.cpu_seconds));
    let mut table = String::from("    CPU s  elapsed s  test\n");
    for TestTime { cpu_seconds, elapsed_seconds, name } in times {
        table += &format!("{cpu_seconds:>9.2} {elapsed_seconds:>10.2}  {name}\n");
    }
    table
}

struct TestTime<'a> {
    cpu_seconds: f64,
    elapsed_seconds: f64,
    name: &'a str,
}

impl<'a> TestTime<'a> {
    /// `None` for the shell's other output, such as its message about a killed test.
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.splitn(4, ' ');
        // The shell uses the locale's decimal separator.
        let mut seconds = || fields.next()?.replace(',', ".").parse::<f64>().ok();
        let user = seconds()?;
        let system = seconds()?;
        let elapsed_seconds = seconds()?;
        Some(Self { cpu_seconds: user + system, elapsed_seconds, name: fields.next()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_sorted_by_user_and_system_time() {
        let table = table("2.000 0.000 30.000 a waits\nline 5: 7 Killed\n1,500 9,000 6,000 a works\n");
        let rows: Vec<_> = table.lines().skip(1).collect();
        assert_eq!(rows, ["    10.50       6.00  a works", "     2.00      30.00  a waits"]);
    }

    #[test]
    fn the_wrapper_records_a_failed_test_and_keeps_its_status_and_output() {
        let directory = tempfile::tempdir().unwrap();
        let times = TestTimes { log: directory.path().join("log") };
        let mut wrapper = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../.config/time-test"));
        wrapper.env("NEXTEST_BINARY_ID", "a").env("NEXTEST_TEST_NAME", "fails");
        times.pass_to(&mut wrapper);
        let output = wrapper.args(["sh", "-c", "echo out; echo err >&2; exit 7"]).output().unwrap();
        assert_eq!(output.status.code(), Some(7));
        assert!(output.stdout == b"out\n" && output.stderr.ends_with(b"err\n"), "{output:?}");
        assert!(times.finish().unwrap().ends_with("  a fails\n"));
    }
}

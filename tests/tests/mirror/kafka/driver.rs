//! A running application with one client library. `tests/clients/README.md` lists its commands.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::PATIENCE;

pub(super) struct Driver {
    /// The client library. It also names the application's group, its producers and its values.
    pub(super) name: &'static str,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    _child: Child,
}

impl Driver {
    pub(super) fn start(name: &'static str, command: std::process::Command) -> Self {
        let mut command = Command::from(command);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let input = child.stdin.take().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { name, input, output, _child: child }
    }

    /// Runs commands that are separated by semicolons, and returns the records that they print.
    pub(super) async fn run(&mut self, commands: &str) -> Vec<String> {
        let mut records = Vec::new();
        for command in commands.split(';').map(str::trim) {
            self.input.write_all(format!("{command}\n").as_bytes()).await.unwrap();
            loop {
                match timeout(PATIENCE, self.output.next_line()).await {
                    Ok(Ok(Some(line))) if line == "done" => break,
                    Ok(Ok(Some(line))) => records.push(line),
                    failure => panic!("{}: {command}: {failure:?}", self.name),
                }
            }
        }
        records
    }

    /// The committed records of a partition in the cluster at `bootstrap`, which later commands use too.
    pub(super) async fn read(&mut self, bootstrap: &str, topic: &str, partition: i32) -> Vec<String> {
        self.run(&format!("connect {bootstrap}; read {topic} {partition}")).await
    }
}

/// The values that the command `send` writes.
pub(super) fn sent(prefix: &str, count: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |number| format!("{prefix}-{number}"))
}

/// The values of printed records.
pub(super) fn values(records: &[String]) -> Vec<String> {
    records.iter().map(|record| record.rsplit(' ').next().unwrap().to_owned()).collect()
}

/// Fails unless `found` has each of the `expected` values exactly once, in any order, and no other.
pub(super) fn assert_each_once(what: &str, mut found: Vec<String>, mut expected: Vec<String>) {
    found.sort();
    expected.sort();
    let difference = found.iter().zip(&expected).find(|(found, expected)| found != expected);
    assert!(found == expected, "{what}: {} of {} values; {difference:?}", found.len(), expected.len());
}

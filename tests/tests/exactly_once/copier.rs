//! The instances of a copy job: processes that may be killed and paused at any time, and are started again.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use klamm_tests::tools::{self, GoProgram, PythonEnvironment, ToolError};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::PATIENCE;
use super::copy_job::PARTITIONS;
use super::dependencies::{Read, Reads};

/// How soon the others take over the partitions of an instance that has gone.
pub(crate) const SESSION: Duration = Duration::from_secs(3);
/// How long a transaction may stay open.
pub(crate) const TRANSACTION: Duration = Duration::from_secs(8);
/// Records in a transaction at most: enough that a job keeps up on a slow disk.
const BATCH: usize = 500;

/// A client that copies.
#[derive(Clone, Debug)]
pub(crate) enum Copier {
    /// Takes a new epoch with each transaction (KIP-890).
    FranzGo(GoProgram),
    /// Keeps its epoch.
    Librdkafka(PythonEnvironment),
}

fn drivers() -> PathBuf {
    tools::workspace().join("tests/clients")
}

impl Copier {
    /// One client of each protocol level.
    pub(crate) async fn both() -> Result<[Self; 2], ToolError> {
        let install = || {
            let packages: Vec<&str> = include_str!("../../interop/requirements.txt").lines().collect();
            let python = PythonEnvironment::with("clients", &packages)?;
            let go = GoProgram::build("franz-go", &drivers().join("franz-go"))?;
            Ok([Self::FranzGo(go), Self::Librdkafka(python)])
        };
        spawn_blocking(install).await.unwrap()
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::FranzGo(_) => "franz-go",
            Self::Librdkafka(_) => "librdkafka",
        }
    }

    fn command(&self) -> Command {
        Command::from(match self {
            Self::FranzGo(program) => program.command(),
            Self::Librdkafka(python) => {
                let mut command = python.command();
                command.arg(drivers().join("python/driver.py")).arg("librdkafka");
                command
            }
        })
    }
}

/// A line of an instance's output.
#[derive(Deserialize)]
#[serde(untagged)]
enum Report {
    /// What a transaction has read from the target before its end.
    Reads { transaction: String, reads: Vec<Read> },
    /// The result of a transaction, as reported to its instance.
    Outcome { transaction: String, committed: bool },
}

/// The outcomes of all transactions of a job.
pub(crate) type Outcomes = Arc<Mutex<BTreeMap<String, bool>>>;

/// What all instances of a job have in common.
#[derive(Clone)]
pub(crate) struct Job {
    pub(crate) copier: Copier,
    pub(crate) bootstrap: String,
    pub(crate) source: String,
    /// Where logs go.
    pub(crate) directory: PathBuf,
    pub(crate) outcomes: Outcomes,
    pub(crate) reads: Arc<Mutex<Reads>>,
}

impl Job {
    pub(crate) fn target(&self) -> String {
        format!("copy-{}", self.copier.name())
    }

    /// The job's group.
    pub(crate) fn group(&self) -> String {
        self.target()
    }
}

/// One of the places for an instance, which has the same transactional id in all its lives.
pub(crate) struct Instance {
    job: Job,
    number: usize,
    lives: usize,
    child: Child,
    reader: JoinHandle<()>,
}

impl Instance {
    pub(crate) fn start(job: &Job, number: usize) -> Self {
        let (child, reader) = spawn(job, number, 0);
        Self { job: job.clone(), number, lives: 1, child, reader }
    }

    /// Kills the process, if it runs, and starts the next one.
    pub(crate) async fn replace(&mut self) {
        self.child.kill().await.unwrap();
        (self.child, self.reader) = spawn(&self.job, self.number, self.lives);
        self.lives += 1;
    }

    /// Whether the process has ended by itself. Says why on standard error.
    pub(crate) fn has_ended(&mut self) -> bool {
        let Some(status) = self.child.try_wait().unwrap() else { return false };
        let log = std::fs::read_to_string(log_of(&self.job, self.number)).unwrap_or_default();
        // librdkafka writes lines of its own, which begin with the level.
        let reason = log.lines().rfind(|line| !line.starts_with('%')).unwrap_or_default();
        eprintln!("{} {} ended with {status}: {reason}", self.job.copier.name(), self.number);
        true
    }

    /// Stops the process where it is, until it is resumed.
    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
    }

    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        // It may have ended by itself.
        if let Some(pid) = self.child.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw) {
            kill_process(pid, signal).unwrap();
        }
    }

    /// Has the process finish its transaction, and waits for its end.
    pub(crate) async fn stop(mut self) {
        drop(self.child.stdin.take());
        let ended = timeout(PATIENCE, self.child.wait()).await;
        assert!(ended.expect("an instance ends").unwrap().success(), "{}", self.has_ended());
        self.reader.await.unwrap();
    }
}

fn log_of(job: &Job, number: usize) -> PathBuf {
    job.directory.join(format!("{}-{number}.log", job.copier.name()))
}

fn spawn(job: &Job, number: usize, life: usize) -> (Child, JoinHandle<()>) {
    let work = json!({
        "source": job.source, "target": job.target(), "group": job.group(), "batch": BATCH,
        "transactional_id": format!("{}-{number}", job.target()), "instance": format!("{number}-{life}"),
        "session_ms": SESSION.as_millis(), "transaction_ms": TRANSACTION.as_millis(), "partitions": PARTITIONS,
    });
    let file = job.directory.join(format!("{}-{number}-{life}.jsonl", job.copier.name()));
    write(&file, &work.to_string());
    let log = File::options().create(true).append(true).open(log_of(job, number)).unwrap();
    let mut command = job.copier.command();
    command.arg("keep-copying").arg(&job.bootstrap).arg(file);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).kill_on_drop(true);
    let mut child = command.spawn().unwrap();
    let (output, outcomes) = (child.stdout.take().unwrap(), Arc::clone(&job.outcomes));
    let all_reads = Arc::clone(&job.reads);
    let reader = tokio::spawn(async move {
        let mut lines = BufReader::new(output).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            // The last line of a killed process may be cut.
            match serde_json::from_str(&line) {
                Ok(Report::Reads { transaction, reads }) => drop(all_reads.lock().insert(transaction, reads)),
                Ok(Report::Outcome { transaction, committed }) => {
                    _ = outcomes.lock().insert(transaction, committed);
                }
                Err(_) => {}
            }
        }
    });
    (child, reader)
}

fn write(file: &Path, text: &str) {
    File::create(file).unwrap().write_all(text.as_bytes()).unwrap();
}

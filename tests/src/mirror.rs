//! Runs the commands of `klamm mirror` between two clusters, and checks their result. The source may be
//! Apache Kafka.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use klamm_client::NodeAddress;
use tempfile::TempDir;

use crate::cluster::ClusterSpec;
use crate::node_process::binary;
use crate::process::Process;

mod checks;

pub use checks::{
    Values, committed_values, new_producers_lose_nothing, same_latest_values, same_logs, until_same_logs,
};

/// `spec` with another cluster id than other clusters of tests have. A mirror needs two.
#[must_use]
pub fn source_spec(spec: ClusterSpec) -> ClusterSpec {
    spec.with("klamm.cluster.id", "kLaMmTeStSoUrCeId00001")
}

/// A file for `--mirror-config`, and the cluster that gets the copies.
#[derive(Debug)]
pub struct Mirror {
    target: String,
    home: TempDir,
}

/// The end of a command.
#[derive(Clone, Debug)]
pub struct Printed {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Mirror {
    /// `more` has further lines of the file.
    pub fn new(source: &[NodeAddress], target: &[NodeAddress], more: &[(&str, &str)]) -> Self {
        let list = |addresses: &[NodeAddress]| {
            addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
        };
        let home =
            TempDir::with_prefix("klamm-mirror-").unwrap_or_else(|error| panic!("make a directory: {error}"));
        let mirror = Self { target: list(target), home };
        let mut lines = vec![format!("bootstrap.servers={}", list(source))];
        lines.extend(more.iter().map(|(name, value)| format!("{name}={value}")));
        fs::write(mirror.file(), lines.join("\n"))
            .unwrap_or_else(|error| panic!("write a mirror's file: {error}"));
        mirror
    }

    pub fn file(&self) -> PathBuf {
        self.home.path().join("mirror.properties")
    }

    /// `klamm mirror` with these arguments, the file and the target.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let program = binary().unwrap_or_else(|error| panic!("{error}"));
        let mut command = Command::new(program);
        command.arg("mirror").args(arguments).arg("--mirror-config").arg(self.file());
        command
            .args(["--bootstrap-server", &self.target])
            .env_remove("KLAMM_COMMAND_CONFIG")
            .stdin(Stdio::null());
        command
    }

    /// Runs a [`command`](Self::command) to its end.
    pub async fn output(&self, arguments: &[&str]) -> Printed {
        let output = tokio::process::Command::from(self.command(arguments)).kill_on_drop(true).output().await;
        let output = output.unwrap_or_else(|error| panic!("klamm mirror {arguments:?}: {error}"));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Printed { code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr) }
    }

    /// Starts a copier. It is killed when the result is dropped.
    pub fn run(&self, flags: &[&str]) -> Process {
        let log = File::options().create(true).append(true).open(self.home.path().join("log"));
        let copier =
            log.and_then(|log| Process::spawn_logged(&mut self.command(&[&["run"], flags].concat()), log));
        copier.unwrap_or_else(|error| panic!("start a copier: {error}"))
    }

    /// What all its copiers have printed.
    pub fn logged(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the log of the copiers:\n{}", self.logged());
        }
    }
}

//! A user's terminal: a directory for files, and `klamm` with a cluster.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use klamm_tests::cluster::Cluster;
use klamm_tests::node_process::binary;
use serde_json::Value;
use tempfile::TempDir;

const TIME_LIMIT: Duration = Duration::from_secs(180);
/// Clients would send their requests to these instead of the test's nodes.
const PROXIES: [&str; 6] =
    ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy"];

pub(crate) fn registry_url(cluster: &Cluster, node: u16) -> String {
    format!("http://{}", cluster.registry_endpoint(node))
}

pub(crate) struct Terminal {
    dir: TempDir,
    bootstrap: String,
}

/// How a command has ended.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

impl Outcome {
    /// The output of a command that must have succeeded.
    #[track_caller]
    pub(crate) fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.stdout).into_owned();
        assert_eq!(self.code, Some(0), "{text}{}", self.stderr);
        text
    }

    #[track_caller]
    pub(crate) fn rows(&self) -> Vec<Value> {
        self.text().lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }

    /// Asserts the exit code, and that the output has all of `parts`.
    #[track_caller]
    pub(crate) fn assert(&self, code: i32, parts: &[&str]) {
        let all = format!("{}{}", String::from_utf8_lossy(&self.stdout), self.stderr);
        assert_eq!(self.code, Some(code), "{all}");
        for part in parts {
            assert!(all.contains(part), "no {part:?} in: {all}");
        }
    }
}

impl Terminal {
    pub(crate) fn new(bootstrap: &impl ToString) -> Self {
        Self { dir: TempDir::with_prefix("klamm-terminal-").unwrap(), bootstrap: bootstrap.to_string() }
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    pub(crate) fn save(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.path().join(name), bytes).unwrap();
    }

    /// Runs `klamm` with arguments that are separated by spaces.
    pub(crate) async fn klamm(&self, arguments: &str) -> Outcome {
        self.klamm_with(arguments, b"").await
    }

    pub(crate) async fn klamm_with(&self, arguments: &str, input: impl AsRef<[u8]>) -> Outcome {
        let mut command = Command::new(binary().unwrap());
        command.args(arguments.split(' '));
        self.run(command, input.as_ref()).await
    }

    pub(crate) async fn run(&self, mut command: Command, input: &[u8]) -> Outcome {
        for variable in PROXIES.into_iter().chain(["KLAMM_COMMAND_CONFIG"]) {
            command.env_remove(variable);
        }
        self.save("stdin", input);
        command.stdin(File::open(self.path().join("stdin")).unwrap());
        command.current_dir(self.path()).env("KLAMM_BOOTSTRAP_SERVER", &self.bootstrap);
        let mut command = tokio::process::Command::from(command);
        let output = tokio::time::timeout(TIME_LIMIT, command.kill_on_drop(true).output()).await;
        let output = output.unwrap_or_else(|_| panic!("{command:?} has not ended")).unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        Outcome { code: output.status.code(), stdout: output.stdout, stderr }
    }
}

//! A reader's terminal: a shell in an empty directory, with `klamm` on its path.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use klamm_tests::node_process::binary;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use tokio::process::{Child, Command};

const NAMES: [&str; 3] = ["klamm", "kafka-topics.sh", "kafka-configs.sh"];
/// Stops at the first failure, prints each command, and leaves no process behind.
const PRELUDE: &str = "trap 'kill -KILL $(jobs -p) 2>/dev/null || true' EXIT
    exec 9>&2; BASH_XTRACEFD=9; set -eux -o pipefail\n";
const TIME_LIMIT: Duration = Duration::from_secs(300);

pub(crate) struct Shell {
    dir: TempDir,
    bootstrap: String,
}

impl Shell {
    /// A shell whose commands find a cluster at `bootstrap`.
    pub(crate) fn new(bootstrap: &str) -> Self {
        let dir = TempDir::with_prefix("klamm-manual-").unwrap();
        fs::create_dir(dir.path().join("bin")).unwrap();
        for name in NAMES {
            symlink(binary().unwrap(), dir.path().join("bin").join(name)).unwrap();
        }
        Self { dir, bootstrap: bootstrap.to_owned() }
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Runs `script` with the test's addresses in place of the printed ones. Returns its output, as an error if it
    /// fails.
    pub(crate) async fn run(&self, script: &str, addresses: &[(&str, String)]) -> Result<String, String> {
        let log_path = self.path().join("output");
        let mut child = self.spawn(&with_addresses(script, addresses), &log_path)?;
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).unwrap();
        let status = tokio::time::timeout(TIME_LIMIT, child.wait()).await;
        if status.is_err() {
            kill_process_group(group, Signal::KILL).unwrap();
        }
        let output = String::from_utf8_lossy(&fs::read(log_path).unwrap()).into_owned();
        if matches!(&status, Ok(Ok(status)) if status.success()) {
            return Ok(output);
        }
        let lines: Vec<_> = output.lines().collect();
        Err(format!("{status:?} after\n{}", lines[lines.len().saturating_sub(40)..].join("\n")))
    }

    /// Starts `script` with its output in the file `log`. The shell is killed when the result is dropped.
    pub(crate) fn spawn(&self, script: &str, log: &Path) -> Result<Child, String> {
        if script.contains(":9092") {
            return Err(format!("a command names a cluster that is not the test's:\n{script}"));
        }
        let log = File::create(log).unwrap();
        let mut command = Command::new("bash");
        command.arg("-c").arg(format!("{PRELUDE}{script}")).current_dir(self.path()).process_group(0);
        command.env_clear().env("HOME", self.path()).env("KLAMM_BOOTSTRAP_SERVER", &self.bootstrap);
        command.env("PATH", format!("{}/bin:/usr/local/bin:/usr/bin:/bin", self.path().display()));
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).kill_on_drop(true);
        Ok(command.spawn().unwrap())
    }
}

/// Replaces the printed addresses in `text` by those of the test.
pub(crate) fn with_addresses(text: &str, addresses: &[(&str, String)]) -> String {
    addresses.iter().fold(text.to_owned(), |text, (printed, real)| text.replace(printed, real))
}

//! Java programs that run until they are killed.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use klamm_tests::cluster::wait_for;
use klamm_tests::tools::{self, Jars, ToolError};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;

use super::PATIENCE;

/// Where the pom of an application is, and its program.
pub(crate) fn sources(name: &str) -> PathBuf {
    tools::workspace().join("tests/applications").join(name)
}

/// The jars of an application.
pub(crate) async fn jars(name: &'static str) -> Result<Jars, ToolError> {
    spawn_blocking(move || Jars::of_pom(name, &sources(name).join("pom.xml"))).await.unwrap()
}

/// A running program, which is killed when this is dropped.
pub(crate) struct Application {
    child: Child,
    log: PathBuf,
}

impl Application {
    /// Starts the program. Both its outputs go to the file `log`.
    pub(crate) fn start(command: std::process::Command, log: &Path) -> Self {
        let output = File::options().create(true).append(true).open(log).unwrap();
        let mut command = Command::from(command);
        command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output).kill_on_drop(true);
        Self { child: command.spawn().unwrap(), log: log.to_owned() }
    }

    /// The whole log.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap()).into_owned()
    }

    /// Waits until the program has printed a line with exactly this text.
    pub(crate) async fn until_it_prints(&mut self, line: &str) {
        let what = format!("{} has {line}", self.log.display());
        let printed = wait_for(&what, PATIENCE, async || {
            self.check_alive();
            if self.log().lines().any(|one| one == line) { Ok(()) } else { Err("not yet".to_owned()) }
        });
        printed.await.unwrap();
    }

    /// Fails the test if the program has ended.
    pub(crate) fn check_alive(&mut self) {
        if let Some(status) = self.child.try_wait().unwrap() {
            panic!("{status}: {}", self.log());
        }
    }

    /// Sends SIGTERM, and waits until the program has ended in order.
    pub(crate) async fn terminate(&mut self) {
        let pid = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed())).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
        self.until_it_ends().await;
    }

    pub(crate) async fn until_it_ends(&mut self) -> ExitStatus {
        let ended = tokio::time::timeout(PATIENCE, self.child.wait()).await;
        ended.unwrap_or_else(|_| panic!("it does not end: {}", self.log())).unwrap()
    }

    /// Kills the process, which can therefore end nothing in order.
    pub(crate) async fn kill(&mut self) {
        self.child.kill().await.unwrap();
    }
}

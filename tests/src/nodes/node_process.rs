//! One node as a process.

use std::env;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::dedicated;
use crate::error::HarnessError;
use crate::process::Process;

/// The cluster id of all clusters of tests that do not set `klamm.cluster.id`.
pub const CLUSTER_ID: &str = "kLaMmTeStClUsTeRiD0001";

/// A node, running or not.
#[derive(Debug)]
pub struct NodeProcess {
    program: PathBuf,
    id: u16,
    home: PathBuf,
    mutant: Option<&'static str>,
    child: Option<Process>,
    /// Whether the controller is a separate process. It is killed, paused and stopped with `child`, the broker.
    is_split: bool,
    controller: Option<Process>,
    /// The id of `child`, for the proxies of a network.
    pid: watch::Sender<Option<u32>>,
}

impl NodeProcess {
    pub(crate) fn start(
        program: PathBuf,
        id: u16,
        home: &Path,
        mutant: Option<&'static str>,
        is_split: bool,
    ) -> Result<Self, HarnessError> {
        let home = home.to_owned();
        let pid = watch::Sender::new(None);
        let mut node = Self { program, id, home, mutant, child: None, is_split, controller: None, pid };
        node.spawn()?;
        Ok(node)
    }

    fn spawn(&mut self) -> Result<(), HarnessError> {
        let (file, controller) = self.properties_files()?;
        self.controller = controller.map(|file| self.spawn_server(&file)).transpose()?;
        self.child = Some(self.spawn_server(&file)?);
        self.pid.send_replace(self.pid());
        Ok(())
    }

    /// The file of the node, and that of its dedicated controller. They follow changes of `server.properties`.
    pub(crate) fn properties_files(&self) -> Result<(PathBuf, Option<PathBuf>), HarnessError> {
        let file = self.home.join("server.properties");
        if !self.is_split {
            return Ok((file, None));
        }
        let combined = fs::read_to_string(&file).map_err(HarnessError::io("read properties"))?;
        let (broker, controller) = dedicated::split(self.id, &combined);
        let controller = controller.map(|text| self.write_properties("controller.properties", &text));
        Ok((self.write_properties("broker.properties", &broker)?, controller.transpose()?))
    }

    fn write_properties(&self, name: &str, text: &str) -> Result<PathBuf, HarnessError> {
        let file = self.home.join(name);
        fs::write(&file, text).map_err(HarnessError::io("write properties"))?;
        Ok(file)
    }

    fn spawn_server(&self, file: &Path) -> Result<Process, HarnessError> {
        let log = OpenOptions::new().create(true).append(true).open(self.log_path());
        let log = log.map_err(HarnessError::io("open a node's log"))?;
        let mut command = Command::new(&self.program);
        command.args(["server", "--config"]).arg(file);
        // A developer's own settings are not the test's.
        for (name, _) in env::vars_os() {
            if name.to_string_lossy().starts_with("KAFKA_") {
                command.env_remove(name);
            }
        }
        if let Some(mutant) = self.mutant {
            command.env("KLAMM_MUTANT", mutant);
        }
        command.env("CLUSTER_ID", CLUSTER_ID).current_dir(&self.home);
        let settings = fs::read_to_string(file).unwrap_or_default();
        if settings.lines().any(|line| line.starts_with("klamm.cluster.id=")) {
            command.env_remove("CLUSTER_ID");
        }
        let child = Process::spawn_node(command, log);
        child.map_err(HarnessError::io(format!("start {}", self.program.display())))
    }

    fn take_child(&mut self) -> Option<Process> {
        self.pid.send_replace(None);
        self.controller = None;
        self.child.take()
    }

    /// Follows [`pid`](Self::pid) through ends and restarts.
    pub(crate) fn watch_pid(&self) -> watch::Receiver<Option<u32>> {
        self.pid.subscribe()
    }

    fn log_path(&self) -> PathBuf {
        self.home.join("log")
    }

    /// The node's id.
    pub fn id(&self) -> u16 {
        self.id
    }

    /// The node's directory: properties, log, data.
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Whether it was started and not ended by the test.
    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// The process id, while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(|child| child.id())
    }

    /// Sets the build that the next [`restart`](Self::restart) runs.
    pub fn set_program(&mut self, program: PathBuf) {
        self.program = program;
    }

    /// Starts it again, after it was ended.
    ///
    /// # Panics
    /// If it still runs.
    pub fn restart(&mut self) -> Result<(), HarnessError> {
        assert!(self.child.is_none(), "node {} still runs", self.id);
        self.spawn()
    }

    /// Ends it at once, as a crash would, and waits until the system has taken it away.
    pub fn kill(&mut self) -> Result<(), HarnessError> {
        let Some(mut child) = self.take_child() else { return Ok(()) };
        child.kill().and_then(|()| child.wait()).map_err(HarnessError::io("kill a node"))?;
        Ok(())
    }

    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> {
        self.child.iter().chain(&self.controller).map(|process| process.id())
    }

    /// Sends it a signal to end at once, without waiting for the end. [`kill`](Self::kill) must follow.
    pub fn send_kill(&self) -> Result<(), HarnessError> {
        self.signal(Signal::KILL)
    }

    /// Asks it to end in order, and waits until it has.
    pub async fn terminate(&mut self, limit: Duration) -> Result<(), HarnessError> {
        self.send_terminate()?;
        self.ended(limit).await
    }

    /// Asks it to end in order, without waiting for the end.
    pub fn send_terminate(&self) -> Result<(), HarnessError> {
        self.signal(Signal::TERM)
    }

    /// Waits until it has ended in order.
    pub async fn ended(&mut self, limit: Duration) -> Result<(), HarnessError> {
        let deadline = Instant::now() + limit;
        loop {
            let ended = match &mut self.child {
                Some(child) => child.try_wait().map_err(HarnessError::io("wait for a node"))?,
                None => return Ok(()),
            };
            if let Some(status) = ended {
                if let Some(controller) = &mut self.controller {
                    controller.stop_node().map_err(HarnessError::io("stop a controller"))?;
                }
                self.take_child();
                if status.success() {
                    return Ok(());
                }
                return Err(self.failure(status.to_string()));
            }
            if Instant::now() >= deadline {
                let what = format!("node {} ends in order", self.id);
                return Err(HarnessError::Late { what, limit, last: self.log_end(10) });
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Pauses the process until [`resume`](Self::resume).
    pub fn pause(&self) -> Result<(), HarnessError> {
        self.signal(Signal::STOP)?;
        // Its threads stop one after the other, and the last may still serve a request. The system reports the end of that.
        for pid in self.pids().filter_map(|pid| Pid::from_raw(i32::try_from(pid).ok()?)) {
            let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            waitid(WaitId::Pid(pid), stopped)
                .map_err(|error| HarnessError::io("pause a node")(error.into()))?;
        }
        Ok(())
    }

    /// Lets it go on.
    pub fn resume(&self) -> Result<(), HarnessError> {
        self.signal(Signal::CONT)
    }

    fn signal(&self, signal: Signal) -> Result<(), HarnessError> {
        let result = match &self.child {
            Some(child) => {
                // The controller stops last, so that the broker can hand over its leaderships.
                let controller = self.controller.iter().filter(|_| signal != Signal::TERM);
                controller.chain([child]).try_for_each(|process| process.signal(signal))
            }
            None => Err(std::io::ErrorKind::NotFound.into()),
        };
        result.map_err(HarnessError::io(format!("send {signal:?} to node {}", self.id)))
    }

    pub(crate) fn check_alive(&mut self) -> Result<(), HarnessError> {
        let Some(child) = &mut self.child else { return Ok(()) };
        let ended = self.controller.iter_mut().chain([child]).find_map(|one| one.try_wait().transpose());
        match ended.transpose().map_err(HarnessError::io("look at a node"))? {
            None => Ok(()),
            Some(status) => {
                self.take_child();
                Err(self.failure(status.to_string()))
            }
        }
    }

    fn failure(&self, status: String) -> HarnessError {
        HarnessError::Ended { node: self.id, status, log: self.log_end(20) }
    }

    /// The last lines of its log.
    pub fn log_end(&self, lines: usize) -> String {
        let text = fs::read(self.log_path()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let all: Vec<&str> = text.lines().collect();
        all.get(all.len().saturating_sub(lines)..).unwrap_or_default().join("\n")
    }
}

/// The program under test: what `KLAMM_BIN` names, or what the build of these tests has made beside them.
pub fn binary() -> Result<PathBuf, HarnessError> {
    static BINARY: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    BINARY.get_or_init(find_or_build).clone().map_err(|output| HarnessError::Build { output })
}

#[expect(
    clippy::disallowed_methods,
    reason = "a developer names the program to test, and cargo names itself"
)]
fn find_or_build() -> Result<PathBuf, String> {
    if let Ok(named) = env::var("KLAMM_BIN") {
        return Ok(named.into());
    }
    // target/PROFILE/build/PACKAGE/HASH/out/TEST
    let this = env::current_exe().map_err(|error| error.to_string())?;
    let profile_dir = this.ancestors().nth(5).ok_or("the test lies in no build directory")?;
    let profile = profile_dir.file_name().unwrap_or_default().to_string_lossy();
    let profile = if profile == "debug" { "dev".into() } else { profile };
    let target_dir = profile_dir.parent().ok_or("the test lies in no build directory")?;
    let cargo = env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let mut build = Command::new(cargo);
    build.args(["build", "--package", "klamm", "--profile", &profile, "--target-dir"]).arg(target_dir);
    // Cargo describes the tests' package in these. The build script of `ring` reads them, and would run again.
    for (name, _) in env::vars_os() {
        let is_of_package =
            |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        if name.to_str().is_some_and(is_of_package) {
            build.env_remove(name);
        }
    }
    let output = build.current_dir(env!("CARGO_MANIFEST_DIR")).output().map_err(|error| error.to_string())?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        let lines: Vec<&str> = text.lines().collect();
        return Err(lines.get(lines.len().saturating_sub(20)..).unwrap_or_default().join("\n"));
    }
    Ok(profile_dir.join("klamm"))
}

//! Child processes that end with the test. Every node of a test or benchmark is started here.

use std::fs::File;
use std::io;
use std::ops::{Deref, DerefMut};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// A child process that is killed when it is dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// A node's standard input. It is kept apart because [`Child::wait`] would close it, and so stop the node.
    node_input: Option<ChildStdin>,
}

impl Process {
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        Ok(Self { child: command.spawn()?, node_input: None })
    }

    /// Starts a command whose standard output and standard error go to `log`.
    pub fn spawn_logged(command: &mut Command, log: File) -> io::Result<Self> {
        Self::spawn(command.stdout(log.try_clone()?).stderr(log))
    }

    /// Starts a `klamm server` command. The node stops when its standard input closes, so that it does not outlive a
    /// test that is killed.
    pub fn spawn_node(mut server: Command, log: File) -> io::Result<Self> {
        let mut node = Self::spawn_logged(server.arg("--stop-with-stdin").stdin(Stdio::piped()), log)?;
        node.node_input = node.child.stdin.take();
        Ok(node)
    }

    /// Stops a node in order by closing its standard input, and waits for its end.
    pub fn stop_node(&mut self) -> io::Result<ExitStatus> {
        self.node_input = None;
        self.child.wait()
    }

    /// Sends SIGTERM, without waiting for the end.
    pub fn send_terminate(&self) -> io::Result<()> {
        self.signal(Signal::TERM)
    }

    pub(crate) fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.child
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.child
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This also kills a paused process. An error means that it has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Makes `program`, a command that ends with the path of `klamm`, a server with only these settings.
pub fn server_command(mut program: Command, settings: &[(&str, &str)]) -> Command {
    program.args(["server", "--ignore-environment"]);
    add_overrides(&mut program, settings);
    program
}

pub(crate) fn add_overrides(server: &mut Command, settings: &[(&str, &str)]) {
    for (name, value) in settings {
        server.arg("--override").arg(format!("{name}={value}"));
    }
}

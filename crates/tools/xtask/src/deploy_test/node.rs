//! A node of the program under test, and other processes that end with the test.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::Context;

use crate::command;

/// A single node on free ports.
pub(super) struct Node {
    pub(super) admin_port: u16,
    program: PathBuf,
    directory: PathBuf,
    bootstrap: String,
    _process: Running,
}

impl Node {
    /// Starts node 1 of a settings file with its data and its log in `directory`, and waits until it is healthy.
    pub(super) fn start(program: &Path, settings: &Path, directory: &Path) -> anyhow::Result<Self> {
        let [clients, controller, admin_port] = free_ports()?;
        let bootstrap = format!("127.0.0.1:{clients}");
        let overrides = [
            format!("listeners=PLAINTEXT://{bootstrap},CONTROLLER://127.0.0.1:{controller}"),
            format!("advertised.listeners=PLAINTEXT://{bootstrap}"),
            format!("controller.quorum.voters=1@127.0.0.1:{controller}"),
            format!("klamm.admin.listener=127.0.0.1:{admin_port}"),
            format!("log.dirs={}", directory.join("data").display()),
        ];
        let mut server = Command::new(program);
        server.arg("server").arg(settings).args(overrides.iter().flat_map(|one| ["--override", one]));
        let log = directory.join("node.log");
        let process = Running::start(server.env_clear().current_dir(directory), &log)?;
        let node = Self {
            admin_port,
            program: program.to_owned(),
            directory: directory.to_owned(),
            bootstrap,
            _process: process,
        };
        command::run(&mut node.klamm(&["cluster", "health", "--wait", "60"]))
            .with_context(|| format!("the node's log is {}", log.display()))?;
        Ok(node)
    }

    /// A command of the same program for this node.
    pub(super) fn klamm(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).args(["--bootstrap-server", &self.bootstrap]);
        command.env_clear().current_dir(&self.directory);
        command
    }
}

/// A program that ends with its owner.
pub(super) struct Running(Child);

impl Running {
    pub(super) fn start(command: &mut Command, log: &Path) -> anyhow::Result<Self> {
        let file = fs::File::create(log)?;
        let command = command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        Ok(Self(command.spawn().with_context(|| format!("{command:?}"))?))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // If it has ended already, that is as good.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Free ports of this machine.
pub(super) fn free_ports<const N: usize>() -> anyhow::Result<[u16; N]> {
    let mut listeners = Vec::with_capacity(N);
    for _ in 0..N {
        listeners.push(TcpListener::bind(("127.0.0.1", 0))?);
    }
    let mut ports = [0; N];
    for (port, listener) in ports.iter_mut().zip(&listeners) {
        *port = listener.local_addr()?.port();
    }
    Ok(ports)
}

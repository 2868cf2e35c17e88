//! One node that is broker and controller, for tests without a runtime.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tokio::time::Instant;

use klamm_client::{ClientOptions, Cluster as Client, NodeAddress};

use super::timeouts::Timeouts;
use crate::error::HarnessError;
use crate::http::{Http, Response};
use crate::ports;
use crate::process::{Process, add_overrides, server_command};

/// How long anything may take on a starved machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A running node on free ports.
#[derive(Debug)]
pub struct SingleNode {
    pub process: Process,
    pub client_port: u16,
    pub controller_port: u16,
    pub admin_port: u16,
    log: PathBuf,
}

impl SingleNode {
    /// Starts node 1 with its log beside `data`, and waits until it is ready. `program` is a command that ends with the
    /// path of `klamm`. The settings in `more` replace those of the harness, which include the long timeouts.
    pub fn start(program: Command, data: &Path, more: &[(&str, &str)]) -> Result<Self, HarnessError> {
        let roles = [
            ("node.id", "1"),
            ("process.roles", "broker,controller"),
            ("controller.listener.names", "CONTROLLER"),
        ];
        let mut server = server_command(program, &roles);
        add_overrides(&mut server, Timeouts::Long.settings());
        Self::spawn(server, data, ports::free_array()?, more)
    }

    /// Starts node 1 of a settings file. Only its addresses and its directory are replaced.
    pub fn from_file(mut program: Command, settings: &Path, data: &Path) -> Result<Self, HarnessError> {
        program.arg("server").arg(settings);
        let ports = ports::free_array()?;
        let advertised = format!("PLAINTEXT://127.0.0.1:{}", ports[0]);
        Self::spawn(program, data, ports, &[("advertised.listeners", &advertised)])
    }

    fn spawn(
        mut server: Command,
        data: &Path,
        ports: [u16; 3],
        more: &[(&str, &str)],
    ) -> Result<Self, HarnessError> {
        let [client_port, controller_port, admin_port] = ports;
        let listeners =
            format!("PLAINTEXT://127.0.0.1:{client_port},CONTROLLER://127.0.0.1:{controller_port}");
        let places: [(&str, &str); 4] = [
            ("listeners", &listeners),
            ("controller.quorum.voters", &format!("1@127.0.0.1:{controller_port}")),
            ("log.dirs", &data.display().to_string()),
            ("klamm.admin.listener", &format!("127.0.0.1:{admin_port}")),
        ];
        add_overrides(&mut server, &places);
        add_overrides(&mut server, more);
        let log = data.with_extension("log");
        let process = File::create(&log).and_then(|log| Process::spawn_node(server, log));
        let process = process.map_err(HarnessError::io("start a node"))?;
        let mut node = Self { process, client_port, controller_port, admin_port, log };
        node.wait_until_ready()?;
        Ok(node)
    }

    fn wait_until_ready(&mut self) -> Result<(), HarnessError> {
        let mut status = None;
        let is_over = poll(|| {
            status = self.process.try_wait().ok().flatten();
            status.is_some() || is_ready(self.admin_port)
        });
        match status {
            Some(status) => {
                Err(HarnessError::Ended { node: 1, status: status.to_string(), log: self.logged() })
            }
            None if is_over => Ok(()),
            None => Err(HarnessError::Late {
                what: "a ready node".to_owned(),
                limit: PATIENCE,
                last: self.logged(),
            }),
        }
    }

    pub fn logged(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_else(|error| panic!("{}: {error}", self.log.display()))
    }

    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    /// A client with the default options. It connects with its first request.
    pub fn client(&self) -> Client {
        let address = NodeAddress { host: "127.0.0.1".to_owned(), port: self.client_port };
        Client::new(vec![address], ClientOptions::default())
    }

    /// Stops it in order, and returns its exit code.
    pub fn stop(mut self) -> Option<i32> {
        self.process.stop_node().ok()?.code()
    }
}

/// The body with which a local listener responds to `path`; empty if there is no response.
pub fn get(port: u16, path: &str) -> String {
    response(port, path).map(|response| response.body).unwrap_or_default()
}

/// Whether a local listener responds to `path` with the status 200.
pub fn is_ok(port: u16, path: &str) -> bool {
    response(port, path).is_some_and(|response| response.status == 200)
}

pub fn is_ready(admin_port: u16) -> bool {
    is_ok(admin_port, "/readyz")
}

fn response(port: u16, path: &str) -> Option<Response> {
    Http::at(format!("127.0.0.1:{port}")).send_blocking("GET", path, "").ok()
}

/// Blocks until `condition` holds. Returns false if it does not within [`PATIENCE`].
pub fn poll(mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    true
}

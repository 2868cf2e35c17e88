//! Clusters whose nodes are hosts of their own: each has a network namespace, and a [`Router`] carries their packets.
//!
//! The test itself runs in another new namespace, as the host of the clients. None has a route to anywhere else, and all
//! end with their processes.

mod delay_line;
mod router;

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use klamm_client::{Admin, Cluster as Client, NodeAddress};
use tempfile::TempDir;

use crate::cluster::{self, Cluster, HarnessError, wait_for};
use crate::node_process::{NodeProcess, binary};
use crate::skip;
use crate::tools::{self, ToolError};

pub use delay_line::DelayLine;
pub use router::Router;

/// The namespace of the process that has started this one for a test.
const OUTER_NAMESPACE: &str = "KLAMM_OUTER_NAMESPACE";
/// The host of the clients.
const CLIENTS: u16 = 254;

/// Shows that this process has a network namespace of its own.
#[derive(Debug)]
pub struct Namespace(());

impl Namespace {
    /// Runs the current test again in a new namespace, fails if it fails there, and returns `None`. There, returns the
    /// namespace.
    ///
    /// # Panics
    /// If the test fails.
    pub fn enter() -> Option<Self> {
        if let Some(namespace) = Self::entered() {
            return Some(namespace);
        }
        let test = thread::current().name().expect("the thread has the name of its test").to_owned();
        skip::unless(&test, prerequisites())?;
        let program = binary().expect("the program is built");
        let output = Command::new("unshare")
            .args(["--net", "--map-root-user"])
            .arg(env::current_exe().expect("the test program"))
            .args(["--exact", &test, "--include-ignored", "--nocapture"])
            .env(OUTER_NAMESPACE, own_namespace())
            .env("KLAMM_BIN", program)
            .stdin(Stdio::null())
            .output()
            .expect("unshare runs");
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        assert!(output.status.success() && stdout.contains(" 1 passed"), "{stdout}\n{stderr}");
        println!("{stdout}");
        None
    }

    /// Replaces this process by the same command in a new namespace. There, returns the namespace.
    pub fn for_program() -> io::Result<Self> {
        if let Some(namespace) = Self::entered() {
            return Ok(namespace);
        }
        let mut command = Command::new("unshare");
        command.arg("--net").arg(env::current_exe()?).args(env::args_os().skip(1));
        Err(command.env(OUTER_NAMESPACE, own_namespace()).exec())
    }

    /// The namespace, if this process is the one that was started in it.
    #[expect(clippy::disallowed_methods, reason = "the environment tells the two runs apart")]
    pub fn entered() -> Option<Self> {
        let outer = env::var(OUTER_NAMESPACE).ok()?;
        assert!(
            outer.starts_with("net:") && Path::new(&outer) != own_namespace(),
            "{OUTER_NAMESPACE} is not to be set by hand"
        );
        Some(Self(()))
    }

    /// Makes 127.0.0.1 work, for a test whose programs all run on one host.
    ///
    /// # Panics
    /// If `ip` fails.
    pub fn enable_loopback(&self) {
        let ip = tools::administration("ip").expect("`enter` has found ip");
        let output = Command::new(ip).args(["link", "set", "dev", "lo", "up"]).output().expect("ip runs");
        assert!(output.status.success(), "{output:?}");
    }
}

fn own_namespace() -> PathBuf {
    fs::read_link("/proc/self/ns/net").expect("Linux has network namespaces")
}

fn prerequisites() -> Result<(), ToolError> {
    tools::on_path("unshare").and(tools::on_path("nsenter")).and(tools::administration("ip"))?;
    let opened = OpenOptions::new().read(true).write(true).open(router::TUN_DEVICE);
    opened
        .map(drop)
        .map_err(|error| ToolError::Unavailable { what: "TUN devices".into(), reason: error.to_string() })
}

/// The nodes of a cluster on hosts of their own.
#[derive(Debug)]
pub struct Hosts {
    nodes: BTreeMap<u16, NodeProcess>,
    brokers: Vec<u16>,
    /// A process in each namespace, which keeps it alive until its input ends.
    holders: Vec<Child>,
    router: Router,
    dir: TempDir,
}

impl Hosts {
    /// Starts a node for each id in one of the lists, and waits until all brokers serve. `settings` are lines for each
    /// node's file.
    pub async fn start(
        _: Namespace,
        controllers: &[u16],
        brokers: &[u16],
        settings: &str,
    ) -> Result<Self, HarnessError> {
        let dir = TempDir::with_prefix("klamm-hosts-").map_err(HarnessError::io("make a directory"))?;
        let nodes = BTreeMap::new();
        let holders = Vec::new();
        let router = Router::new();
        let mut hosts = Self { nodes, brokers: brokers.to_vec(), holders, router, dir };
        hosts.connect(CLIENTS, std::process::id()).map_err(HarnessError::io("connect the clients"))?;
        for &id in controllers.iter().chain(brokers.iter().filter(|id| !controllers.contains(id))) {
            let home = hosts.dir.path().join(format!("node{id}"));
            let properties = properties(id, controllers, brokers) + settings;
            hosts.add_host(id, &home, &properties, &binary()?).map_err(HarnessError::io("make a host"))?;
            hosts.nodes.insert(id, NodeProcess::start(home.join("klamm"), id, &home, None, false)?);
        }
        for id in brokers {
            let admin = Admin::new(Cluster::client_of(vec![hosts.endpoint(*id)]));
            let is_ready = async || match hosts.nodes.values_mut().try_for_each(NodeProcess::check_alive) {
                Ok(()) => cluster::ready(&admin, brokers).await.map(Ok),
                Err(ended) => Ok(Err(ended)),
            };
            wait_for("all brokers serve", Duration::from_secs(60), is_ready).await??;
        }
        Ok(hosts)
    }

    /// Makes the namespace, the directory, and a script `klamm` in it that runs `program` on the host.
    fn add_host(&mut self, id: u16, home: &Path, properties: &str, program: &Path) -> io::Result<()> {
        let mut holder = Command::new("unshare");
        holder.args(["--net", "sh", "-c", "echo && exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = holder.spawn()?;
        let pid = holder.id();
        let output = holder.stdout.take();
        self.holders.push(holder);
        // The line comes from within the new namespace.
        output.ok_or(io::ErrorKind::BrokenPipe)?.read_exact(&mut [0])?;
        self.connect(id, pid)?;
        fs::create_dir(home)?;
        fs::write(home.join("server.properties"), properties)?;
        let script = format!("#!/bin/sh\nexec nsenter --target {pid} --net '{}' \"$@\"\n", program.display());
        fs::write(home.join("klamm"), script)?;
        fs::set_permissions(home.join("klamm"), fs::Permissions::from_mode(0o755))
    }

    /// Gives the namespace of the process `pid` a link to the router.
    fn connect(&self, id: u16, pid: u32) -> io::Result<()> {
        let link = self.router.add_link(id)?;
        let ip = tools::administration("ip").map_err(io::Error::other)?;
        let run = |target: u32, arguments: String| {
            let mut command = Command::new("nsenter");
            command.args(["--target", &target.to_string(), "--net"]).arg(&ip).args(arguments.split(' '));
            let output = command.output()?;
            if output.status.success() {
                Ok(())
            } else {
                Err(io::Error::other(format!("{arguments}: {output:?}")))
            }
        };
        run(std::process::id(), format!("link set dev {link} netns {pid}"))?;
        run(pid, format!("address add {}/24 dev {link}", address(id)))?;
        run(pid, format!("link set dev {link} up"))?;
        run(pid, "link set dev lo up".to_owned())
    }

    pub fn router(&self) -> &Router {
        &self.router
    }

    /// # Panics
    /// If there is no such node.
    pub fn node(&mut self, id: u16) -> &mut NodeProcess {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    pub fn endpoint(&self, id: u16) -> NodeAddress {
        NodeAddress { host: address(id), port: 9092 }
    }

    /// A new client of all brokers.
    pub fn client(&self) -> Client {
        Cluster::client_of(self.brokers.iter().map(|id| self.endpoint(*id)).collect())
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("the files of the hosts are kept in {}", self.dir.path().display());
            for node in self.nodes.values() {
                eprintln!("--- the end of the log of node {}:\n{}", node.id(), node.log_end(30));
            }
        }
        self.nodes.clear();
        // Waiting closes the input. An error means that the process has been waited for.
        self.holders.iter_mut().for_each(|holder| drop(holder.wait()));
    }
}

/// The last byte of an address is the id of the host.
fn address(id: u16) -> String {
    format!("10.77.0.{id}")
}

fn properties(id: u16, controllers: &[u16], brokers: &[u16]) -> String {
    let roles = [("broker", "PLAINTEXT", 9092, brokers), ("controller", "CONTROLLER", 9093, controllers)];
    let own = roles.into_iter().filter(|(.., ids)| ids.contains(&id));
    let (roles, listeners): (Vec<_>, Vec<_>) =
        own.map(|(role, listener, port, _)| (role, format!("{listener}://{}:{port}", address(id)))).unzip();
    let voters: Vec<_> = controllers.iter().map(|id| format!("{id}@{}:9093", address(*id))).collect();
    format!(
        "node.id={id}\nprocess.roles={}\nlisteners={}\ncontroller.listener.names=CONTROLLER\n\
         controller.quorum.voters={}\nlog.dirs=data\nklamm.open.listeners=allow\n\
         klamm.admin.listener=127.0.0.1:9094\n",
        roles.join(","),
        listeners.join(","),
        voters.join(","),
    )
}

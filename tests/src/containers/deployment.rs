//! Runs the Dockerfile and the compose file of `deploy/` unchanged, like a user, on a separate engine.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use klamm_client::{Admin, ClientOptions, Cluster as Client, NodeAddress};

use super::{Builder, Engine, run};
use crate::cluster::{HarnessError, wait_for};
use crate::tools::workspace;

/// The ports of the compose file on this machine, by node.
const PORTS: [u16; 3] = [9_092, 9_093, 9_094];
/// How long nodes may take until all of them serve.
const READY_TIME_MAX: Duration = Duration::from_secs(120);

/// Three nodes in containers.
#[derive(Debug)]
pub struct Deployment {
    engine: Engine,
    /// A copy of this workspace as in a fresh clone.
    sources: PathBuf,
}

impl Deployment {
    /// Starts an engine, and builds the image on it.
    pub fn build(builder: &Builder) -> Result<Self, HarnessError> {
        for port in PORTS {
            let what =
                format!("serve on 127.0.0.1:{port}, which the compose file names (end what listens there)");
            TcpListener::bind(("127.0.0.1", port)).map_err(HarnessError::io(what))?;
        }
        Self::build_on(Engine::start()?, builder)
    }

    /// Builds the image on this engine.
    pub fn build_on(engine: Engine, builder: &Builder) -> Result<Self, HarnessError> {
        let sources = engine.path().join("sources");
        copy_sources(&sources)?;
        engine.make_bases(&sources.join("deploy").join("Dockerfile"), builder)?;
        let deployment = Self { engine, sources };
        deployment.compose(&["build"])?;
        Ok(deployment)
    }

    /// The engine that runs it.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Runs `docker-compose` on the compose file.
    pub fn compose(&self, arguments: &[&str]) -> Result<String, HarnessError> {
        self.compose_with(&[], arguments)
    }

    /// The same, with values for variables of the compose file.
    pub fn compose_with(
        &self,
        variables: &[(&str, &str)],
        arguments: &[&str],
    ) -> Result<String, HarnessError> {
        let mut command = self.engine.command("docker-compose");
        command.envs(variables.iter().copied());
        let file = Path::new("deploy").join("docker-compose.yml");
        run(command.arg("--no-ansi").arg("--file").arg(file).args(arguments).current_dir(&self.sources))
    }

    /// The ids of the nodes.
    pub fn ids(&self) -> impl Iterator<Item = u16> + use<> {
        1..=PORTS.len() as u16
    }

    /// The bootstrap addresses on this machine: all nodes by id.
    pub fn bootstrap(&self) -> Vec<NodeAddress> {
        PORTS.iter().map(|port| NodeAddress { host: "127.0.0.1".to_owned(), port: *port }).collect()
    }

    /// An administrator of the whole cluster.
    pub fn admin(&self) -> Admin {
        Admin::new(Client::new(self.bootstrap(), ClientOptions::default()))
    }

    /// The path of a node's volume on this machine.
    ///
    /// # Errors
    ///
    /// [`HarnessError::Io`] if there is none.
    pub fn data(&self, id: u16) -> Result<PathBuf, HarnessError> {
        let volume = format!("deploy_data-{id}");
        self.engine.docker(["volume", "inspect", "--format", "{{.Mountpoint}}", &volume]).map(PathBuf::from)
    }

    /// The id of the container of a service.
    pub fn container(&self, service: &str) -> Result<String, HarnessError> {
        let label = format!("label=com.docker.compose.service={service}");
        self.engine.docker(["ps", "--all", "--quiet", "--no-trunc", "--filter", &label])
    }

    /// Inspects a service's container, with an output format of `docker inspect`.
    pub fn inspect(&self, service: &str, format: &str) -> Result<String, HarnessError> {
        self.engine.docker(["inspect", "--format", format, &self.container(service)?])
    }

    /// Runs a command in the container of a node, and returns its output.
    pub fn exec(&self, id: u16, command: &[&str]) -> Result<String, HarnessError> {
        let container = self.container(&service(id))?;
        self.engine.docker(["exec", &container].iter().chain(command))
    }

    /// Kills the container of a node, and waits until it has ended.
    pub fn kill(&self, id: u16) -> Result<(), HarnessError> {
        self.engine.docker(["kill", &self.container(&service(id))?]).map(|_| ())
    }

    /// Starts the container of a node again.
    pub fn restart(&self, id: u16) -> Result<(), HarnessError> {
        self.engine.docker(["start", &self.container(&service(id))?]).map(|_| ())
    }

    /// Waits until every node that runs is healthy and no broker is fenced.
    pub async fn wait_ready(&self) -> Result<(), HarnessError> {
        let admin = self.admin();
        wait_for("the nodes in containers serve", READY_TIME_MAX, async || {
            for id in self.ids() {
                let health = "{{.State.Running}} {{.State.Health.Status}}";
                let shown = self.inspect(&service(id), health).map_err(|error| error.to_string())?;
                if shown.starts_with("true") && shown != "true healthy" {
                    return Err(format!("node {id}: {shown}"));
                }
            }
            let cluster = admin.describe_cluster().await.map_err(|error| error.to_string())?;
            match cluster.brokers.iter().find(|broker| broker.is_fenced) {
                Some(fenced) => Err(format!("broker {} is fenced", fenced.id)),
                None => Ok(()),
            }
        })
        .await
    }

    /// Waits until the service `ready` has ended, which means that all nodes serve.
    pub async fn wait_for_ready_service(&self) -> Result<(), HarnessError> {
        wait_for("the service `ready` ends with 0", READY_TIME_MAX, async || {
            let format = "{{.State.Status}} {{.State.ExitCode}}";
            match self.inspect("ready", format).map_err(|error| error.to_string())?.as_str() {
                "exited 0" => Ok(()),
                other => Err(other.to_owned()),
            }
        })
        .await
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = self.compose(&["logs", "--tail", "20"]);
            eprintln!("{}", logs.unwrap_or_else(|error| error.to_string()));
        }
        // Remove the networks, which exist outside the engine. Everything else is removed with it.
        let _ = self.compose(&["kill"]);
        let _ = self.compose(&["down", "--volumes"]);
    }
}

/// The name of a node in the compose file.
fn service(id: u16) -> String {
    format!("klamm-{id}")
}

/// Copies all files tracked by git in their current state.
fn copy_sources(to: &Path) -> Result<(), HarnessError> {
    fs::create_dir_all(to).map_err(HarnessError::io("make a directory"))?;
    let mut copy = Command::new("sh");
    copy.args(["-c", "git ls-files -z | tar --null --files-from - -cf - | tar -C \"$1\" -xf -", "sh"]);
    run(copy.arg(to).current_dir(workspace())).map(|_| ())
}

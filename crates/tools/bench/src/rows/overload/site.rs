//! Three nodes of one system, each in a [`Container`].

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use klamm_client::{Admin, ClientSecurity, NodeAddress, Secret, SecurityAdmin};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::crowd::SecureLogin;
use klamm_tests::hosts::{DelayLine, Namespace};
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::quiet::patient_client;
use klamm_tests::setup;
use tempfile::TempDir;

use super::limits::Container;
use super::{Case, Cell};
use crate::Options;
use crate::bed::{DELETE_DELAY, FIRST_TASK_DELAY, LISTEN_BACKLOG, Side, System};
use crate::chosen::IfChosen;
use crate::load::Tools;

pub(super) const IDS: [u16; 3] = [1, 2, 3];
/// A node's id is appended to these digits to make a port. All ports are free in the new namespace.
const SECURED_PORTS: u16 = 1910;
const FAR_BROKER_PORTS: u16 = 1911;
const FAR_CONTROLLER_PORTS: u16 = 1912;
const USER: &str = "crowd";
const PASSWORD: &str = "the-password-of-a-benchmark-on-loopback";

/// What all clusters of a run share.
pub(super) struct Environment<'a> {
    pub(super) options: &'a Options,
    pub(super) link: IfChosen<DelayLine>,
    tools: Tools,
    has_logins: bool,
    files: TempDir,
}

impl<'a> Environment<'a> {
    pub(super) fn new(
        options: &'a Options,
        tools: Tools,
        namespace: &Namespace,
        cells: &[Cell],
    ) -> anyhow::Result<Self> {
        namespace.enable_loopback();
        let has = |case| cells.iter().any(|cell| cell.case == case);
        let link = IfChosen(has(Case::LongLink).then(|| DelayLine::new(namespace)).transpose()?);
        let environment =
            Self { options, link, tools, has_logins: has(Case::Logins), files: TempDir::new()? };
        if environment.has_logins {
            // The costliest key that is in common use. `rcgen` cannot make keys of RSA.
            let arguments = "req -x509 -newkey rsa:4096 -nodes -subj /CN=localhost -keyout key -out certificate \
                             -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
            let made =
                Command::new("openssl").args(arguments.split(' ')).current_dir(&environment.files).output();
            let made = made.context("run openssl")?;
            ensure!(made.status.success(), "openssl: {}", String::from_utf8_lossy(&made.stderr));
            let [key, certificate] = ["key", "certificate"].map(|name| fs::read(environment.path(name)));
            fs::write(environment.path("key-store.pem"), [key?, certificate?].concat())?;
            fs::write(environment.path("secret"), PASSWORD)?;
        }
        Ok(environment)
    }

    pub(super) fn systems(&self) -> Vec<(&'static str, System)> {
        let mut systems = vec![("Klamm", System::Klamm)];
        systems.extend(self.options.baseline.is_some().then_some(("baseline", System::Baseline)));
        systems.extend(self.tools.jars.is_chosen().then_some(("Kafka", System::Kafka)));
        systems
    }

    fn path(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    pub(super) fn login(&self) -> anyhow::Result<SecureLogin> {
        let properties =
            [("security.protocol", "SSL"), ("ssl.truststore.location", &self.path("certificate"))];
        let security =
            ClientSecurity::from_properties(&setup::configs(&properties)).map_err(anyhow::Error::msg)?;
        Ok(SecureLogin::new(security.tls.as_ref().context("no TLS")?, USER, PASSWORD))
    }

    /// Kafka's nodes serve several rows, so they have the secured listener from the start.
    fn is_secured(&self, system: System, case: Case) -> bool {
        case == Case::Logins || (system == System::Kafka && self.has_logins && case != Case::LongLink)
    }

    fn settings(&self, system: System, case: Case) -> Vec<(String, String)> {
        const OPEN: &str = "PLAINTEXT://127.0.0.1:{client}";
        let mut settings = setup::configs(&[DELETE_DELAY, LISTEN_BACKLOG]);
        let mut set = |name: &str, value: &str| settings.push((name.to_owned(), value.to_owned()));
        // The crowds would otherwise fill the disk.
        set("log.retention.check.interval.ms", "5000");
        set("min.insync.replicas", "2");
        if system == System::Kafka {
            set(FIRST_TASK_DELAY.0, FIRST_TASK_DELAY.1);
        } else {
            set("klamm.trash.retention.ms", "0");
            set("klamm.open.listeners", "allow");
        }
        if case == Case::LongLink {
            let host = DelayLine::FAR;
            let listeners = format!(
                "{OPEN},NODES://{host}:{FAR_BROKER_PORTS}{{node}},CONTROLLER://{host}:{FAR_CONTROLLER_PORTS}{{node}}"
            );
            let voters = IDS.map(|id| format!("{id}@{host}:{FAR_CONTROLLER_PORTS}{id}"));
            set("listeners", &listeners);
            set("advertised.listeners", &listeners);
            set("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,NODES:PLAINTEXT");
            set("controller.quorum.voters", &voters.join(","));
            set("inter.broker.listener.name", "NODES");
        }
        if self.is_secured(system, case) {
            let listeners = format!("{OPEN},SECURED://127.0.0.1:{SECURED_PORTS}{{node}}");
            set("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}"));
            set("advertised.listeners", &listeners);
            set(
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SASL_SSL",
            );
            set("ssl.keystore.type", "PEM");
            set("ssl.keystore.location", &self.path("key-store.pem"));
            set("sasl.enabled.mechanisms", "SCRAM-SHA-512");
            if system == System::Kafka {
                let module = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
                set("listener.name.secured.scram-sha-512.sasl.jaas.config", module);
            } else {
                // As in the manual's secured cluster, the nodes share the listener with the crowd.
                set("klamm.node.secret.file", &self.path("secret"));
                set("inter.broker.listener.name", "SECURED");
            }
        }
        settings
    }

    /// Writes a script that runs a build of Klamm in the container of the node in whose directory it is started.
    fn launcher(&self, system: System, containers: &[Container]) -> anyhow::Result<PathBuf> {
        let baseline = self.options.baseline.as_ref().filter(|_| system == System::Baseline);
        let mut script = "#!/bin/sh -e\n".to_owned();
        for (id, container) in IDS.iter().zip(containers) {
            for list in container.process_lists() {
                script += &format!("case $PWD in */node{id}) echo $$ > '{}';; esac\n", list.display());
            }
        }
        script += &format!("exec '{}' \"$@\"\n", baseline.unwrap_or(&self.tools.klamm).display());
        let path = self.path("klamm");
        fs::write(&path, script)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        Ok(path.into())
    }
}

enum Nodes {
    Klamm(Cluster),
    Kafka(Kafka),
}

pub(super) struct Site {
    pub(super) system: System,
    /// The last case for which Kafka was warmed, and whether its compilers came to rest.
    pub(super) warmed_for: Option<Case>,
    pub(super) is_warm: bool,
    has_long_link: bool,
    topics: u32,
    nodes: Nodes,
    // Must be dropped after the nodes.
    containers: Vec<Container>,
}

impl Site {
    /// Starts the nodes, and leaves their CPU unlimited.
    pub(super) async fn start(
        environment: &Environment<'_>,
        system: System,
        cell: &Cell,
    ) -> anyhow::Result<Self> {
        let containers = IDS.into_iter().map(Container::new).collect::<anyhow::Result<Vec<_>>>()?;
        let settings = environment.settings(system, cell.case);
        let nodes = if system == System::Kafka {
            let spec = KafkaSpec { settings, ..KafkaSpec::as_shipped(3) };
            Nodes::Kafka(Kafka::start(&environment.tools.jars, &spec).await?)
        } else {
            let memory = environment.options.overload.memory.or(cell.case.memory_mib(cell.cores.is_some()));
            for container in &containers {
                container.limit_cores(cell.cores)?;
                memory.map(|mib| container.limit_memory(mib)).transpose()?;
            }
            let spec = ClusterSpec { settings, ..ClusterSpec::default() };
            Nodes::Klamm(Cluster::start_program(&spec, environment.launcher(system, &containers)?).await?)
        };
        let has_long_link = cell.case == Case::LongLink;
        let mut site =
            Self { system, warmed_for: None, is_warm: false, has_long_link, topics: 0, nodes, containers };
        site.limit_cores(None)?;
        site.move_into_containers()?;
        if environment.is_secured(system, cell.case) {
            SecurityAdmin::new(&site.side().admin).set_password(USER, &Secret::new(PASSWORD)).await?;
        }
        Ok(site)
    }

    /// Whether these nodes can run a further pass.
    pub(super) fn can_serve(&self, cell: &Cell) -> bool {
        self.system == System::Kafka && self.has_long_link == (cell.case == Case::LongLink)
    }

    fn move_into_containers(&self) -> anyhow::Result<()> {
        let Nodes::Kafka(kafka) = &self.nodes else { return Ok(()) };
        for (pid, container) in kafka.pids().iter().zip(&self.containers) {
            container.process_lists().iter().try_for_each(|list| fs::write(list, pid.to_string()))?;
        }
        Ok(())
    }

    pub(super) fn limit_cores(&self, cores: Option<f64>) -> anyhow::Result<()> {
        self.containers.iter().try_for_each(|container| container.limit_cores(cores))
    }

    pub(super) fn kills_for_memory(&self) -> anyhow::Result<u32> {
        self.containers.iter().map(Container::kills_for_memory).sum()
    }

    pub(super) fn topic_name(&mut self) -> String {
        self.topics += 1;
        format!("{}{}", crate::rows::TOPIC_PREFIX, self.topics)
    }

    /// The open listeners, in the order of [`IDS`].
    pub(super) fn bootstrap(&self) -> Vec<NodeAddress> {
        match &self.nodes {
            Nodes::Klamm(cluster) => cluster.bootstrap(),
            Nodes::Kafka(kafka) => kafka.bootstrap(),
        }
    }

    pub(super) fn listeners(&self, is_secured: bool) -> BTreeMap<i32, SocketAddr> {
        let listener = |(id, open): (u16, NodeAddress)| {
            let port = if is_secured { SECURED_PORTS * 10 + id } else { open.port };
            (i32::from(id), SocketAddr::from(([127, 0, 0, 1], port)))
        };
        IDS.into_iter().zip(self.bootstrap()).map(listener).collect()
    }

    pub(super) fn pids(&mut self) -> Vec<u32> {
        match &mut self.nodes {
            Nodes::Klamm(cluster) => IDS.iter().filter_map(|id| cluster.node(*id).pid()).collect(),
            Nodes::Kafka(kafka) => kafka.pids(),
        }
    }

    pub(super) fn side(&mut self) -> Side {
        let list: Vec<_> = self.bootstrap().iter().map(NodeAddress::to_string).collect();
        let admin = Admin::new(patient_client(self.bootstrap(), "klamm-bench"));
        Side { bootstrap: list.join(","), pids: self.pids(), admin, secured: None }
    }

    pub(super) fn fail(&mut self, id: u16, fault: Fault) -> anyhow::Result<()> {
        Ok(match (&mut self.nodes, fault) {
            (Nodes::Klamm(cluster), Fault::Kill) => cluster.node(id).kill(),
            (Nodes::Klamm(cluster), Fault::Pause) => cluster.node(id).pause(),
            (Nodes::Kafka(kafka), Fault::Kill) => kafka.kill(id),
            (Nodes::Kafka(kafka), Fault::Pause) => kafka.pause(id),
        }?)
    }

    pub(super) fn revive(&mut self, id: u16, fault: Fault) -> anyhow::Result<()> {
        match (&mut self.nodes, fault) {
            (Nodes::Klamm(cluster), Fault::Kill) => cluster.node(id).restart()?,
            (Nodes::Klamm(cluster), Fault::Pause) => cluster.node(id).resume()?,
            (Nodes::Kafka(kafka), Fault::Pause) => kafka.resume(id)?,
            (Nodes::Kafka(kafka), Fault::Kill) => {
                self.warmed_for = None;
                kafka.restart(id)?;
            }
        }
        self.move_into_containers()
    }

    /// Copies the logs of the nodes, whose directories are removed with them.
    pub(super) fn keep_logs(&self, directory: &Path) -> anyhow::Result<()> {
        let homes = match &self.nodes {
            Nodes::Klamm(cluster) => cluster.path(),
            Nodes::Kafka(kafka) => kafka.path(),
        };
        fs::create_dir_all(directory)?;
        for id in IDS {
            fs::copy(
                homes.join(format!("node{id}/log")),
                directory.join(format!("{:?}-{id}.log", self.system)),
            )?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::rows) enum Fault {
    Kill,
    Pause,
}

//! Clusters of real nodes: `klamm server` processes on loopback, each with its own directory.
//!
//! A [`Cluster`] kills its processes when it is dropped. If the test has failed, its directory is kept, and the end
//! of every node's log is printed.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_client::{Admin, ClientError, Cluster as Client, NodeAddress, QuorumDescription};
use klamm_types::BrokerId;
use tempfile::TempDir;
use tokio::time::Instant;

use super::dedicated;
pub use super::timeouts::Timeouts;
use crate::disk::{self, Disk};
pub use crate::error::HarnessError;
use crate::network::Network;
use crate::node_process::{NodeProcess, binary};
use crate::ports;

/// The parameters of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    /// How many nodes; each is broker and controller. Ids begin with 1.
    pub nodes: u16,
    /// Settings beyond those that every node needs.
    pub settings: Vec<(String, String)>,
    /// If the test chooses none, a single node gets the long timeouts, since no other node can take over from it.
    pub timeouts: Option<Timeouts>,
    /// Whether each node's data is on its own [`Disk`], whose power can be cut.
    pub on_disks: bool,
    /// Whether the file of each such disk is on another [`Disk`], which can delay its syncs.
    pub has_lower_disks: bool,
    /// For each node, a directory on the disk that is to have its data. Empty if the data is with the node's other files.
    pub data_disks: Vec<PathBuf>,
    /// Whether the nodes reach each other through a [`Network`] that can be cut.
    pub has_network: bool,
    /// A known bug with which the nodes run, in builds with debug assertions (see `klamm_types::mutant`).
    pub mutant: Option<&'static str>,
    /// Whether each node runs its controller as a separate process, with its own id.
    pub has_dedicated_controllers: bool,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            nodes: 3,
            settings: Vec::new(),
            timeouts: None,
            on_disks: false,
            has_lower_disks: false,
            data_disks: Vec::new(),
            has_network: false,
            mutant: None,
            has_dedicated_controllers: dedicated::is_requested(),
        }
    }
}

impl ClusterSpec {
    /// Adds a setting; `{node}`, `{client}`, `{controller}` and `{registry}` in its value are replaced by the node's id
    /// and ports, and `{controllers}` by the addresses of all controllers.
    #[must_use]
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.settings.push((name.to_owned(), value.to_owned()));
        self
    }

    /// With a schema registry on each node, at [`Cluster::registry_endpoint`].
    #[must_use]
    pub fn with_registry(self) -> Self {
        self.with("klamm.registry.listener", "127.0.0.1:{registry}")
    }

    /// With [`Timeouts::Long`], for a test that is not about failure detection and waits for no timeout.
    #[must_use]
    pub fn with_long_timeouts(mut self) -> Self {
        self.timeouts = Some(Timeouts::Long);
        self
    }

    /// With [`Timeouts::Session`], for a test that waits for a timeout, and needs all other brokers to keep their roles.
    #[must_use]
    pub fn with_session_timeout(mut self) -> Self {
        self.timeouts = Some(Timeouts::Session);
        self
    }

    /// With [`Timeouts::Default`], for a fault test or a benchmark that would otherwise get the long ones.
    #[must_use]
    pub fn with_default_timeouts(mut self) -> Self {
        self.timeouts = Some(Timeouts::Default);
        self
    }

    fn effective_timeouts(&self) -> Timeouts {
        self.timeouts.unwrap_or(if self.nodes == 1 { Timeouts::Long } else { Timeouts::Default })
    }

    /// Ignores `KLAMM_DEDICATED_CONTROLLERS`, for a test that depends on combined nodes or on the ids of the voters.
    #[must_use]
    pub fn combined(mut self) -> Self {
        self.has_dedicated_controllers = false;
        self
    }

    /// With a known bug in all nodes.
    #[must_use]
    pub fn with_mutant(mut self, id: &'static str) -> Self {
        self.mutant = Some(id);
        self
    }

    /// With a disk of its own for each node's data, for [`Cluster::cut_power`]. Its faults need the default timeouts.
    #[must_use]
    pub fn on_disks(mut self) -> Self {
        self.on_disks = true;
        self.with_default_timeouts()
    }

    /// Like [`on_disks`](Self::on_disks), and for [`Cluster::delay_syncs`].
    #[must_use]
    pub fn on_stacked_disks(mut self) -> Self {
        self.has_lower_disks = true;
        self.on_disks()
    }

    /// With proxies between the nodes, for [`Cluster::network`].
    #[must_use]
    pub fn with_network(mut self) -> Self {
        self.has_network = true;
        // The proxies know one process for each node.
        self.combined()
    }
}

/// The roles of a node that [joins a cluster](Cluster::add_node).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeRoles {
    Broker,
    /// Its controller has no vote until it is given one.
    Combined,
}

/// The ports of one node.
#[derive(Clone, Copy, Default, Debug)]
struct Ports {
    client: u16,
    controller: u16,
    admin: u16,
    /// For a schema registry, if the settings want one.
    registry: u16,
    proxied: Option<ProxiedPorts>,
}

/// With a [`Network`], brokers have a listener of their own, and other nodes connect to proxies.
#[derive(Clone, Copy, Debug)]
struct ProxiedPorts {
    broker: u16,
    broker_proxy: u16,
    controller_proxy: u16,
}

impl Ports {
    fn free(is_proxied: bool) -> Result<Self, HarnessError> {
        let [client, controller, admin, registry] = ports::free_array()?;
        let proxied = is_proxied.then(ports::free_array).transpose()?;
        let proxied = proxied.map(|[broker, broker_proxy, controller_proxy]| ProxiedPorts {
            broker,
            broker_proxy,
            controller_proxy,
        });
        Ok(Self { client, controller, admin, registry, proxied })
    }

    /// The port at which other nodes reach the controller.
    fn voter(self) -> u16 {
        self.proxied.map_or(self.controller, |proxied| proxied.controller_proxy)
    }

    /// The port of each proxy, with the port to which it forwards.
    fn forwarded(self) -> Option<[(u16, u16); 2]> {
        let ProxiedPorts { broker, broker_proxy, controller_proxy } = self.proxied?;
        Some([(broker_proxy, broker), (controller_proxy, self.controller)])
    }

    fn listener_properties(self) -> String {
        let Self { client, controller, .. } = self;
        let (mut bound, mut advertised) = (String::new(), String::new());
        let (mut inter_broker, mut protocol) = ("PLAINTEXT", "");
        if let Some(ProxiedPorts { broker, broker_proxy, .. }) = self.proxied {
            bound = format!(",BROKER://127.0.0.1:{broker}");
            advertised = format!(",BROKER://127.0.0.1:{broker_proxy}");
            (inter_broker, protocol) = ("BROKER", ",BROKER:PLAINTEXT");
        }
        format!(
            "listeners=PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}{bound}\n\
             advertised.listeners=PLAINTEXT://127.0.0.1:{client}{advertised}\n\
             controller.listener.names=CONTROLLER\ninter.broker.listener.name={inter_broker}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT{protocol}\n"
        )
    }
}

/// Nodes that were started.
#[derive(Debug)]
pub struct Cluster {
    nodes: BTreeMap<u16, NodeProcess>,
    ports: BTreeMap<u16, Ports>,
    disks: BTreeMap<u16, Disk>,
    lower_disks: BTreeMap<u16, Disk>,
    network: Network,
    timeouts: Timeouts,
    // Must be dropped after the nodes, whose files it contains.
    dir: Option<TempDir>,
}

impl Cluster {
    /// Starts all nodes, and waits until they serve.
    pub async fn start(spec: &ClusterSpec) -> Result<Self, HarnessError> {
        Self::start_program(spec, binary()?).await
    }

    /// Starts a cluster of another build than the one under test.
    pub async fn start_program(spec: &ClusterSpec, program: PathBuf) -> Result<Self, HarnessError> {
        let dir = TempDir::with_prefix("klamm-cluster-").map_err(HarnessError::io("make a directory"))?;
        let ids = 1..=spec.nodes;
        let mut ports = BTreeMap::new();
        for id in ids.clone() {
            ports.insert(id, Ports::free(spec.has_network)?);
        }
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            ports,
            disks: BTreeMap::new(),
            lower_disks: BTreeMap::new(),
            network: Network::default(),
            timeouts: spec.effective_timeouts(),
            dir: Some(dir),
        };
        for id in ids {
            let home = cluster.home(id);
            fs::create_dir_all(&home).map_err(HarnessError::io("make a node's directory"))?;
            disk::link_data(&spec.data_disks, id, &home.join("data"))?;
            let mut image = cluster.path().join(format!("disk{id}"));
            if spec.has_lower_disks {
                let lower = Disk::make(image, cluster.path().join(format!("lower{id}")))?;
                image = lower.at().join("disk");
                cluster.lower_disks.insert(id, lower);
            }
            if spec.on_disks {
                cluster.disks.insert(id, Disk::make(image, home.join("data"))?);
            }
            let config = home.join("server.properties");
            fs::write(&config, cluster.properties(spec, id)).map_err(HarnessError::io("write properties"))?;
            let node =
                NodeProcess::start(program.clone(), id, &home, spec.mutant, spec.has_dedicated_controllers)?;
            if let Some(forwarded) = cluster.ports.get(&id).copied().and_then(Ports::forwarded) {
                cluster.network.add_node(id, &node.watch_pid(), forwarded);
            }
            cluster.nodes.insert(id, node);
        }
        cluster.wait_ready().await?;
        Ok(cluster)
    }

    /// Starts a further node of a cluster without a network, and does not wait for it. It knows the controllers of `spec`.
    pub fn add_node(&mut self, spec: &ClusterSpec, id: u16, roles: NodeRoles) -> Result<(), HarnessError> {
        let ports = Ports::free(false)?;
        self.ports.insert(id, ports);
        let founders: Vec<_> = (1..=spec.nodes).map(|id| self.controller_endpoint(id).to_string()).collect();
        let is_kept = |line: &&str| !line.starts_with("controller.quorum.voters=");
        let mut text = self.properties(spec, id).lines().filter(is_kept).collect::<Vec<_>>().join("\n");
        if roles == NodeRoles::Broker {
            text = text
                .replace("broker,controller", "broker")
                .replace(&format!(",CONTROLLER://127.0.0.1:{}", ports.controller), "");
        }
        let (home, text) =
            (self.home(id), format!("{text}\ncontroller.quorum.bootstrap.servers={}\n", founders.join(",")));
        fs::create_dir_all(&home).map_err(HarnessError::io("make a node's directory"))?;
        fs::write(home.join("server.properties"), text).map_err(HarnessError::io("write properties"))?;
        self.nodes.insert(
            id,
            NodeProcess::start(binary()?, id, &home, spec.mutant, spec.has_dedicated_controllers)?,
        );
        Ok(())
    }

    /// Stops a node that was [added](Self::add_node) in order, and forgets it and its data.
    pub async fn remove_node(&mut self, id: u16) -> Result<(), HarnessError> {
        self.node(id).terminate(Duration::from_secs(60)).await?;
        self.nodes.remove(&id);
        self.ports.remove(&id);
        fs::remove_dir_all(self.home(id).join("data")).map_err(HarnessError::io("remove a node's data"))
    }

    /// The directory of the cluster with those of its nodes. It is kept if a test fails.
    pub fn path(&self) -> &Path {
        self.dir.as_ref().map_or(Path::new("."), TempDir::path)
    }

    /// One node's directory: properties, log, data.
    pub fn home(&self, id: u16) -> PathBuf {
        self.path().join(format!("node{id}"))
    }

    /// The properties file for commands that work on the disk of a node's controller.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn controller_config(&self, id: u16) -> Result<PathBuf, HarnessError> {
        let (file, controller) = self.nodes[&id].properties_files()?;
        Ok(controller.unwrap_or(file))
    }

    fn properties(&self, spec: &ClusterSpec, id: u16) -> String {
        let voters: Vec<_> =
            self.ports.iter().map(|(id, ports)| format!("{id}@127.0.0.1:{}", ports.voter())).collect();
        let ports = self.ports.get(&id).copied().unwrap_or_default();
        let Ports { client, controller, admin, registry, .. } = ports;
        let mut text = format!(
            "process.roles=broker,controller\nnode.id={id}\n\
             controller.quorum.voters={}\n{}\
             log.dirs={}\nklamm.admin.listener=127.0.0.1:{admin}\n",
            voters.join(","),
            ports.listener_properties(),
            self.home(id).join("data").display(),
        );
        let controllers: Vec<_> =
            self.ports.values().map(|ports| format!("127.0.0.1:{}", ports.voter())).collect();
        let own = spec.settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in self.timeouts.settings().iter().copied().chain(own) {
            let value = &value
                .replace("{controllers}", &controllers.join(","))
                .replace("{registry}", &registry.to_string());
            // Writing to a string does not fail.
            let _ = writeln!(text, "{name}={}", fill(value, id, client, controller));
        }
        text
    }

    /// The bootstrap addresses: all nodes.
    pub fn bootstrap(&self) -> Vec<NodeAddress> {
        self.ports.keys().map(|id| self.endpoint(*id)).collect()
    }

    /// The client address of one node.
    pub fn endpoint(&self, id: u16) -> NodeAddress {
        let port = self.ports.get(&id).map_or(0, |ports| ports.client);
        NodeAddress { host: "127.0.0.1".to_owned(), port }
    }

    /// The HTTP address for metrics and health of one node.
    pub fn admin_endpoint(&self, id: u16) -> NodeAddress {
        let port = self.ports.get(&id).map_or(0, |ports| ports.admin);
        NodeAddress { host: "127.0.0.1".to_owned(), port }
    }

    /// The address of one node's schema registry, if the cluster was started [with one](ClusterSpec::with_registry).
    pub fn registry_endpoint(&self, id: u16) -> NodeAddress {
        let port = self.ports.get(&id).map_or(0, |ports| ports.registry);
        NodeAddress { host: "127.0.0.1".to_owned(), port }
    }

    /// The controller address of one node, for the other nodes.
    pub fn controller_endpoint(&self, id: u16) -> NodeAddress {
        let port = self.ports.get(&id).map_or(0, |ports| ports.controller);
        NodeAddress { host: "127.0.0.1".to_owned(), port }
    }

    /// The ids of all nodes.
    pub fn ids(&self) -> impl Iterator<Item = u16> + use<> {
        self.ports.keys().copied().collect::<Vec<_>>().into_iter()
    }

    /// One node.
    ///
    /// # Panics
    /// If there is no such node, which is a bug in the test.
    pub fn node(&mut self, id: u16) -> &mut NodeProcess {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    /// The links between the nodes. Cuts have an effect only [`ClusterSpec::with_network`].
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Cuts the power of these nodes at one instant: they are killed, and what they had not flushed is lost. They can be
    /// started again when this returns.
    ///
    /// # Panics
    /// If the cluster has no disks.
    pub fn cut_power(&mut self, ids: &[u16]) -> Result<(), HarnessError> {
        let of = |id: &u16| self.disks.get(id).unwrap_or_else(|| panic!("node {id} has no disk"));
        let disks: Vec<&Disk> = ids.iter().map(of).collect();
        let running = ids.iter().filter_map(|id| self.nodes.get(id));
        disk::cut(disks.iter().copied(), running.flat_map(NodeProcess::pids))?;
        for id in ids {
            if let Some(node) = self.nodes.get_mut(id) {
                node.kill()?;
            }
        }
        disks.iter().try_for_each(|disk| disk.mount_again())
    }

    /// Blocks all writes of a node that is [on a disk](ClusterSpec::on_disks), until the result is dropped.
    pub fn freeze(&self, id: u16) -> Result<disk::Frozen, HarnessError> {
        self.disks.get(&id).unwrap_or_else(|| panic!("node {id} has no disk")).freeze(None)
    }

    /// Blocks the syncs of a node that is [on stacked disks](ClusterSpec::on_stacked_disks), until the result is dropped.
    /// With a `period`, those that wait get through once in each.
    pub fn delay_syncs(&self, id: u16, period: Option<Duration>) -> Result<disk::Frozen, HarnessError> {
        self.lower_disks.get(&id).unwrap_or_else(|| panic!("node {id} has no lower disk")).freeze(period)
    }

    /// A client of all nodes.
    pub fn client(&self) -> Client {
        let bootstrap = self.bootstrap();
        // Short timeouts send the client on to the next node. A single node has none, and may just be waiting for the CPU.
        let timeouts = if bootstrap.len() == 1 { Timeouts::Long } else { self.timeouts };
        Client::new(bootstrap, timeouts.client_options())
    }

    /// A client that knows only one node.
    pub fn client_at(&self, id: u16) -> Client {
        Client::new(vec![self.endpoint(id)], self.timeouts.client_options())
    }

    pub(crate) fn client_of(bootstrap: Vec<NodeAddress>) -> Client {
        Client::new(bootstrap, Timeouts::Default.client_options())
    }

    /// An administrator of the whole cluster.
    pub fn admin(&self) -> Admin {
        Admin::new(self.client())
    }

    /// Waits until there is an active controller, and every running node responds and reports all running brokers as
    /// unfenced.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if a node ends, or after a minute.
    pub async fn wait_ready(&mut self) -> Result<(), HarnessError> {
        let running: Vec<u16> =
            self.nodes.iter().filter(|(_, node)| node.is_started()).map(|(id, _)| *id).collect();
        let limit = Duration::from_secs(60);
        let deadline = Instant::now() + limit;
        for id in &running {
            let admin = Admin::new(self.client_at(*id));
            loop {
                self.check_alive()?;
                let obstacle = match ready(&admin, &running).await {
                    Ok(()) => break,
                    Err(obstacle) => obstacle,
                };
                if Instant::now() >= deadline {
                    let last = format!("node {id}: {obstacle}");
                    return Err(HarnessError::Late { what: "all nodes serve".to_owned(), limit, last });
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }

    /// The node of the active controller according to any node, if it is one of the running nodes.
    pub async fn active_controller(&self) -> Result<u16, HarnessError> {
        let admin = self.admin();
        let nodes = &self.nodes;
        wait_for("an active controller", Duration::from_secs(30), async || {
            let quorum = admin.describe_quorum().await.map_err(|error| error.to_string())?;
            let leader =
                quorum.leader.and_then(|id| u16::try_from(id.0).ok()).map(|id| id % dedicated::ID_OFFSET);
            match leader.filter(|id| nodes.get(id).is_some_and(NodeProcess::is_started)) {
                Some(id) => Ok(id),
                None => Err(format!("leader {:?}", quorum.leader)),
            }
        })
        .await
    }

    /// Fails if a node that should run does not.
    fn check_alive(&mut self) -> Result<(), HarnessError> {
        self.nodes.values_mut().try_for_each(NodeProcess::check_alive)
    }
}

/// Replaces the placeholders in the value of a setting by a node's id and ports.
pub(crate) fn fill(value: &str, id: u16, client: u16, controller: u16) -> String {
    let value = value.replace("{node}", &id.to_string()).replace("{client}", &client.to_string());
    value.replace("{controller}", &controller.to_string())
}

/// Whether a node sees what a ready cluster shows.
pub(crate) async fn ready(admin: &Admin, running: &[u16]) -> Result<(), String> {
    let text = |error: ClientError| error.to_string();
    admin.cluster().metadata(Some(&[])).await.map_err(text)?;
    let quorum: QuorumDescription = admin.describe_quorum().await.map_err(text)?;
    if quorum.leader.is_none() {
        return Err("no active controller".to_owned());
    }
    let cluster = admin.describe_cluster().await.map_err(text)?;
    for id in running {
        let id = BrokerId(i32::from(*id));
        match cluster.brokers.iter().find(|broker| broker.id == id) {
            Some(broker) if !broker.is_fenced => {}
            Some(_) => return Err(format!("broker {id} is fenced")),
            None => return Err(format!("broker {id} is not registered")),
        }
    }
    Ok(())
}

/// Tries until `attempt` succeeds, with a pause of 5 ms between two tries.
pub async fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, HarnessError> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(last) if Instant::now() >= deadline => {
                return Err(HarnessError::Late { what: what.to_owned(), limit, last });
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(dir) = self.dir.take()
        {
            let path = dir.keep();
            eprintln!("the cluster's files are kept in {}", path.display());
            for node in self.nodes.values_mut() {
                if let Err(ended) = node.check_alive() {
                    eprintln!("--- {ended}");
                }
                eprintln!("--- the end of the log of node {}:\n{}", node.id(), node.log_end(30));
            }
        }
        // The nodes end as they are dropped, before their disks and the directory go.
        self.nodes.clear();
        self.disks.clear();
        self.lower_disks.clear();
    }
}

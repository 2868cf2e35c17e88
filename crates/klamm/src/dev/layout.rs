//! The directories, ports and settings of the cluster's nodes.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use klamm_node::{CheckedSettings, Sources, escape_value};

use super::containers;
use super::error::{LayoutError, failed, wrong_settings};
use super::ports::Ports;
use super::saved::Saved;
use crate::args::DevArgs;
use crate::connect::local_ports;

/// Nodes of a new cluster.
const NODES_DEFAULT: u16 = 3;
/// Settings that connect the nodes to a cluster, and therefore cannot be overridden for all of them.
const OWN_SETTINGS: [&str; 11] = [
    "process.roles",
    "node.id",
    "klamm.cluster.id",
    "listeners",
    "controller.listener.names",
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
    "log.dirs",
    "klamm.admin.listener",
    "klamm.console.listener",
    "klamm.registry.listener",
];
/// The settings that the listener for containers needs.
const LISTENER_SETTINGS: [&str; 2] = ["listener.security.protocol.map", "advertised.listeners"];
const STORE_SETTINGS: [&str; 2] = ["klamm.remote.url", "remote.log.storage.system.enable"];
/// These settings save most of the CPU time of a cluster without clients: brokers do not ping one another
/// ten times a second, and Raft's heartbeats and ticks are three times as far apart. A node that hangs is
/// then replaced when its session ends. A node that is killed is still replaced at once.
const SLOW_TIMERS: [(&str, &str); 2] =
    [("klamm.broker.silence.timeout.ms", "0"), ("controller.quorum.election.timeout.ms", "3000")];
/// If the user gives one of these, the nodes get a server's timers in place of [`SLOW_TIMERS`].
const TIMER_SETTINGS: [&str; 3] = [SLOW_TIMERS[0].0, SLOW_TIMERS[1].0, "broker.session.timeout.ms"];
/// How far the ports of the schema registry lie below those for clients: 8081 goes with 9092.
const REGISTRY_PORTS_BELOW: u16 = 1_011;
/// How far the ports for containers lie above those for clients: 19092 goes with 9092.
const CONTAINER_PORTS_ABOVE: u16 = 10_000;
/// The first port that needs no privileges.
const PORT_MIN: u16 = 1_024;

#[derive(Clone, Debug)]
pub(super) struct NodePlan {
    pub(super) id: u16,
    pub(super) client_port: u16,
    pub(super) controller_port: u16,
    pub(super) admin_port: u16,
    /// `None` if the cluster has no schema registry.
    pub(super) registry_port: Option<u16>,
    /// `None` without `--containers`.
    pub(super) container_port: Option<u16>,
    pub(super) properties: PathBuf,
    pub(super) log: PathBuf,
}

/// The whole cluster.
#[derive(Debug)]
pub(super) struct Layout {
    dir: PathBuf,
    cluster_id: String,
    nodes: Vec<NodePlan>,
    first_port: u16,
    /// For all nodes, as `name=value`.
    more_settings: Vec<String>,
}

impl Layout {
    /// Finds the cluster in the directory, or makes a new one; chooses ports and writes the nodes' settings.
    pub(super) fn plan(args: &DevArgs) -> Result<Self, LayoutError> {
        fs::create_dir_all(&args.data).map_err(failed("make", &args.data))?;
        let dir = fs::canonicalize(&args.data).map_err(failed("find", &args.data))?;
        if dir.to_string_lossy().contains(',') {
            let problem = format!(
                "{} has a comma, which separates directories in log.dirs; give another --data",
                dir.display()
            );
            return Err(LayoutError::Settings { problem });
        }
        let saved = Saved::read(&dir)?;
        if let (Some(saved), Some(wanted)) = (&saved, args.brokers)
            && saved.size() != wanted
        {
            return Err(LayoutError::OtherSize { dir, has: saved.size() });
        }
        check_more_settings(&args.set)?;
        let mut ports = Ports::default();
        // The console reports an address that cannot be read.
        for port in local_ports(args.connect.address().ok().flatten().as_ref()) {
            ports.take(port);
        }
        let saved = match saved {
            Some(saved) => saved.take_ports(args.port, &mut ports)?,
            None => Saved::make(args.brokers.unwrap_or(NODES_DEFAULT), args.port, &mut ports)?,
        };
        saved.write(&dir)?;
        let mut layout = Self {
            dir,
            cluster_id: saved.cluster_id,
            nodes: Vec::new(),
            first_port: args.port,
            more_settings: args.set.clone(),
        };
        let mut client_port = args.port;
        let places = saved.controller_ports.into_iter().zip(saved.admin_ports);
        for (id, (controller_port, admin_port)) in (1..).zip(places) {
            client_port = ports.free_from(client_port)?;
            let node_dir = layout.dir.join(format!("node-{id}"));
            make_private(&node_dir)?;
            layout.nodes.push(NodePlan {
                id,
                client_port,
                controller_port,
                admin_port,
                registry_port: None,
                container_port: None,
                properties: node_dir.join("server.properties"),
                log: node_dir.join("server.log"),
            });
            client_port = client_port.saturating_add(1);
        }
        layout.choose_registry_ports(&mut ports)?;
        if args.containers.is_some() {
            layout.choose_container_ports(&mut ports)?;
        }
        if let Some(store) = layout.store() {
            make_private(&store)?;
        }
        for node in &layout.nodes {
            let text = layout.properties(node);
            fs::write(&node.properties, text).map_err(failed("write", &node.properties))?;
            layout.check(node)?;
        }
        Ok(layout)
    }

    fn choose_container_ports(&mut self, ports: &mut Ports) -> Result<(), LayoutError> {
        if let Some(text) = self.more_settings.iter().find(|text| LISTENER_SETTINGS.contains(&name_of(text)))
        {
            let problem = format!("--containers sets {} itself; leave out one of the two", name_of(text));
            return Err(LayoutError::Settings { problem });
        }
        let first = self.first_port.checked_add(CONTAINER_PORTS_ABOVE).unwrap_or(self.first_port);
        for node in &mut self.nodes {
            node.container_port = Some(ports.free_from(first)?);
        }
        Ok(())
    }

    fn first_registry_port(&self) -> u16 {
        self.first_port.saturating_sub(REGISTRY_PORTS_BELOW).max(PORT_MIN)
    }

    fn choose_registry_ports(&mut self, ports: &mut Ports) -> Result<(), LayoutError> {
        if !wants_registry(&self.more_settings) {
            return Ok(());
        }
        let first = self.first_registry_port();
        for node in &mut self.nodes {
            node.registry_port = Some(ports.free_from(first)?);
        }
        Ok(())
    }

    /// Checks that a node can start with the written settings and stores its records in the intended
    /// directory.
    fn check(&self, node: &NodePlan) -> Result<(), LayoutError> {
        let sources = Sources { file: Some(node.properties.clone()), ..Sources::default() };
        let checked = CheckedSettings::read(&sources).map_err(|error| wrong_settings(&error))?;
        if checked.config.log_dirs == [self.data_dir(node)] {
            return Ok(());
        }
        let problem =
            format!("{} cannot be a directory of log.dirs; give another --data", self.dir.display());
        Err(LayoutError::Settings { problem })
    }

    /// The directory that serves as object store.
    fn store(&self) -> Option<PathBuf> {
        wants_store(&self.more_settings).then(|| self.dir.join("store"))
    }

    fn data_dir(&self, node: &NodePlan) -> PathBuf {
        node.properties.parent().unwrap_or(&self.dir).join("data")
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn nodes(&self) -> &[NodePlan] {
        &self.nodes
    }

    fn properties(&self, node: &NodePlan) -> String {
        let voters: Vec<String> =
            self.nodes.iter().map(|node| format!("{}@127.0.0.1:{}", node.id, node.controller_port)).collect();
        let replicas = self.nodes.len().min(3);
        let dir = self.data_dir(node);
        let settings = [
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", node.id.to_string()),
            ("klamm.cluster.id", self.cluster_id.clone()),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("controller.quorum.voters", voters.join(",")),
            ("log.dirs", escape_value(&dir.to_string_lossy())),
            ("klamm.admin.listener", format!("127.0.0.1:{}", node.admin_port)),
            ("default.replication.factor", replicas.to_string()),
            ("min.insync.replicas", if replicas > 2 { "2" } else { "1" }.to_owned()),
        ];
        let mut text = "# Written by klamm dev at every start.\n".to_owned();
        let registry =
            node.registry_port.map(|port| ("klamm.registry.listener", format!("127.0.0.1:{port}")));
        let store =
            self.store().map(|dir| ("klamm.remote.url", escape_value(&format!("file://{}", dir.display()))));
        let sets_timers = self.more_settings.iter().any(|text| TIMER_SETTINGS.contains(&name_of(text)));
        let timers =
            SLOW_TIMERS.iter().filter(|_| !sets_timers).map(|&(name, value)| (name, value.to_owned()));
        for (name, value) in
            settings.into_iter().chain(listeners(node)).chain(timers).chain(registry).chain(store)
        {
            // Writing to a string does not fail.
            let _ = writeln!(text, "{name}={value}");
        }
        for setting in &self.more_settings {
            let _ = writeln!(text, "{}", escape_value(setting.trim_start()));
        }
        text
    }

    /// The addresses of all nodes: any of them may be down.
    pub(super) fn bootstrap(&self) -> String {
        let addresses: Vec<String> =
            self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.client_port)).collect();
        addresses.join(",")
    }

    /// The addresses of the schema registry on all nodes, with commas between them; empty if there is none.
    pub(super) fn registry_urls(&self) -> String {
        let ports = self.nodes.iter().filter_map(|node| node.registry_port);
        ports.map(|port| format!("http://127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
    }

    /// The text printed before the nodes start.
    pub(super) fn head(&self) -> String {
        let nodes = match self.nodes.len() {
            1 => "one node".to_owned(),
            more => format!("{more} nodes"),
        };
        let mut text = format!("starting {nodes}, data in {}\n", self.dir.display());
        for (node, wanted) in self.nodes.iter().zip(self.first_port..) {
            if node.client_port != wanted {
                let _ =
                    writeln!(text, "node {} takes port {}: {wanted} is in use", node.id, node.client_port);
            }
        }
        for (node, wanted) in self.nodes.iter().zip(self.first_registry_port()..) {
            if let Some(port) = node.registry_port.filter(|port| *port != wanted) {
                let _ = writeln!(
                    text,
                    "the schema registry of node {} takes port {port}: {wanted} is in use",
                    node.id
                );
            }
        }
        text
    }
}

fn listeners(node: &NodePlan) -> Vec<(&'static str, String)> {
    let clients = format!("PLAINTEXT://127.0.0.1:{}", node.client_port);
    let listeners = format!("{clients},CONTROLLER://127.0.0.1:{}", node.controller_port);
    let Some(port) = node.container_port else { return vec![("listeners", listeners)] };
    let [protocols, advertised] = LISTENER_SETTINGS;
    vec![
        ("listeners", format!("{listeners},CONTAINERS://127.0.0.1:{port}")),
        (protocols, "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CONTAINERS:PLAINTEXT".to_owned()),
        (advertised, format!("{clients},CONTAINERS://{}:{port}", containers::HOST)),
    ]
}

/// Refuses a `--set` without a value, or for a setting that differs from node to node.
pub(super) fn check_more_settings(more_settings: &[String]) -> Result<(), LayoutError> {
    if let Some(text) = more_settings.iter().find(|text| !text.contains('=')) {
        let problem = format!("--set {text} has no value; write NAME=VALUE, as in --set num.partitions=3");
        return Err(LayoutError::Settings { problem });
    }
    let own = more_settings.iter().find(|text| OWN_SETTINGS.contains(&name_of(text)));
    own.map_or(Ok(()), |text| Err(LayoutError::OwnSetting { name: text.clone() }))
}

/// Whether the cluster gets a schema registry. It gets none if the user sets the security protocols, since
/// the registry would then need a login of its own.
pub(super) fn wants_registry(more_settings: &[String]) -> bool {
    !more_settings.iter().any(|text| name_of(text) == "listener.security.protocol.map")
}

/// Whether `klamm dev` sets up an object store. It does, unless the user's settings configure tiered storage.
pub(super) fn wants_store(more_settings: &[String]) -> bool {
    !more_settings.iter().any(|text| STORE_SETTINGS.contains(&name_of(text)))
}

/// Settings may contain passwords, and backups have the credentials of users.
fn make_private(dir: &Path) -> Result<(), LayoutError> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed("make", dir))
}

fn name_of(setting: &str) -> &str {
    setting.split('=').next().unwrap_or_default().trim()
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;
    use crate::connect::WorkerArgs;
    use crate::dev::saved::CLUSTER_FILE;

    fn args(data: &Path, brokers: Option<u16>, port: u16) -> DevArgs {
        DevArgs {
            brokers,
            data: data.to_owned(),
            port,
            set: Vec::new(),
            containers: None,
            connect: Default::default(),
            ephemeral: false,
        }
    }

    #[test]
    fn a_directory_is_the_object_store_unless_the_user_decides() {
        for (setting, has_store) in
            [("num.partitions=2", true), ("remote.log.storage.system.enable=false", false)]
        {
            let dir = tempfile::tempdir().unwrap();
            let args = DevArgs { set: vec![setting.to_owned()], ..args(dir.path(), Some(1), 28_700) };
            let layout = Layout::plan(&args).unwrap();
            assert_eq!(layout.properties(&layout.nodes[0]).contains("klamm.remote.url=file:///"), has_store);
            assert_eq!(dir.path().join("store").is_dir(), has_store);
        }
    }

    #[test]
    fn timers_are_slow_unless_the_user_sets_one() {
        for (setting, is_slow) in [("num.partitions=2", true), ("klamm.broker.silence.timeout.ms=600", false)]
        {
            let dir = tempfile::tempdir().unwrap();
            let args = DevArgs { set: vec![setting.to_owned()], ..args(dir.path(), Some(1), 28_800) };
            let layout = Layout::plan(&args).unwrap();
            let written = layout.properties(&layout.nodes[0]);
            assert_eq!(written.contains("klamm.broker.silence.timeout.ms=0\n"), is_slow);
            assert_eq!(written.contains("controller.quorum.election.timeout.ms=3000\n"), is_slow);
        }
    }

    #[test]
    fn a_cluster_is_found_again_with_its_ports() {
        let dir = tempfile::tempdir().unwrap();
        let first = Layout::plan(&args(dir.path(), Some(2), 28_000)).unwrap();
        let again = Layout::plan(&args(dir.path(), None, 28_100)).unwrap();
        let fixed = |layout: &Layout| {
            layout.nodes.iter().map(|node| (node.controller_port, node.admin_port)).collect::<Vec<_>>()
        };
        assert_eq!(fixed(&first), fixed(&again));
        assert_eq!(first.cluster_id, again.cluster_id);
        assert!(again.nodes[0].client_port >= 28_100);
        let other = Layout::plan(&args(dir.path(), Some(3), 28_000)).unwrap_err();
        assert!(matches!(other, LayoutError::OtherSize { has: 2, .. }), "{other}");
    }

    #[test]
    fn ports_in_use_are_skipped_and_reported() {
        let dir = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = taken.local_addr().unwrap().port().min(60_000);
        let layout = Layout::plan(&args(dir.path(), Some(1), port)).unwrap();
        if port == taken.local_addr().unwrap().port() {
            assert_ne!(layout.nodes[0].client_port, port);
            assert!(layout.head().contains(&format!("{port} is in use")), "{}", layout.head());
        }
    }

    #[test]
    fn the_registry_leaves_the_port_of_connect_free() {
        let dir = tempfile::tempdir().unwrap();
        let command = <WorkerArgs as clap::Args>::augment_args(clap::Command::new("dev"));
        let matches = command.get_matches_from(["dev", "--connect", "http://localhost:17083"]);
        let connect = clap::FromArgMatches::from_arg_matches(&matches).unwrap();
        let layout = Layout::plan(&DevArgs { connect, ..args(dir.path(), Some(3), 18_092) }).unwrap();
        let ports: Vec<u16> = layout.nodes.iter().filter_map(|node| node.registry_port).collect();
        assert!(ports.len() == 3 && !ports.contains(&17_083), "{ports:?}");
    }

    #[test]
    fn the_registry_skips_a_port_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 18_081));
        let layout = Layout::plan(&args(dir.path(), Some(2), 19_092)).unwrap();
        let ports: Vec<u16> = layout.nodes.iter().filter_map(|node| node.registry_port).collect();
        assert!(ports.len() == 2 && ports[0] > 18_081 && ports[1] > ports[0], "{ports:?}");
        let notice = format!("the schema registry of node 1 takes port {}: 18081 is in use", ports[0]);
        assert!(layout.head().contains(&notice), "{}", layout.head());
    }

    #[test]
    fn a_taken_controller_port_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::plan(&args(dir.path(), Some(1), 28_200)).unwrap();
        let port = layout.nodes[0].controller_port;
        let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        let rejected = Layout::plan(&args(dir.path(), None, 28_200)).unwrap_err();
        assert!(matches!(rejected, LayoutError::PortTaken { node: 1, .. }), "{rejected}");
    }

    #[test]
    fn a_damaged_file_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(CLUSTER_FILE), "cluster.id=x\ncontroller.ports=1,a\n").unwrap();
        let rejected = Layout::plan(&args(dir.path(), None, 28_200)).unwrap_err();
        assert!(matches!(rejected, LayoutError::Damaged { .. }), "{rejected}");
    }

    #[test]
    fn metrics_take_another_port_only_where_theirs_is_taken() {
        let dir = tempfile::tempdir().unwrap();
        let first = Layout::plan(&args(dir.path(), Some(2), 28_300)).unwrap();
        let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, first.nodes[0].admin_port)).unwrap();
        let again = Layout::plan(&args(dir.path(), None, 28_300)).unwrap();
        assert_ne!(first.nodes[0].admin_port, again.nodes[0].admin_port);
        assert_eq!(first.nodes[1].admin_port, again.nodes[1].admin_port);
    }

    #[test]
    fn a_cluster_of_before_has_no_ports_for_metrics_yet() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(CLUSTER_FILE), "cluster.id=x\ncontroller.ports=29492,29493\n").unwrap();
        let first = Layout::plan(&args(dir.path(), None, 28_400)).unwrap();
        let again = Layout::plan(&args(dir.path(), None, 28_400)).unwrap();
        assert_eq!(first.nodes[1].admin_port, again.nodes[1].admin_port);
    }

    #[test]
    fn records_lie_where_they_are_said_to_or_nowhere() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["Tom's files", "with space", "Größe"] {
            let data = dir.path().join(name);
            Layout::plan(&args(&data, Some(1), 28_500)).unwrap_or_else(|error| panic!("{name}: {error}"));
        }
        for name in ["a,b", "a, b"] {
            let rejected = Layout::plan(&args(&dir.path().join(name), Some(1), 28_500)).unwrap_err();
            assert!(matches!(&rejected, LayoutError::Settings { .. }), "{rejected}");
            assert!(rejected.to_string().contains("has a comma"), "{rejected}");
            assert!(rejected.to_string().contains("give another --data"), "{rejected}");
        }
    }

    #[test]
    fn settings_for_all_nodes_are_checked_before_any_starts() {
        let dir = tempfile::tempdir().unwrap();
        let plan = |set: &str| {
            Layout::plan(&DevArgs { set: vec![set.to_owned()], ..args(dir.path(), Some(1), 28_600) })
        };
        let layout = plan("num.partitions=7").unwrap();
        let written = fs::read_to_string(&layout.nodes[0].properties).unwrap();
        assert!(written.ends_with("num.partitions=7\n"), "{written}");
        for (set, begin, end) in [
            ("num.partitions=many", "--set: num.partitions cannot be", "it must be from 1 to 2147483647"),
            ("num.partition=3", "--set: there is no setting", "did you mean num.partitions?"),
            ("zzz=3", "--set: there is no setting zzz", "settings.md"),
            ("foo", "--set foo has no value", "num.partitions=3"),
        ] {
            let error = plan(set).unwrap_err().to_string();
            assert!(error.starts_with(begin) && error.ends_with(end), "{error}");
        }
        assert!(matches!(plan("node.id=4").unwrap_err(), LayoutError::OwnSetting { .. }));
    }
}

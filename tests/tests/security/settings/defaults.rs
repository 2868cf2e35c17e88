//! A node without security settings is closed to other machines, and its files to other users.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use klamm_client::{ClientSecurity, NodeAddress};
use klamm_tests::cluster::wait_for;
use klamm_tests::node_process::binary;
use klamm_tests::ports;
use klamm_tests::process::{Process, server_command};
use tempfile::TempDir;

use crate::security::{PATIENCE, assert_replicates, options};

/// Starts a node as Kafka's example settings do, with listeners on all addresses, and with an umask that hides nothing.
async fn start(home: &Path) -> (Process, NodeAddress) {
    let [client, controller] = ports::free_array().unwrap();
    let settings = [
        "process.roles=broker,controller".to_owned(),
        "node.id=1".to_owned(),
        "controller.listener.names=CONTROLLER".to_owned(),
        format!("controller.quorum.bootstrap.servers=localhost:{controller}"),
        format!("listeners=PLAINTEXT://:{client},CONTROLLER://:{controller}"),
        format!("advertised.listeners=PLAINTEXT://localhost:{client},CONTROLLER://localhost:{controller}"),
        format!("log.dirs={0}/existing,{0}/new/data", home.display()),
        format!("metadata.log.dir={}/metadata", home.display()),
        format!("klamm.audit.log.file={}/audit", home.display()),
    ];
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", "umask 0; exec \"$@\"", "sh"]).arg(binary().unwrap());
    let settings: Vec<_> = settings.iter().map(|setting| setting.split_once('=').unwrap()).collect();
    let node = Process::spawn_node(server_command(command, &settings), log.reopen().unwrap()).unwrap();
    let ready = wait_for("the start of the node", PATIENCE, async || {
        let log = fs::read_to_string(log.path()).unwrap();
        if log.contains(": ready ") { Ok(()) } else { Err(log) }
    });
    ready.await.unwrap();
    (node, NodeAddress { host: "localhost".to_owned(), port: client })
}

/// The addresses and ports on which a process accepts connections or datagrams.
fn listening(pid: u32) -> Vec<(IpAddr, u16)> {
    let targets = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flat_map(|fd| fs::read_link(fd?.path()));
    let open: BTreeSet<PathBuf> = targets.collect();
    let mut addresses = Vec::new();
    for table in ["tcp", "tcp6", "udp", "udp6"] {
        // A system without IPv6 lacks two of the tables.
        for line in fs::read_to_string(format!("/proc/{pid}/net/{table}")).unwrap_or_default().lines().skip(1)
        {
            let fields: Vec<_> = line.split_whitespace().collect();
            let is_listening = table.starts_with("udp") || fields[3] == "0A";
            if is_listening && open.contains(Path::new(&format!("socket:[{}]", fields[9]))) {
                let (address, port) = fields[1].split_once(':').unwrap();
                addresses.push((ip_address(address), u16::from_str_radix(port, 16).unwrap()));
            }
        }
    }
    addresses
}

/// The kernel prints words of 32 bits in the machine's byte order.
fn ip_address(hex: &str) -> IpAddr {
    let words = (0..hex.len()).step_by(8).map(|at| u32::from_str_radix(&hex[at..at + 8], 16).unwrap());
    let bytes: Vec<u8> = words.flat_map(u32::to_ne_bytes).collect();
    match <[u8; 4]>::try_from(bytes) {
        Ok(four) => four.into(),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).unwrap()).to_canonical(),
    }
}

/// Checks everything below a directory, and returns the paths.
fn assert_private(dir: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
        assert_eq!(format!("{mode:o}"), if path.is_dir() { "700" } else { "600" }, "{}", path.display());
        if path.is_dir() {
            paths.extend(assert_private(&path));
        }
        paths.push(path);
    }
    paths
}

#[tokio::test]
async fn a_node_listens_only_on_loopback_addresses() {
    let home = TempDir::new().unwrap();
    let (mut node, _) = start(home.path()).await;
    let addresses = listening(node.id());
    let ports: BTreeSet<_> = addresses.iter().map(|(_, port)| port).collect();
    assert_eq!(ports.len(), 3, "for clients, controllers and metrics: {addresses:?}");
    assert!(addresses.iter().all(|(address, _)| address.is_loopback()), "{addresses:?}");
    assert!(node.stop_node().unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_that_a_node_writes_is_private_to_its_user() {
    let home = TempDir::new().unwrap();
    let existing = home.path().join("existing");
    fs::create_dir(&existing).unwrap();
    fs::set_permissions(existing, fs::Permissions::from_mode(0o755)).unwrap();
    let (mut node, endpoint) = start(home.path()).await;
    let client = klamm_client::Cluster::new(vec![endpoint], options(ClientSecurity::default()));
    assert_replicates(&client, "orders", 1).await;
    assert!(node.stop_node().unwrap().success());
    let paths = assert_private(home.path());
    for written in ["orders-0/00000000000000000000.log", "new/data/meta.properties", "quorum-state", "audit"]
    {
        assert!(paths.iter().any(|path| path.ends_with(written)), "{written} is not in {paths:?}");
    }
}

//! `klamm dev --ephemeral`: one node for an application's tests, which leaves nothing behind.
//!
//! The node runs in this process. It stops when its standard input ends, and so with the test that holds the
//! other end of the pipe, even if that test is killed.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _};
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _};
use std::path::Path;
use std::{env, thread};

use klamm_node::{ServerOptions, Sources};
use tokio::net::TcpSocket;

use super::error::{DevError, LayoutError, failed_in_tmpdir};
use super::layout::{check_more_settings, wants_registry, wants_store};
use super::locked_path::{self, LockedPath};
use super::output::print_text;

const PREFIX: &str = "klamm-ephemeral-";
/// A test needs no durability, has all its consumers at once, and should not wait for 150 internal partitions.
const SETTINGS: [&str; 11] = [
    "process.roles=broker,controller",
    "node.id=1",
    "controller.listener.names=CONTROLLER",
    "klamm.admin.listener=none",
    "klamm.log.level=warn",
    "klamm.write.caching=true",
    "group.initial.rebalance.delay.ms=0",
    "group.streams.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
];

/// Runs the node until its standard input ends or it gets a signal.
pub(super) fn run(more_settings: &[String]) -> Result<(), DevError> {
    check_more_settings(more_settings)?;
    if has_no_input() {
        return Err(DevError::NoInput);
    }
    let temporary = env::temp_dir();
    let dir = LockedPath::new(&temporary, PREFIX, |path| fs::DirBuilder::new().mode(0o700).create(path));
    let dir = dir.map_err(failed_in_tmpdir("make a directory in", &temporary))?;
    let ports = [ReservedPort::new()?, ReservedPort::new()?, ReservedPort::new()?];
    let [client, controller, registry] = ports.each_ref().map(|reserved| reserved.port);
    let mut overrides: Vec<String> = SETTINGS.map(str::to_owned).into();
    overrides.push(format!("listeners=PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}"));
    overrides.push(format!("controller.quorum.voters=1@127.0.0.1:{controller}"));
    overrides.extend(directories(dir.path(), more_settings)?);
    let mut addresses = format!(r#""bootstrap.servers":"127.0.0.1:{client}""#);
    if wants_registry(more_settings) {
        overrides.push(format!("klamm.registry.listener=127.0.0.1:{registry}"));
        addresses = format!(r#"{addresses},"schema.registry.url":"http://127.0.0.1:{registry}""#);
    }
    overrides.extend_from_slice(more_settings);
    // A node that was killed could not remove its directory.
    let sweeping = thread::Builder::new().spawn(move || locked_path::sweep(&temporary, PREFIX))?;
    let on_ready = move || drop(print_text(&format!("{{{addresses}}}\n")));
    let options =
        ServerOptions { follow_stdin: true, is_ephemeral: true, on_ready: Some(Box::new(on_ready)) };
    let outcome = klamm_node::run(&Sources { overrides, ..Sources::default() }, options);
    drop(sweeping.join());
    Ok(outcome?)
}

/// Whether standard input is `/dev/null`, as it is by default in Go and in the background of a script.
fn has_no_input() -> bool {
    let stdin = io::stdin();
    let metadata = stdin.as_fd().try_clone_to_owned().and_then(|copy| File::from(copy).metadata());
    metadata.is_ok_and(|metadata| metadata.file_type().is_char_device()) && !stdin.is_terminal()
}

/// The settings for the records and for the object store.
fn directories(dir: &Path, more_settings: &[String]) -> Result<Vec<String>, LayoutError> {
    let dir = fs::canonicalize(dir).map_err(failed_in_tmpdir("find", dir))?;
    if dir.to_string_lossy().contains(',') {
        let problem = format!(
            "{} has a comma, which separates directories in log.dirs; set another TMPDIR",
            dir.display()
        );
        return Err(LayoutError::Settings { problem });
    }
    let mut settings = vec![format!("log.dirs={}", dir.join("data").display())];
    if wants_store(more_settings) {
        let store = dir.join("store");
        fs::create_dir(&store).map_err(failed_in_tmpdir("make", &store))?;
        settings.push(format!("klamm.remote.url=file://{}", store.display()));
    }
    Ok(settings)
}

/// A free port that the system gives to no other process, but on which the node can listen.
///
/// The socket is bound and does not listen, so it accepts no connection. With `SO_REUSEADDR`, Linux and macOS
/// both let a listener on one address share the port of such a socket on all addresses.
struct ReservedPort {
    port: u16,
    _socket: TcpSocket,
}

impl ReservedPort {
    fn new() -> Result<Self, LayoutError> {
        let reserve = || {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
            Ok(Self { port: socket.local_addr()?.port(), _socket: socket })
        };
        reserve().map_err(LayoutError::NoPort)
    }
}

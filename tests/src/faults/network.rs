//! A network between the nodes of a test cluster, in which single directions can be cut.
//!
//! Nodes reach each other through proxies on loopback; clients connect directly. A cut holds back all bytes of one
//! direction, and the end of the stream too, without closing anything. They arrive when the cut is healed, as after
//! a retransmission.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

/// From one node to another, by id.
type Direction = (u16, u16);

/// The process id of a node, while it runs.
type Pid = watch::Receiver<Option<u32>>;

/// The proxies of a cluster. They end when this is dropped.
#[derive(Debug, Default)]
pub struct Network {
    cuts: watch::Sender<BTreeSet<Direction>>,
    pids: Arc<Mutex<BTreeMap<u16, Pid>>>,
    is_down: watch::Sender<bool>,
    proxies: JoinSet<()>,
}

impl Network {
    /// Adds a node. While its process runs, connections to the first port of each pair are forwarded to the second.
    /// Otherwise they are refused.
    pub(crate) fn add_node(&mut self, node: u16, pid: &Pid, ports: [(u16, u16); 2]) {
        self.pids.lock().insert(node, pid.clone());
        for (outer, inner) in ports {
            let proxy =
                Proxy { node, outer, inner, cuts: self.cuts.subscribe(), pids: Arc::clone(&self.pids) };
            self.proxies.spawn(proxy.run(pid.clone(), self.is_down.subscribe()));
        }
    }

    /// From now on nothing that `from` sends arrives at `to`.
    pub fn cut(&self, from: u16, to: u16) {
        self.cuts.send_modify(|cuts| _ = cuts.insert((from, to)));
    }

    /// All proxies close their connections, and refuse new ones for this long.
    pub async fn restart_proxies(&self, downtime: Duration) {
        self.is_down.send_replace(true);
        tokio::time::sleep(downtime).await;
        self.is_down.send_replace(false);
    }

    /// Ends all cuts.
    pub fn heal(&self) {
        self.cuts.send_modify(BTreeSet::clear);
    }
}

/// Forwards connections from the port `outer` to the port `inner` of `node`.
struct Proxy {
    node: u16,
    outer: u16,
    inner: u16,
    cuts: watch::Receiver<BTreeSet<Direction>>,
    pids: Arc<Mutex<BTreeMap<u16, Pid>>>,
}

impl Proxy {
    async fn run(self, mut pid: Pid, mut is_down: watch::Receiver<bool>) {
        let mut connections = JoinSet::new();
        while is_down.wait_for(|down| !down).await.is_ok() && pid.wait_for(Option::is_some).await.is_ok() {
            let listener = self.listen().await;
            let ended = async { pid.wait_for(Option::is_none).await.is_ok() };
            tokio::select! {
                _ = ended => {}
                _ = is_down.changed() => connections.abort_all(),
                () = self.accept(&listener, &mut connections) => {}
            }
        }
    }

    /// A process that is being started has a copy of the previous listener until its exec, so the port may be in use.
    async fn listen(&self) -> TcpListener {
        let deadline = Instant::now() + Duration::from_secs(10);
        loop {
            match TcpListener::bind(("127.0.0.1", self.outer)).await {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(1)).await,
                bound => return bound.expect("the port is reserved"),
            }
        }
    }

    async fn accept(&self, listener: &TcpListener, connections: &mut JoinSet<Option<()>>) {
        let Self { node, outer, inner, .. } = *self;
        while let Ok((caller, address)) = listener.accept().await {
            while connections.try_join_next().is_some() {}
            let pids = self.running();
            let cuts = self.cuts.clone();
            connections.spawn(async move {
                // A caller that is not found has closed its socket already.
                let from = spawn_blocking(move || owner(address.port(), outer, &pids)).await.ok()??;
                connect(caller, inner, (from, node), cuts).await.ok()
            });
        }
    }

    fn running(&self) -> BTreeMap<u16, u32> {
        self.pids.lock().iter().filter_map(|(node, pid)| Some((*node, (*pid.borrow())?))).collect()
    }
}

/// The inode of the TCP socket on loopback from `port` to `remote_port`. See `sock_diag(7)` and `linux/inet_diag.h` for
/// the messages. Reading `/proc/net/tcp` instead would delay each connection by tens of milliseconds.
fn socket_inode(port: u16, remote_port: u16) -> io::Result<Option<u32>> {
    const SOCK_DIAG_BY_FAMILY: [u8; 2] = 20_u16.to_ne_bytes();
    const NLM_F_REQUEST: [u8; 2] = 1_u16.to_ne_bytes();
    const LOOPBACK: [u8; 16] = [127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    const INODE_AT: usize = 84;
    let request: [&[u8]; _] = [
        &72_u32.to_ne_bytes(), // the length
        &SOCK_DIAG_BY_FAMILY,
        &NLM_F_REQUEST,
        &[0; 8],       // no sequence number, no sender
        &[2, 6, 0, 0], // AF_INET, IPPROTO_TCP, no extensions
        &[0xff; 4],    // all states
        &port.to_be_bytes(),
        &remote_port.to_be_bytes(),
        &LOOPBACK,
        &LOOPBACK,
        &[0; 4],    // any interface
        &[0xff; 8], // no cookie
    ];
    let kernel = net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(net::netlink::SOCK_DIAG),
    )?;
    net::send(&kernel, &request.concat(), SendFlags::empty())?;
    let mut response = [0; 512];
    net::recv(&kernel, &mut response, RecvFlags::empty())?;
    let is_found = response[4..6] == SOCK_DIAG_BY_FAMILY;
    Ok(response[INODE_AT..].first_chunk().filter(|_| is_found).map(|inode| u32::from_ne_bytes(*inode)))
}

/// The node that has the socket from `port` to `remote_port`.
fn owner(port: u16, remote_port: u16, pids: &BTreeMap<u16, u32>) -> Option<u16> {
    let inode = socket_inode(port, remote_port).expect("the kernel responds to sock_diag")?;
    let socket = format!("socket:[{inode}]");
    let has_socket = |pid: u32| {
        let mut files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target.as_os_str() == socket.as_str()))
    };
    pids.iter().find(|(_, pid)| has_socket(**pid)).map(|(node, _)| *node)
}

async fn connect(
    caller: TcpStream,
    port: u16,
    (from, to): Direction,
    cuts: watch::Receiver<BTreeSet<Direction>>,
) -> io::Result<()> {
    let called = TcpStream::connect(("127.0.0.1", port)).await?;
    caller.set_nodelay(true)?;
    called.set_nodelay(true)?;
    let ((requests, to_caller), (responses, to_called)) = (caller.into_split(), called.into_split());
    tokio::join!(
        forward(requests, to_called, (from, to), cuts.clone()),
        forward(responses, to_caller, (to, from), cuts)
    );
    Ok(())
}

/// Dropping `sink` at the end passes the end of the stream on.
async fn forward(
    mut source: OwnedReadHalf,
    mut sink: OwnedWriteHalf,
    direction: Direction,
    mut cuts: watch::Receiver<BTreeSet<Direction>>,
) {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let count = source.read(&mut buffer).await.unwrap_or(0);
        let is_open = cuts.wait_for(|cuts| !cuts.contains(&direction)).await.is_ok();
        if !is_open || count == 0 || sink.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_that_has_opened_a_connection_is_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let called = listener.local_addr().unwrap();
        let caller = std::net::TcpStream::connect(called).unwrap();
        let pids = BTreeMap::from([(7, std::process::id())]);
        assert_eq!(owner(caller.local_addr().unwrap().port(), called.port(), &pids), Some(7));
        assert_eq!(owner(1, called.port(), &pids), None);
    }
}

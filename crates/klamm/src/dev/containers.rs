//! `klamm dev --containers`: lets clients in containers reach the cluster.
//!
//! In a container, 127.0.0.1 is the container itself. So each node gets a second listener, which it advertises
//! with Docker's name for the host. Docker Desktop leads that name to the host's 127.0.0.1. Docker on Linux leads
//! it to the address of its bridge, from which this process relays connections to the nodes.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::thread;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::error::DevError;

/// Docker's name for the host.
pub(super) const HOST: &str = "host.docker.internal";
/// The pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Relays these ports of `address` to the same ports of 127.0.0.1, as long as the process lives.
pub(super) fn relay(address: IpAddr, ports: impl Iterator<Item = u16>) -> Result<(), DevError> {
    if address == Ipv4Addr::LOCALHOST {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut relays = JoinSet::new();
    for port in ports {
        let address = SocketAddr::new(address, port);
        let listener = runtime.block_on(TcpListener::bind(address));
        let listener = listener.map_err(|source| DevError::Containers { address, source })?;
        relays.spawn_on(accept(listener, port), runtime.handle());
    }
    thread::Builder::new()
        .name("containers".to_owned())
        .spawn(move || runtime.block_on(relays.join_all()))?;
    Ok(())
}

async fn accept(listener: TcpListener, port: u16) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((client, _)) => drop(connections.spawn(copy(client, port))),
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
        // A connection that fails is closed, which its client notices.
        while connections.try_join_next().is_some() {}
    }
}

async fn copy(mut client: TcpStream, port: u16) -> std::io::Result<()> {
    let mut node = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut node).await.map(drop)
}

/// Reads the value of `--containers`.
pub(crate) fn address(text: &str) -> Result<IpAddr, &'static str> {
    let address = text.parse().ok().filter(|address: &IpAddr| !address.is_unspecified());
    address.ok_or("give one address of this machine, such as 172.17.0.1")
}

//! Binds the listeners of a node to all addresses of their hosts.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use klamm_resolver::Resolver;
use klamm_types::format_address;
use tokio::net::{TcpListener, TcpSocket};

use crate::error::NodeError;

/// Connections that wait to be accepted, for listeners that have no setting for it.
pub(crate) const BACKLOG: u32 = 1_024;
/// For port 0: how often to retry if the port chosen for the first address is in use on another address.
const ANY_PORT_TRIES: usize = 16;

/// The address of a listener, and its purpose.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListenAt<'a> {
    /// A host name or address; empty is every address of the machine.
    pub(crate) host: &'a str,
    /// The port; 0 takes a free one, the same on all addresses.
    pub(crate) port: u16,
    /// Its name in error messages.
    pub(crate) name: &'a str,
    /// The setting that it comes from.
    pub(crate) setting: &'static str,
}

impl ListenAt<'_> {
    /// Listens on all addresses of the host.
    pub(crate) async fn bind(&self, backlog: u32) -> Result<Vec<TcpListener>, NodeError> {
        self.listen(self.reserve().await?, backlog)
    }

    /// Lets clients connect to the sockets of [`Self::reserve`].
    pub(crate) fn listen(
        &self,
        sockets: Vec<TcpSocket>,
        backlog: u32,
    ) -> Result<Vec<TcpListener>, NodeError> {
        let listen = |socket: TcpSocket| {
            let address = local_address(&socket)?;
            socket.listen(backlog).map_err(|source| self.failed(address, source))
        };
        sockets.into_iter().map(listen).collect()
    }

    /// Binds all addresses of the host, where connections are still refused. A name may have both an IPv4 and an IPv6
    /// address, and clients may try either first.
    ///
    /// # Errors
    /// If the name does not resolve, or an address cannot be bound. An address that this machine does not
    /// have is skipped if another one works.
    pub(crate) async fn reserve(&self) -> Result<Vec<TcpSocket>, NodeError> {
        if let Some(socket) = self.bind_every_address()? {
            return Ok(vec![socket]);
        }
        let addresses = self.addresses().await?;
        let mut bound = self.bind_all(&addresses);
        for _ in 0..ANY_PORT_TRIES {
            match &bound {
                Err(NodeError::Bind { source, .. })
                    if self.port == 0 && source.kind() == io::ErrorKind::AddrInUse =>
                {
                    bound = self.bind_all(&addresses);
                }
                _ => break,
            }
        }
        bound
    }

    /// One socket for IPv4 and IPv6, as Kafka has it for no host, `0.0.0.0` and `::`. `None` for any other
    /// host.
    fn bind_every_address(&self) -> Result<Option<TcpSocket>, NodeError> {
        if !matches!(self.host, "" | "0.0.0.0" | "::") {
            return Ok(None);
        }
        let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, self.port));
        match bind(both) {
            Ok(socket) => Ok(Some(socket)),
            // Systems without IPv6.
            Err(error) if is_missing(&error) => {
                let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, self.port));
                bind(address).map(Some).map_err(|source| self.failed(address, source))
            }
            Err(source) => Err(self.failed(both, source)),
        }
    }

    async fn addresses(&self) -> Result<Vec<IpAddr>, NodeError> {
        let unknown = |source| NodeError::Bind {
            address: format_address(self.host, self.port),
            name: format!("{}, no such host", self.name),
            setting: self.setting,
            source,
        };
        let mut addresses: Vec<IpAddr> = Vec::new();
        for found in Resolver::system().resolve(self.host, self.port).await.map_err(unknown)?.sockets {
            if !addresses.contains(&found.ip()) {
                addresses.push(found.ip());
            }
        }
        // The name means both loopback addresses (RFC 6761, 6.3), also where this machine's hosts file lists
        // only one: some clients resolve it themselves, and some try only the first address.
        if self.host.eq_ignore_ascii_case("localhost") {
            let both = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
            addresses.retain(|address| !both.contains(address));
            addresses.extend(both);
        }
        // For port 0, the first socket determines the port of the others.
        addresses.sort_by_key(IpAddr::is_ipv6);
        if addresses.is_empty() { Err(unknown(io::ErrorKind::NotFound.into())) } else { Ok(addresses) }
    }

    fn bind_all(&self, addresses: &[IpAddr]) -> Result<Vec<TcpSocket>, NodeError> {
        let mut sockets: Vec<TcpSocket> = Vec::new();
        let mut port = self.port;
        let mut missing = None;
        for ip in addresses {
            let address = SocketAddr::new(*ip, port);
            match bind(address) {
                Ok(socket) => {
                    port = socket.local_addr().map_err(|source| self.failed(address, source))?.port();
                    sockets.push(socket);
                }
                Err(source) if is_missing(&source) => missing = Some(self.failed(address, source)),
                Err(source) => return Err(self.failed(address, source)),
            }
        }
        match missing {
            Some(error) if sockets.is_empty() => Err(error),
            Some(error) => {
                tracing::info!(%error, "cannot listen on one of the host's addresses; serving the others");
                Ok(sockets)
            }
            None => Ok(sockets),
        }
    }

    fn failed(&self, address: SocketAddr, source: io::Error) -> NodeError {
        NodeError::bind(address, self.name, self.setting, source)
    }
}

/// Whether the machine does not have such an address at all.
pub(crate) fn is_missing(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let missing = [Errno::ADDRNOTAVAIL, Errno::AFNOSUPPORT];
    error.raw_os_error().is_some_and(|number| missing.iter().any(|errno| errno.raw_os_error() == number))
}

fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        let socket = TcpSocket::new_v6()?;
        // Set it explicitly, since an administrator may have changed the system's default.
        rustix::net::sockopt::set_ipv6_v6only(&socket, !address.ip().is_unspecified())?;
        socket
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

fn local_address(socket: &TcpSocket) -> Result<SocketAddr, NodeError> {
    socket.local_addr().map_err(|source| NodeError::System { what: "name a socket", source })
}

/// The host name of this machine, for listeners without a host.
pub(crate) fn host_name() -> String {
    klamm_os::host_name().unwrap_or_else(|| "localhost".to_owned())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    fn at(host: &str, port: u16) -> ListenAt<'_> {
        ListenAt { host, port, name: "TEST", setting: "listeners" }
    }

    fn has_ipv6() -> bool {
        std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
    }

    #[tokio::test]
    async fn every_address_is_one_socket_for_both_kinds() {
        for host in ["", "0.0.0.0", "::"] {
            let sockets = at(host, 0).bind(BACKLOG).await.unwrap();
            let port = sockets[0].local_addr().unwrap().port();
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
            if has_ipv6() {
                TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.unwrap();
            }
        }
    }

    #[tokio::test]
    async fn a_name_is_served_at_all_its_addresses_by_one_port() {
        let listen = at("localhost", 0);
        let sockets = listen.bind_all(&[Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
        let sockets = sockets.unwrap();
        let ports: Vec<u16> = sockets.iter().map(|socket| socket.local_addr().unwrap().port()).collect();
        assert_eq!(ports.len(), if has_ipv6() { 2 } else { 1 });
        assert!(ports.iter().all(|port| *port == ports[0]), "{ports:?}");
    }

    #[tokio::test]
    async fn localhost_is_both_loopback_addresses_and_no_other() {
        let sockets = at("localhost", 0).bind(BACKLOG).await.unwrap();
        assert!(sockets.iter().all(|socket| socket.local_addr().unwrap().ip().is_loopback()));
        let port = sockets[0].local_addr().unwrap().port();
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
        if has_ipv6() {
            TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.unwrap();
        }
    }

    #[tokio::test]
    async fn an_address_of_another_machine_is_refused_if_there_is_no_other() {
        // An address of a block reserved for documentation.
        let foreign = IpAddr::from([203, 0, 113, 1]);
        let rejected = at("elsewhere", 0).bind_all(&[foreign]).unwrap_err();
        assert!(rejected.to_string().contains("cannot listen on 203.0.113.1"), "{rejected}");
        let sockets = at("partly", 0).bind_all(&[foreign, Ipv4Addr::LOCALHOST.into()]).unwrap();
        assert_eq!(sockets.len(), 1);
    }

    #[tokio::test]
    async fn a_reserved_port_refuses_clients_until_it_listens() {
        let place = at("127.0.0.1", 0);
        let sockets = place.reserve().await.unwrap();
        let address = sockets[0].local_addr().unwrap();
        assert_eq!(TcpStream::connect(address).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        let _listeners = place.listen(sockets, BACKLOG).unwrap();
        TcpStream::connect(address).await.unwrap();
    }

    #[tokio::test]
    async fn a_taken_port_is_refused_on_any_address() {
        let taken = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = taken.local_addr().unwrap().port();
        assert!(at("", port).reserve().await.is_err());
        assert!(at("127.0.0.1", port).bind(BACKLOG).await.is_err());
    }
}

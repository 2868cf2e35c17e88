//! A *probe* asks a node whether the path to it is direct, and whether it is stalled.
//!
//! It is one exchange on a bare TCP connection, because it compares the addresses of that very connection. It needs no
//! credentials, which a dedicated controller lacks for the brokers' listener. The node reveals only these two bits, and
//! changes nothing.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use klamm_resolver::Resolver;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::NodeAddress;

/// Both messages begin with this. The request goes on with two addresses, and the response with a byte for each bit.
pub(crate) const PROBE_PREFACE: &[u8; 12] = b"KLAMM PRB 1\n";
/// How long a caller may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProbeOutcome {
    Answered {
        /// Both ends see the same addresses, so there is neither a proxy nor NAT between them.
        is_direct: bool,
        is_stalled: bool,
    },
    /// Something else responded, such as a proxy that expects HTTP/2.
    Foreign,
    /// The connection was closed without a response, as by a listener for clients.
    Closed,
    /// The connection was accepted, but there was no response in time.
    Silent,
    Unreachable,
}

/// Probes the node at `address`. Connecting and the exchange may each take `patience`.
pub async fn probe_node(address: &NodeAddress, patience: Duration) -> ProbeOutcome {
    let connect = async {
        let addresses = Resolver::system().resolve(&address.host, address.port).await?;
        TcpStream::connect(&*addresses.sockets).await
    };
    let Ok(Ok(mut socket)) = timeout(patience, connect).await else { return ProbeOutcome::Unreachable };
    let mut response = Vec::new();
    let exchange = async {
        socket.write_all(&request(socket.local_addr()?, socket.peer_addr()?)).await?;
        socket.take(PROBE_PREFACE.len() as u64 + 2).read_to_end(&mut response).await
    };
    let is_late = timeout(patience, exchange).await.is_err();
    match response.strip_prefix(PROBE_PREFACE) {
        Some(&[direct, stalled]) => {
            ProbeOutcome::Answered { is_direct: direct == 1, is_stalled: stalled == 1 }
        }
        _ if !PROBE_PREFACE.starts_with(&response) => ProbeOutcome::Foreign,
        _ if is_late => ProbeOutcome::Silent,
        _ => ProbeOutcome::Closed,
    }
}

/// Responds on a connection whose protocol is [`Protocol::Probe`](crate::Protocol::Probe).
pub async fn answer_probe(mut socket: TcpStream, is_stalled: bool) -> io::Result<()> {
    let direct = request(socket.peer_addr()?, socket.local_addr()?);
    let mut received = vec![0; direct.len()];
    timeout(REQUEST_TIMEOUT, socket.read_exact(&mut received)).await??;
    socket
        .write_all(&[&PROBE_PREFACE[..], &[u8::from(received == direct), u8::from(is_stalled)]].concat())
        .await
}

fn request(caller: SocketAddr, called: SocketAddr) -> Vec<u8> {
    let mut request = PROBE_PREFACE.to_vec();
    for address in [caller, called] {
        request.extend(match address.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
            IpAddr::V6(ip) => ip.octets(),
        });
        request.extend(address.port().to_be_bytes());
    }
    request
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::{Protocol, first_bytes};

    const PATIENCE: Duration = Duration::from_secs(60);

    /// Serves one connection.
    async fn listen<F: Future<Output = ()> + Send>(
        serve: impl FnOnce(TcpStream) -> F + Send + 'static,
    ) -> NodeAddress {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = NodeAddress::new("127.0.0.1", listener.local_addr().unwrap().port());
        tokio::spawn(async move { serve(listener.accept().await.unwrap().0).await });
        address
    }

    async fn node(is_stalled: bool) -> NodeAddress {
        listen(move |socket| async move {
            assert_eq!(first_bytes(&socket, PATIENCE).await.unwrap(), Protocol::Probe);
            answer_probe(socket, is_stalled).await.unwrap();
        })
        .await
    }

    #[tokio::test]
    async fn a_probe_tells_a_node_from_a_proxy() {
        let direct = probe_node(&node(true).await, PATIENCE).await;
        assert_eq!(direct, ProbeOutcome::Answered { is_direct: true, is_stalled: true });
        let port = node(false).await.port;
        let proxy = listen(move |mut socket| async move {
            let mut behind = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            drop(tokio::io::copy_bidirectional(&mut socket, &mut behind).await);
        });
        let proxied = probe_node(&proxy.await, PATIENCE).await;
        assert_eq!(proxied, ProbeOutcome::Answered { is_direct: false, is_stalled: false });
        for (response, outcome) in
            [("HTTP/1.1 400 Bad Request", ProbeOutcome::Foreign), ("", ProbeOutcome::Closed)]
        {
            let other = listen(move |mut socket| async move {
                socket.read_exact(&mut [0; 48]).await.unwrap();
                socket.write_all(response.as_bytes()).await.unwrap();
            });
            assert_eq!(probe_node(&other.await, PATIENCE).await, outcome);
        }
    }
}

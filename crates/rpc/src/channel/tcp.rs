//! Opens TCP connections to other nodes.

use std::future::{Ready, ready};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use klamm_resolver::{Resolver, Unconfirmed};
use klamm_types::NodeAddress;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tower_service::Service;

/// How long sent bytes may go without an acknowledgement on a short link (`TCP_USER_TIMEOUT`, see `tcp(7)`). The other
/// host's kernel acknowledges them even if the process is paused or the link is slow, so this only ends connections whose
/// packets vanish, for example in a firewall that has forgotten them. It allows for two retransmissions.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_millis(800);
/// The most time that is added for a long link.
const LONG_LINK_EXTRA_MAX: Duration = Duration::from_secs(2);

/// Opens the connections of one channel. Clones share what they know of the last one.
#[derive(Clone, Debug)]
pub(crate) struct TcpConnector {
    address: NodeAddress,
    resolver: Resolver,
    connect_timeout: Duration,
    unconfirmed: Arc<Mutex<Option<Unconfirmed>>>,
}

impl TcpConnector {
    pub(crate) fn new(address: NodeAddress, resolver: Resolver, connect_timeout: Duration) -> Self {
        Self { address, resolver, connect_timeout, unconfirmed: Arc::default() }
    }

    pub(crate) fn host(&self) -> &str {
        &self.address.host
    }

    /// Whether the last connection leads to an address that the node no longer has.
    pub(crate) fn is_outdated(&self) -> bool {
        self.unconfirmed.lock().as_ref().is_some_and(Unconfirmed::is_outdated)
    }

    pub(crate) async fn connect(&self, target: Uri) -> io::Result<TcpStream> {
        *self.unconfirmed.lock() = None;
        let resolved = timeout(self.connect_timeout, self.resolver.resolve(self.host(), self.address.port));
        let is_slow = |_| io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup has not finished");
        let addresses = resolved.await.map_err(is_slow)??;
        let mut connector = HttpConnector::new_with_resolver(Resolved(addresses.sockets.clone()));
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(self.connect_timeout));
        let begin = Instant::now();
        let connected = timeout(self.connect_timeout, connector.call(target)).await?;
        let socket = connected.map_err(io::Error::other)?.into_inner();
        let unacknowledged = UNACKNOWLEDGED_TIMEOUT + (begin.elapsed() * 3).min(LONG_LINK_EXTRA_MAX);
        klamm_os::set_unacknowledged_timeout(socket.as_fd(), unacknowledged)?;
        *self.unconfirmed.lock() = addresses.unconfirmed(socket.peer_addr()?);
        Ok(socket)
    }
}

/// Passes addresses to hyper, which divides the timeout among them and tries IPv4 and IPv6 at the same time.
#[derive(Clone)]
struct Resolved(Vec<SocketAddr>);

impl Service<Name> for Resolved {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Name) -> Self::Future {
        ready(Ok(self.0.clone().into_iter()))
    }
}

impl Service<Uri> for TcpConnector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.connect(target).await.map(TokioIo::new) })
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_ends_soon_if_nothing_is_acknowledged() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = NodeAddress::new("127.0.0.1", listener.local_addr().unwrap().port());
        let target = format!("http://{address}/").parse().unwrap();
        let connector = TcpConnector::new(address, Resolver::system().clone(), Duration::from_secs(30));
        let socket = connector.connect(target).await.unwrap();
        assert!((800..=2_800).contains(&rustix::net::sockopt::tcp_user_timeout(&socket).unwrap()));
    }
}

//! Opens the connections to a store or a token service: the name lookup, TCP and TLS.

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector as TcpConnector};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tower_service::Service;

use super::renewed::Renewed;
use crate::config::location::{host_of, is_loopback};
use crate::store::progress::Progress;

/// The time limit of TCP, which hyper divides among the addresses of one family. It is shorter than the
/// store's timeout for a stalled call, so that the last address is tried too.
const TCP_TIMEOUT: Duration = Duration::from_secs(9);
/// How many addresses of one family are tried. With more, each would get too little time on a busy link.
const ADDRESSES_MAX: usize = 3;
/// A handshake needs its own limit, since hyper's connection pool lets it continue after its call has ended.
const TLS_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

impl Connection for Box<dyn Socket> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

#[derive(Clone)]
pub(super) struct Connector {
    tcp: TcpConnector<Resolver>,
    tls: Option<TlsConnector>,
}

impl Connector {
    pub(super) fn new(tls: Option<Arc<ClientConfig>>) -> Self {
        let mut tcp = TcpConnector::new_with_resolver(Resolver::default());
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(TCP_TIMEOUT));
        Self { tcp, tls: tls.map(TlsConnector::from) }
    }

    async fn open(mut self, uri: Uri) -> io::Result<Box<dyn Socket>> {
        if cfg!(test) && !is_loopback(&uri) {
            return Err(io::Error::other("tests connect only to loopback"));
        }
        let stream = self.tcp.call(uri.clone()).await.map_err(|error| match error.source() {
            Some(cause) if is_timeout(cause) => {
                io::Error::other(format!("no connection within {} s", TCP_TIMEOUT.as_secs()))
            }
            Some(cause) => io::Error::other(cause.to_string()),
            None => io::Error::other(error),
        })?;
        let stream = stream.into_inner();
        Progress::current().note();
        if uri.scheme_str() != Some("https") {
            return Ok(Box::new(stream));
        }
        let tls = self.tls.ok_or_else(|| io::Error::other("no certificates are trusted"))?;
        let name = ServerName::try_from(host_of(&uri).to_owned()).map_err(io::Error::other)?;
        let secured = tokio::time::timeout(TLS_TIMEOUT, tls.connect(name, stream)).await;
        let secured = secured.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        Progress::current().note();
        Ok(Box::new(secured.map_err(|error| io::Error::other(format!("TLS failed: {error}")))?))
    }
}

fn is_timeout(error: &(dyn Error + 'static)) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::TimedOut)
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Socket>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let opening = self.clone().open(uri);
        Box::pin(async move { opening.await.map(TokioIo::new) })
    }
}

/// The system's resolver, with a cache of each name's latest addresses. The cache stays small, because only
/// the hosts in the settings are contacted.
#[derive(Clone, Default)]
struct Resolver(Arc<Mutex<HashMap<Name, Renewed<Vec<SocketAddr>>>>>);

impl Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let known = self.0.lock().entry(name.clone()).or_insert_with(Renewed::new).clone();
        Box::pin(async move {
            let addresses = known.get(look_up(name)).await;
            let unknown = |reason| io::Error::other(format!("cannot resolve the name: {reason}"));
            addresses.map(Vec::into_iter).map_err(unknown)
        })
    }
}

async fn look_up(name: Name) -> Result<Vec<SocketAddr>, String> {
    let found = tokio::net::lookup_host((name.as_str(), 0)).await.map_err(|error| error.to_string())?;
    let mut counts = [0; 2];
    let is_tried = |address: &SocketAddr| {
        let count = &mut counts[usize::from(address.is_ipv6())];
        *count += 1;
        *count <= ADDRESSES_MAX
    };
    Ok(found.filter(is_tried).collect())
}

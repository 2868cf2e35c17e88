//! Connections between nodes, in plain text or with mutual TLS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use klamm_types::BrokerId;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tonic::{Request, Status};
use tower_service::Service;

use crate::NodeAddress;
use crate::first_bytes::TLS_PREFACE;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The certificate of this node, and how it verifies those of others.
#[derive(Clone, Debug)]
pub struct LinkTls {
    pub client: Arc<rustls::ClientConfig>,
    pub server: Arc<rustls::ServerConfig>,
    /// The name that the certificate of a called node must have.
    pub server_name: &'static str,
    /// Reads the node id from a verified certificate.
    pub node_of: fn(&CertificateDer<'_>) -> Option<BrokerId>,
}

impl LinkTls {
    /// Runs the handshake on a connection whose protocol is [`Protocol::NodeTls`](crate::Protocol::NodeTls).
    ///
    /// # Errors
    /// The caller has no valid certificate with a node id, or does not finish the handshake in time.
    pub async fn accept(&self, mut socket: TcpStream) -> io::Result<Link> {
        socket.set_nodelay(true)?;
        let address = socket.peer_addr().ok();
        let handshake = async {
            socket.read_exact(&mut [0; TLS_PREFACE.len()]).await?;
            TlsAcceptor::from(self.server.clone()).accept(socket).await
        };
        let stream = timeout(HANDSHAKE_TIMEOUT, handshake).await??;
        let node = stream.get_ref().1.peer_certificates().and_then(|chain| (self.node_of)(chain.first()?));
        let node = node.ok_or_else(|| io::Error::other("the certificate has no node id"))?;
        Ok(Link { stream: Box::new(stream), peer: LinkPeer { address, node: Some(node) } })
    }
}

pub(crate) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// An accepted connection of another node, ready for HTTP/2.
pub struct Link {
    pub(crate) stream: Box<dyn ByteStream>,
    pub(crate) peer: LinkPeer,
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link").field("peer", &self.peer).finish_non_exhaustive()
    }
}

impl From<TcpStream> for Link {
    fn from(socket: TcpStream) -> Self {
        // Otherwise small responses wait for the acknowledgement of the previous packet. If setting the option fails,
        // the connection is dead, and the first read will report it.
        let _ = socket.set_nodelay(true);
        Self { peer: LinkPeer { address: socket.peer_addr().ok(), node: None }, stream: Box::new(socket) }
    }
}

/// The other end of the connection on which a call arrived.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkPeer {
    pub address: Option<SocketAddr>,
    /// The id in its certificate; `None` in plain text.
    pub(crate) node: Option<BrokerId>,
}

impl LinkPeer {
    /// The sender of a call, and its message.
    pub fn split<T>(request: Request<T>) -> (Self, T) {
        (request.extensions().get().copied().unwrap_or_default(), request.into_inner())
    }

    /// Checks the node id that a message claims against the certificate.
    pub(crate) fn check(self, claimed: u64) -> Result<(), Status> {
        match self.node {
            Some(node) if u64::try_from(node.0) != Ok(claimed) => {
                Err(Status::unauthenticated(format!("node {node} cannot call as node {claimed}")))
            }
            _ => Ok(()),
        }
    }
}

/// Opens the connections of one channel.
#[derive(Clone)]
pub(crate) struct LinkConnector {
    pub(crate) tls: LinkTls,
    pub(crate) address: NodeAddress,
    pub(crate) connect_timeout: Duration,
}

impl Service<Uri> for LinkConnector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Self { tls, address, connect_timeout } = self.clone();
        Box::pin(async move {
            let name = ServerName::try_from(tls.server_name).map_err(io::Error::other)?;
            let mut socket =
                timeout(connect_timeout, TcpStream::connect((address.host, address.port))).await??;
            socket.set_nodelay(true)?;
            socket.write_all(TLS_PREFACE).await?;
            let handshake = TlsConnector::from(tls.client).connect(name, socket);
            timeout(HANDSHAKE_TIMEOUT, handshake).await?.map(TokioIo::new)
        })
    }
}

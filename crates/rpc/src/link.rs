//! Connections between nodes, in plain text or with mutual TLS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use klamm_types::BrokerId;
use rustls::ConnectionCommon;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tonic::{Request, Status};
use tower_service::Service;

use crate::channel::tcp::TcpConnector;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the credentials of a link come from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkKind {
    ClusterSecret,
    /// The key store or the password of the listener that is called.
    Listener,
}

impl LinkKind {
    /// What a node sends before its TLS handshake. Clients may use TLS on the same port, with other certificates.
    pub(crate) const fn preface(self) -> &'static [u8; 12] {
        match self {
            Self::ClusterSecret => b"KLAMM TLS 1\n",
            Self::Listener => b"KLAMM TLS 2\n",
        }
    }
}

/// The credentials of this node, and how it verifies those of others.
pub trait LinkCredentials: fmt::Debug + Send + Sync + 'static {
    fn client(&self) -> Arc<rustls::ClientConfig>;

    fn server(&self) -> Arc<rustls::ServerConfig>;

    /// The name that the certificate of a called node must have; `None` for its host.
    fn server_name(&self) -> Option<&'static str>;

    /// The node id in a verified certificate, if certificates have one.
    ///
    /// # Errors
    /// The certificate is not that of a node.
    fn node_of(&self, certificate: &CertificateDer<'_>) -> io::Result<Option<BrokerId>>;

    /// The signature with which each end proves, after the handshake, that it knows a shared password. `None` if the
    /// certificates are proof enough.
    fn sign(&self, challenge: &[u8]) -> Option<Vec<u8>>;

    /// Why a handshake with these credentials failed, in words for operators.
    fn describe(&self, error: &io::Error) -> String;
}

/// One way to protect links.
#[derive(Clone, Debug)]
pub struct LinkTls {
    pub kind: LinkKind,
    pub credentials: Arc<dyn LinkCredentials>,
}

/// What a finished handshake says about the other end, and what remains to be proven.
struct Handshake {
    node: Option<BrokerId>,
    /// The signatures of the caller and of the called node.
    proofs: Option<(Vec<u8>, Vec<u8>)>,
}

impl LinkTls {
    /// Runs the handshake on a connection whose protocol is [`Protocol::NodeTls`](crate::Protocol::NodeTls).
    ///
    /// # Errors
    /// The caller has no valid credentials of a node, or does not finish the handshake in time.
    pub async fn accept(&self, mut socket: TcpStream) -> io::Result<Link> {
        socket.set_nodelay(true)?;
        let address = socket.peer_addr().ok();
        let accepting = async {
            socket.read_exact(&mut self.kind.preface().to_owned()).await?;
            let mut stream = Box::new(TlsAcceptor::from(self.credentials.server()).accept(socket).await?);
            let Handshake { node, proofs } = self.finish(stream.get_ref().1)?;
            // The caller proves first, so a stranger who connects gets nothing to test guesses with.
            if let Some((of_caller, own)) = proofs {
                expect_proof(&mut stream, &of_caller).await?;
                stream.write_all(&own).await?;
                stream.flush().await?;
            }
            io::Result::Ok(Link { stream, peer: LinkPeer { address, node }, unread: Bytes::new() })
        };
        timeout(HANDSHAKE_TIMEOUT, accepting).await?
    }

    async fn connect(&self, mut socket: TcpStream, host: String) -> io::Result<TlsStream<TcpStream>> {
        let name = self.credentials.server_name().map_or(host, str::to_owned);
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        socket.set_nodelay(true)?;
        socket.write_all(self.kind.preface()).await?;
        let connected = TlsConnector::from(self.credentials.client()).connect(name, socket).await;
        let mut stream =
            connected.map_err(|error| io::Error::new(error.kind(), self.credentials.describe(&error)))?;
        let Handshake { proofs, .. } = self.finish(stream.get_ref().1)?;
        if let Some((own, of_called)) = proofs {
            stream.write_all(&own).await?;
            stream.flush().await?;
            expect_proof(&mut stream, &of_called).await?;
        }
        Ok(stream)
    }

    fn finish<Side>(&self, session: &ConnectionCommon<Side>) -> io::Result<Handshake> {
        let certificate = session.peer_certificates().and_then(<[_]>::first);
        let node =
            self.credentials.node_of(certificate.ok_or_else(|| io::Error::other("no certificate"))?)?;
        // The challenge belongs to this session, so a proof cannot be relayed into another (RFC 8446, section 7.5).
        let proof = |side: &[u8]| {
            let challenge = session.export_keying_material([0; 32], b"EXPERIMENTAL klamm link", Some(side));
            challenge.map(|challenge| self.credentials.sign(&challenge)).map_err(io::Error::other)
        };
        Ok(Handshake { node, proofs: proof(b"caller")?.zip(proof(b"called")?) })
    }
}

/// Reads the other node's proof that it knows the password, and checks it. The comparison need not take
/// constant time, since each expected value is compared only once.
async fn expect_proof(stream: &mut (impl AsyncRead + Unpin), expected: &[u8]) -> io::Result<()> {
    let mut proof = vec![0; expected.len()];
    stream.read_exact(&mut proof).await?;
    if proof == expected { Ok(()) } else { Err(io::Error::other("the other node has another password")) }
}

pub(crate) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {
    fn socket(&mut self) -> &mut TcpStream;
}

impl ByteStream for TcpStream {
    fn socket(&mut self) -> &mut TcpStream {
        self
    }
}

impl ByteStream for tokio_rustls::server::TlsStream<TcpStream> {
    fn socket(&mut self) -> &mut TcpStream {
        self.get_mut().0
    }
}

/// An accepted connection of another node, ready for HTTP/2.
pub struct Link {
    pub(crate) stream: Box<dyn ByteStream>,
    pub(crate) peer: LinkPeer,
    /// What has been read from `stream`, and must still be passed to HTTP/2.
    pub(crate) unread: Bytes,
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
        Self {
            peer: LinkPeer { address: socket.peer_addr().ok(), node: None },
            stream: Box::new(socket),
            unread: Bytes::new(),
        }
    }
}

/// The other end of the connection on which a call arrived.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkPeer {
    pub address: Option<SocketAddr>,
    /// The id in its certificate; `None` in plain text, and with a listener's certificate that names none.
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
    pub(crate) tcp: TcpConnector,
}

impl Service<Uri> for LinkConnector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let Self { tls, tcp } = self.clone();
        Box::pin(async move {
            let socket = tcp.connect(target).await?;
            timeout(HANDSHAKE_TIMEOUT, tls.connect(socket, tcp.host().to_owned())).await?.map(TokioIo::new)
        })
    }
}

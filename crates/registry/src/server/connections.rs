//! Accepts connections, and speaks TLS and HTTP/1.1 on them.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use klamm_client::{describe_tls_error, subject_of};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::RegistryTls;
use super::requests::{Client, Service};
use crate::tasks;

/// The most open connections per socket. Further ones wait to be accepted.
const CONNECTIONS_MAX: usize = 4_096;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection may stay open without sending the complete head of a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The largest head of a request. It may hold a large token.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A connection with or without TLS. Using it as a trait object compiles the HTTP server only once.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) async fn accept(socket: TcpListener, tls: Option<RegistryTls>, service: Arc<Service>) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let (stream, peer) = match socket.accept().await {
            Ok((stream, peer)) => (stream, SocketAddr::new(peer.ip().to_canonical(), peer.port())),
            Err(error) => {
                tracing::warn!(%error, "schema registry cannot accept connections");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let tls = tls.clone();
        let service = Arc::clone(&service);
        tasks::spawn(Box::pin(async move {
            if let Err(error) = serve(stream, peer, tls, service).await {
                tracing::debug!(%peer, error = describe_tls_error(&error), "connection to the schema registry ended");
            }
            drop(slot);
        }));
    }
}

async fn serve(
    stream: TcpStream,
    peer: SocketAddr,
    tls: Option<RegistryTls>,
    service: Arc<Service>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (stream, certified): (Box<dyn Stream>, _) = match tls {
        None => (Box::new(stream), None),
        Some(RegistryTls { server, names }) => {
            let stream =
                timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(server.config()).accept(stream)).await??;
            let subject = stream.get_ref().1.peer_certificates().and_then(|chain| subject_of(chain.first()?));
            let unnamed =
                || io::Error::other("no rule of ssl.principal.mapping.rules matches the certificate");
            let name = subject.map(|subject| names.apply(&subject).ok_or_else(unnamed)).transpose()?;
            (Box::new(stream), name.map(Arc::from))
        }
    };
    let client = Client { peer, certified };
    let respond = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        let responding = Arc::clone(&service).respond(client.clone(), request.map(Body::new));
        async move { Ok::<_, Infallible>(responding.await) }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    http.serve_connection(TokioIo::new(stream), respond).await.map_err(io::Error::other)
}

//! Serves calls of other nodes on connections that the caller has accepted.

pub(crate) mod first_bytes;
pub(crate) mod link_router;
pub(crate) mod rejection_log;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Connected;

use crate::channel::{FRAME_BYTES_MAX, HEADER_BYTES_MAX};
use crate::link::ByteStream;
use crate::{Link, LinkPeer, RejectionLog, TrafficClass};

/// Settings of [`serve`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerConfig {
    /// The most calls that one connection may have open at a time; more wait at the caller. Default 1,024.
    pub streams_per_connection_max: u32,
    /// How long a connection may be silent before a ping is sent. Default 2 s.
    pub keep_alive_interval: Duration,
    /// How long to wait for the response to a ping before closing the connection. Default 4 s.
    pub keep_alive_timeout: Duration,
    /// How long calls may continue after the shutdown has started; then their connections are closed. Streams that do
    /// not react to the shutdown last that long. Default 1 s.
    pub shutdown_grace: Duration,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            streams_per_connection_max: 1_024,
            keep_alive_interval: Duration::from_secs(2),
            keep_alive_timeout: Duration::from_secs(4),
            shutdown_grace: Duration::from_secs(1),
        }
    }
}

/// How many calls of one connection may be cancelled before this side has accepted them. A process that was paused
/// finds many of these, and must not treat them as a flood attack.
const RESET_STREAMS_MAX: usize = 1_024;
/// How many streams of one connection this side resets for protocol errors before it closes the connection. Each reset
/// is queued even if the caller reads nothing, and `tonic` turns the limit off unless it is set (RUSTSEC-2024-0003).
const STREAM_ERRORS_MAX: usize = 1_024;

/// The server could not be set up.
#[derive(Debug, thiserror::Error)]
#[error("cannot serve inter-node requests")]
pub struct ServeError(#[from] tonic::transport::Error);

/// Serves `routes` on the connections of `incoming`, until `shutdown` completes or `incoming` ends. Then waits until
/// all connections are closed, at most for `shutdown_grace`.
///
/// The caller may have peeked at the first bytes of a connection ([`first_bytes`](crate::first_bytes)), but must not
/// have read any. A failed connection does not affect the others. Malformed and misdirected calls are logged
/// ([`RejectionLog`]).
pub fn serve(
    routes: Routes,
    incoming: impl Stream<Item = io::Result<impl Into<Link> + 'static>> + Send + 'static,
    shutdown: impl Future<Output = ()> + Send + 'static,
    config: ServerConfig,
) -> BoxFuture<'static, Result<(), ServeError>> {
    let incoming = incoming.map(|accepted| accepted.map(Into::into));
    boxed(routes, Box::pin(incoming), Box::pin(shutdown), config)
}

/// Not generic, so that HTTP/2 is compiled once, and with the optimisation level of this crate instead of the caller's.
#[inline(never)]
fn boxed(
    routes: Routes,
    incoming: BoxStream<'static, io::Result<Link>>,
    shutdown: BoxFuture<'static, ()>,
    config: ServerConfig,
) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(serve_links(routes, incoming, shutdown, config))
}

async fn serve_links(
    routes: Routes,
    incoming: BoxStream<'static, io::Result<Link>>,
    shutdown: BoxFuture<'static, ()>,
    config: ServerConfig,
) -> Result<(), ServeError> {
    let (cut, stopping) = (CancellationToken::new(), CancellationToken::new());
    let severed = cut.clone();
    let incoming =
        incoming.map(move |accepted| accepted.map(|link| Severable::new(link, severed.clone()))).boxed();
    let grace = config.shutdown_grace;
    let until_shutdown = async {
        shutdown.await;
        stopping.cancel();
    };
    let mut server = builder(&config).layer(RejectionLog::new());
    let served = server.add_routes(routes).serve_with_incoming_shutdown(incoming, until_shutdown);
    let mut served = std::pin::pin!(served);
    tokio::select! {
        outcome = &mut served => return Ok(outcome?),
        () = grace_after(&stopping, grace) => cut.cancel(),
    };
    Ok(served.await?)
}

async fn grace_after(stopping: &CancellationToken, grace: Duration) {
    stopping.cancelled().await;
    tokio::time::sleep(grace).await;
}

fn builder(config: &ServerConfig) -> Server {
    // The traffic class is unknown before the first call, so every connection gets the largest windows.
    let limits = TrafficClass::Bulk.limits();
    Server::builder()
        .initial_stream_window_size(limits.stream_window_bytes)
        .initial_connection_window_size(limits.connection_window_bytes)
        .max_frame_size(FRAME_BYTES_MAX)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .max_concurrent_streams(config.streams_per_connection_max)
        .http2_max_pending_accept_reset_streams(Some(RESET_STREAMS_MAX))
        .http2_max_local_error_reset_streams(Some(STREAM_ERRORS_MAX))
        .http2_keepalive_interval(Some(config.keep_alive_interval))
        .http2_keepalive_timeout(Some(config.keep_alive_timeout))
}

/// A connection that can be cut from outside.
struct Severable {
    stream: Box<dyn ByteStream>,
    peer: LinkPeer,
    unread: Bytes,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
    is_cut: bool,
}

impl Severable {
    fn new(Link { stream, peer, unread }: Link, cut: CancellationToken) -> Self {
        Self { stream, peer, unread, cut: Box::pin(cut.cancelled_owned()), is_cut: false }
    }

    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.is_cut = self.is_cut || self.cut.as_mut().poll(cx).is_ready();
        if self.is_cut { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
    }
}

impl AsyncRead for Severable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        if !self.unread.is_empty() {
            let count = self.unread.len().min(buf.remaining());
            buf.put_slice(&self.unread.split_to(count));
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Severable {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Connected for Severable {
    type ConnectInfo = LinkPeer;

    fn connect_info(&self) -> LinkPeer {
        self.peer
    }
}

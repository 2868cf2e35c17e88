//! Serves the [urgent](crate::TrafficClass::is_urgent) connections of a listener on one runtime, and the rest on another.
//!
//! The first frame of an HTTP/2 connection has the caller's settings (RFC 9113, 3.4), and one of them marks it as
//! urgent.

use std::io;
use std::os::fd::AsFd as _;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::first_bytes::PREFACE;
use crate::traffic_class::URGENT_FRAME_BYTES_MAX;
use crate::{Link, ServeError, ServerConfig, serve};

/// How many connections may wait for each of the two servers.
const INCOMING_MAX: usize = 64;
/// How long the caller may take to send its settings.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(5);
/// The length of a frame's header (RFC 9113, 4.1).
const FRAME_HEADER_LEN: usize = 9;
/// The type of a SETTINGS frame, the length of each setting, and the id of `SETTINGS_MAX_FRAME_SIZE` (RFC 9113, 6.5).
const SETTINGS: u8 = 4;
const SETTING_LEN: usize = 6;
const MAX_FRAME_SIZE: [u8; 2] = [0, 5];

/// Passes each connection to one of two servers with the same routes. Clones share the servers.
#[derive(Clone, Debug)]
pub struct LinkRouter {
    urgent: mpsc::Sender<io::Result<Link>>,
    other: mpsc::Sender<io::Result<Link>>,
    other_runtime: Handle,
}

impl LinkRouter {
    /// Starts a server on each runtime. The returned future waits for their end after `shutdown`, and dropping it
    /// aborts them.
    pub fn start(
        routes: &Routes,
        urgent: &Handle,
        other: &Handle,
        shutdown: &CancellationToken,
    ) -> (Self, BoxFuture<'static, Result<(), ServeError>>) {
        let mut servers = JoinSet::new();
        let mut start_on = |runtime| {
            let (sender, incoming) = mpsc::channel::<io::Result<Link>>(INCOMING_MAX);
            let incoming = ReceiverStream::new(incoming);
            let shutdown = shutdown.clone().cancelled_owned();
            servers.spawn_on(serve(routes.clone(), incoming, shutdown, ServerConfig::default()), runtime);
            sender
        };
        let router = Self { urgent: start_on(urgent), other: start_on(other), other_runtime: other.clone() };
        let ended = async move {
            while let Some(ended) = servers.join_next().await {
                match ended {
                    Ok(result) => result?,
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    // The server's runtime has shut down.
                    Err(_) => {}
                }
            }
            Ok(())
        };
        (router, Box::pin(ended))
    }

    /// Passes on a connection that was accepted on the urgent runtime, or closes it if it sends no settings.
    pub async fn route(&self, mut link: Link) {
        match self.server_for(&mut link).await {
            // An error means that the server has stopped.
            Ok(server) => drop(server.send(Ok(link)).await),
            Err(error) => {
                tracing::debug!(?link, %error, "closed the connection of a node before its first call");
            }
        }
    }

    async fn server_for(&self, link: &mut Link) -> io::Result<&mpsc::Sender<io::Result<Link>>> {
        if tokio::time::timeout(SETTINGS_TIMEOUT, is_urgent(link)).await?? {
            return Ok(&self.urgent);
        }
        // A socket is polled by the runtime that has registered it. TLS does not give up its socket, so the
        // other runtime registers a duplicate.
        let socket = link.stream.socket();
        let duplicate = socket.as_fd().try_clone_to_owned()?;
        let _entered = self.other_runtime.enter();
        *socket = TcpStream::from_std(duplicate.into())?;
        Ok(&self.other)
    }
}

/// Reads the caller's settings. Any other beginning is left for HTTP/2 to reject.
async fn is_urgent(link: &mut Link) -> io::Result<bool> {
    let mut head = [0; PREFACE.len() + FRAME_HEADER_LEN];
    link.stream.read_exact(&mut head).await?;
    let mut settings = match head[PREFACE.len()..] {
        [0, 0, len, SETTINGS, ..] => vec![0; usize::from(len)],
        _ => Vec::new(),
    };
    link.stream.read_exact(&mut settings).await?;
    link.unread = [&head[..], &settings].concat().into();
    let mark = URGENT_FRAME_BYTES_MAX.to_be_bytes();
    Ok(settings.chunks(SETTING_LEN).any(|setting| setting.strip_prefix(&MAX_FRAME_SIZE) == Some(&mark)))
}

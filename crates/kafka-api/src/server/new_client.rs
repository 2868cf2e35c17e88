//! Takes an accepted client through its quotas, the queue of logins and TLS, and logs how its connection ends.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use klamm_protocol::FrameError;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::connection::Connection;
use crate::connection::transport::{Transport, is_abandoned};
use crate::dispatch::context::Peer;
use crate::errors::{CloseCause, RequestError};
use crate::login::handshake::{HANDSHAKE_TIMEOUT, HandshakeError, secure};
use crate::login::session::ListenerSecurity;
use crate::quotas::Admission;
use crate::scheduling::client::Client;
use crate::scheduling::logins::Login;
use crate::server::socket_server::SocketServer;

/// How often a login that waits checks whether its client is gone, so that its socket does not stay open.
const ABANDONED_CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn serve_client(
    server: Arc<SocketServer>,
    socket: TcpStream,
    peer: Peer,
    security: Arc<ListenerSecurity>,
    shutdown: CancellationToken,
) {
    server.metrics.opened();
    let cause = match unless_stopped(&server, &shutdown, admit(&server, &socket, &peer, &security)).await {
        Ok(login) => {
            let client =
                Arc::new(Client::new(&server.accounts, peer.listener.clone(), server.codec_threads.clone()));
            let work = async {
                let securing = async { Ok(secure(socket, &security, &peer, &server.handshakes).await?) };
                let (transport, session) = match unless_stopped(&server, &shutdown, Box::pin(securing)).await
                {
                    Ok(secured) => secured,
                    Err(cause) => return cause,
                };
                let peer = Peer { session: Arc::new(session), ..peer.clone() };
                Connection::new(server.clone(), transport, peer, client.clone()).run(shutdown.clone()).await
            };
            server.turns.run(&client, login, Box::pin(work).as_mut()).await
        }
        Err(CloseCause::Isolated) => {
            Transport::Plain(socket).reset();
            CloseCause::Isolated
        }
        Err(cause) => cause,
    };
    server.metrics.closed(&cause);
    report(&server, &peer, &cause);
}

/// Waits until the connection may begin. The result is `None` on a listener without TLS and SASL.
async fn admit(
    server: &SocketServer,
    socket: &TcpStream,
    peer: &Peer,
    security: &ListenerSecurity,
) -> Result<Option<Login>, CloseCause> {
    if server.rejects_all() {
        return Err(CloseCause::Isolated);
    }
    apply_connection_quotas(server, peer.address).await?;
    // Checked here as well to save the TLS handshake. The delay keeps the client from reconnecting at once.
    if let Some(sasl) = security.sasl.as_ref().filter(|_| server.logins.blocks(peer.address.ip())) {
        sleep(sasl.failure_delay).await;
        return Err(CloseCause::LoginFailureRate);
    }
    wait_for_login(server, socket, peer, security).await
}

async fn unless_stopped<T>(
    server: &SocketServer,
    shutdown: &CancellationToken,
    step: impl Future<Output = Result<T, CloseCause>>,
) -> Result<T, CloseCause> {
    let stopping = async {
        shutdown.cancelled().await;
        // If the cause is the broker's isolation, the handshake may finish, so that the connection can then
        // be ended with a TCP reset.
        if server.rejects_all() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        () = stopping => Err(CloseCause::Shutdown),
        outcome = step => outcome,
    }
}

/// Waits for the client's first bytes, and then for its place among the logins.
async fn wait_for_login(
    server: &SocketServer,
    socket: &TcpStream,
    peer: &Peer,
    security: &ListenerSecurity,
) -> Result<Option<Login>, CloseCause> {
    let (patience, silent) = match (&security.tls, &security.sasl) {
        (None, None) => return Ok(None),
        (Some(_), _) => (HANDSHAKE_TIMEOUT, HandshakeError::Silent.into()),
        (None, Some(_)) => {
            (Duration::from_millis(server.config.request_read_timeout_ms), CloseCause::SlowRequest)
        }
    };
    timeout(patience, socket.readable()).await.map_err(|_| silent)??;
    let since = Instant::now();
    let mut beginning = pin!(server.login_queue.begin(&peer.listener));
    loop {
        let login = timeout(ABANDONED_CHECK_INTERVAL, &mut beginning).await;
        if is_abandoned(socket, since.elapsed()) {
            return Err(CloseCause::Abandoned);
        }
        if let Ok(login) = login {
            return Ok(Some(login));
        }
    }
}

/// Runs before the TLS handshake, which is the expensive part of a new connection.
async fn apply_connection_quotas(server: &SocketServer, address: SocketAddr) -> Result<(), CloseCause> {
    let (delay, outcome) =
        match server.table.quotas.as_ref().map(|quotas| quotas.admit_connection(address.ip())) {
            None | Some(Admission::ServeAfter(Duration::ZERO)) => return Ok(()),
            Some(Admission::ServeAfter(delay)) => (delay, Ok(())),
            Some(Admission::CloseAfter(delay)) => (delay, Err(CloseCause::ConnectionRate)),
        };
    sleep(delay).await;
    outcome
}

fn report(server: &SocketServer, peer: &Peer, cause: &CloseCause) {
    let connection = peer.connection.get();
    let is_first = |kind| server.is_first_rejection(peer.address.ip(), kind);
    match cause {
        // The first bytes of a TLS handshake, read as the length of a request.
        CloseCause::Rejected(RequestError::Frame(FrameError::TooLong {
            len: 0x1603_0000..0x1604_0000,
            ..
        })) if is_first("unexpected TLS") => {
            tracing::warn!(
                connection, peer = %peer.address, listener = %peer.listener,
                "closed connection: the client uses TLS, and the listener does not; check its security.protocol"
            );
        }
        CloseCause::Rejected(error @ RequestError::Frame(FrameError::TooLong { .. }))
            if is_first("request") =>
        {
            tracing::warn!(
                connection, peer = %peer.address, %error,
                "closed connection: invalid request, or one above socket.request.max.bytes, which a small memory budget lowers"
            );
        }
        CloseCause::Rejected(error) if is_first("request") => {
            tracing::warn!(connection, peer = %peer.address, %error, "closed connection: invalid request");
        }
        CloseCause::Handshake(error)
            if server.logged.is_first(peer.address.ip(), error.kind(), &error.to_string()) =>
        {
            tracing::warn!(
                connection, peer = %peer.address, listener = %peer.listener, %error,
                "closed connection: TLS could not begin"
            );
        }
        CloseCause::LoginFailureRate if is_first("failed logins") => {
            tracing::warn!(connection, peer = %peer.address, "closed connection: {cause}");
        }
        CloseCause::PrincipalConnections(_) if is_first("principal") => {
            tracing::warn!(connection, peer = %peer.address, "closed connection: {cause}");
        }
        CloseCause::Unanswerable(error) => {
            tracing::warn!(
                connection, peer = %peer.address, %error,
                "closed connection: response could not be sent"
            );
        }
        CloseCause::Unreadable(error) => {
            tracing::warn!(
                connection, peer = %peer.address, %error,
                "closed connection in the middle of a response: records could not be read"
            );
        }
        cause => tracing::debug!(connection, peer = %peer.address, %cause, "connection closed"),
    }
}

//! The start of a connection: the TLS handshake, and what it says about the client.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use klamm_security::Principal;
use klamm_security::audit::AuditEvent;
use klamm_security::tls::{describe, subject_of};
use rustls::InvalidMessage;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::audit::{ConnectionAudit, shortened};
use crate::connection::transport::Transport;
use crate::dispatch::context::Peer;
use crate::login::session::{ListenerSecurity, ListenerTls, Session};
use crate::server::pending_connections::PendingConnections;

/// How long a client may take for the TLS handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a connection did not begin.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error("plain request on a listener with TLS; the client needs security.protocol SSL or SASL_SSL")]
    PlainText,
    #[error("TLS handshake failed: {}; each side must trust the certificate of the other", describe(.0))]
    Tls(#[source] io::Error),
    #[error("too many TLS handshakes are in progress, and this one was the oldest")]
    Displaced,
    #[error("no TLS handshake within {HANDSHAKE_TIMEOUT:?}")]
    Silent,
    #[error("no rule of ssl.principal.mapping.rules matches the certificate of {0:?}")]
    Unnamed(String),
}

impl HandshakeError {
    fn of(error: io::Error) -> Self {
        match error.get_ref().and_then(|source| source.downcast_ref()) {
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => Self::PlainText,
            _ => Self::Tls(error),
        }
    }

    /// Whether the client only connected and left, as health checks do.
    fn is_disconnect(&self) -> bool {
        matches!(self, Self::Tls(error) if error.kind() != io::ErrorKind::InvalidData)
    }

    /// The kind of failure. Logging is limited for each kind separately, so that the disconnects of health
    /// checks do not hide a misconfigured client.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Tls(_) if self.is_disconnect() => "disconnect",
            Self::Tls(_) => "TLS",
            Self::PlainText => "plain text",
            Self::Displaced | Self::Silent => "slow",
            Self::Unnamed(_) => "unnamed",
        }
    }
}

/// # Errors
/// [`HandshakeError`]; the connection must be closed.
pub(crate) async fn secure(
    socket: TcpStream,
    security: &ListenerSecurity,
    peer: &Peer,
    handshakes: &PendingConnections,
) -> Result<(Transport, Session), HandshakeError> {
    let audit = security.audit.clone().map(|log| ConnectionAudit {
        log,
        peer: peer.address,
        listener: peer.listener.clone(),
    });
    let secured = match &security.tls {
        Some(tls) => tokio::select! {
            biased;
            secured = shake_hands(socket, tls, security.sasl.is_none()) => secured,
            () = handshakes.enter().displaced() => Err(HandshakeError::Displaced),
        },
        None => Ok((Transport::Plain(socket), None)),
    };
    match (&audit, &secured) {
        (Some(audit), Ok((_, Some(principal)))) => {
            audit.record(Some(principal), AuditEvent::Login { mechanism: "SSL" });
        }
        (Some(audit), Err(error)) if !error.is_disconnect() => {
            audit.record(None, AuditEvent::LoginFailed { reason: shortened(&error.to_string()) });
        }
        _ => {}
    }
    let (transport, by_certificate) = secured?;
    let mut session = match &security.sasl {
        Some(sasl) => Session::expecting(sasl.clone()),
        None => Session::of(by_certificate.unwrap_or_else(Principal::anonymous)),
    };
    session.audit = audit.map(Arc::new);
    Ok((transport, session))
}

async fn shake_hands(
    socket: TcpStream,
    tls: &ListenerTls,
    names_client: bool,
) -> Result<(Transport, Option<Principal>), HandshakeError> {
    let accepting = TlsAcceptor::from(tls.server.config()).accept(socket);
    let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, accepting).await;
    let stream = accepted.map_err(|_| HandshakeError::Silent)?.map_err(HandshakeError::of)?;
    let (socket, session) = stream.into_inner();
    let subject =
        session.peer_certificates().filter(|_| names_client).and_then(|chain| subject_of(chain.first()?));
    let principal = match subject {
        Some(subject) => match tls.names.apply(&subject) {
            Some(name) => Some(Principal::user(&name)),
            None => return Err(HandshakeError::Unnamed(subject)),
        },
        None => None,
    };
    Ok((Transport::tls(socket, session), principal))
}

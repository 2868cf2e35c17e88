//! The start of a connection: the TLS handshake, and what it says about the client.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use klamm_security::Principal;
use klamm_security::audit::AuditEvent;
use klamm_security::tls::subject_of;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::audit::{ConnectionAudit, shortened};
use crate::dispatch::Peer;
use crate::session::{ListenerSecurity, ListenerTls, Session};
use crate::transport::Transport;

/// How long a client may take for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a connection did not begin.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// Often a client that speaks plain text.
    #[error(
        "TLS handshake failed: {0}; the client needs security.protocol SSL or SASL_SSL and must trust the certificate"
    )]
    Tls(#[source] io::Error),
    #[error("no TLS handshake within {HANDSHAKE_TIMEOUT:?}")]
    Silent,
    #[error("no rule of ssl.principal.mapping.rules matches the certificate of {0:?}")]
    Unnamed(String),
}

/// # Errors
/// [`HandshakeError`]; the connection must be closed.
pub(crate) async fn secure(
    socket: TcpStream,
    security: &ListenerSecurity,
    peer: &Peer,
) -> Result<(Transport, Session), HandshakeError> {
    let audit = security.audit.clone().map(|log| ConnectionAudit {
        log,
        peer: peer.address,
        listener: peer.listener.clone(),
    });
    let secured = match &security.tls {
        Some(tls) => shake_hands(socket, tls).await,
        None => Ok((Transport::Plain(socket), None)),
    };
    match (&audit, &secured) {
        (Some(audit), Ok((_, Some(principal)))) if security.sasl.is_none() => {
            audit.record(Some(principal), AuditEvent::Login { mechanism: "SSL" });
        }
        // Health checks connect and leave.
        (_, Err(HandshakeError::Tls(error))) if error.kind() != io::ErrorKind::InvalidData => {}
        (Some(audit), Err(error)) => {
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
) -> Result<(Transport, Option<Principal>), HandshakeError> {
    let accepting = TlsAcceptor::from(tls.server.config()).accept(socket);
    let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, accepting).await;
    let stream = accepted.map_err(|_| HandshakeError::Silent)?.map_err(HandshakeError::Tls)?;
    let (socket, session) = stream.into_inner();
    let subject = session.peer_certificates().and_then(|chain| subject_of(chain.first()?));
    let principal = match subject {
        Some(subject) => match tls.names.apply(&subject) {
            Some(name) => Some(Principal::user(&name)),
            None => return Err(HandshakeError::Unnamed(subject)),
        },
        None => None,
    };
    Ok((Transport::tls(socket, session), principal))
}

//! Distinguishes HTTP/2 from the Kafka protocol on one listener.

use std::io;
use std::time::Duration;

use rustix::net::RecvFlags;
use tokio::io::Interest;
use tokio::net::TcpStream;

use crate::LinkKind;
use crate::probe::PROBE_PREFACE;

/// The first bytes of every HTTP/2 connection (RFC 9113, 3.4).
pub(super) const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The protocol of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// Calls of another node, in plain text.
    Http2,
    /// Calls of another node, with mutual TLS.
    NodeTls(LinkKind),
    /// A [probe](crate::probe_node) by another node.
    Probe,
    /// Everything else: requests of Kafka clients, or invalid bytes, which the Kafka server rejects.
    Kafka,
}

/// Why a connection's protocol is not known.
#[derive(Debug, thiserror::Error)]
pub enum FirstBytesError {
    /// The peer closed the connection before it had sent enough bytes.
    #[error("closed before its first bytes")]
    Closed,
    /// The peer did not send enough bytes in time.
    #[error("sent nothing for {timeout:?}")]
    Silent { timeout: Duration },
    /// The connection failed.
    #[error("cannot be read")]
    Io(#[from] io::Error),
}

/// Detects the protocol by the first bytes, which stay in the socket for the server. Waits up to `timeout` until
/// there are enough.
///
/// A Kafka request starts with its length, so one that starts like any preface would be 1.3 GB long.
///
/// # Errors
/// [`FirstBytesError`]; the caller should close the connection then.
pub async fn first_bytes(stream: &TcpStream, timeout: Duration) -> Result<Protocol, FirstBytesError> {
    match tokio::time::timeout(timeout, decide(stream)).await {
        Ok(outcome) => outcome,
        Err(_) => Err(FirstBytesError::Silent { timeout }),
    }
}

async fn decide(stream: &TcpStream) -> Result<Protocol, FirstBytesError> {
    loop {
        let ready = stream.ready(Interest::READABLE).await?;
        // Report `WouldBlock` for too few bytes. That clears the readiness, so the loop waits for more instead of
        // spinning.
        let outcome = stream.try_io(Interest::READABLE, || match peek(stream)? {
            Peeked::Undecided => Err(io::ErrorKind::WouldBlock.into()),
            decided => Ok(decided),
        });
        match outcome {
            Ok(Peeked::Is(protocol)) => return Ok(protocol),
            Ok(Peeked::Closed | Peeked::Undecided) => return Err(FirstBytesError::Closed),
            // The peer has closed its side, so no more bytes will arrive.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && ready.is_read_closed() => {
                return Err(FirstBytesError::Closed);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// The likely protocol of a connection that is not HTTP/2, by the bytes received so far. Its name helps to find a
/// client that uses the wrong port.
pub fn likely_protocol(stream: &TcpStream) -> &'static str {
    let mut buffer = [0; PREFACE.len()];
    let seen = rustix::net::recv(stream, &mut buffer, RecvFlags::PEEK);
    let length = seen.map_or(0, |(_, length)| length);
    match buffer.get(..length).unwrap_or(&buffer) {
        // A TLS handshake record.
        [0x16, 0x03, ..] => "TLS",
        [b'A'..=b'Z', ..] => "HTTP/1, or another protocol of text",
        // The length of a request, which is below 16 MiB except for the largest batches.
        [0, ..] => "Kafka's protocol",
        _ => "no known protocol",
    }
}

enum Peeked {
    Is(Protocol),
    Undecided,
    Closed,
}

fn peek(stream: &TcpStream) -> io::Result<Peeked> {
    let mut buffer = [0; PREFACE.len()];
    let (_, length) = rustix::net::recv(stream, &mut buffer, RecvFlags::PEEK)?;
    let seen = buffer.get(..length).unwrap_or(&buffer);
    let tls = |kind: LinkKind| (&kind.preface()[..], Protocol::NodeTls(kind));
    let prefaces = [
        (&PREFACE[..], Protocol::Http2),
        tls(LinkKind::ClusterSecret),
        tls(LinkKind::Listener),
        (&PROBE_PREFACE[..], Protocol::Probe),
    ];
    Ok(match prefaces.iter().find(|(preface, _)| seen.starts_with(preface)) {
        Some((_, protocol)) => Peeked::Is(*protocol),
        None if seen.is_empty() => Peeked::Closed,
        None if prefaces.iter().any(|(preface, _)| preface.starts_with(seen)) => Peeked::Undecided,
        None => Peeked::Is(Protocol::Kafka),
    })
}

#[cfg(test)]
#[path = "first_bytes_test.rs"]
mod tests;

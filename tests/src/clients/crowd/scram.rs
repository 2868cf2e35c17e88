//! Logins by TLS and SCRAM-SHA-512 (RFC 5802) that cost a node all the usual work, and the crowd little.

use std::io;
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use klamm_protocol::messages::{ApiVersionsRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use ring::{digest, hmac, pbkdf2};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::client::Resumption;

use super::wire::{self, Stream};

/// The login that all members of a crowd share.
#[derive(Clone, Debug)]
pub struct SecureLogin {
    tls: Arc<ClientConfig>,
    user: &'static str,
    password: &'static str,
    /// Deriving it for each login, as our client does, would take nearly as long as the node's part.
    client_key: OnceLock<hmac::Tag>,
}

impl SecureLogin {
    pub fn new(tls: &ClientConfig, user: &'static str, password: &'static str) -> Self {
        let mut tls = tls.clone();
        // The members stand for separate processes, which cannot resume each other's sessions.
        tls.resumption = Resumption::disabled();
        Self { tls: Arc::new(tls), user, password, client_key: OnceLock::new() }
    }

    pub(super) async fn log_in(&self, socket: TcpStream, client_id: &str, nonce: u64) -> io::Result<Stream> {
        let handshake =
            TlsConnector::from(Arc::clone(&self.tls)).connect(socket.peer_addr()?.ip().into(), socket);
        let mut stream: Stream = Box::new(handshake.await?);
        wire::call(&mut stream, client_id, &ApiVersionsRequest::default(), 0).await?;
        let mechanism = "SCRAM-SHA-512".to_owned();
        wire::call(&mut stream, client_id, &SaslHandshakeRequest { mechanism }, 1).await?;
        let first = format!("n={},r={nonce:024x}", self.user);
        let challenge = authenticate(&mut stream, client_id, format!("n,,{first}")).await?;
        let last = self.final_message(&first, &challenge).ok_or(io::ErrorKind::InvalidData)?;
        authenticate(&mut stream, client_id, last).await?;
        Ok(stream)
    }

    fn final_message(&self, first: &str, challenge: &str) -> Option<String> {
        let field = |name| challenge.split(',').find_map(|field| field.strip_prefix(name));
        let sign =
            |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, key), text.as_bytes());
        let salt = BASE64_STANDARD.decode(field("s=")?).ok()?;
        let iterations = field("i=")?.parse().ok()?;
        let key = self.client_key.get_or_init(|| {
            let mut salted = [0; digest::SHA512_OUTPUT_LEN];
            pbkdf2::derive(
                pbkdf2::PBKDF2_HMAC_SHA512,
                iterations,
                &salt,
                self.password.as_bytes(),
                &mut salted,
            );
            sign(&salted, "Client Key")
        });
        let last = format!("c=biws,r={}", field("r=")?);
        let stored_key = digest::digest(&digest::SHA512, key.as_ref());
        let signature = sign(stored_key.as_ref(), &format!("{first},{challenge},{last}"));
        let proof: Vec<u8> = key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        Some(format!("{last},p={}", BASE64_STANDARD.encode(proof)))
    }
}

async fn authenticate(stream: &mut Stream, client_id: &str, message: String) -> io::Result<String> {
    let request = SaslAuthenticateRequest { auth_bytes: message.into() };
    let response = wire::call(stream, client_id, &request, 1).await?;
    match response.error_code {
        0 => Ok(String::from_utf8_lossy(&response.auth_bytes).into_owned()),
        _ => Err(io::ErrorKind::PermissionDenied.into()),
    }
}

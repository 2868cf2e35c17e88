//! Mutual TLS between the nodes of a cluster: from a secret that they share, or from the credentials of a
//! listener.
//!
//! Every node derives the same certificate authority from the secret, and issues itself a certificate with
//! its node id. The key of that certificate exists only in the memory of the process. Certificates do not
//! expire: a process that could leak its key also has the secret, and a wrong clock must not split a cluster.

use std::num::NonZeroU32;
use std::sync::Arc;

use klamm_types::BrokerId;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PKCS_ED25519};
use ring::{hkdf, hmac, pbkdf2};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::X25519;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};

use super::config::{client_config, read_key, server_config_with, subject_of};
use super::crypto::provider;
use super::settings::{ClientAuth, TlsError, TlsSettings};
use super::trust::{Usage, parse, verify_chain};
use crate::secret::Secret;

/// A certificate lets an attacker test guesses of the secret offline, so it must not be a password.
const SECRET_BYTES_MIN: usize = 32;
/// The PKCS#8 encoding of an Ed25519 key, up to its 32 bytes (RFC 8410, section 7).
const ED25519_PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Both ends of a node's links.
#[derive(Clone, Debug)]
pub struct NodeTls {
    pub client: Arc<ClientConfig>,
    pub server: Arc<ServerConfig>,
}

/// Why a cluster secret cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum NodeSecretError {
    #[error(
        "a secret needs {SECRET_BYTES_MIN} or more random characters on one line; create one with `openssl rand -base64 32`"
    )]
    TooShort,
    #[error("cannot derive a key from the secret")]
    Derivation,
    #[error("cannot issue a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("cannot set up TLS: {0}")]
    Tls(#[from] rustls::Error),
    #[error("cannot verify certificates: {0}")]
    Verifier(#[from] VerifierBuilderError),
}

impl NodeTls {
    /// The name in the certificates of all nodes. It is never resolved.
    pub const SERVER_NAME: &'static str = "node.klamm.invalid";

    /// `secrets` has one secret per line. The first signs this node's certificate and all are trusted, so
    /// that a secret can be replaced by rolling restarts.
    pub fn new(secrets: &Secret, node: BrokerId) -> Result<Self, NodeSecretError> {
        let lines = secrets.expose().split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        let authorities =
            lines.filter(|line| !line.is_empty()).map(authority).collect::<Result<Vec<_>, _>>()?;
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            roots.add(authority.der().clone())?;
        }
        let roots = Arc::new(roots);

        let key = KeyPair::generate_for(&PKCS_ED25519)?;
        let mut params = CertificateParams::new([Self::SERVER_NAME.to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, format!("node-{node}"));
        let issuer = authorities.first().ok_or(NodeSecretError::TooShort)?;
        let chain = vec![params.signed_by(&key, issuer)?.der().clone()];
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());

        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider()).build()?;
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key().into())?;
        // All nodes have the same server name, so a client would offer a ticket to the wrong one.
        server.send_tls13_tickets = 0;
        // Late pings open new connections, so a costly handshake would slow a slow node further. X25519 costs
        // a fraction of P-384, and is as strong as the Ed25519 of the certificates.
        let cheap = CryptoProvider { kx_groups: vec![X25519], ..Arc::unwrap_or_clone(provider()) };
        let client = ClientConfig::builder_with_provider(cheap.into())
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key.into())?;
        Ok(Self { client: Arc::new(client), server: Arc::new(server) })
    }

    /// From the key store and trust store of an `SSL` listener. Both ends show the listener's certificate.
    pub fn of_stores(settings: &TlsSettings, verifies_host: bool) -> Result<Self, TlsError> {
        let TlsSettings { key_store, key_password, trust_store, .. } = settings;
        let trusted = trust_store.as_ref().ok_or(TlsError::NoTrustStore)?;
        let required = TlsSettings { client_auth: ClientAuth::Required, ..settings.clone() };
        Ok(Self {
            client: client_config(trusted, Some(key_store), key_password.as_ref(), verifies_host)?,
            server: server_config_with(
                read_key(settings, Usage::Server)?,
                &required,
                usages_of_caller(settings),
            )?,
        })
    }

    /// Checks that a node with the same stores would accept this one on that `side` of a link.
    ///
    /// `alike` says that the other end is expected to have the same trust store. Otherwise an unknown issuer
    /// passes. A self-signed certificate passes unless it has expired, since the other end may trust it
    /// directly. A certificate that is not valid yet passes too, since it becomes valid by itself.
    pub fn check_own(settings: &TlsSettings, side: Usage, alike: bool) -> Result<(), TlsError> {
        let trusted = settings.trust_store.as_ref().ok_or(TlsError::NoTrustStore)?;
        let chain = read_key(settings, side)?.chain;
        let own = chain.first().and_then(|own| parse(own).ok());
        let is_self_signed = own.is_some_and(|own| own.subject().as_raw() == own.issuer().as_raw());
        let usages = match side {
            Usage::Client => usages_of_caller(settings),
            Usage::Server => &[Usage::Server],
        };
        match verify_chain(trusted, &chain, usages) {
            Err(TlsError::Refused(rustls::Error::InvalidCertificate(error))) => match error {
                CertificateError::NotValidYetContext { .. } => Ok(()),
                CertificateError::UnknownIssuer if !alike => Ok(()),
                _ if is_self_signed && !matches!(error, CertificateError::ExpiredContext { .. }) => Ok(()),
                error => Err(TlsError::Refused(error.into())),
            },
            outcome => outcome,
        }
    }

    /// Encrypts, but authenticates neither end: anyone can issue these certificates. For use with a
    /// [`LinkPassword`].
    pub fn unauthenticated(node: BrokerId) -> Result<Self, NodeSecretError> {
        Self::new(&Secret::new("the public authority of links with a password"), node)
    }

    /// The node id in a verified certificate.
    pub fn node_of(certificate: &CertificateDer<'_>) -> Option<BrokerId> {
        subject_of(certificate)?.strip_prefix("CN=node-")?.parse().ok().map(BrokerId)
    }
}

/// The usages of which a calling node's certificate must allow one. Kafka's brokers show no certificate to a
/// listener that asks for none, so theirs may allow only `serverAuth`, as those of public authorities do. A
/// Klamm node always shows its certificate, so that usage is accepted on such a listener.
fn usages_of_caller(settings: &TlsSettings) -> &'static [Usage] {
    match settings.client_auth {
        ClientAuth::None => &[Usage::Client, Usage::Server],
        ClientAuth::Requested | ClientAuth::Required => &[Usage::Client],
    }
}

/// The password with which nodes log in to each other on a SASL listener.
///
/// No certificate is derived from it, since anyone who connects could then test guesses offline. Instead,
/// both ends of a TLS session sign a value that only that session has.
#[derive(Debug)]
pub struct LinkPassword(hmac::Key);

impl LinkPassword {
    pub fn new(password: &Secret) -> Self {
        const ITERATIONS: NonZeroU32 = NonZeroU32::new(16_384).unwrap();
        let mut key = [0; 32];
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            ITERATIONS,
            b"klamm node links",
            password.expose(),
            &mut key,
        );
        Self(hmac::Key::new(hmac::HMAC_SHA256, &key))
    }

    pub fn sign(&self, challenge: &[u8]) -> Vec<u8> {
        hmac::sign(&self.0, challenge).as_ref().to_vec()
    }
}

fn authority(secret: &[u8]) -> Result<CertifiedIssuer<'static, KeyPair>, NodeSecretError> {
    if secret.len() < SECRET_BYTES_MIN {
        return Err(NodeSecretError::TooShort);
    }
    let mut seed = [0; 32];
    hkdf::Salt::new(hkdf::HKDF_SHA256, b"klamm node links")
        .extract(secret)
        .expand(&[b"certificate authority 1"], hkdf::HKDF_SHA256)
        .and_then(|derived| derived.fill(&mut seed))
        .map_err(|_| NodeSecretError::Derivation)?;
    let key = PrivatePkcs8KeyDer::from([ED25519_PKCS8_PREFIX, &seed].concat());
    let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ED25519)?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "Klamm cluster");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    Ok(CertifiedIssuer::self_signed(params, key)?)
}

#[cfg(test)]
mod tests {
    use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1};
    use rustls::{ClientConnection, Connection, HandshakeKind, ServerConnection};

    use super::*;

    /// Each letter stands for one secret.
    fn node(letters: &str, id: i32) -> NodeTls {
        let lines: String = letters.chars().map(|letter| letter.to_string().repeat(32) + "\r\n").collect();
        NodeTls::new(&Secret::new(lines), BrokerId(id)).unwrap()
    }

    /// Returns the server's end.
    fn shake_hands(
        client: Arc<ClientConfig>,
        server: Arc<ServerConfig>,
    ) -> Result<Connection, rustls::Error> {
        let name = NodeTls::SERVER_NAME.try_into().unwrap();
        let mut client = Connection::from(ClientConnection::new(client, name)?);
        let mut server = Connection::from(ServerConnection::new(server)?);
        let send = |from: &mut Connection, to: &mut Connection| {
            while from.wants_write() {
                let mut bytes = Vec::new();
                from.write_tls(&mut bytes).unwrap();
                to.read_tls(&mut bytes.as_slice()).unwrap();
                to.process_new_packets()?;
            }
            Ok::<(), rustls::Error>(())
        };
        while client.wants_write() {
            send(&mut client, &mut server)?;
            send(&mut server, &mut client)?;
        }
        Ok(server)
    }

    /// The id of the caller, as the server sees it.
    fn connect(caller: &str, server: &str) -> Result<Option<BrokerId>, rustls::Error> {
        let server = shake_hands(node(caller, 7).client, node(server, 1).server)?;
        Ok(NodeTls::node_of(&server.peer_certificates().unwrap()[0]))
    }

    /// The documentation describes this choice of the library, which a new version of it may change.
    #[test]
    fn a_server_takes_p384_whenever_it_is_offered() {
        use HandshakeKind::{Full, FullWithHelloRetryRequest};
        for (kx_groups, chosen, kind) in [
            (provider().kx_groups.clone(), SECP384R1, Full),
            (vec![X25519, SECP256R1, SECP384R1], SECP384R1, FullWithHelloRetryRequest),
            (vec![X25519, SECP256R1], X25519, Full),
            (vec![SECP256R1], SECP256R1, Full),
        ] {
            let mut roots = RootCertStore::empty();
            roots.add(authority(&[b'a'; 32]).unwrap().der().clone()).unwrap();
            let provider = CryptoProvider { kx_groups, ..Arc::unwrap_or_clone(provider()) };
            let client = ClientConfig::builder_with_provider(provider.into())
                .with_protocol_versions(&[&TLS13])
                .unwrap()
                .with_root_certificates(roots)
                .with_client_cert_resolver(node("a", 7).client.client_auth_cert_resolver.clone());
            let server = shake_hands(client.into(), node("a", 1).server).unwrap();
            assert_eq!(server.negotiated_key_exchange_group().unwrap().name(), chosen.name());
            assert_eq!(server.handshake_kind(), Some(kind));
        }
    }

    #[test]
    fn nodes_agree_on_x25519_without_another_round_trip() {
        let server = shake_hands(node("a", 7).client, node("a", 1).server).unwrap();
        assert_eq!(server.negotiated_key_exchange_group().unwrap().name(), X25519.name());
        assert_eq!(server.handshake_kind(), Some(HandshakeKind::Full));
    }

    #[test]
    fn nodes_connect_in_every_step_of_replacing_the_secret() {
        for (one, other) in [("a", "a"), ("a", "ab"), ("ab", "ba"), ("ba", "b")] {
            assert_eq!(connect(one, other), Ok(Some(BrokerId(7))));
            assert_eq!(connect(other, one), Ok(Some(BrokerId(7))));
        }
    }

    #[test]
    fn both_ends_reject_a_certificate_of_another_secret() {
        assert!(connect("ba", "a").is_err());
        assert!(connect("a", "ba").is_err());
    }

    #[test]
    fn a_short_secret_is_rejected() {
        for secret in ["", "\n", "password"] {
            assert!(matches!(
                NodeTls::new(&Secret::new(secret), BrokerId(1)),
                Err(NodeSecretError::TooShort)
            ));
        }
    }
}

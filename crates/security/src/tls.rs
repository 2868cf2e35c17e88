//! TLS of listeners, from the key stores that work with Apache Kafka.

mod jks;
mod name_rules;
mod node;
mod reload;
mod store;
mod trust;

use std::path::PathBuf;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::Secret;
use trust::{ClientCertificates, ServerCertificates};

pub use name_rules::{NameRuleError, NameRules};
pub use node::{LinkPassword, NodeSecretError, NodeTls};
pub use reload::{ServerTls, StoreWatch};
pub use store::{KeyMaterial, StoreError};

/// `ssl.client.auth`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClientAuth {
    #[default]
    None,
    /// A client without a certificate is anonymous; a bad one is still refused.
    Requested,
    Required,
}

/// Where keys or certificates are.
#[derive(Clone, Debug)]
pub enum Store {
    /// A file of any supported format; its first bytes decide which.
    File { path: PathBuf, password: Option<Secret> },
    /// PEM in the settings themselves.
    Inline { key: Option<Secret>, certificates: String },
}

/// The TLS settings of a listener.
#[derive(Clone, Debug)]
pub struct TlsSettings {
    pub key_store: Store,
    /// `ssl.key.password`.
    pub key_password: Option<Secret>,
    pub trust_store: Option<Store>,
    pub client_auth: ClientAuth,
    /// `ssl.enabled.protocols`.
    pub versions: Vec<String>,
    /// `ssl.allow.dn.changes`.
    pub allow_subject_changes: bool,
    /// `ssl.allow.san.changes`.
    pub allow_host_changes: bool,
}

/// Why a listener cannot have TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("the key store {0}")]
    KeyStore(#[source] StoreError),
    #[error("the trust store {0}")]
    TrustStore(#[source] StoreError),
    #[error("ssl.client.auth needs a trust store: set ssl.truststore.location")]
    NoTrustStore,
    #[error("the private key cannot be used: {0}")]
    Key(#[source] rustls::Error),
    #[error("the private key does not belong to the certificate")]
    WrongKey,
    #[error("the subject changes from {old} to {new}; ssl.allow.dn.changes=true allows that")]
    SubjectChanged { old: String, new: String },
    #[error("the new certificate is not valid for {host}; ssl.allow.san.changes=true allows that")]
    HostRemoved { host: String },
    #[error("{0} is not a supported version of TLS: use TLSv1.2 and TLSv1.3")]
    Version(String),
    #[error("a trusted certificate cannot be used: {0}")]
    Root(#[source] rustls::Error),
    #[error("the settings cannot be used: {0}")]
    Config(#[source] rustls::Error),
}

/// The cryptography of all connections.
#[must_use]
#[expect(
    deprecated,
    reason = "the other provider needs a C library of its own; ring lacks only post-quantum key exchange"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Reads the stores and makes the configuration of a server.
///
/// # Errors
/// [`TlsError`].
pub fn server_config(settings: &TlsSettings) -> Result<Arc<ServerConfig>, TlsError> {
    server_config_with(read_key(settings)?, settings)
}

/// The certificates in a trust store.
///
/// # Errors
/// [`TlsError::TrustStore`].
pub fn trusted_certificates(store: &Store) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    store::read_trusted(store).map(|content| content.certificates).map_err(TlsError::TrustStore)
}

fn read_key(settings: &TlsSettings) -> Result<KeyMaterial, TlsError> {
    store::read_key(&settings.key_store, settings.key_password.as_ref()).map_err(TlsError::KeyStore)
}

fn server_config_with(material: KeyMaterial, settings: &TlsSettings) -> Result<Arc<ServerConfig>, TlsError> {
    let provider = provider();
    let certified = certified_key(material, &provider)?;
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&versions(&settings.versions)?).map_err(TlsError::Config)?;
    let builder = match (settings.client_auth, &settings.trust_store) {
        (ClientAuth::None, _) => builder.with_no_client_auth(),
        (_, None) => return Err(TlsError::NoTrustStore),
        (client_auth, Some(store)) => {
            builder.with_client_cert_verifier(Arc::new(ClientCertificates::new(store, client_auth)?))
        }
    };
    Ok(Arc::new(builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))))
}

/// The configuration of a client that trusts the certificates of `trusted`, and shows that of `own`.
///
/// # Errors
/// [`TlsError`].
pub fn client_config(
    trusted: &Store,
    own: Option<&Store>,
    key_password: Option<&Secret>,
    verifies_host: bool,
) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = provider();
    let verifier = Arc::new(ServerCertificates::new(trusted, verifies_host)?);
    let builder = ClientConfig::builder_with_provider(provider.clone());
    let builder = builder.with_safe_default_protocol_versions().map_err(TlsError::Config)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    Ok(Arc::new(match own {
        None => builder.with_no_client_auth(),
        Some(own) => {
            let material = store::read_key(own, key_password).map_err(TlsError::KeyStore)?;
            let certified = certified_key(material, &provider)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
        }
    }))
}

/// Versions before 1.2 are skipped beside a newer one, as Java does: many examples list them.
fn versions(names: &[String]) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let has_newer = names.iter().any(|name| name == "TLSv1.2" || name == "TLSv1.3");
    let version = |name: &String| match name.as_str() {
        "TLSv1.2" => Some(Ok(&rustls::version::TLS12)),
        "TLSv1.3" => Some(Ok(&rustls::version::TLS13)),
        "TLSv1" | "TLSv1.1" if has_newer => None,
        other => Some(Err(TlsError::Version(other.to_owned()))),
    };
    names.iter().filter_map(version).collect()
}

/// Does not use `with_single_cert`, which refuses certificates of X.509 version 1, as many scripts make them.
fn certified_key(material: KeyMaterial, provider: &CryptoProvider) -> Result<CertifiedKey, TlsError> {
    let KeyMaterial { key, chain } = material;
    let key = provider.key_provider.load_private_key(key).map_err(TlsError::Key)?;
    let own = chain.first().and_then(|own| X509Certificate::from_der(own).ok());
    let is_of_key = match (key.public_key(), own) {
        (Some(of_key), Some((_, own))) => of_key.as_ref() == own.public_key().raw,
        _ => false,
    };
    if is_of_key { Ok(CertifiedKey::new(chain, key)) } else { Err(TlsError::WrongKey) }
}

/// The subject of the certificate in the key store.
///
/// # Errors
/// [`TlsError::KeyStore`].
pub fn own_subject(settings: &TlsSettings) -> Result<String, TlsError> {
    let subject = read_key(settings)?.chain.first().and_then(subject_of);
    subject.ok_or(TlsError::KeyStore(StoreError::Malformed("certificate")))
}

/// The subject of a certificate as Java prints it; `None` if the certificate is malformed.
#[must_use]
pub fn subject_of(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(name_rules::distinguished_name(certificate.subject()))
}

#[cfg(test)]
#[path = "tls_test.rs"]
mod tests;

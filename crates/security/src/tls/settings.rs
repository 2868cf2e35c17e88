//! The TLS settings of a listener, and their errors.

use std::path::PathBuf;

use super::content::StoreError;
use super::wording::describe;
use crate::secret::Secret;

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
    #[error("the private key cannot be used: {}", describe(.0))]
    Key(#[source] rustls::Error),
    #[error("the private key does not belong to the certificate")]
    WrongKey,
    #[error("the subject changes from {old} to {new}; ssl.allow.dn.changes=true allows that")]
    SubjectChanged { old: String, new: String },
    #[error("the new certificate is not valid for {host}; ssl.allow.san.changes=true allows that")]
    HostRemoved { host: String },
    #[error("the new certificate {flaw}")]
    Unusable { flaw: String },
    #[error("{0} is not a supported version of TLS: use TLSv1.2 and TLSv1.3")]
    Version(String),
    #[error("a trusted certificate cannot be used: {}", describe(.0))]
    Root(#[source] rustls::Error),
    #[error("other nodes would refuse its certificate: {}", describe(.0))]
    Refused(#[source] rustls::Error),
    #[error("the settings cannot be used: {0}")]
    Config(#[source] rustls::Error),
}

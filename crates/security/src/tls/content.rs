//! The result of reading a store of any format.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Why a store cannot be used. The texts follow "the key store".
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{path} cannot be read: {source}")]
    Unreadable { path: String, source: std::io::Error },
    #[error("{path} is not a file")]
    NoFile { path: String },
    #[error("is larger than any key store")]
    TooLarge,
    #[error("has no private key")]
    NoKey,
    #[error("has no certificate")]
    NoCertificate,
    #[error("has a malformed {0}")]
    Malformed(&'static str),
    #[error("cannot be opened: the password is missing or wrong")]
    Password,
    #[error("has an encrypted key: ssl.key.password is missing or wrong")]
    KeyPassword,
    #[error(
        "has a format that is not supported; convert it with keytool -importkeystore -deststoretype PKCS12"
    )]
    Format,
    #[error(
        "has a key whose form or encryption is not supported; convert it with openssl pkcs8 -topk8 -v2 aes-256-cbc"
    )]
    KeyFormat,
    #[error("is a single certificate in DER; convert it with openssl x509 -inform der")]
    DerCertificate,
    #[error("is a PEM file, which has no password of its own: remove the store's password")]
    PemPassword,
}

/// The content of a store.
#[derive(Default)]
pub(super) struct Content {
    pub(super) keys: Vec<KeyEntry>,
    /// The certificates that are trusted if the store is a trust store.
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// Certificate revocation lists, which only PEM can hold.
    pub(super) revocations: Vec<Vec<u8>>,
}

/// A private key of a store.
pub(super) struct KeyEntry {
    /// Each key of a JKS store has a password of its own, and only that of the key that is used must be
    /// right.
    pub(super) key: Result<PrivateKeyDer<'static>, StoreError>,
    /// Its certificate, and the issuers of that.
    pub(super) chain: Vec<CertificateDer<'static>>,
}

//! The result of reading a store of any format.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Why a store cannot be used. The texts follow "the key store".
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{path} cannot be read: {source}")]
    Unreadable { path: String, source: std::io::Error },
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
    #[error("is a PEM file, which has no password of its own: remove the store's password")]
    PemPassword,
}

/// The content of a store.
#[derive(Default)]
pub(super) struct Content {
    pub(super) keys: Vec<PrivateKeyDer<'static>>,
    /// The certificate of the first key and its issuers, if the format says which they are.
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// Certificate revocation lists, which only PEM can hold.
    pub(super) revocations: Vec<Vec<u8>>,
}

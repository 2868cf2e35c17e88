//! Keys and certificates in PEM, PKCS12 and JKS.

mod identity;
mod jks;
mod pem;
mod pkcs12;

use std::path::Path;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::content::{Content, KeyEntry, StoreError};
use super::settings::Store;
use super::trust::{Usage, parse};
use crate::secret::Secret;

/// No key store has more bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// A private key with its certificate chain.
#[derive(Debug)]
pub struct KeyMaterial {
    pub key: PrivateKeyDer<'static>,
    pub chain: Vec<CertificateDer<'static>>,
}

impl KeyMaterial {
    /// The key's certificate, followed by its issuers. `chain` may also have unrelated certificates.
    pub(super) fn own_chain(&self) -> Vec<CertificateDer<'static>> {
        self.chain.first().map(|own| identity::chain_of(own.clone(), &self.chain)).unwrap_or_default()
    }
}

/// What a store is read for. One file may be both a key store and a trust store.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    Key { password: Option<&'a Secret> },
    Trust,
}

pub(super) fn read_key(
    store: &Store,
    password: Option<&Secret>,
    usage: Usage,
) -> Result<KeyMaterial, StoreError> {
    let keys = read(store, Purpose::Key { password })?.keys;
    let KeyEntry { key, chain } = identity::best_key(keys, usage).ok_or(StoreError::NoKey)?;
    if chain.is_empty() { Err(StoreError::NoCertificate) } else { Ok(KeyMaterial { key: key?, chain }) }
}

/// All trusted certificates are in `certificates`, and there is at least one. As in Java, the certificate of
/// a key is one of them, and its issuers are not (`TrustStoreUtil.getTrustedCerts`).
pub(super) fn read_trusted(store: &Store) -> Result<Content, StoreError> {
    let mut content = read(store, Purpose::Trust)?;
    content.certificates.extend(content.keys.drain(..).filter_map(|entry| entry.chain.into_iter().next()));
    if content.certificates.is_empty() { Err(StoreError::NoCertificate) } else { Ok(content) }
}

fn read(store: &Store, purpose: Purpose<'_>) -> Result<Content, StoreError> {
    match store {
        Store::Inline { key, certificates } => {
            let key = key.as_ref().map(|key| String::from_utf8_lossy(key.expose()).into_owned());
            pem::read(&format!("{}{certificates}", key.unwrap_or_default()), purpose)
        }
        Store::File { path, password } => {
            let bytes = read_file(path)?;
            let password = password.as_ref();
            match bytes.as_slice() {
                [0xfe, 0xed, 0xfe, 0xed, ..] => {
                    let key_password = match purpose {
                        Purpose::Key { password: of_key } => of_key.or(password),
                        Purpose::Trust => None,
                    };
                    jks::read(&bytes, password, key_password)
                }
                [0x30, ..] if parse(&bytes).is_ok() => Err(StoreError::DerCertificate),
                [0x30, ..] => pkcs12::read(&bytes, password),
                _ if bytes.windows(10).any(|part| part == b"-----BEGIN") => match password {
                    Some(password) if !password.expose().is_empty() => Err(StoreError::PemPassword),
                    _ => pem::read(&String::from_utf8_lossy(&bytes), purpose),
                },
                _ => Err(StoreError::Format),
            }
        }
    }
}

pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, StoreError> {
    let unreadable = |source| StoreError::Unreadable { path: path.display().to_string(), source };
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    // Reading a device or a pipe might never end.
    if !metadata.is_file() {
        return Err(StoreError::NoFile { path: path.display().to_string() });
    }
    if metadata.len() > FILE_BYTES_MAX {
        return Err(StoreError::TooLarge);
    }
    std::fs::read(path).map_err(unreadable)
}

#[cfg(test)]
#[path = "store/store_test.rs"]
mod tests;

//! Keys and certificates in PEM, PKCS12 and JKS.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use p12_keystore::Pkcs12Archive;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::content::{Content, StoreError};
use super::jks;
use super::settings::Store;
use crate::secret::Secret;

/// No key store has more bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// A private key with its certificate chain.
#[derive(Debug)]
pub struct KeyMaterial {
    pub key: PrivateKeyDer<'static>,
    pub chain: Vec<CertificateDer<'static>>,
}

/// What a store is read for. One file may be both a key store and a trust store.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    Key { password: Option<&'a Secret> },
    Trust,
}

pub(super) fn read_key(store: &Store, password: Option<&Secret>) -> Result<KeyMaterial, StoreError> {
    let Content { keys, chain, certificates, .. } = read(store, Purpose::Key { password })?;
    let key = keys.into_iter().next().ok_or(StoreError::NoKey)?;
    let chain = if chain.is_empty() { certificates } else { chain };
    if chain.is_empty() { Err(StoreError::NoCertificate) } else { Ok(KeyMaterial { key, chain }) }
}

/// All certificates of the store are in `certificates`, and there is at least one.
pub(super) fn read_trusted(store: &Store) -> Result<Content, StoreError> {
    let mut content = read(store, Purpose::Trust)?;
    content.certificates.append(&mut content.chain);
    if content.certificates.is_empty() { Err(StoreError::NoCertificate) } else { Ok(content) }
}

fn read(store: &Store, purpose: Purpose<'_>) -> Result<Content, StoreError> {
    match store {
        Store::Inline { key, certificates } => {
            let key = key.as_ref().map(|key| String::from_utf8_lossy(key.expose()).into_owned());
            pem(&format!("{}{certificates}", key.unwrap_or_default()), purpose)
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
                [0x30, ..] => pkcs12(&bytes, password),
                _ if bytes.windows(10).any(|part| part == b"-----BEGIN") => match password {
                    Some(password) if !password.expose().is_empty() => Err(StoreError::PemPassword),
                    _ => pem(&String::from_utf8_lossy(&bytes), purpose),
                },
                _ => Err(StoreError::Format),
            }
        }
    }
}

pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, StoreError> {
    let unreadable = |source| StoreError::Unreadable { path: path.display().to_string(), source };
    if std::fs::metadata(path).map_err(unreadable)?.len() > FILE_BYTES_MAX {
        return Err(StoreError::TooLarge);
    }
    std::fs::read(path).map_err(unreadable)
}

/// Takes PEM on one line as well, as Kafka does: line ends get lost in properties files.
fn pem(text: &str, purpose: Purpose<'_>) -> Result<Content, StoreError> {
    let mut content = Content::default();
    let mut rest = text;
    while let Some((_, after)) = rest.split_once("-----BEGIN ") {
        let (label, after) = after.split_once("-----").ok_or(StoreError::Malformed("PEM header"))?;
        let end = format!("-----END {label}-----");
        let (body, after) = after.split_once(&end).ok_or(StoreError::Malformed("PEM block"))?;
        rest = after;
        let key_password = match purpose {
            Purpose::Key { password } => password,
            Purpose::Trust if label.ends_with("PRIVATE KEY") => continue,
            Purpose::Trust => None,
        };
        if label == "RSA PRIVATE KEY" && body.contains("Proc-Type") {
            return Err(StoreError::Malformed("key: encrypted keys must be PKCS#8 (openssl pkcs8 -topk8)"));
        }
        let body: String = body.chars().filter(|character| !character.is_whitespace()).collect();
        let bytes = BASE64.decode(body).map_err(|_| StoreError::Malformed("PEM block"))?;
        if key_password.is_some() && label.ends_with("PRIVATE KEY") && !label.starts_with("ENCRYPTED") {
            tracing::info!("ssl.key.password has no effect: the private key is not encrypted");
        }
        match label {
            "CERTIFICATE" => content.certificates.push(bytes.into()),
            "X509 CRL" if CertificateRevocationList::from_der(&bytes).is_err() => {
                return Err(StoreError::Malformed("revocation list"));
            }
            "X509 CRL" => content.revocations.push(bytes),
            "PRIVATE KEY" => content.keys.push(PrivatePkcs8KeyDer::from(bytes).into()),
            "RSA PRIVATE KEY" => content.keys.push(PrivatePkcs1KeyDer::from(bytes).into()),
            "EC PRIVATE KEY" => content.keys.push(PrivateSec1KeyDer::from(bytes).into()),
            "ENCRYPTED PRIVATE KEY" => content.keys.push(decrypt(&bytes, key_password)?),
            _ => {}
        }
    }
    Ok(content)
}

fn decrypt(bytes: &[u8], password: Option<&Secret>) -> Result<PrivateKeyDer<'static>, StoreError> {
    let password = password.ok_or(StoreError::KeyPassword)?;
    let encrypted =
        EncryptedPrivateKeyInfoRef::try_from(bytes).map_err(|_| StoreError::Malformed("encrypted key"))?;
    let key = encrypted.decrypt(password.expose()).map_err(|_| StoreError::KeyPassword)?;
    Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into())
}

fn pkcs12(bytes: &[u8], password: Option<&Secret>) -> Result<Content, StoreError> {
    let password = String::from_utf8_lossy(password.map(Secret::expose).unwrap_or_default()).into_owned();
    let archive = Pkcs12Archive::from_pkcs12(bytes, &password).map_err(|error| match error {
        p12_keystore::error::Error::DerError(_) => StoreError::Malformed("PKCS12 structure"),
        _ => StoreError::Password,
    })?;
    let key = archive.keys.first().map(|bag| PrivatePkcs8KeyDer::from(bag.key.as_der().to_vec()).into());
    let id = archive.keys.first().and_then(|bag| bag.local_key_id.as_ref().map(|id| id.0.clone()));
    let is_own = |bag: &p12_keystore::CertificateBag| id.is_some() && bag.local_key_id == id;
    let (own, others): (Vec<_>, Vec<_>) = archive.certs.iter().partition(|bag| is_own(bag));
    let der = |bag: &p12_keystore::CertificateBag| CertificateDer::from(bag.cert.as_der().to_vec());
    let certificates: Vec<_> = others.into_iter().map(der).collect();
    let chain = own.first().map(|own| chain_of(der(own), &certificates)).unwrap_or_default();
    Ok(Content { keys: key.into_iter().collect(), chain, certificates, revocations: Vec::new() })
}

/// The certificate followed by its issuers, as far as they are there: a store may hold others as well.
fn chain_of(
    own: CertificateDer<'static>,
    others: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let issuer_of = |certificate: &CertificateDer<'static>| {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let issuer = parsed.issuer().as_raw().to_vec();
        (parsed.subject().as_raw() != issuer).then_some(issuer)
    };
    let mut chain = vec![own];
    while let Some(issuer) = chain.last().and_then(issuer_of) {
        let is_issuer = |other: &&CertificateDer<'static>| {
            X509Certificate::from_der(other).is_ok_and(|(_, parsed)| parsed.subject().as_raw() == issuer)
        };
        match others.iter().find(is_issuer) {
            Some(found) if !chain.contains(found) => chain.push(found.clone()),
            _ => break,
        }
    }
    chain
}

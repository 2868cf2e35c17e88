//! PKCS12 stores, and encrypted keys, which use the same schemes.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::identity::{chain_of, chain_of_key};
use crate::secret::Secret;
use crate::tls::content::{Content, KeyEntry, StoreError};
use crate::tls::der::{EXPLICIT_0, INTEGER, OBJECT_ID, OCTET_STRING, SEQUENCE, children, element};

/// 1.2.840.113549.1.7.1
const DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
/// 1.2.840.113549.1.12.10.1.2
const SHROUDED_KEY_BAG: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";

pub(super) fn read(bytes: &[u8], password: Option<&Secret>) -> Result<Content, StoreError> {
    let archive = open(bytes, password).map_err(|error| match error {
        Error::DerError(_) => StoreError::Malformed("PKCS12 structure"),
        Error::UnsupportedEncryptionScheme => StoreError::Format,
        _ => StoreError::Password,
    })?;
    let all: Vec<_> = archive.certs.iter().map(certificate).collect();
    let entry = |bag: &PrivateKeyBag| {
        let key = private_key(bag);
        let id = bag.local_key_id.as_ref().map(|id| &id.0);
        let chain = match archive.certs.iter().find(|own| id.is_some() && own.local_key_id.as_ref() == id) {
            Some(own) => chain_of(certificate(own), &all),
            None => chain_of_key(&key, &all),
        };
        KeyEntry { key: Ok(key), chain }
    };
    // Java trusts only certificates with its mark. `openssl pkcs12 -nokeys` sets none, and can only mean a
    // trust store.
    let trusted = archive.certs.iter().filter(|bag| bag.trusted || archive.keys.is_empty());
    Ok(Content {
        keys: archive.keys.iter().map(entry).collect(),
        certificates: trusted.map(certificate).collect(),
        revocations: Vec::new(),
    })
}

/// Decrypts an `EncryptedPrivateKeyInfo` of PKCS#8.
pub(super) fn decrypt_key(encrypted: &[u8], password: &Secret) -> Result<PrivateKeyDer<'static>, StoreError> {
    children(encrypted).ok_or(StoreError::Malformed("encrypted key"))?;
    if let Ok(info) = EncryptedPrivateKeyInfoRef::try_from(encrypted)
        && info.encryption_algorithm.pbes2().is_some()
    {
        let key = info.decrypt(password.expose()).map_err(|_| StoreError::KeyPassword)?;
        return Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into());
    }
    // The library has the older schemes, such as PBE-SHA1-3DES, only for archives. So the key is put into one
    // (RFC 7292).
    let typed = |id: &[u8], value: &[u8]| {
        element(SEQUENCE, &[&element(OBJECT_ID, &[id]), &element(EXPLICIT_0, &[value])])
    };
    let data = |item: &[u8]| typed(DATA, &element(OCTET_STRING, &[&element(SEQUENCE, &[item])]));
    let archive = element(SEQUENCE, &[&[INTEGER, 1, 3], &data(&data(&typed(SHROUDED_KEY_BAG, encrypted)))]);
    match open(&archive, Some(password)) {
        Ok(archive) => archive.keys.first().map(private_key).ok_or(StoreError::KeyPassword),
        Err(Error::UnsupportedEncryptionScheme) => Err(StoreError::KeyFormat),
        Err(_) => Err(StoreError::KeyPassword),
    }
}

fn open(bytes: &[u8], password: Option<&Secret>) -> Result<Pkcs12Archive, Error> {
    Pkcs12Archive::from_pkcs12(
        bytes,
        &String::from_utf8_lossy(password.map(Secret::expose).unwrap_or_default()),
    )
}

fn certificate(bag: &CertificateBag) -> CertificateDer<'static> {
    bag.cert.as_der().to_vec().into()
}

fn private_key(bag: &PrivateKeyBag) -> PrivateKeyDer<'static> {
    PrivatePkcs8KeyDer::from(bag.key.as_der().to_vec()).into()
}

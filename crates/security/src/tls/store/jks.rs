//! Java's older key store, JKS.
//!
//! The file has a header, entries, and a SHA-1 digest over password and content. Private keys are encrypted
//! with a key stream of SHA-1 digests, so a store is only as secret as its file.

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY as SHA1};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use x509_parser::der_parser::der::parse_der_sequence;

use crate::secret::Secret;
use crate::tls::content::{Content, KeyEntry, StoreError};

const DIGEST_LEN: usize = 20;
/// Follows the password in the digest over the content.
const PHRASE: &[u8] = b"Mighty Aphrodite";
const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;

/// Reads fields from the remaining bytes. Each length is checked against these bytes, so a wrong one cannot
/// cause a large allocation.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn bytes(&mut self, count: usize) -> Result<&'a [u8], StoreError> {
        let (field, rest) = self.0.split_at_checked(count).ok_or(StoreError::Malformed("length"))?;
        self.0 = rest;
        Ok(field)
    }

    fn number(&mut self) -> Result<u32, StoreError> {
        let bytes = self.bytes(4)?.try_into().map_err(|_| StoreError::Malformed("number"))?;
        Ok(u32::from_be_bytes(bytes))
    }

    fn sized(&mut self) -> Result<&'a [u8], StoreError> {
        let length = self.number()?;
        self.bytes(length as usize)
    }

    fn text(&mut self) -> Result<&'a [u8], StoreError> {
        let length = self.bytes(2)?.try_into().map_err(|_| StoreError::Malformed("text"))?;
        self.bytes(u16::from_be_bytes(length).into())
    }

    /// From version 2 on each certificate is preceded by its type.
    fn certificate(&mut self, version: u32) -> Result<CertificateDer<'static>, StoreError> {
        if version > 1 {
            self.text()?;
        }
        Ok(self.sized()?.to_vec().into())
    }
}

/// Java digests passwords as UTF-16.
fn in_utf16(password: &Secret) -> Vec<u8> {
    String::from_utf8_lossy(password.expose()).encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> Vec<u8> {
    let mut context = Context::new(&SHA1);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().to_vec()
}

pub(super) fn read(
    file: &[u8],
    password: Option<&Secret>,
    key_password: Option<&Secret>,
) -> Result<Content, StoreError> {
    let end = file.len().checked_sub(DIGEST_LEN).ok_or(StoreError::Malformed("end"))?;
    let (body, digest) = file.split_at_checked(end).ok_or(StoreError::Malformed("end"))?;
    // As in Java, a store of certificates may be read without its password, which only protects against
    // changes.
    if let Some(password) = password
        && sha1(&[&in_utf16(password), PHRASE, body]) != digest
    {
        return Err(StoreError::Password);
    }
    let mut fields = Fields(body);
    let _magic = fields.number()?;
    let (version, count) = (fields.number()?, fields.number()?);
    let mut content = Content::default();
    for _ in 0..count {
        let kind = fields.number()?;
        let _alias = fields.text()?;
        let _created_at = fields.bytes(8)?;
        match kind {
            PRIVATE_KEY => {
                let encrypted = fields.sized()?;
                let key = key_password
                    .ok_or(StoreError::Password)
                    .and_then(|password| decrypt(encrypted, password));
                let chain =
                    (0..fields.number()?).map(|_| fields.certificate(version)).collect::<Result<_, _>>()?;
                content
                    .keys
                    .push(KeyEntry { key: key.map(|key| PrivatePkcs8KeyDer::from(key).into()), chain });
            }
            TRUSTED_CERTIFICATE => content.certificates.push(fields.certificate(version)?),
            _ => return Err(StoreError::Malformed("entry")),
        }
    }
    Ok(content)
}

fn decrypt(info: &[u8], password: &Secret) -> Result<Vec<u8>, StoreError> {
    let malformed = || StoreError::Malformed("encrypted key");
    let (_, sequence) = parse_der_sequence(info).map_err(|_| malformed())?;
    let parts = sequence.as_sequence().map_err(|_| malformed())?;
    let data = parts.get(1).and_then(|part| part.as_slice().ok()).ok_or_else(malformed)?;
    let mut data = Fields(data);
    let salt = data.bytes(DIGEST_LEN)?;
    let length = data.0.len().checked_sub(DIGEST_LEN).ok_or_else(malformed)?;
    let (encrypted, check) = (data.bytes(length)?, data.0);
    let password = in_utf16(password);
    let mut stream = salt.to_vec();
    let mut key = Vec::with_capacity(encrypted.len());
    for block in encrypted.chunks(DIGEST_LEN) {
        stream = sha1(&[&password, &stream]);
        key.extend(block.iter().zip(&stream).map(|(byte, mask)| byte ^ mask));
    }
    if sha1(&[&password, &key]) == check { Ok(key) } else { Err(StoreError::KeyPassword) }
}

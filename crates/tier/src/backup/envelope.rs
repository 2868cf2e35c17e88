//! The format of a metadata backup in the object store: a header, the metadata image, and a CRC-32C of both.
//!
//! The header has a line that names the format, then the time, and then a byte that says whether the image is
//! encrypted. If it is, the id of the key and a random salt follow. Each backup has its own AES-256-GCM key,
//! derived by HKDF from the secret and the salt. The tag also covers the header and the name, so an old
//! backup cannot pass for a newer one.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use klamm_types::Timestamp;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};

use super::name::BackupName;
use crate::store::{Store, StoreError};

const FORMAT: &[u8] = b"klamm backup 1\n";
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;
const KEY_ID_LEN: usize = 8;
const SALT_LEN: usize = 32;
const SECRET_LEN_MIN: usize = 32;

/// Why a backup cannot be written or read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BackupError {
    #[error("it is not a backup, or one of a newer release")]
    UnknownFormat,
    #[error("it is corrupt or has been altered")]
    Damaged,
    #[error("it is encrypted, and klamm.remote.backup.key.file is not set")]
    NoKey,
    #[error("it is encrypted with a key that klamm.remote.backup.key.file does not have")]
    WrongKey,
    /// A node with a key refuses plain backups. Otherwise write access to the bucket would be enough to add a
    /// user to a restored cluster.
    #[error("it is not encrypted, although klamm.remote.backup.key.file is set")]
    NotEncrypted,
    #[error("each line must have at least {SECRET_LEN_MIN} characters; `openssl rand -base64 32` makes one")]
    WeakKey,
    #[error("the system cannot encrypt it")]
    Encryption,
}

/// The secrets of a key file, which has one on each line. The first encrypts new backups, and any can
/// decrypt.
#[derive(Clone, derive_more::Debug)]
#[debug("BackupKey([hidden])")]
pub struct BackupKey(Arc<[String]>);

impl BackupKey {
    pub fn parse(text: &str) -> Result<Self, BackupError> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let secrets: Arc<[String]> = lines.map(str::to_owned).collect();
        if secrets.is_empty() || secrets.iter().any(|secret| secret.len() < SECRET_LEN_MIN) {
            return Err(BackupError::WeakKey);
        }
        Ok(Self(secrets))
    }
}

/// The content of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Backup {
    /// The time on the broker that made the backup. It is only shown to operators, and decides nothing.
    pub made_at: Timestamp,
    pub image: Bytes,
}

/// What the first bytes of a backup show without a key. No checksum has been compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header {
    pub made_at: Timestamp,
    /// Identifies the key; `None` if the backup is not encrypted.
    pub key_id: Option<[u8; KEY_ID_LEN]>,
}

/// Fetches the header of a backup. Returns `None` if the object is gone or is not a backup.
pub async fn header(store: &Store, name: BackupName) -> Result<Option<Header>, StoreError> {
    let len = FORMAT.len() + size_of::<i64>() + size_of_val(&PLAIN) + KEY_ID_LEN;
    let parse = |mut rest: &[u8]| {
        let made_at = Timestamp(rest.try_get_i64().ok()?);
        let key_id = if rest.try_get_u8().ok()? == PLAIN { None } else { Some(*rest.first_chunk()?) };
        Some(Header { made_at, key_id })
    };
    match store.get(&name.key(), 0..len as u64).await {
        Ok(bytes) => Ok(bytes.strip_prefix(FORMAT).and_then(parse)),
        Err(StoreError::Missing { .. } | StoreError::TooShort { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

impl Backup {
    pub fn seal(&self, name: BackupName, key: Option<&BackupKey>) -> Result<Bytes, BackupError> {
        let mut bytes = [FORMAT, &self.made_at.0.to_be_bytes()].concat();
        bytes.push(if key.is_some() { ENCRYPTED } else { PLAIN });
        match key.map(|key| key.0[0].as_str()) {
            None => bytes.extend_from_slice(&self.image),
            Some(secret) => {
                let mut salt = [0; SALT_LEN];
                SystemRandom::new().fill(&mut salt).map_err(|_| BackupError::Encryption)?;
                bytes.extend(key_id(secret).iter().chain(&salt));
                let header_len = bytes.len();
                let covered = covered(&bytes, name);
                bytes.extend_from_slice(&self.image);
                let tag = cipher(secret, &salt)?.seal_in_place_separate_tag(
                    nonce(),
                    covered,
                    &mut bytes[header_len..],
                );
                bytes.extend_from_slice(tag.map_err(|_| BackupError::Encryption)?.as_ref());
            }
        }
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        Ok(bytes.into())
    }

    pub fn open(bytes: &Bytes, name: BackupName, key: Option<&BackupKey>) -> Result<Self, BackupError> {
        if !bytes.starts_with(FORMAT) {
            return Err(BackupError::UnknownFormat);
        }
        let checked =
            bytes.split_last_chunk().filter(|(body, crc)| crc32c::crc32c(body).to_be_bytes() == **crc);
        let (body, _) = checked.ok_or(BackupError::Damaged)?;
        let mut rest = body.strip_prefix(FORMAT).ok_or(BackupError::Damaged)?;
        let made_at = Timestamp(rest.try_get_i64().map_err(|_| BackupError::Damaged)?);
        let image = match (rest.try_get_u8().map_err(|_| BackupError::Damaged)?, key) {
            (PLAIN, None) => bytes.slice_ref(rest),
            (PLAIN, Some(_)) => return Err(BackupError::NotEncrypted),
            (ENCRYPTED, None) => return Err(BackupError::NoKey),
            (ENCRYPTED, Some(key)) => {
                let (id, rest) = rest.split_first_chunk().ok_or(BackupError::Damaged)?;
                let (salt, sealed) = rest.split_first_chunk().ok_or(BackupError::Damaged)?;
                let secret =
                    key.0.iter().find(|secret| key_id(secret) == *id).ok_or(BackupError::WrongKey)?;
                let covered = covered(&body[..body.len() - sealed.len()], name);
                let mut image = sealed.to_vec();
                let opened = cipher(secret, salt)?.open_in_place(nonce(), covered, &mut image);
                let len = opened.map_err(|_| BackupError::Damaged)?.len();
                image.truncate(len);
                image.into()
            }
            _ => return Err(BackupError::UnknownFormat),
        };
        Ok(Self { made_at, image })
    }
}

fn key_id(secret: &str) -> [u8; KEY_ID_LEN] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), b"klamm backup key id");
    std::array::from_fn(|at| tag.as_ref()[at])
}

fn cipher(secret: &str, salt: &[u8; SALT_LEN]) -> Result<LessSafeKey, BackupError> {
    let extracted = Salt::new(HKDF_SHA256, salt).extract(secret.as_bytes());
    let expanded = extracted.expand(&[FORMAT], &AES_256_GCM).map_err(|_| BackupError::Encryption)?;
    Ok(LessSafeKey::new(UnboundKey::from(expanded)))
}

/// A constant nonce is safe, since each derived key encrypts only once.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn covered(header: &[u8], name: BackupName) -> Aad<Vec<u8>> {
    Aad::from([header, name.key().as_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use klamm_types::{Offset, QuorumId};

    use super::*;
    use crate::backup::Owner;

    const NAME: BackupName = BackupName {
        owner: Owner { generation: 1, quorum: QuorumId([7; 16]) },
        offset: Offset(5),
        position: None,
        made_at: None,
    };
    const BACKUP: Backup = Backup { made_at: Timestamp(3), image: Bytes::from_static(b"password hash") };

    fn key(letters: &[&str]) -> BackupKey {
        BackupKey::parse(&letters.iter().map(|letter| letter.repeat(32) + "\r\n").collect::<String>())
            .unwrap()
    }

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        for key in [None, Some(&key(&["a"]))] {
            let bytes = BACKUP.seal(NAME, key).unwrap();
            assert_eq!(Backup::open(&bytes, NAME, key), Ok(BACKUP));
            for at in 0..bytes.len() {
                let mut changed = bytes.to_vec();
                changed[at] ^= 1;
                assert!(Backup::open(&changed.into(), NAME, key).is_err(), "byte {at}");
                assert!(Backup::open(&bytes.slice(..at), NAME, key).is_err(), "{at} bytes");
            }
        }
    }

    #[test]
    fn an_encrypted_backup_hides_its_image_and_is_bound_to_its_name_and_header() {
        let key = key(&["a"]);
        let bytes = BACKUP.seal(NAME, Some(&key)).unwrap();
        assert!(!bytes.windows(8).any(|window| window == b"password"));
        assert_ne!(bytes, BACKUP.seal(NAME, Some(&key)).unwrap());
        let later = BackupName { offset: Offset(6), ..NAME };
        assert_eq!(Backup::open(&bytes, later, Some(&key)), Err(BackupError::Damaged));
        let mut redated = bytes[..bytes.len() - 4].to_vec();
        redated[FORMAT.len()] ^= 1;
        redated.extend(crc32c::crc32c(&redated).to_be_bytes());
        assert_eq!(Backup::open(&redated.into(), NAME, Some(&key)), Err(BackupError::Damaged));
    }

    #[test]
    fn the_first_secret_encrypts_and_all_decrypt() {
        let bytes = BACKUP.seal(NAME, Some(&key(&["a", "b"]))).unwrap();
        assert_eq!(Backup::open(&bytes, NAME, Some(&key(&["c", "a"]))), Ok(BACKUP));
        assert_eq!(Backup::open(&bytes, NAME, Some(&key(&["b"]))), Err(BackupError::WrongKey));
        assert_eq!(Backup::open(&bytes, NAME, None), Err(BackupError::NoKey));
        let plain = BACKUP.seal(NAME, None).unwrap();
        assert_eq!(Backup::open(&plain, NAME, Some(&key(&["a"]))), Err(BackupError::NotEncrypted));
        assert!(BackupKey::parse("\n").is_err() && BackupKey::parse("short").is_err());
    }
}

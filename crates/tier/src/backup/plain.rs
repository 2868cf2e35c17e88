//! Deletes the backups that are not encrypted, once a cluster has a key.
//!
//! A key that only one broker has may be a mistake, and its backups may be of no use to the operator. So plain
//! backups go only when a second broker can decrypt the newest one. An encrypted backup is never deleted here,
//! whatever its key.

use std::collections::BTreeSet;

use super::envelope::{Backup, BackupKey, header};
use super::name::BackupName;
use crate::store::{Store, StoreError};

/// What one broker knows about the encryption of the backups.
#[derive(Debug, Default)]
pub struct PlainBackups {
    /// The backups that were found not to be plain, so that each is read only once.
    checked: BTreeSet<BackupName>,
}

impl PlainBackups {
    /// Deletes the plain ones among the `listed` backups, if `key` opens the last. The caller must own the
    /// bucket alone. It must not have made that backup, unless its cluster has no other broker. Returns how
    /// many backups were deleted.
    pub async fn delete(
        &mut self,
        store: &Store,
        key: &BackupKey,
        listed: &[BackupName],
    ) -> Result<usize, StoreError> {
        let Some((newest, older)) = listed.split_last() else { return Ok(0) };
        self.checked.retain(|name| older.binary_search(name).is_ok());
        let mut plain = Vec::new();
        for name in older {
            if self.checked.contains(name) {
                continue;
            }
            if header(store, *name).await?.is_some_and(|header| header.is_plain) {
                plain.push(name.key());
            } else {
                self.checked.insert(*name);
            }
        }
        if plain.is_empty() {
            return Ok(0);
        }
        let bytes = store.get_all(&newest.key()).await?;
        if Backup::open(&bytes, *newest, Some(key)).is_err() {
            return Ok(0);
        }
        store.delete(&plain).await?;
        Ok(plain.len())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use klamm_types::{QuorumId, Timestamp};

    use super::super::name::Owner;
    use super::*;
    use crate::store::MemoryStore;

    fn key(letter: char) -> BackupKey {
        BackupKey::parse(&letter.to_string().repeat(32)).unwrap()
    }

    /// Stores a backup for each letter of `keys`, and returns those that a broker with the key `a` leaves. A
    /// hyphen stands for a plain backup, and `!` for one with the key `a` that is cut off.
    async fn left_of(keys: &str) -> String {
        let memory = MemoryStore::new();
        let owner = Owner::after(None, QuorumId([1; 16]));
        let mut names = Vec::new();
        for (offset, letter) in keys.chars().enumerate() {
            let name = BackupName::parse(&format!("cluster/{owner}/{offset:020}")).unwrap();
            let key = (letter != '-').then(|| key(if letter == '!' { 'a' } else { letter }));
            let bytes =
                Backup { made_at: Timestamp(1), image: Bytes::new() }.seal(name, key.as_ref()).unwrap();
            memory.insert(&name.key(), bytes.slice(..bytes.len() - usize::from(letter == '!')));
            names.push(name);
        }
        let store = memory.store();
        PlainBackups::default().delete(&store, &key('a'), &names).await.unwrap();
        let left = super::super::list(&store).await.unwrap();
        keys.chars().zip(names).filter(|(_, name)| left.contains(name)).map(|(letter, _)| letter).collect()
    }

    #[tokio::test]
    async fn only_plain_backups_go_and_only_if_the_key_opens_the_newest() {
        assert_eq!(left_of("--b-!a").await, "b!a");
        for kept in ["", "--", "-a-", "-ab", "-a!"] {
            assert_eq!(left_of(kept).await, kept);
        }
    }
}

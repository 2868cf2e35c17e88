//! Decides when to delete the metadata backups that are encrypted with another key than the newest backup, or
//! not at all.
//!
//! A key that only one broker has may be a mistake, and its backups may be of no use to the operator. So the
//! backups from before a change of the key stay until a second broker can decrypt the newest one. Then the
//! unencrypted ones are deleted at once, since they show credentials, and the others when they are outdated.

use std::collections::{BTreeMap, BTreeSet};

use super::envelope::{Backup, BackupError, BackupKey, Header, header};
use super::name::BackupName;
use crate::store::{Store, StoreError};

/// What one broker knows about the keys of the backups.
#[derive(Debug)]
pub struct KeyChange {
    key: Option<BackupKey>,
    /// Each header is read only once. A backup without a valid one has `None`.
    headers: BTreeMap<BackupName, Option<Header>>,
}

/// The objects that a broker deletes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Pruning {
    pub keys: BTreeSet<String>,
    /// How many of them are backups that go because they are not encrypted.
    pub plain: usize,
    /// Why this broker cannot open the newest backup, if that keeps others from being deleted.
    pub key_error: Option<BackupError>,
}

impl KeyChange {
    pub fn new(key: Option<BackupKey>) -> Self {
        Self { key, headers: BTreeMap::new() }
    }

    /// Returns the objects to delete: those named in `outdated`, with backups added or held back by the rule
    /// above. `listed` has all backups, sorted. `may_verify_new_key` says that this broker can act as the
    /// second broker: it has not made the newest backup, or it is the only broker of its cluster.
    pub async fn review(
        &mut self,
        store: &Store,
        listed: &[BackupName],
        outdated: Vec<String>,
        may_verify_new_key: bool,
    ) -> Result<Pruning, StoreError> {
        let mut pruning = Pruning { keys: outdated.into_iter().collect(), ..Pruning::default() };
        let Some(newest) = listed.last() else { return Ok(pruning) };
        self.headers.retain(|name, _| listed.binary_search(name).is_ok());
        for name in listed {
            if !self.headers.contains_key(name) {
                self.headers.insert(*name, header(store, *name).await?);
            }
        }
        let current = self.headers[newest].map(|header| header.key_id);
        let with_key = self.headers.iter().filter_map(|(name, header)| Some((name.key(), (*header)?.key_id)));
        let waiting: Vec<_> = with_key
            .filter(|(key, id)| Some(*id) != current && (id.is_none() || pruning.keys.contains(key)))
            .collect();
        if waiting.is_empty() {
            return Ok(pruning);
        }
        if may_verify_new_key {
            let bytes = store.get_all(&newest.key()).await?;
            pruning.key_error = Backup::open(&bytes, *newest, self.key.as_ref()).err();
        }
        for (key, id) in waiting {
            if may_verify_new_key && pruning.key_error.is_none() {
                pruning.plain += usize::from(id.is_none());
                pruning.keys.insert(key);
            } else {
                pruning.keys.remove(&key);
            }
        }
        Ok(pruning)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use klamm_types::{QuorumId, Timestamp};

    use super::super::name::Owner;
    use super::*;
    use crate::store::MemoryStore;

    /// A hyphen stands for no key.
    fn key(letter: char) -> Option<BackupKey> {
        (letter != '-').then(|| BackupKey::parse(&letter.to_string().repeat(32)).unwrap())
    }

    /// Stores a backup for each letter of `keys`, of which the first two are outdated, and returns those that a
    /// broker with the key `own` leaves. A `!` stands for a backup with the key `a` that is cut off.
    async fn left_of(keys: &str, own: char, may_verify_new_key: bool) -> String {
        let memory = MemoryStore::new();
        let owner = Owner::after(None, QuorumId([1; 16]));
        let mut names = Vec::new();
        for (offset, letter) in keys.chars().enumerate() {
            let name = BackupName::parse(&format!("cluster/{owner}/{offset:020}")).unwrap();
            let key = key(if letter == '!' { 'a' } else { letter });
            let backup = Backup { made_at: Timestamp(1), image: Bytes::from_static(b"metadata") };
            let bytes = backup.seal(name, key.as_ref()).unwrap();
            memory.insert(&name.key(), bytes.slice(..bytes.len() - usize::from(letter == '!')));
            names.push(name);
        }
        let outdated = names[..2].iter().map(|name| name.key()).collect();
        let pruning =
            KeyChange::new(key(own)).review(&memory.store(), &names, outdated, may_verify_new_key).await;
        let deleted = pruning.unwrap().keys;
        let left = keys.chars().zip(names).filter(|(_, name)| !deleted.contains(&name.key()));
        left.map(|(letter, _)| letter).collect()
    }

    #[tokio::test]
    async fn backups_from_before_a_key_go_only_if_a_second_broker_opens_the_newest() {
        for (keys, own, may_verify_new_key, left) in [
            ("----", '-', false, "--"),
            ("aaaa", 'a', false, "aa"),
            ("-b-ba", 'a', true, "ba"),
            ("aaa-", '-', true, "a-"),
            ("-b-ba", 'a', false, "-b-ba"),
            ("---a", '-', true, "---a"),
            ("abab", 'a', true, "aab"),
            ("aaa-", 'a', true, "aaa-"),
            ("---!", 'a', true, "---!"),
        ] {
            assert_eq!(
                left_of(keys, own, may_verify_new_key).await,
                left,
                "{keys} {own} {may_verify_new_key}"
            );
        }
    }
}

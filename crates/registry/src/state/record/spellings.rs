//! Tracks the *spellings* of each key: the different byte strings that stand for it in the topic.
//!
//! Registries have written the same key with different JSON, but compaction compares bytes. A tombstone in
//! one spelling deletes a schema only until compaction removes the tombstone; then the record in another
//! spelling brings the schema back. So a deletion must write a tombstone for every spelling.

use std::collections::{BTreeMap, BTreeSet};

use super::{Key, Record};

#[derive(Debug, Default)]
pub(in crate::state) struct Spellings {
    /// For each key, the spellings whose last record has a value. The two usual cases have no entry: a key
    /// that is in the state with only our spelling, and one that is not in the state and has no spelling.
    unusual: BTreeMap<Key, Vec<Box<[u8]>>>,
    /// The keys of `unusual` that were deleted, but not in every spelling.
    half_deleted: BTreeSet<Key>,
}

impl Spellings {
    /// Notes a record. `was_present` says whether the key was in the state before it.
    pub(in crate::state) fn note(&mut self, key: &Key, bytes: &[u8], has_value: bool, was_present: bool) {
        let ours = key.to_bytes();
        let mut spellings = match self.unusual.remove(key) {
            Some(spellings) => spellings,
            None if bytes == ours => return,
            None if was_present => vec![ours.as_slice().into()],
            None => Vec::new(),
        };
        self.half_deleted.remove(key);
        spellings.retain(|spelling| **spelling != *bytes);
        if has_value {
            spellings.reserve_exact(1);
            spellings.push(bytes.into());
        }
        let is_usual = if has_value { spellings.len() == 1 && bytes == ours } else { spellings.is_empty() };
        if !is_usual {
            self.unusual.insert(key.clone(), spellings);
            if !has_value {
                self.half_deleted.insert(key.clone());
            }
        }
    }

    /// Notes that a `ClearSubject` record has removed a key from the state, so the key still lacks a
    /// tombstone.
    pub(in crate::state) fn note_cleared(&mut self, key: Key) {
        let ours = key.to_bytes();
        self.half_deleted.insert(key.clone());
        self.unusual.entry(key).or_insert_with(|| vec![ours.into()]);
    }

    pub(in crate::state) fn half_deleted(&self) -> impl Iterator<Item = &Key> {
        self.half_deleted.iter()
    }

    /// Returns a tombstone for every spelling of the key.
    pub(in crate::state) fn tombstones(&self, key: &Key) -> Vec<Record> {
        match self.unusual.get(key) {
            Some(spellings) => {
                spellings.iter().map(|key| Record { key: key.to_vec(), value: None }).collect()
            }
            None => vec![Record { key: key.to_bytes(), value: None }],
        }
    }
}

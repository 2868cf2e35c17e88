//! A hash index of the ACLs, so that the authorizer's look-ups take the same time for any number of ACLs.
//!
//! The ACLs of a pattern are the settings of a resource with a name such as `TOPIC/PREFIXED/orders-`. Each
//! key starts with a principal and a NUL character.

use std::sync::Arc;

use crate::PersistentMap;

const PRINCIPAL_END: char = '\0';
const FANOUT_BITS: u32 = 5;
const FANOUT: usize = 1 << FANOUT_BITS;

/// Finds the patterns that match a name, and the entries of a principal in them. Clones share memory.
#[derive(Clone, PartialEq, Eq, Default, derive_more::Debug)]
#[debug("AclIndex")]
pub struct AclIndex {
    /// The names of the patterns, by their hash.
    patterns: Table<Arc<str>>,
    /// The name of the pattern and the key of each ACL, by the hash of the name and the principal.
    entries: Table<(Arc<str>, Arc<str>)>,
    /// How many prefixed patterns have a name of each length. Only these prefixes of a name are looked up.
    prefix_lengths: PersistentMap<usize, usize>,
}

/// A pattern that has ACLs.
#[derive(Clone, Copy, Debug)]
pub struct IndexedPattern<'a> {
    index: &'a AclIndex,
    name: &'a Arc<str>,
    hash: Hash,
}

impl<'a> IndexedPattern<'a> {
    pub fn name(self) -> &'a str {
        self.name
    }

    /// The keys of the principal's ACLs.
    pub fn keys_of(self, principal: &'a str) -> impl Iterator<Item = &'a str> {
        let entries = self.index.entries.get(self.hash.extended(principal.as_bytes()));
        let own = entries.filter(move |(name, key)| name == self.name && principal_of(key) == principal);
        own.map(|(_, key)| &**key)
    }
}

impl AclIndex {
    /// The pattern with exactly this name.
    pub fn pattern<'a>(&'a self, name: &str) -> Option<IndexedPattern<'a>> {
        self.find(name.as_bytes(), Hash::of(name))
    }

    /// The prefixed patterns whose name is a prefix of `name`. Each byte of `name` is hashed once at most.
    pub fn prefixes_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = IndexedPattern<'a>> {
        let (mut hash, mut hashed) = (Hash::of(""), 0);
        let prefixes = self.prefix_lengths.keys().map_while(|len| name.as_bytes().get(..*len));
        prefixes.filter_map(move |prefix| {
            hash = hash.extended(prefix.get(hashed..)?);
            hashed = prefix.len();
            self.find(prefix, hash)
        })
    }

    fn find<'a>(&'a self, name: &[u8], hash: Hash) -> Option<IndexedPattern<'a>> {
        let name = self.patterns.get(hash).find(|found| found.as_bytes() == name)?;
        Some(IndexedPattern { index: self, name, hash })
    }

    pub(super) fn insert(&mut self, name: &str, key: &str) {
        let hash = Hash::of(name);
        let shared = self.pattern(name).map_or_else(|| name.into(), |pattern| pattern.name.clone());
        if self.patterns.insert(hash, shared.clone()) && is_prefixed(name) {
            let count = self.prefix_lengths.get(&name.len()).copied().unwrap_or(0);
            self.prefix_lengths.insert(name.len(), count + 1);
        }
        self.entries.insert(hash.extended(principal_of(key).as_bytes()), (shared, key.into()));
    }

    pub(super) fn remove(&mut self, name: &str, key: &str) {
        self.entries.remove(Hash::of(name).extended(principal_of(key).as_bytes()), (name.into(), key.into()));
    }

    /// Removes a pattern. The caller must have removed its last ACL.
    pub(super) fn remove_pattern(&mut self, name: &str) {
        if self.patterns.remove(Hash::of(name), name.into())
            && is_prefixed(name)
            && let Some(count @ 2..) = self.prefix_lengths.remove(&name.len())
        {
            self.prefix_lengths.insert(name.len(), count - 1);
        }
    }
}

fn is_prefixed(name: &str) -> bool {
    name.split('/').nth(1) == Some("PREFIXED")
}

fn principal_of(key: &str) -> &str {
    key.split_once(PRINCIPAL_END).map_or(key, |(principal, _)| principal)
}

/// FNV-1a, which can be continued from the hash of a prefix. It needs no secret key: only administrators add
/// ACLs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Hash(u64);

impl Hash {
    fn of(text: &str) -> Self {
        Self(0xcbf2_9ce4_8422_2325).extended(text.as_bytes())
    }

    fn extended(self, bytes: &[u8]) -> Self {
        Self(bytes.iter().fold(self.0, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)))
    }

    /// The slot at each level of a [`Table`]. The multiplication spreads the last byte into the high bits.
    fn path(self) -> [usize; 3] {
        let mixed = self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        [1, 2, 3].map(|level| (mixed >> (u64::BITS - level * FANOUT_BITS)) as usize % FANOUT)
    }
}

/// A set of values in 32,768 buckets. A change to a clone copies only the three levels above one bucket.
#[derive(Clone, PartialEq, Eq)]
struct Table<V>(Level<Level<Level<Bucket<V>>>>);

/// The values of one bucket. They are sorted, so that equal sets have equal tables.
type Bucket<V> = Vec<(Hash, V)>;

impl<V> Default for Table<V> {
    fn default() -> Self {
        Self(Level::default())
    }
}

impl<V: Ord + Clone> Table<V> {
    fn get(&self, hash: Hash) -> impl Iterator<Item = &V> {
        let [top, middle, low] = hash.path();
        let bucket = self.0.get(top).and_then(|level| level.get(middle)?.get(low));
        bucket.into_iter().flatten().filter(move |(found, _)| *found == hash).map(|(_, value)| value)
    }

    /// Returns whether the value is new.
    fn insert(&mut self, hash: Hash, value: V) -> bool {
        let entry = (hash, value);
        self.change(hash, |bucket| {
            bucket.binary_search(&entry).map_err(|at| bucket.insert(at, entry)).is_err()
        })
    }

    /// Returns whether the value was there.
    fn remove(&mut self, hash: Hash, value: V) -> bool {
        self.change(hash, |bucket| bucket.binary_search(&(hash, value)).map(|at| bucket.remove(at)).is_ok())
    }

    fn change(&mut self, hash: Hash, change: impl FnOnce(&mut Bucket<V>) -> bool) -> bool {
        let [top, middle, low] = hash.path();
        self.0.change(top, |level| level.change(middle, |level| level.change(low, change)))
    }
}

/// One level of a [`Table`]. It takes no memory while all of its slots are empty.
#[derive(Clone, PartialEq, Eq, Default)]
struct Level<T>(Option<Arc<[T; FANOUT]>>);

impl<T: Clone + Default + PartialEq> Level<T> {
    fn get(&self, slot: usize) -> Option<&T> {
        self.0.as_ref()?.get(slot)
    }

    fn change(&mut self, slot: usize, change: impl FnOnce(&mut T) -> bool) -> bool {
        let slots = Arc::make_mut(self.0.get_or_insert_default());
        let is_changed = slots.get_mut(slot).is_some_and(change);
        if slots.iter().all(|slot| *slot == T::default()) {
            self.0 = None;
        }
        is_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removals_restore_the_index_and_leave_its_clones_alone() {
        let names: Vec<_> = (0..300).map(|number| format!("TOPIC/PREFIXED/{number}")).collect();
        let keys = ["User:a\0read", "User:a\0write", "User:ab\0read"];
        let index_of = |names: &[String]| {
            let mut index = AclIndex::default();
            names.iter().for_each(|name| keys.iter().chain(&keys).for_each(|key| index.insert(name, key)));
            index
        };
        let full = index_of(&names);
        let mut index = full.clone();
        for name in &names[20..] {
            keys.iter().for_each(|key| index.remove(name, key));
            index.remove_pattern(name);
        }
        assert!(index == index_of(&names[..20]));
        let name = "TOPIC/PREFIXED/1234";
        assert_eq!((index.prefixes_of(name).count(), full.prefixes_of(name).count()), (2, 3));
        let pattern = full.pattern(&names[123]).unwrap();
        assert_eq!(pattern.keys_of("User:a").collect::<Vec<_>>(), keys[..2]);
        assert_eq!(pattern.keys_of("User:").count(), 0);
    }
}

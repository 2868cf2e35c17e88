//! Maps each key to its newest offset, in bounded memory.
//!
//! A key takes 16 bytes, whatever its length: 96 bits of its digest, and its offset relative to the map's
//! start. The probability that two of the ten million keys that fit into the default size share these bits is
//! 10^-15.
//!
//! All used slots are sorted by digest, each as close to the position given by its digest as those before it
//! allow. So a search ends at the first greater digest even if the key is missing, and the map can be 90 %
//! full.

use klamm_types::Offset;

/// The XXH3 digest of a key. The seed is fixed: a client that could exploit a collision could also write a
/// tombstone for any key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct KeyDigest(u128);

impl KeyDigest {
    /// The bits that a slot keeps.
    const KEPT: u32 = 96;

    pub(crate) fn new(digest: u128) -> Self {
        Self(digest >> (u128::BITS - Self::KEPT))
    }

    fn high(self) -> u64 {
        (self.0 >> (Self::KEPT - u64::BITS)) as u64
    }

    fn low(self) -> u32 {
        self.0 as u32
    }
}

#[derive(Clone, Copy, Default)]
struct Slot {
    /// The digest is stored in two parts, so that a slot has no padding.
    high: [u32; 2],
    low: u32,
    /// The distance to the map's start, plus one; 0 if the slot is free.
    distance: u32,
}

impl Slot {
    /// Bytes that a slot takes.
    const SIZE: usize = size_of::<Self>();

    fn new(key: KeyDigest, distance: u32) -> Self {
        let high = key.high();
        Self { high: [(high >> u32::BITS) as u32, high as u32], low: key.low(), distance }
    }

    fn key(&self) -> (u64, u32) {
        (u64::from(self.high[0]) << u32::BITS | u64::from(self.high[1]), self.low)
    }

    fn is_free(&self) -> bool {
        self.distance == 0
    }
}

/// The map has no room for another key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Full;

pub(crate) struct OffsetMap {
    slots: Vec<Slot>,
    keys: usize,
    /// The offset that distances count from.
    start: Offset,
    /// The maximum number of slots. While the map grows, those of the old table count too.
    slots_max: usize,
    load_factor: f64,
}

impl OffsetMap {
    /// No table has fewer slots: 64 KiB.
    const SLOTS_MIN: usize = 4096;
    /// The table grows by this factor. The last table gets only the slots that the one before it leaves of
    /// `slots_max`, because both exist while the entries are copied.
    const GROWTH: usize = 8;
    /// The number of extra slots at the end for entries pushed beyond the last position.
    const MARGIN: usize = 64;

    /// A map that never takes more than `bytes_max` bytes, nor less than 64 KiB.
    pub(crate) fn new(bytes_max: usize, load_factor: f64) -> Self {
        let slots_max = (bytes_max / Slot::SIZE).max(Self::SLOTS_MIN);
        let load_factor = if load_factor > 0.0 { load_factor.min(0.95) } else { 0.9 };
        Self { slots: Vec::new(), keys: 0, start: Offset::ZERO, slots_max, load_factor }
    }

    /// Clears the map; later offsets start at `start`.
    pub(crate) fn restart(&mut self, start: Offset) {
        if self.slots.len() > Self::SLOTS_MIN {
            self.slots = Vec::new();
        }
        self.slots.fill(Slot::default());
        self.keys = 0;
        self.start = start;
    }

    /// Records the newest offset of a key.
    ///
    /// # Errors
    /// If the map is [`Full`], it stays unchanged.
    pub(crate) fn put(&mut self, key: KeyDigest, offset: Offset) -> Result<(), Full> {
        let distance = offset.0.checked_sub(self.start.0).filter(|distance| *distance >= 0).ok_or(Full)?;
        let distance =
            u32::try_from(distance).ok().and_then(|distance| distance.checked_add(1)).ok_or(Full)?;
        loop {
            let (at, is_there) = self.find(key);
            if is_there {
                self.slots[at].distance = distance;
                return Ok(());
            }
            if (self.keys as f64) < self.capacity() as f64 * self.load_factor
                && insert(&mut self.slots, at, Slot::new(key, distance))
            {
                self.keys += 1;
                return Ok(());
            }
            self.grow()?;
        }
    }

    /// The newest offset of a key.
    pub(crate) fn get(&self, key: KeyDigest) -> Option<Offset> {
        let (at, is_there) = self.find(key);
        is_there.then(|| self.start.plus(i64::from(self.slots[at].distance) - 1))
    }

    /// The newest offset of every key, in no order.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = Offset> {
        let used = self.slots.iter().filter(|slot| !slot.is_free());
        used.map(|slot| self.start.plus(i64::from(slot.distance) - 1))
    }

    /// The number of slots that a digest can point to.
    fn capacity(&self) -> usize {
        self.slots.len().saturating_sub(Self::MARGIN)
    }

    /// The slot of the key, or the one where it would be inserted.
    fn find(&self, key: KeyDigest) -> (usize, bool) {
        let wanted = (key.high(), key.low());
        let mut at = home(wanted.0, self.capacity());
        while let Some(slot) = self.slots.get(at)
            && !slot.is_free()
        {
            match slot.key().cmp(&wanted) {
                std::cmp::Ordering::Less => at += 1,
                std::cmp::Ordering::Equal => return (at, true),
                std::cmp::Ordering::Greater => break,
            }
        }
        (at, false)
    }

    fn grow(&mut self) -> Result<(), Full> {
        let old = self.slots.len();
        let mut len = self.slots_max;
        while len / Self::GROWTH > old && len / Self::GROWTH >= Self::SLOTS_MIN {
            len /= Self::GROWTH;
        }
        if len == self.slots_max {
            len -= old;
        }
        if len <= old {
            return Err(Full);
        }
        let mut slots = vec![Slot::default(); len];
        let mut next = 0;
        for slot in self.slots.iter().filter(|slot| !slot.is_free()) {
            // In sorted order no entry has to be moved for another.
            next = home(slot.key().0, len - Self::MARGIN).max(next);
            *slots.get_mut(next).ok_or(Full)? = *slot;
            next += 1;
        }
        self.slots = slots;
        Ok(())
    }
}

/// The home slot of a digest in a table of `capacity` slots.
fn home(high: u64, capacity: usize) -> usize {
    ((u128::from(high) * capacity as u128) >> u64::BITS) as usize
}

/// Inserts a slot at `at` and shifts those after it up to the next free one. Returns whether there was one.
fn insert(slots: &mut [Slot], at: usize, slot: Slot) -> bool {
    let Some(rest) = slots.get_mut(at..) else { return false };
    let Some(free) = rest.iter().position(Slot::is_free) else { return false };
    rest.copy_within(..free, 1);
    rest[0] = slot;
    true
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    /// An arbitrary digest.
    fn digest(number: u64) -> KeyDigest {
        KeyDigest::new(twox_hash::XxHash3_128::oneshot(&number.to_be_bytes()))
    }

    #[test]
    fn a_slot_takes_sixteen_bytes() {
        assert_eq!(Slot::SIZE, 16);
    }

    #[test]
    fn the_newest_offset_of_every_key_is_found() {
        let mut map = OffsetMap::new(1 << 20, 0.9);
        let mut model = HashMap::new();
        map.restart(Offset(1_000_000_000_000));
        for i in 0..120_000u64 {
            let (key, offset) = (i * i % 40_009, Offset(1_000_000_000_000 + i as i64));
            assert_eq!(map.put(digest(key), offset), Ok(()));
            model.insert(key, offset);
        }
        for key in 0..80_000 {
            assert_eq!(map.get(digest(key)), model.get(&key).copied(), "key {key}");
        }
        map.restart(Offset::ZERO);
        assert_eq!(map.get(digest(1)), None);
    }

    #[test]
    fn a_full_map_keeps_what_it_has_and_its_bound() {
        for bytes_max in [0, 1 << 20, 5 << 20] {
            let mut map = OffsetMap::new(bytes_max, 0.9);
            map.restart(Offset::ZERO);
            let mut count = 0;
            while map.put(digest(count), Offset(count as i64)).is_ok() {
                count += 1;
                assert!(map.slots.len() * Slot::SIZE <= bytes_max.max(64 << 10));
            }
            let bytes_per_key = bytes_max.max(64 << 10) as f64 / count as f64;
            assert!(bytes_per_key < 24.0, "{bytes_per_key} bytes a key, {count} keys in {bytes_max}");
            // A key that is already in the map needs no room.
            assert_eq!(map.put(digest(0), Offset(count as i64)), Ok(()));
            assert_eq!(map.get(digest(0)), Some(Offset(count as i64)));
            assert_eq!(map.get(digest(count)), None);
            for key in 1..count {
                assert_eq!(map.get(digest(key)), Some(Offset(key as i64)));
            }
        }
    }

    #[test]
    fn an_offset_too_far_from_the_start_does_not_fit() {
        let mut map = OffsetMap::new(1 << 20, 0.9);
        map.restart(Offset(5));
        assert_eq!(map.put(digest(1), Offset(4)), Err(Full));
        assert_eq!(map.put(digest(1), Offset(5)), Ok(()));
        assert_eq!(map.put(digest(1), Offset(5 + i64::from(u32::MAX) - 1)), Ok(()));
        assert_eq!(map.put(digest(1), Offset(5 + i64::from(u32::MAX))), Err(Full));
        assert_eq!(map.get(digest(1)), Some(Offset(5 + i64::from(u32::MAX) - 1)));
    }
}

//! Finds the batches in which every record is superseded, so that a compaction can drop them by their
//! headers alone when it rewrites the segments.

use std::ops::Range;

use klamm_types::Offset;

/// The maximum size of the bitmap: 1 MiB. In a longer range, one bit covers several offsets.
const BITS_MAX: u64 = 8 << 20;

/// A bitmap of the offsets in a range that may hold the newest record of a key.
pub(super) struct Survivors {
    range: Range<Offset>,
    offsets_per_bit: u64,
    words: Vec<u64>,
}

impl Survivors {
    /// `newest` has the newest offset of every key in `range`.
    pub(super) fn new(range: Range<Offset>, newest: impl Iterator<Item = Offset>) -> Self {
        let len = u64::try_from(range.end.0 - range.start.0).unwrap_or(0);
        let offsets_per_bit = len.div_ceil(BITS_MAX).max(1);
        let words = vec![0; len.div_ceil(offsets_per_bit).div_ceil(64) as usize];
        let mut this = Self { range, offsets_per_bit, words };
        for offset in newest {
            if let Some(bit) = this.bit(offset) {
                this.words[bit / 64] |= 1 << (bit % 64);
            }
        }
        this
    }

    /// Whether it is certain that no key has its newest record from `first` to `last`.
    pub(super) fn has_none(&self, first: Offset, last: Offset) -> bool {
        let (Some(first), Some(last)) = (self.bit(first), self.bit(last)) else { return false };
        (first..=last).all(|bit| self.words[bit / 64] & 1 << (bit % 64) == 0)
    }

    fn bit(&self, offset: Offset) -> Option<usize> {
        let distance = || (offset.0 - self.range.start.0).unsigned_abs();
        self.range.contains(&offset).then(|| (distance() / self.offsets_per_bit) as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_batches_inside_the_range_and_without_a_newest_record_have_none() {
        let newest = [100, 163, 164, 299];
        let survivors = Survivors::new(Offset(100)..Offset(300), newest.into_iter().map(Offset));
        for first in 90..310 {
            for last in first..310 {
                let is_inside = first >= 100 && last < 300;
                let expected = is_inside && !newest.iter().any(|offset| (first..=last).contains(offset));
                assert_eq!(survivors.has_none(Offset(first), Offset(last)), expected, "{first}..={last}");
            }
        }
    }

    #[test]
    fn a_long_range_takes_bounded_memory_and_misses_no_record() {
        let newest = [7, 1 << 31, (1 << 32) + 4].map(Offset);
        let survivors = Survivors::new(Offset(7)..Offset((1 << 32) + 5), newest.into_iter());
        assert!(survivors.words.len() * 8 <= 1 << 20);
        assert!(newest.iter().all(|offset| !survivors.has_none(*offset, *offset)));
        assert!(survivors.has_none(Offset(10_000), Offset(20_000)));
    }
}

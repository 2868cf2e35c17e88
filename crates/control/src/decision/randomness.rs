//! Randomness as a parameter, so that decisions are reproducible.

use klamm_types::SplitMix64;

/// A source of random bits. In production they must be unpredictable; tests pass a seeded generator.
pub trait Randomness {
    /// 64 random bits.
    fn next_u64(&mut self) -> u64;

    /// A random number in `0..end`, or 0 if `end` is 0. The bias is below 2^-32 for every `end` that fits
    /// into 32 bits.
    fn scaled_below(&mut self, end: usize) -> usize {
        let product = u128::from(self.next_u64()) * end as u128;
        (product >> 64) as usize
    }
}

impl Randomness for SplitMix64 {
    fn next_u64(&mut self) -> u64 {
        Self::next_u64(self)
    }
}

/// Shuffles `items`; all orders are equally likely.
pub(crate) fn shuffle<T>(items: &mut [T], randomness: &mut dyn Randomness) {
    for unplaced in (2..=items.len()).rev() {
        items.swap(unplaced - 1, randomness.scaled_below(unplaced));
    }
}

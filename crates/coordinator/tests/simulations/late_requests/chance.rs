//! Seeded random numbers, as the `i64` that times have here.

use klamm_types::SplitMix64;

pub(crate) struct Chance(SplitMix64);

impl Chance {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    /// A number below `end`.
    pub(crate) fn below(&mut self, end: i64) -> i64 {
        self.0.next_u64().cast_signed().rem_euclid(end)
    }

    /// True in `percent` of all cases.
    pub(crate) fn percent(&mut self, percent: i64) -> bool {
        self.below(100) < percent
    }
}

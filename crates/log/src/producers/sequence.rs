//! Compares sequence numbers of producers, which wrap around from 2^31 - 1 to 0.

/// Whether `sequence` is later than `other`: ahead of it by less than half of the range.
pub(crate) fn comes_after(sequence: i32, other: i32) -> bool {
    let ahead = (i64::from(sequence) - i64::from(other)).rem_euclid(1 << 31);
    ahead > 0 && ahead < 1 << 30
}

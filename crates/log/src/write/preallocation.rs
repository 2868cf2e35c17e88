//! Decides when a growing segment gets disk blocks ahead of its writes.
//!
//! ext4 otherwise reserves one block at a time during a write, which takes a fifth of the write's CPU time.
//! The blocks lie past the end of the file, so no reader sees them. They are not given back when the segment
//! is sealed, and so they are limited to a small part of its size.

use std::ops::Range;

/// The shortest step. Each step may become an extent of its own, and short extents are slow to read from a
/// hard disk.
const STEP_MIN: u64 = 1 << 20;
/// The longest step: as much as ext4 sets aside for a growing file by itself (`ext4_mb_normalize_request`).
const STEP_MAX: u64 = 8 << 20;
/// A step is at most the file's size divided by this number.
const STEP_PART: u64 = 16;

/// The range to allocate before `len` bytes are appended to a file of `size` bytes; `None` if the step that
/// was allocated last has room for them, or if the file is too small for a step.
pub(crate) fn range_to_allocate(size: u64, len: u64) -> Option<Range<u64>> {
    let (start, end) = (end_of_step(size), end_of_step(size + len));
    (start < end && end >= STEP_MIN * STEP_PART).then_some(start..end)
}

/// The end of the step in which a file of `size` bytes ends; `size` if the file is too small for a step.
fn end_of_step(size: u64) -> u64 {
    match size.checked_ilog2().map(|bits| (1 << bits) / STEP_PART) {
        Some(step @ STEP_MIN..) => size.next_multiple_of(step.min(STEP_MAX)),
        _ => size,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_follow_each_other_and_stay_a_small_part_of_the_file() {
        for len in [16_300, 1_000_000, 1 << 20, 20 << 20] {
            let (mut size, mut allocated, mut steps) = (0, None, 0);
            while size < 1 << 30 {
                if let Some(range) = range_to_allocate(size, len) {
                    assert_eq!(range.start, allocated.unwrap_or(size), "{len} at {size}");
                    (allocated, steps) = (Some(range.end), steps + 1);
                }
                size += len;
                assert_eq!(allocated.is_some(), size >= 16 << 20, "{len} at {size}");
                let ahead = allocated.unwrap_or(size).checked_sub(size).expect("the write is covered");
                assert!(ahead <= (size / 16).min(8 << 20), "{ahead} ahead of {size}");
            }
            assert!(steps <= 162, "{steps} steps for writes of {len}");
        }
    }
}

//! The offsets that a partition keeps.

use klamm_types::Offset;

/// The log start offset and the log end offset of a partition. They come from two requests, so the start may lie
/// beyond the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    pub start: Offset,
    pub end: Offset,
}

impl LogRange {
    /// The number of offsets that a group with this commit has not read. Deleted records do not count.
    pub fn lag(self, committed: Offset) -> u64 {
        committed.max(self.start).distance_to(self.end)
    }

    /// The number of records that were deleted before a group with this commit read them.
    pub fn deleted_unread(self, committed: Offset) -> u64 {
        committed.deleted_unread(self.start)
    }

    /// The nearest offset at which a consumer can continue.
    pub fn clamp(self, offset: Offset) -> Offset {
        offset.min(self.end).max(self.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_beyond_the_end_leaves_nothing_to_read() {
        let range = LogRange { start: Offset(12), end: Offset(10) };
        assert_eq!(range.lag(Offset(5)), 0);
        assert_eq!(range.clamp(Offset(5)), Offset(12));
        assert_eq!(range.clamp(Offset(20)), Offset(12));
    }
}

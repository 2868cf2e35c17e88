//! Positions of records in a partition.

/// The position of a record in its partition, from 0. Also used as an exclusive end of a range.
///
/// The offset of a record is never reused for another one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, derive_more::Display)]
pub struct Offset(pub i64);

impl Offset {
    /// The first offset of every partition.
    pub const ZERO: Self = Self(0);

    /// The offset that follows this one.
    ///
    /// # Panics
    /// At 2^63 - 1: no log can hold that many records.
    #[must_use]
    pub fn next(self) -> Self {
        self.plus(1)
    }

    /// The offset `count` records further on.
    ///
    /// # Panics
    /// If the sum passes 2^63 - 1. Check with [`checked_plus`](Self::checked_plus) if `count` comes from outside.
    #[must_use]
    pub fn plus(self, count: i64) -> Self {
        self.checked_plus(count).expect("an offset passes 2^63 - 1")
    }

    /// The offset `count` records further on, or `None` past 2^63 - 1.
    #[must_use]
    pub fn checked_plus(self, count: i64) -> Option<Self> {
        self.0.checked_add(count).map(Self)
    }

    /// How many records were deleted before a group at this offset read them. A single offset does not count: in a
    /// transactional topic, that is the marker after the group's last record.
    pub fn deleted_unread(self, log_start: Self) -> u64 {
        Some(self.distance_to(log_start)).filter(|count| *count > 1 && self.0 >= 0).unwrap_or(0)
    }

    /// The number of offsets in `self..end`; zero if `end` is not after `self`.
    pub fn distance_to(self, end: Self) -> u64 {
        if end.0 > self.0 { end.0.abs_diff(self.0) } else { 0 }
    }

    /// Advances to `to` and returns whether that changed anything; never moves back.
    pub fn advance_to(&mut self, to: Self) -> bool {
        let grows = to > *self;
        if grows {
            *self = to;
        }
        grows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_is_never_negative() {
        assert_eq!(Offset(3).distance_to(Offset(10)), 7);
        assert_eq!(Offset(10).distance_to(Offset(3)), 0);
        assert_eq!(Offset(i64::MIN).distance_to(Offset(i64::MAX)), u64::MAX);
    }

    #[test]
    fn an_offset_only_advances() {
        let mut end = Offset(5);
        assert!(!end.advance_to(Offset(4)));
        assert!(end.advance_to(Offset(6)));
        assert_eq!(end, Offset(6));
    }
}

//! Where the journal's frames are in its file.
//!
//! Frames follow each other up to the journal's capacity. If the oldest ones have been [reclaimed](super::reclaim) by
//! then, the next *lap* begins after the header, with a new salt.
//!
//! ```text
//!   | header | current lap |    free    | previous lap | free |
//! ```

use std::ops::Range;

use super::format::{HEADER_LEN, Lap, Laps, Salt};

/// The position after a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RingPosition {
    salt: Salt,
    position: u64,
}

impl Laps {
    pub(super) fn empty(salt: Salt) -> Self {
        Self { current: Lap { salt, start: HEADER_LEN, end: HEADER_LEN }, previous: None }
    }

    /// Whether there has been no frame since the last reset.
    pub(super) fn is_unused(&self) -> bool {
        *self == Self::empty(self.current.salt)
    }

    pub(super) fn end(&self) -> RingPosition {
        RingPosition { salt: self.current.salt, position: self.current.end }
    }

    /// No frame is after this position of the file.
    pub(super) fn highest_end(&self) -> u64 {
        self.previous.unwrap_or(self.current).end
    }

    /// The room for the next frame of the current lap.
    pub(super) fn room_in_lap(&self, capacity: u64) -> u64 {
        self.previous.map_or(capacity, |previous| previous.start).saturating_sub(self.current.end)
    }

    /// The room that another lap would have.
    pub(super) fn room_in_next_lap(&self) -> u64 {
        if self.previous.is_some() { 0 } else { self.current.start - HEADER_LEN }
    }

    pub(super) fn room(&self, capacity: u64) -> u64 {
        self.room_in_lap(capacity) + self.room_in_next_lap()
    }

    pub(super) fn with_next_lap(&self, salt: Salt) -> Self {
        assert!(self.previous.is_none(), "journal-reset-order: a lap would drop the frames of an older one");
        Self { previous: Some(self.current), ..Self::empty(salt) }
    }

    /// The laps without the frames before `at`. `None` if a reset has removed these already.
    pub(super) fn starting_at(&self, at: RingPosition) -> Option<Self> {
        let shortened = |lap: Lap| (lap.salt == at.salt).then_some(Lap { start: at.position, ..lap });
        match shortened(self.current) {
            Some(current) => Some(Self { current, previous: None }),
            None => Some(Self { previous: Some(shortened(self.previous?)?), ..*self }),
        }
    }

    /// The last range of the file below `end` that belongs to no frame.
    pub(super) fn last_free_range(&self, mut end: u64) -> Option<Range<u64>> {
        for lap in self.previous.iter().chain([&self.current]) {
            if lap.end < end {
                return Some(lap.end..end);
            }
            end = end.min(lap.start);
        }
        (HEADER_LEN < end).then_some(HEADER_LEN..end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: u64 = 5_000;

    fn free_ranges(laps: &Laps) -> Vec<(u64, u64)> {
        let ranges =
            std::iter::successors(laps.last_free_range(CAPACITY), |last| laps.last_free_range(last.start));
        ranges.map(|range| (range.start, range.end)).collect()
    }

    #[test]
    fn only_reclaimed_frames_make_room_for_the_next_lap() {
        let mut laps = Laps::empty(Salt::random());
        assert!(laps.is_unused());
        laps.current.end = 3_000;
        let first = laps.end();
        laps.current.end = 4_000;
        let second = laps.end();
        laps.current.end = 4_900;
        assert_eq!((laps.room(CAPACITY), free_ranges(&laps)), (100, vec![(4_900, 5_000)]));

        laps = laps.starting_at(first).unwrap();
        assert_eq!((laps.room_in_lap(CAPACITY), laps.room_in_next_lap()), (100, 3_000 - HEADER_LEN));
        assert_eq!(free_ranges(&laps), [(4_900, 5_000), (HEADER_LEN, 3_000)]);

        laps = laps.with_next_lap(Salt::random());
        assert!(!laps.is_unused());
        laps.current.end = 2_000;
        assert_eq!((laps.room(CAPACITY), free_ranges(&laps)), (1_000, vec![(4_900, 5_000), (2_000, 3_000)]));

        laps = laps.starting_at(second).unwrap();
        assert_eq!((laps.room(CAPACITY), laps.highest_end()), (2_000, 4_900));

        laps = laps.starting_at(laps.end()).unwrap();
        assert_eq!((laps.room(CAPACITY), laps.highest_end()), (CAPACITY - HEADER_LEN, 2_000));
        assert_eq!(Laps::empty(Salt::random()).starting_at(laps.end()), None);
    }
}

//! The new offset of a partition when a group is reset, by the rules of `kafka-consumer-groups.sh`.

use klamm_types::Offset;

use super::LogRange;

/// Where a group continues in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetTarget {
    Earliest,
    Latest,
    /// At the committed offset, or at the end if there is none.
    Current,
    Offset(Offset),
    /// So many records after the committed offset; before it if negative.
    Shift(i64),
    /// At the result of a look-up by time, or at the end if no record is that new.
    FoundByTime(Option<Offset>),
}

/// The partition has no committed offset, so a shift has no starting point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no current committed offset")]
pub struct NoCommitToShift;

impl ResetTarget {
    /// The offset to commit. It lies within `log`.
    pub fn new_offset(self, committed: Option<Offset>, log: LogRange) -> Result<Offset, NoCommitToShift> {
        Ok(log.clamp(match self {
            Self::Earliest => log.start,
            Self::Latest => log.end,
            Self::Current => committed.unwrap_or(log.end),
            Self::Offset(offset) => offset,
            Self::Shift(records) => Offset(committed.ok_or(NoCommitToShift)?.0.saturating_add(records)),
            Self::FoundByTime(found) => found.unwrap_or(log.end),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: LogRange = LogRange { start: Offset(10), end: Offset(30) };

    #[test]
    fn each_target_gives_an_offset_within_the_log() {
        for (target, committed, expected) in [
            (ResetTarget::Earliest, Some(20), 10),
            (ResetTarget::Latest, None, 30),
            (ResetTarget::Current, Some(20), 20),
            (ResetTarget::Current, Some(5), 10),
            (ResetTarget::Current, None, 30),
            (ResetTarget::Offset(Offset(15)), None, 15),
            (ResetTarget::Offset(Offset(-1)), None, 10),
            (ResetTarget::Offset(Offset(31)), None, 30),
            (ResetTarget::Shift(-3), Some(20), 17),
            (ResetTarget::Shift(i64::MAX), Some(20), 30),
            (ResetTarget::Shift(i64::MIN), Some(20), 10),
            (ResetTarget::FoundByTime(Some(Offset(12))), Some(20), 12),
            (ResetTarget::FoundByTime(None), Some(20), 30),
        ] {
            let found = target.new_offset(committed.map(Offset), LOG);
            assert_eq!(found, Ok(Offset(expected)), "{target:?} from {committed:?}");
        }
    }

    #[test]
    fn a_shift_needs_a_commit() {
        assert_eq!(ResetTarget::Shift(2).new_offset(None, LOG), Err(NoCommitToShift));
    }
}

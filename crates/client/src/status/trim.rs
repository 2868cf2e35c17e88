//! The records that a trim deletes from a partition.

use klamm_protocol::ErrorCode;
use klamm_types::Offset;

use super::LogRange;
use crate::error::ApiError;

/// The deletion of the records before an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    pub log: LogRange,
    /// The first offset that stays.
    pub before: Offset,
}

impl Cut {
    /// `None` if the partition has no record before the offset.
    pub fn new(log: LogRange, before: Offset) -> Option<Self> {
        (before > log.start).then_some(Self { log, before })
    }

    /// The number of offsets that go. An offset beyond the end is refused, since it may be a typing error.
    pub fn records(self) -> Result<u64, ApiError> {
        let Self { log, before } = self;
        if before > log.end {
            let message = Some(format!("offset {before} is beyond the end, which is {}", log.end));
            return Err(ApiError { code: ErrorCode::OffsetOutOfRange, message });
        }
        Ok(log.start.distance_to(before))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_lies_within_the_log() {
        let log = LogRange { start: Offset(10), end: Offset(30) };
        let records =
            [10, 11, 30, 31].map(|before| Cut::new(log, Offset(before)).map(|cut| cut.records().ok()));
        assert_eq!(records, [None, Some(Some(1)), Some(Some(20)), Some(None)]);
    }
}

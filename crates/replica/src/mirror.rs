//! Decides what the leader of a mirrored partition does with a request of a copier.
//!
//! Copiers keep no state, and several may run. Each request names the log end that its batches continue, and
//! the leader compares that under the partition's lock. So a late or repeated request changes nothing.
//! `docs/internals/protocols/mirror.md` has the reasons.

mod progress;

use std::ops::Range;

use klamm_types::{LeaderEpoch, MirrorState, Offset};

pub use progress::{MirrorLag, MirrorProgress};

/// The offsets in a copier's request for one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MirrorRequest {
    /// The log end that the copier continues. Without it, the request only asks for the committed end.
    pub expected_end: Option<Offset>,
    /// The log start of the source.
    pub source_start: Option<Offset>,
    /// The base offset of the request's first batch, if it has one.
    pub first_offset: Option<Offset>,
}

/// What the leader writes for a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MirrorWrite {
    Nothing,
    /// The batches of the request, at their offsets.
    Records,
    /// The source has deleted the records up to this offset. The log aborts its open transactions, whose
    /// records are all deleted, and continues there.
    PassGap(Offset),
    /// An abort marker for each open transaction.
    AbortMarkers,
}

/// Why the leader writes nothing for a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MirrorError {
    #[error("the topic is not a mirror of this source")]
    OtherSource,
    #[error("the mirror is {0}, and takes no more records from its source")]
    NotMirroring(MirrorState),
    #[error("the copy ends at offset {end}")]
    NotAtEnd { end: Offset },
    #[error(
        "the gap from offset {end} up to {source_start} has no room to end the copy's open transactions; wait \
         until the source deletes more, or use `klamm mirror restart`"
    )]
    SourceStartPassed { source_start: Offset, end: Offset },
    #[error("an in-sync replica has not fetched from the new leader yet")]
    FollowersUnmatched,
}

impl MirrorRequest {
    /// Decides the request for a leader whose log ends at `end`. The response waits until the log end after the
    /// write is committed. `open_transactions` counts those of the log, and is called only at a gap.
    /// `are_followers_matched` is [`Replica::are_followers_matched`](crate::Replica::are_followers_matched).
    pub fn decide(
        &self,
        state: MirrorState,
        end: Offset,
        are_followers_matched: bool,
        open_transactions: impl FnOnce() -> usize,
    ) -> Result<MirrorWrite, MirrorError> {
        if self.expected_end.is_none() && self.first_offset.is_none() {
            return match state {
                MirrorState::Aborting if are_followers_matched => Ok(MirrorWrite::AbortMarkers),
                // A follower may still have a former leader's uncommitted transaction, which would return with its election.
                MirrorState::Aborting => Err(MirrorError::FollowersUnmatched),
                _ => Ok(MirrorWrite::Nothing),
            };
        }
        if state != MirrorState::Mirroring {
            return Err(MirrorError::NotMirroring(state));
        }
        if self.expected_end != Some(end) {
            return Err(MirrorError::NotAtEnd { end });
        }
        // The source's start may be inside the first batch.
        let gap_end = self.source_start.map(|start| start.min(self.first_offset.unwrap_or(start)));
        let Some(source_start) = gap_end.filter(|gap_end| *gap_end > end) else {
            return Ok(self.first_offset.map_or(MirrorWrite::Nothing, |_| MirrorWrite::Records));
        };
        if end.distance_to(source_start) < open_transactions() as u64 {
            return Err(MirrorError::SourceStartPassed { source_start, end });
        }
        Ok(MirrorWrite::PassGap(source_start))
    }

    /// Where the log may start once the request is committed up to `committed_end`.
    pub fn log_start(&self, committed_end: Offset) -> Option<Offset> {
        self.expected_end.and(self.source_start).map(|start| start.min(committed_end))
    }
}

/// Whether a replica must empty its log before it takes a role in the epoch `next`, because the partition is
/// copied again since the epoch `restart`. `of_log` is the log's latest epoch.
///
/// A replica empties its log before it writes in `restart` or later, so no log mixes both copies. A log without
/// an epoch has no records, but its end may be one of the old copy.
pub fn is_discarded(restart: LeaderEpoch, next: LeaderEpoch, of_log: Option<LeaderEpoch>) -> bool {
    next >= restart && of_log.map_or(next == restart, |latest| latest < restart)
}

/// The offsets to report in [`Event::Appended`](crate::Event::Appended) for a request that has moved the log
/// end from `before` to `after`. A request that wrote nothing is reported as a retry of the last record, so
/// that its response waits until that record is committed.
pub fn awaited_offsets(before: Offset, after: Offset) -> Range<Offset> {
    before.min(Offset(after.0 - 1))..after
}

#[cfg(test)]
mod tests {
    use MirrorState::{Aborting, Mirroring, Stopped, Stopping};

    use super::*;

    fn request(expected_end: i64, source_start: i64, has_records: bool) -> MirrorRequest {
        let first_offset = has_records.then_some(Offset(expected_end.max(source_start)));
        let expected_end = Some(Offset(expected_end));
        MirrorRequest { expected_end, source_start: Some(Offset(source_start)), first_offset }
    }

    const END: Offset = Offset(9);

    #[test]
    fn records_are_taken_only_at_the_end_and_while_mirroring() {
        assert_eq!(request(9, 0, true).decide(Mirroring, END, true, || 1), Ok(MirrorWrite::Records));
        let unplaced = MirrorRequest { first_offset: Some(END), ..MirrorRequest::default() };
        for late in [request(8, 0, true), request(10, 0, true), unplaced] {
            assert_eq!(
                late.decide(Mirroring, END, true, || 1),
                Err(MirrorError::NotAtEnd { end: Offset(9) })
            );
        }
        for state in [Stopping, Aborting, Stopped] {
            assert_eq!(
                request(9, 0, true).decide(state, END, true, || 1),
                Err(MirrorError::NotMirroring(state))
            );
            assert_eq!(
                request(9, 7, false).decide(state, END, true, || 1),
                Err(MirrorError::NotMirroring(state))
            );
        }
    }

    #[test]
    fn a_probe_writes_only_while_aborting_and_never_moves_the_start() {
        let probe = MirrorRequest { source_start: Some(Offset(7)), ..MirrorRequest::default() };
        for state in [Mirroring, Stopping, Stopped] {
            assert_eq!(probe.decide(state, END, true, || 1), Ok(MirrorWrite::Nothing));
        }
        assert_eq!(probe.decide(Aborting, END, true, || 1), Ok(MirrorWrite::AbortMarkers));
        assert_eq!(probe.decide(Aborting, END, false, || 0), Err(MirrorError::FollowersUnmatched));
        assert_eq!(probe.log_start(Offset(9)), None);
    }

    #[test]
    fn a_gap_is_passed_if_it_has_an_offset_for_each_open_transaction() {
        let too_small = MirrorError::SourceStartPassed { source_start: Offset(11), end: END };
        for has_records in [false, true] {
            let ahead = request(9, 11, has_records);
            assert_eq!(ahead.decide(Mirroring, END, true, || 2), Ok(MirrorWrite::PassGap(Offset(11))));
            assert_eq!(ahead.decide(Mirroring, END, true, || 3), Err(too_small));
        }
        let inside_the_batch = MirrorRequest { first_offset: Some(END), ..request(9, 11, true) };
        assert_eq!(inside_the_batch.decide(Mirroring, END, true, || 3), Ok(MirrorWrite::Records));
    }

    #[test]
    fn the_start_follows_without_records_but_passes_neither_source_nor_commit() {
        assert_eq!(request(9, 9, false).decide(Mirroring, END, true, || 1), Ok(MirrorWrite::Nothing));
        assert_eq!(request(9, 7, false).log_start(Offset(9)), Some(Offset(7)));
        assert_eq!(request(0, 20, true).log_start(Offset(12)), Some(Offset(12)));
    }
}

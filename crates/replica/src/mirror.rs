//! Decides what the leader of a mirrored partition does with a request of a copier.
//!
//! Copiers keep no state, and several may run. Each request names the log end that its batches continue, and
//! the leader compares that under the partition's lock. So a late or repeated request changes nothing.
//! `docs/internals/protocols/mirror.md` has the reasons.

mod progress;

use std::ops::Range;

use klamm_types::{MirrorState, Offset};

pub use progress::{MirrorLag, MirrorProgress, SourceReport};

/// The offsets in a copier's request for one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MirrorRequest {
    /// The log end that the copier continues. Without it, the request only asks for the committed end.
    pub expected_end: Option<Offset>,
    /// The log start of the source.
    pub source_start: Option<Offset>,
    /// Whether the request has batches.
    pub has_records: bool,
}

/// What the leader writes for a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MirrorWrite {
    Nothing,
    /// The batches of the request, at their offsets.
    Records,
    /// A batch without records that ends at this offset.
    SkipTo(Offset),
    /// An abort marker for each open transaction.
    AbortMarkers,
}

/// Why the leader writes nothing for a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MirrorError {
    #[error("the topic is no mirror of this source")]
    OtherSource,
    #[error("the mirror is {0}, and takes no more records from its source")]
    NotMirroring(MirrorState),
    #[error("the copy ends at offset {end}")]
    NotAtEnd { end: Offset },
    #[error("the source has deleted its records up to offset {source_start}, but the copy ends at {end}")]
    SourceStartPassed { source_start: Offset, end: Offset },
}

impl MirrorRequest {
    /// Decides the request for a leader whose log ends at `end`. The response waits until the log end after the
    /// write is committed. `copy_has_records` is called only if it matters, since it may read the log.
    pub fn decide(
        &self,
        state: MirrorState,
        end: Offset,
        copy_has_records: impl FnOnce() -> bool,
    ) -> Result<MirrorWrite, MirrorError> {
        if self.expected_end.is_none() && !self.has_records {
            let aborts = state == MirrorState::Aborting;
            return Ok(if aborts { MirrorWrite::AbortMarkers } else { MirrorWrite::Nothing });
        }
        if state != MirrorState::Mirroring {
            return Err(MirrorError::NotMirroring(state));
        }
        if self.expected_end != Some(end) {
            return Err(MirrorError::NotAtEnd { end });
        }
        let ahead = self.source_start.filter(|start| *start > end);
        // The source has deleted records that the copy lacks. If the copy skipped them, its consumers would
        // miss them without an error.
        if let Some(source_start) = ahead.filter(|_| copy_has_records()) {
            return Err(MirrorError::SourceStartPassed { source_start, end });
        }
        Ok(match ahead {
            _ if self.has_records => MirrorWrite::Records,
            Some(source_start) => MirrorWrite::SkipTo(source_start),
            None => MirrorWrite::Nothing,
        })
    }

    /// Where the log may start once the request is committed up to `committed_end`.
    pub fn log_start(&self, committed_end: Offset) -> Option<Offset> {
        self.expected_end.and(self.source_start).map(|start| start.min(committed_end))
    }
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
        let expected_end = Some(Offset(expected_end));
        MirrorRequest { expected_end, source_start: Some(Offset(source_start)), has_records }
    }

    const END: Offset = Offset(9);

    #[test]
    fn records_are_taken_only_at_the_end_and_while_mirroring() {
        assert_eq!(request(9, 0, true).decide(Mirroring, END, || true), Ok(MirrorWrite::Records));
        let unplaced = MirrorRequest { has_records: true, ..MirrorRequest::default() };
        for late in [request(8, 0, true), request(10, 0, true), unplaced] {
            assert_eq!(late.decide(Mirroring, END, || true), Err(MirrorError::NotAtEnd { end: Offset(9) }));
        }
        for state in [Stopping, Aborting, Stopped] {
            assert_eq!(
                request(9, 0, true).decide(state, END, || true),
                Err(MirrorError::NotMirroring(state))
            );
            assert_eq!(
                request(9, 7, false).decide(state, END, || true),
                Err(MirrorError::NotMirroring(state))
            );
        }
    }

    #[test]
    fn a_probe_writes_only_while_aborting_and_never_moves_the_start() {
        let probe = MirrorRequest { source_start: Some(Offset(7)), ..MirrorRequest::default() };
        for state in [Mirroring, Stopping, Stopped] {
            assert_eq!(probe.decide(state, END, || true), Ok(MirrorWrite::Nothing));
        }
        assert_eq!(probe.decide(Aborting, END, || true), Ok(MirrorWrite::AbortMarkers));
        assert_eq!(probe.log_start(Offset(9)), None);
    }

    #[test]
    fn only_an_empty_copy_follows_a_start_beyond_its_end() {
        let passed = MirrorError::SourceStartPassed { source_start: Offset(20), end: Offset(9) };
        for has_records in [false, true] {
            assert_eq!(request(9, 20, has_records).decide(Mirroring, END, || true), Err(passed));
        }
        assert_eq!(
            request(9, 20, false).decide(Mirroring, END, || false),
            Ok(MirrorWrite::SkipTo(Offset(20)))
        );
        assert_eq!(request(9, 20, true).decide(Mirroring, END, || false), Ok(MirrorWrite::Records));
    }

    #[test]
    fn the_start_follows_without_records_but_passes_neither_source_nor_commit() {
        assert_eq!(request(9, 9, false).decide(Mirroring, END, || true), Ok(MirrorWrite::Nothing));
        assert_eq!(request(9, 7, false).log_start(Offset(9)), Some(Offset(7)));
        assert_eq!(request(0, 20, true).log_start(Offset(12)), Some(Offset(12)));
    }
}

//! The phases of one partition that a mirror copies: it waits, is surveyed (compared with its source) and is
//! copied, and an error makes it wait again.

use std::sync::Arc;
use std::time::Duration;

use klamm_client::mirror::MirrorAppend;
use klamm_types::{Backoff, Offset, Timestamp, TopicPartition};

use super::cursor::{Cursor, Piece};
use crate::catalog::{Origin, Pair};
use crate::problem::Problem;

#[derive(Debug)]
pub(super) enum Phase {
    /// It is surveyed at this time.
    Waiting(Timestamp),
    Surveying,
    Copying(Box<Cursor>),
    /// Nothing is copied until the source's topic or its copy is replaced.
    Halted,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) pair: Arc<Pair>,
    pub(super) phase: Phase,
    /// The number of the last survey. Responses for an earlier one are ignored.
    pub(super) attempt: u64,
    pub(super) pauses: Backoff,
    pub(super) problem: Option<Problem>,
    /// Whether the last attempt has ended with an error.
    pub(super) is_troubled: bool,
    /// When `problem` was last reported to the copy's leader.
    pub(super) reported_at: Option<Timestamp>,
    /// The copy's end and its lag when the last cursor was dropped.
    pub(super) last_position: Option<(Offset, u64)>,
    /// See [`Cursor::complete_at`].
    pub(super) complete_at: Timestamp,
    /// The copy's `klamm.mirror.source`.
    origin: Arc<str>,
}

impl Partition {
    pub(super) fn new(now: Timestamp, pair: Arc<Pair>) -> Self {
        let origin = pair.copy.as_ref().map_or("", |copy| copy.source.as_str());
        Self {
            phase: if pair.problem.is_some() { Phase::Halted } else { Phase::Waiting(now) },
            attempt: 0,
            pauses: Backoff::new(Duration::from_millis(100), Duration::from_secs(3)),
            problem: pair.problem.clone(),
            is_troubled: false,
            reported_at: None,
            last_position: None,
            complete_at: Origin::parse(origin).created.unwrap_or(now),
            origin: origin.into(),
            pair,
        }
    }

    /// Whether it can go on with a pair that was read later.
    pub(super) fn continues_as(&self, pair: &Pair) -> bool {
        let identity = |pair: &Pair| (pair.copy_id(), pair.source_id(), pair.problem.clone());
        identity(&self.pair) == identity(pair)
    }

    pub(super) fn cursor(&mut self) -> Option<&mut Cursor> {
        match &mut self.phase {
            Phase::Copying(cursor) => Some(cursor),
            Phase::Waiting(_) | Phase::Surveying | Phase::Halted => None,
        }
    }

    /// The end up to which the copy is known to agree with the source, and its lag.
    pub(super) fn position(&self) -> Option<(Offset, u64)> {
        match &self.phase {
            Phase::Copying(cursor) => Some((cursor.acked_end, cursor.lag())),
            Phase::Waiting(_) | Phase::Surveying | Phase::Halted => self.last_position,
        }
    }

    pub(super) fn append(&self, at: &TopicPartition, piece: Piece) -> MirrorAppend {
        MirrorAppend {
            expected_end: Some(piece.expected_end),
            records: piece.records,
            source_start: Some(piece.source_start),
            source_end: Some(piece.source_end),
            ..self.report(at, None)
        }
    }

    /// A request that tells the copy's leader about `problem` and changes nothing in the log. In particular
    /// it has no log start, because a failed copy must not delete what its source deletes.
    pub(super) fn report(&self, at: &TopicPartition, problem: Option<&Problem>) -> MirrorAppend {
        let probe = MirrorAppend::probe(at.clone(), self.pair.copy_id(), Arc::clone(&self.origin));
        MirrorAppend { failure: problem.map(Problem::report), ..probe }
    }
}

//! The ways in which a lock ends: an acknowledgement, its expiry, and the end of the member's session.
//!
//! A record whose lock ends is finished, or becomes *pending* (a fetch can acquire it, now or at its due
//! time), or stays *held* until its release is stored or its dead letter is written. A *write* stores such
//! changes at the share coordinator. The parent module has the diagram of these states.

use std::ops::Range;

use klamm_types::{ErrorCode, Offset, Timestamp};

use super::held::{HeldRange, HeldReason};
use super::pending::PendingRange;
use super::{Now, SharePartition, WriteId, length};
use crate::share::{DeadLetterCause, DeliveryState};

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// An acknowledged range of offsets, as the client has sent it. Both offsets are inclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acknowledgement<'a> {
    pub first: Offset,
    pub last: Offset,
    /// One type for the range, or one for each offset: gap (0), accept (1), release (2), reject (3) or renew
    /// (4).
    pub types: &'a [i8],
}

impl Acknowledgement<'_> {
    /// Checks that the ranges are ascending and their types are valid. `may_renew` is the request's
    /// `IsRenewAck`.
    pub fn validate(all: &[Acknowledgement<'_>], may_renew: bool) -> Result<(), AcknowledgeError> {
        let mut previous = Offset(-1);
        for range in all {
            if range.first <= previous || range.last < range.first {
                return Err(AcknowledgeError::NotAscending);
            }
            previous = range.last;
            if range.types.len() != 1 && range.types.len() as u64 != range.first.distance_to(range.last) + 1 {
                return Err(AcknowledgeError::WrongNumberOfTypes);
            }
            if let Some(unknown) = range.types.iter().find(|code| !(GAP..=RENEW).contains(*code)) {
                return Err(AcknowledgeError::UnknownType(*unknown));
            }
            if !may_renew && range.has_renewal() {
                return Err(AcknowledgeError::UnexpectedRenewal);
            }
        }
        Ok(())
    }

    pub fn has_renewal(&self) -> bool {
        self.types.contains(&RENEW)
    }

    /// Splits a valid range into runs of offsets with the same type.
    fn parts(&self) -> impl Iterator<Item = (Range<Offset>, i8)> {
        let mut next = self.first;
        self.types.chunk_by(|one, other| one == other).map(move |same| {
            let first = next;
            next = if self.types.len() == 1 { self.last.next() } else { first.plus(same.len() as i64) };
            (first..next, same[0])
        })
    }
}

/// Why the acknowledgements of a partition were refused. None of them has taken effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AcknowledgeError {
    #[error("the acknowledged ranges must be ascending, without overlaps or negative offsets")]
    NotAscending,
    #[error("an acknowledged range must have one type, or one for each offset")]
    WrongNumberOfTypes,
    #[error("{0} is not a valid acknowledgement type")]
    UnknownType(i8),
    #[error("a request that renews locks must set IsRenewAck")]
    UnexpectedRenewal,
    #[error("offset {0} has not been delivered")]
    PastWindow(Offset),
    #[error("the member has not acquired all of the offsets {first} to {last}, or their lock has expired")]
    NotAcquired { first: Offset, last: Offset },
}

impl AcknowledgeError {
    pub fn code(self) -> ErrorCode {
        match self {
            Self::NotAscending
            | Self::WrongNumberOfTypes
            | Self::UnknownType(_)
            | Self::UnexpectedRenewal
            | Self::PastWindow(_) => ErrorCode::InvalidRequest,
            Self::NotAcquired { .. } => ErrorCode::InvalidRecordState,
        }
    }
}

impl SharePartition {
    /// Applies all acknowledgements or none, and returns the write for which the response must wait.
    ///
    /// Fails if the ranges are invalid, or the member does not hold one of the records. Offsets below the
    /// start offset or the log start are ignored. `may_renew` is the request's `IsRenewAck`.
    pub fn acknowledge(
        &mut self,
        now: Now,
        member: &str,
        acknowledgements: &[Acknowledgement<'_>],
        may_renew: bool,
    ) -> Result<WriteId, AcknowledgeError> {
        Acknowledgement::validate(acknowledgements, may_renew)?;
        self.expire_locks(now);
        let from = self.start_offset().max(self.log_start_offset);
        for &Acknowledgement { first, last, .. } in acknowledgements.iter().filter(|range| range.last >= from)
        {
            if last >= self.window_end_offset && from < self.window_end_offset {
                return Err(AcknowledgeError::PastWindow(last));
            }
            if last >= self.window_end_offset
                || !self.held.is_locked_by(&(first.max(from)..last.next()), member)
            {
                return Err(AcknowledgeError::NotAcquired { first, last });
            }
        }
        let mut needs_write = false;
        for (offsets, code) in acknowledgements.iter().flat_map(Acknowledgement::parts) {
            // The response waits even if nothing changes here. A repeated accept may be below the start
            // offset while the write of the first one is not committed yet.
            needs_write |= code != RENEW;
            for range in self.held.take(offsets, |reason| reason.is_lock_of(member)) {
                self.apply(now, range, code);
            }
        }
        Ok(if needs_write { self.latest_write() } else { WriteId::NONE })
    }

    fn apply(&mut self, now: Now, mut range: HeldRange, code: i8) {
        let count = range.delivery_count;
        if code != RENEW {
            self.writes.count_acknowledged(length(&range.offsets));
        }
        match code {
            GAP => self.writes.add(&range.offsets, DeliveryState::Archived, count, None),
            ACCEPT => self.writes.add(&range.offsets, DeliveryState::Acknowledged, count, None),
            REJECT => self.give_up(range.offsets, count, DeadLetterCause::Rejected),
            RELEASE if count >= self.config.delivery_count_limit => {
                self.give_up(range.offsets, count, DeadLetterCause::DeliveryLimit);
            }
            RELEASE => {
                let due = self.config.delays.due_of_retry(now.wall, count);
                self.writes.add(&range.offsets, DeliveryState::Available, count, due);
                self.held.insert(HeldRange {
                    reason: HeldReason::Releasing { write: self.writes.next(), due },
                    ..range
                });
            }
            _ => {
                if let HeldReason::Acquired { expires_at, .. } = &mut range.reason {
                    *expires_at = now.monotonic.plus_millis(self.config.lock_duration_ms);
                }
                self.held.insert(range);
            }
        }
    }

    /// Ends the locks of a member whose session has ended. Its records are available at once, without a
    /// backoff.
    pub fn release_member(&mut self, now: Now, member: &str) {
        self.expire_locks(now);
        for range in self.held.take_all(|reason| reason.is_lock_of(member)) {
            self.unlock(range, None);
        }
    }

    pub(super) fn expire_locks(&mut self, now: Now) {
        for range in self.held.take_expired(now.monotonic) {
            self.expired_total += length(&range.offsets);
            let due = self.config.delays.due_of_retry(now.wall, range.delivery_count);
            self.unlock(range, due);
        }
    }

    /// Makes records pending again without waiting for the write. Gives them up if they have reached the
    /// delivery limit.
    fn unlock(&mut self, range: HeldRange, due: Option<Timestamp>) {
        let count = range.delivery_count;
        if count >= self.config.delivery_count_limit {
            self.give_up(range.offsets, count, DeadLetterCause::DeliveryLimit);
        } else {
            self.writes.add(&range.offsets, DeliveryState::Available, count, due);
            self.pending.insert(PendingRange::new(range.offsets, count, due));
        }
    }

    /// Gives up records that are neither held nor pending any more.
    pub(super) fn give_up(&mut self, offsets: Range<Offset>, delivery_count: i16, cause: DeadLetterCause) {
        self.given_up_total += length(&offsets);
        if self.config.has_dead_letter_topic {
            self.writes.add(&offsets, DeliveryState::Archiving, delivery_count, None);
            let reason = HeldReason::Archiving { cause, write: self.writes.next(), is_taken: false };
            self.held.insert(HeldRange { offsets, delivery_count, reason });
        } else {
            self.writes.add(&offsets, DeliveryState::Archived, delivery_count, None);
        }
    }
}

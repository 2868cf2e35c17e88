//! Brings the log of an elected replica in line with the object store before it leads. Uploaded records are
//! final, so the store is right wherever the two differ.
//!
//! Each step may be interrupted by a crash. The log then does not [continue](Log::continues_tiered) the
//! tiered records, and the next election begins again.
//!
//! The store's offsets stop at the tiered end. A log that is behind or has diverged is emptied and continues
//! there. Of a compacted log the store has only a copy for restores, which is appended to the emptied log
//! instead.

use klamm_record::{BatchError, BatchHeader, BuildError, EndTxnMarker, TransactionResult};
use klamm_types::{CoordinatorEpoch, LeaderEpoch, MirrorState, Offset, TierPointer, Timestamp};

use super::CutState;
use crate::damage::empty_batch;
use crate::error::{AppendError, LogError};
use crate::log::Log;
use crate::producers::{OpenTransaction, Producers};
use crate::segment::index::AbortedTxn;
use crate::write::append::AppendOrigin;

/// Why a log could not take over the tiered records. The takeover can be tried again.
#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    #[error("the stored state is of offset {found}, but the tiered records end at {expected}")]
    WrongState { found: Offset, expected: Offset },
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Marker(#[from] BuildError),
}

impl Log {
    /// Removes all records, and continues at the tiered end. `state` is that of the newest remote segment;
    /// `None` if retention has left none.
    pub fn restart_after_tiered(
        &self,
        tiered: &TierPointer,
        state: Option<&CutState>,
        now: Timestamp,
    ) -> Result<(), TakeoverError> {
        let Some(state) = state else { return Ok(self.truncate_fully_and_start_at(tiered.end, now)?) };
        check_state(tiered, state)?;
        let log_start = self.log_start_offset().max(tiered.start).min(tiered.end);
        Ok(self.restart_with_state(log_start, state, now)?)
    }

    /// Removes all records, to make room for the store's copy of a compacted log, which begins with
    /// `batches`.
    pub fn begin_copy(
        &self,
        tiered: &TierPointer,
        batches: &[u8],
        now: Timestamp,
    ) -> Result<(), TakeoverError> {
        let first = (!batches.is_empty()).then(|| BatchHeader::parse(batches)).transpose()?;
        // The start may lie inside the first batch.
        let start = first.map_or(tiered.start, |first| first.base_offset().min(tiered.start));
        Ok(self.truncate_fully_and_start_at(start, now)?)
    }

    /// Appends the next batches of the copy, without a flush. The copy has no other records below `end`.
    pub fn append_copy(
        &self,
        tiered: &TierPointer,
        batches: &[u8],
        end: Offset,
        now: Timestamp,
    ) -> Result<(), TakeoverError> {
        if !batches.is_empty() {
            self.append_as_follower(batches, now)?;
        }
        if end >= tiered.end && self.log_end_offset() < tiered.end {
            // Compaction has removed the last records, and their offsets must not be used again.
            self.append_as_follower(&empty_batch(Offset(tiered.end.0 - 1), 0, tiered.last_epoch, now), now)?;
        }
        // Followers with older records must copy this log again: it is unknown which tombstones the copy
        // lacks.
        self.note_removed(self.log_end_offset());
        self.advance_high_watermark(end);
        self.advance_log_start(tiered.start.min(self.high_watermark()))?;
        Ok(())
    }

    /// Appends, in `epoch`, a marker for each transaction that is open both at the tiered end and in this
    /// log. It is aborted if it is among `aborted`, those of the newest remote segment, and committed
    /// otherwise: a segment is uploaded only when all its transactions have ended. Appends all markers or
    /// none; returns their number.
    ///
    /// A mirror that may still be copied to gets no markers, since they would take offsets that its source
    /// uses. `klamm mirror` copies the source's markers instead.
    pub fn end_tiered_transactions(
        &self,
        tiered: &TierPointer,
        state: &CutState,
        aborted: &[AbortedTxn],
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<usize, TakeoverError> {
        check_state(tiered, state)?;
        let may_mirror = self.config().mirror.state.is_some_and(|state| state <= MirrorState::Stopping);
        if self.needs_repair() || may_mirror {
            return Ok(0);
        }
        let mut at_end = Producers::new(usize::MAX);
        state.load_into(&mut at_end);
        let at_end = at_end.open_before(tiered.end);
        let mut open = self.writer().state.producers.open_before(tiered.end);
        open.retain(|txn| at_end.iter().any(|other| other.producer_id == txn.producer_id));
        let end = self.log_end_offset();
        for txn in &open {
            let is_aborted =
                |other: &AbortedTxn| other.producer_id == txn.producer_id && other.last_offset >= tiered.end;
            let result = match aborted.iter().any(is_aborted) {
                true => TransactionResult::Abort,
                false => TransactionResult::Commit,
            };
            if let Err(error) = self.append_marker(txn, result, epoch, now) {
                self.truncate_to(end, now)?;
                return Err(error);
            }
        }
        Ok(open.len())
    }

    fn append_marker(
        &self,
        txn: &OpenTransaction,
        result: TransactionResult,
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<(), TakeoverError> {
        // The marker must not fence the real coordinator.
        let coordinator_epoch = txn.coordinator_epoch.max(CoordinatorEpoch(0));
        let marker = EndTxnMarker { result, coordinator_epoch };
        let batch = marker.batch(txn.producer_id, txn.producer_epoch, now, epoch)?;
        self.append_as_leader(&batch, epoch, AppendOrigin::Internal, now)?;
        Ok(())
    }
}

fn check_state(tiered: &TierPointer, state: &CutState) -> Result<(), TakeoverError> {
    match state.offset() == tiered.end {
        true => Ok(()),
        false => Err(TakeoverError::WrongState { found: state.offset(), expected: tiered.end }),
    }
}

//! Appends the batches of another cluster's log as a leader, at the offsets that they have there.
//!
//! The source has checked sequences, sizes and times already, so only the leader epoch of a batch changes.
//!
//! This is how a mirrored topic gets its records. The source's offsets may have gaps.

use klamm_record::{Batches, EndTxnMarker, RecordBatch, TransactionResult};
use klamm_types::{CoordinatorEpoch, LeaderEpoch, Offset, Timestamp};

use crate::damage::empty_batch;
use crate::error::AppendError;
use crate::log::Log;
use crate::segment::is_out_of_reach;
use crate::write::append::AppendOrigin;
use crate::write::ready::Assigned;
use crate::write::writer::LogWriter;

impl Log {
    /// Appends `records` in `epoch`. The caller has verified their checksums.
    ///
    /// # Errors
    /// [`AppendError`]. Around a gap the batches take several writes, and those before a failed one stay.
    pub fn append_mirrored(
        &self,
        records: &[u8],
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<(), AppendError> {
        let batches: Vec<RecordBatch<'_>> = Batches::new(records).collect::<Result<_, _>>()?;
        let assigned = Assigned::in_place(&batches, epoch)?;
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
            return Err(AppendError::Empty);
        };
        let mut writer = self.appender();
        self.check_online()?;
        writer.check_continues(&assigned.ready)?;
        let end = self.log_end_offset();
        let begins_epoch = self.epochs.read().latest().is_some_and(|latest| latest.start_offset >= end);
        // Followers learn the start of an epoch from its first batch. If that came after a gap, they would
        // accept a former leader's uncommitted batches in the gap.
        let hides_epoch_start = first.base_offset() > end && epoch > LeaderEpoch(0) && begins_epoch;
        // A roll across so wide a gap would replace an empty active segment. After a crash the log would then
        // start at these batches, and count all before them as committed.
        let replaces_segment = self.active_segment().size() == 0 && is_out_of_reach(end, first.base_offset());
        if hides_epoch_start || replaces_segment {
            writer.write_empty(end, epoch, now)?;
        }
        if !is_out_of_reach(self.log_end_offset(), last.next_offset()) {
            return writer.write(&mut assigned.slices(), &assigned.ready, now);
        }
        batches.iter().try_for_each(|batch| writer.write_far(batch, epoch, now))
    }

    /// Continues after a gap, with `records`, or else with a batch without records that ends at `end`. The open
    /// transactions are aborted first, since their markers may be in the gap. It must have an offset for each.
    pub fn pass_gap(
        &self,
        end: Offset,
        records: &[u8],
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<(), AppendError> {
        self.abort_open_transactions(epoch, now)?;
        if !records.is_empty() {
            self.append_mirrored(records, epoch, now)
        } else if self.log_end_offset() < end {
            self.append_mirrored(&empty_batch(Offset(end.0 - 1), 0, epoch, now), epoch, now)
        } else {
            Ok(())
        }
    }

    pub fn open_transaction_count(&self) -> usize {
        self.appender().state.producers.open_before(self.log_end_offset()).len()
    }

    /// Appends an abort marker for each open transaction, and returns their number.
    ///
    /// # Errors
    /// [`AppendError`]. The markers before a failed one stay.
    pub fn abort_open_transactions(&self, epoch: LeaderEpoch, now: Timestamp) -> Result<usize, AppendError> {
        let open = self.appender().state.producers.open_before(self.log_end_offset());
        for txn in &open {
            let coordinator_epoch = txn.coordinator_epoch.max(CoordinatorEpoch(0));
            let marker = EndTxnMarker { result: TransactionResult::Abort, coordinator_epoch };
            let batch = marker.batch(txn.producer_id, txn.producer_epoch, now, epoch);
            self.append_as_leader(
                &batch.map_err(|_| AppendError::Empty)?,
                epoch,
                AppendOrigin::Internal,
                now,
            )?;
        }
        Ok(open.len())
    }
}

impl LogWriter<'_> {
    /// Writes one batch, which may be too far from the log end for one segment to span the distance.
    fn write_far(
        &mut self,
        batch: &RecordBatch<'_>,
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<(), AppendError> {
        let end = self.log_end_offset();
        // A segment may begin after a gap only if the gap alone is too wide. Otherwise an empty batch moves
        // the log end, at which the next segment then begins.
        if is_out_of_reach(end, batch.next_offset()) && !is_out_of_reach(end, batch.base_offset()) {
            self.write_empty(Offset(batch.base_offset().0 - 1).max(end), epoch, now)?;
        }
        self.write_in_place(batch, epoch, now)
    }

    fn write_empty(&mut self, offset: Offset, epoch: LeaderEpoch, now: Timestamp) -> Result<(), AppendError> {
        self.write_in_place(&RecordBatch::parse(&empty_batch(offset, 0, epoch, now))?, epoch, now)
    }

    fn write_in_place(
        &mut self,
        batch: &RecordBatch<'_>,
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<(), AppendError> {
        let assigned = Assigned::in_place(&[*batch], epoch)?;
        self.check_continues(&assigned.ready)?;
        self.write(&mut assigned.slices(), &assigned.ready, now)
    }
}

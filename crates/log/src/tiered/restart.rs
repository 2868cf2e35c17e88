//! Empties a log and continues it after records that the object store has, so that a replica need not copy
//! them. The leader epochs and producers of the skipped records come from a `CutState`. *Remote* offsets are
//! only in the store.

use klamm_types::{Offset, TierPointer, Timestamp};

use super::CutState;
use super::local_start::LocalStart;
use crate::error::LogError;
use crate::log::Log;
use crate::read::offsets::Offsets;
use crate::segment::{Segment, floor_segment};
use crate::write::writer::LogWriter;

impl Log {
    /// Returns the offsets at which a follower that asks for `offset` may empty its log and continue with
    /// this log's state, the better one first. The first is the base offset of the first segment that the
    /// store does not have completely, if `tiered` is given (KIP-1023). The second is the local start, if
    /// `offset` is remote. The disk is not read.
    pub fn follower_starts(&self, offset: Offset, tiered: Option<&TierPointer>) -> [Option<Offset>; 2] {
        let local_start = self.remote_offsets().map(|remote| remote.end);
        let last_roll = tiered.filter(|_| self.config().trims_locally()).map(|tiered| {
            let segments = self.segments();
            segments[floor_segment(&segments, self.trim_bound(tiered))].base_offset()
        });
        // Without remote offsets the first segment may begin below the log start.
        let is_ahead = |start: &Offset| *start > offset.max(self.log_start_offset());
        [last_roll.filter(is_ahead), local_start.filter(is_ahead)]
    }

    /// Removes all records, and continues at the offset of `state` with its epochs and producers. The offsets
    /// from `log_start` up to there count as remote and as committed. Durable on return.
    ///
    /// # Errors
    /// If the disk is full, the log is left empty at `log_start`. A crash leaves a prefix of the old log,
    /// that empty log, or the new one.
    pub fn restart_with_state(
        &self,
        log_start: Offset,
        state: &CutState,
        now: Timestamp,
    ) -> Result<(), LogError> {
        self.check_present()?;
        if log_start > state.offset() || log_start < Offset::ZERO {
            return Err(self.out_of_range("move the log start", log_start));
        }
        let mut writer = self.writer();
        // The directory must be durable before it has a state that no flush would write again.
        writer.flusher().flush()?;
        writer.restart_at(log_start, now)?;
        if state.offset() == Offset::ZERO {
            return Ok(());
        }
        let written = LocalStart::new(self, log_start, state.clone()).write(&self.dir);
        if let Err(error) = written {
            return Err(if error.is_full() { error } else { self.dir.log_dir().fail(error) }.into());
        }
        // With the `.local-start` file on disk, recovery would move the log to the new offset. So if the move
        // fails here, the log must not go on at the old one.
        if let Err(LogError::Storage(error)) = writer.continue_at(log_start, state) {
            return Err(self.dir.log_dir().fail(error).into());
        }
        drop(writer);
        match self.flush() {
            // The `.local-start` file already has the epochs and the producers.
            Err(LogError::Storage(error)) if error.is_full() => Ok(()),
            flushed => flushed.map(drop),
        }
    }
}

impl LogWriter<'_> {
    /// Moves an empty log to the offset of `state`.
    fn continue_at(&mut self, log_start: Offset, state: &CutState) -> Result<(), LogError> {
        let offset = state.offset();
        let running = self.exclude_flushes();
        self.dir.sync()?;
        if offset > log_start {
            self.active_segment().remove_files()?;
            self.dir.sync()?;
        }
        let segment = Segment::create_file(&self.dir, offset)?;
        self.dir.sync()?;
        let mut epochs = state.epochs().clone();
        epochs.truncate_from_start(log_start);
        epochs.truncate_from_end(offset);
        *self.epochs.write() = epochs;
        self.tiered.set_trimmed_end(offset);
        self.publish_segments(vec![segment]);
        self.forget_bound_position();
        state.load_into(&mut self.state.producers);
        self.state.producers.on_high_watermark(offset);
        self.publish_first_unstable();
        for published in [&self.offsets.log_end, &self.offsets.flushed_end, &self.offsets.high_watermark] {
            Offsets::store(published, offset);
        }
        self.flusher().sync_segment_list(Offset::ZERO)?;
        let mut unflushed = self.flush.lock();
        unflushed.epochs_changed = true;
        unflushed.add_snapshot(offset, state.snapshot().into());
        drop(unflushed);
        drop(running);
        self.check_invariants();
        Ok(())
    }
}

//! Reads the local log for consumers, without the partition's lock. `read/remote.rs` continues a read in the
//! object store.

mod remote;
mod slice;

use klamm_log::{ReadError, ReadOutcome};
use klamm_types::{EpochEndOffset, LeaderEpoch, Offset};

pub use self::remote::RemoteReader;
pub use self::slice::RecordSlice;
use super::{PartitionReader, ReadFailure, ReadFrom, ReadIsolation};
use crate::blocking::block_in_place;

#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    pub offset: Offset,
    /// The maximum size of the result. The first batch is returned whole even if it is larger.
    pub bytes_max: usize,
    pub isolation: ReadIsolation,
    pub from: ReadFrom,
    /// The leader epoch that the consumer knows, if sent.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The epoch of the consumer's last record before `offset`, if sent (KIP-595).
    pub last_fetched_epoch: Option<LeaderEpoch>,
}

#[derive(Clone, Debug)]
pub struct PartitionRead {
    /// The records and the bounds at the time of the read. The records are read from the file by
    /// [`LogSlice::read_into`](klamm_log::LogSlice::read_into).
    pub outcome: ReadOutcome,
    /// Set if the consumer's history diverges from this log: the end of the newest epoch that both have.
    /// There are no records then.
    pub diverging: Option<EpochEndOffset>,
}

impl ReadRequest {
    /// Returns the same request for the records after a gap that ends at `offset`. It drops the consumer's
    /// epoch, which says nothing about the gap.
    fn continued_at(&self, offset: Offset) -> Self {
        let last_fetched_epoch = self.last_fetched_epoch.filter(|_| offset == self.offset);
        Self { offset, last_fetched_epoch, ..*self }
    }
}

impl PartitionReader {
    /// Reads records for a consumer. May read the disk.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] means that the offset is outside of the log, and [`ReadError::Remote`] that
    /// a [`RemoteReader`] must read it.
    pub fn read(&self, request: &ReadRequest) -> Result<PartitionRead, ReadFailure> {
        let read = self.read_ahead(request)?;
        self.count_bytes_out(read.outcome.slice.as_ref().map_or(0, klamm_log::LogSlice::len));
        Ok(read)
    }

    /// Like [`read`](Self::read), for a caller that sends only a part of the records, and
    /// [counts](Self::count_bytes_out) that part itself.
    pub fn read_ahead(&self, request: &ReadRequest) -> Result<PartitionRead, ReadFailure> {
        let role = self.role.load();
        role.check(request.leader_epoch, request.from)?;
        self.check_lease(self.now())?;
        let diverging = request.last_fetched_epoch.map(|epoch| self.diverging(epoch, request.offset));
        let diverging = diverging.transpose()?.flatten();
        let bytes_max = if diverging.is_some() { 0 } else { request.bytes_max };
        let read = || self.log.read_for_consumer(request.offset, bytes_max, request.isolation.bound());
        // Old records may come from the disk, and the other tasks of this thread must not wait for that.
        let may_block =
            request.offset >= self.log.local_start_offset() && self.log.may_wait_at(request.offset);
        let read = if may_block { block_in_place(read) } else { read() };
        let mut outcome = match read {
            Err(ReadError::OutOfRange { .. } | ReadError::Remote { .. }) if diverging.is_some() => {
                self.bounds()
            }
            outcome => outcome.inspect_err(|error| self.count_failed_read(error))?,
        };
        if diverging.is_some() {
            outcome.slice = None;
            outcome.aborted.clear();
        }
        Ok(PartitionRead { outcome, diverging })
    }

    /// Counts bytes of records that a consumer gets.
    pub fn count_bytes_out(&self, bytes: usize) {
        self.context.metrics.bytes_out.add(bytes as u64);
        self.traffic.bytes_out.add(bytes as u64);
    }

    pub(crate) fn count_failed_read(&self, error: &ReadError) {
        if matches!(error, ReadError::Corrupt { .. } | ReadError::Damaged { .. } | ReadError::Storage(_)) {
            self.context.metrics.replica_faults.add(1);
        }
    }

    /// The end of the common history with a consumer that has `epoch` before `offset`, if the two diverge.
    fn diverging(&self, epoch: LeaderEpoch, offset: Offset) -> Result<Option<EpochEndOffset>, ReadFailure> {
        let log = &self.log;
        match log.end_offset_for_epoch(epoch) {
            Some(end) if end.epoch < epoch || end.end_offset < offset => Ok(Some(end)),
            Some(_) => Ok(None),
            None => Err(ReadError::OutOfRange {
                offset,
                log_start_offset: log.log_start_offset(),
                log_end_offset: log.log_end_offset(),
            }
            .into()),
        }
    }

    /// The published offsets of the log, without records. They are read one by one, and then capped so that
    /// they are in order.
    pub fn bounds(&self) -> ReadOutcome {
        let log = &self.log;
        let log_end_offset = log.log_end_offset();
        let high_watermark = log.high_watermark().min(log_end_offset);
        ReadOutcome {
            slice: None,
            log_start_offset: self.log_start_offset().min(high_watermark),
            high_watermark,
            last_stable_offset: log.last_stable_offset().min(high_watermark),
            log_end_offset,
            aborted: Vec::new(),
        }
    }

    /// The first offset that can be read. The log's own start follows the tier pointer's a moment later, but
    /// remote records below the pointer's start may be gone already.
    fn log_start_offset(&self) -> Offset {
        let Some(remote) = self.log.remote_offsets() else { return self.log.log_start_offset() };
        self.tier_pointer().map_or(remote.start, |pointer| pointer.start.clamp(remote.start, remote.end))
    }
}

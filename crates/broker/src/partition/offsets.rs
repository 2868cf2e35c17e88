//! Looks up offsets in the local log for ListOffsets and OffsetForLeaderEpoch, without the partition's lock.

use klamm_log::TimestampedOffset;
use klamm_types::{EpochEndOffset, LeaderEpoch, Offset, Timestamp};

use super::{
    Interest, PartitionHandle, PartitionReader, PartitionWakeUp, ReadFailure, ReadFrom, ReadIsolation,
};

/// The requested offset, as in ListOffsets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetQuery {
    /// The log start (-2).
    Earliest,
    /// The end of what a consumer can read (-1).
    Latest,
    /// The record with the largest timestamp (-3, KIP-734).
    MaxTimestamp,
    /// The first offset on this disk (-4, KIP-405).
    EarliestLocal,
    /// The last offset in remote storage (-5, KIP-1005).
    LatestTiered,
    /// The first offset that is not in remote storage yet (-6, KIP-1023).
    EarliestPendingUpload,
    /// The first record of this time or later.
    At(Timestamp),
}

/// The result of a query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListedOffset {
    /// The record's timestamp; [`Timestamp::NONE`] if the query was not for a record.
    pub timestamp: Timestamp,
    pub offset: Offset,
    /// The leader epoch at that offset; [`LeaderEpoch::NONE`] if unknown.
    pub leader_epoch: LeaderEpoch,
}

impl From<TimestampedOffset> for ListedOffset {
    fn from(found: TimestampedOffset) -> Self {
        let TimestampedOffset { timestamp, offset, leader_epoch } = found;
        Self { timestamp, offset, leader_epoch }
    }
}

impl PartitionHandle {
    /// The log end, if nothing but this leader's own sync keeps the high watermark below it.
    pub fn end_of_own_sync(&self) -> Option<Offset> {
        let role = self.role.load();
        let is_alone = role.is_leader && role.in_sync_replicas.len() == 1 && role.min_in_sync_replicas <= 1;
        let bounds = self.bounds();
        (is_alone && bounds.high_watermark < bounds.log_end_offset).then_some(bounds.log_end_offset)
    }

    /// Waits until the high watermark has reached `offset`, which may never happen.
    pub async fn until_committed(&self, offset: Offset) {
        let wake_up = PartitionWakeUp::new();
        let _watch = self.watch(Interest::Committed, &wake_up);
        while self.bounds().high_watermark < offset {
            wake_up.woken().await;
        }
    }
}

impl PartitionReader {
    /// Looks up an offset for a consumer; `None` if no record matches. May read the disk, and decompress a
    /// batch, for [`OffsetQuery::At`] and [`OffsetQuery::MaxTimestamp`].
    ///
    /// # Errors
    /// [`ReadFailure::OffsetNotAvailable`] means that a new leader does not know yet what is committed;
    /// queries for the earliest and the tiered offsets never get it.
    /// [`ReadError::Remote`](klamm_log::ReadError::Remote) means that a [`RemoteReader`](super::RemoteReader)
    /// must search.
    pub fn list_offset(
        &self,
        query: OffsetQuery,
        isolation: ReadIsolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<ListedOffset>, ReadFailure> {
        let role = self.role.load();
        role.check(leader_epoch, ReadFrom::Leader)?;
        self.check_lease(self.now())?;
        let bounds = self.bounds();
        let end = isolation.end_of(&bounds);
        let log = &self.log;
        match query {
            OffsetQuery::Earliest => return Ok(Some(self.listed(bounds.log_start_offset))),
            OffsetQuery::EarliestLocal => {
                return Ok(Some(self.listed(log.local_start_offset().min(bounds.high_watermark))));
            }
            OffsetQuery::LatestTiered | OffsetQuery::EarliestPendingUpload => {
                let offset = self.upload_offset(query, bounds.log_start_offset);
                let mut listed = offset.filter(|offset| *offset < end).map(|offset| self.listed(offset));
                // As in Kafka, a deleted offset has no epoch.
                if let Some(deleted) =
                    listed.as_mut().filter(|listed| listed.offset < bounds.log_start_offset)
                {
                    deleted.leader_epoch = LeaderEpoch::NONE;
                }
                return Ok(listed);
            }
            OffsetQuery::Latest | OffsetQuery::MaxTimestamp | OffsetQuery::At(_) => {}
        }
        let (high_watermark, epoch_start) = (bounds.high_watermark, role.epoch_start_offset);
        if high_watermark < epoch_start {
            return Err(ReadFailure::OffsetNotAvailable { high_watermark, epoch_start });
        }
        let found = match query {
            OffsetQuery::MaxTimestamp => log.max_timestamp_offset()?,
            OffsetQuery::At(target) => log.offset_for_timestamp(target)?,
            _ => {
                let leader_epoch = role.leader_epoch;
                return Ok(Some(ListedOffset { timestamp: Timestamp::NONE, offset: end, leader_epoch }));
            }
        };
        Ok(found.filter(|found| found.offset < end).map(ListedOffset::from))
    }

    fn listed(&self, offset: Offset) -> ListedOffset {
        let leader_epoch = self.log.leader_epochs().epoch_at(offset).unwrap_or(LeaderEpoch::NONE);
        ListedOffset { timestamp: Timestamp::NONE, offset, leader_epoch }
    }

    /// The last uploaded offset, or the first one that is not uploaded. A compacted topic has neither, since
    /// clients never read its copy in the store.
    fn upload_offset(&self, query: OffsetQuery, log_start: Offset) -> Option<Offset> {
        if !self.log.config().trims_locally() {
            return None;
        }
        // As in Kafka, the end counts even after retention has removed all that was uploaded.
        let pointer =
            self.tier_pointer().filter(|pointer| !pointer.is_copy && pointer.last_epoch != LeaderEpoch::NONE);
        let end = pointer.map(|pointer| pointer.end);
        match query {
            OffsetQuery::LatestTiered => end.map(|end| end.plus(-1)),
            _ => Some(end.map_or(log_start, |end| end.max(log_start))),
        }
    }

    /// The end of `epoch` in this log (OffsetForLeaderEpoch, KIP-101, KIP-279); `None` if unknown.
    pub fn epoch_end_offset(
        &self,
        epoch: LeaderEpoch,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<EpochEndOffset>, ReadFailure> {
        self.role.load().check(current_leader_epoch, ReadFrom::Leader)?;
        Ok(self.log.end_offset_for_epoch(epoch))
    }
}

//! Questions about offsets: by time, by name, by leader epoch.

use klamm_log::TimestampedOffset;
use klamm_types::{EpochEndOffset, LeaderEpoch, Offset, Timestamp};

use super::{PartitionReader, ReadFailure, ReadFrom, ReadIsolation};

/// The requested offset, as in ListOffsets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetQuery {
    /// The log start (-2).
    Earliest,
    /// The end of what a consumer can read (-1).
    Latest,
    /// The record with the largest timestamp (-3, KIP-734).
    MaxTimestamp,
    /// The first offset on this disk (-4, KIP-405): the log start, as nothing is kept elsewhere.
    EarliestLocal,
    /// The last offset in remote storage (-5, KIP-1005): there is none.
    LatestTiered,
    /// The first offset that is not in remote storage yet (-6, KIP-1023): there is none.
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

impl PartitionReader {
    /// Looks up an offset for a consumer; `None` if no record matches. May read the disk, and decompress a batch, for
    /// [`OffsetQuery::At`] and [`OffsetQuery::MaxTimestamp`].
    ///
    /// # Errors
    /// [`ReadFailure`]; [`ReadFailure::OffsetNotAvailable`] for all queries except the earliest offset, if a new
    /// leader does not know yet what is committed.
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
        let end = match isolation {
            ReadIsolation::ReadUncommitted => bounds.high_watermark,
            ReadIsolation::ReadCommitted => bounds.last_stable_offset,
        };
        let log = &self.log;
        match query {
            OffsetQuery::Earliest | OffsetQuery::EarliestLocal => {
                let offset = bounds.log_start_offset;
                let epoch = log.leader_epochs().epoch_at(offset).unwrap_or(LeaderEpoch::NONE);
                return Ok(Some(ListedOffset { timestamp: Timestamp::NONE, offset, leader_epoch: epoch }));
            }
            OffsetQuery::LatestTiered | OffsetQuery::EarliestPendingUpload => return Ok(None),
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

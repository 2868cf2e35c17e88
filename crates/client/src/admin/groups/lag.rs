//! Computes the lag of a group, in records and in time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_types::{Offset, Timestamp, TopicPartition};
use tokio::time::Instant;

use super::{Admin, CommittedOffset, GroupDescription};
use crate::cluster::Cluster;
use crate::consumer::{Consumer, ConsumerOptions, Position, Reset};
use crate::error::ClientError;
use crate::offsets::{Isolation, OffsetSpec};
use crate::status::LogRange;

/// How long to search for the next unread records. Partitions whose record is not found in time have no lag in time.
const SEARCH_MAX: Duration = Duration::from_secs(3);
/// How often the search checks for partitions that have no record left.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The lag of a group in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLag {
    pub partition: TopicPartition,
    /// The committed offset, or `None` if there is none.
    pub committed: Option<CommittedOffset>,
    /// The log start offset, if the leader responded.
    pub log_start: Option<Offset>,
    /// The log end offset, if the leader responded.
    pub log_end: Option<Offset>,
    /// The timestamp of the next unread record. `None` if there is no unread record, or if it was not found in time.
    pub next_unread: Option<Timestamp>,
    /// Whether the unread offsets are known to hold no record, but only transaction markers.
    pub has_only_markers: bool,
}

impl PartitionLag {
    /// The number of unread offsets. `None` without a committed offset or a response from the leader.
    pub fn records(&self) -> Option<u64> {
        let log = LogRange { start: self.log_start?, end: self.log_end? };
        let committed = self.committed.as_ref()?;
        Some(committed.lag(log.lag(committed.offset)))
    }

    /// Whether the group has a record left to read. A lag alone does not show that.
    pub fn has_unread_records(&self) -> bool {
        !self.has_only_markers && self.records().is_some_and(|records| records > 0)
    }

    /// The number of records that were deleted before the group read them.
    pub fn deleted_unread(&self) -> u64 {
        let known = self.committed.as_ref().zip(self.log_start);
        known.map_or(0, |(committed, start)| committed.offset.deleted_unread(start))
    }

    /// The age of the next unread record in milliseconds; 0 if there is none.
    pub fn millis(&self, now: Timestamp) -> Option<u64> {
        match self.records()? {
            0 => Some(0),
            _ if self.has_only_markers => Some(0),
            _ => Some(now.millis_since(self.next_unread?).try_into().unwrap_or(0)),
        }
    }
}

impl Admin {
    /// Computes the lag of a group in all partitions for which it has a committed offset, and in those of its members.
    ///
    /// # Errors
    /// [`ClientError`] if the coordinator does not respond. If a leader does not respond, its partitions have no
    /// offsets. Like Kafka's tool, this does not wait for a partition without a leader.
    pub async fn group_lag(&self, group: &GroupDescription) -> Result<Vec<PartitionLag>, ClientError> {
        let mut committed = CommittedOffset::of_group(self, &group.group, group.kind).await?;
        let owned = group.members.iter().flat_map(|member| &member.partitions);
        let partitions: BTreeSet<_> = committed.keys().chain(owned).cloned().collect();
        let of = |spec| partitions.iter().map(move |at| (at.clone(), spec)).collect::<Vec<_>>();
        let (earliest, latest) = (of(OffsetSpec::Earliest), of(OffsetSpec::Latest));
        let (starts, ends) = tokio::join!(
            self.cluster.offsets_of_available(&earliest, Isolation::ReadUncommitted),
            self.cluster.offsets_of_available(&latest, Isolation::ReadUncommitted),
        );
        let mut lags: Vec<_> = partitions
            .into_iter()
            .map(|partition| {
                let offset = |found: &BTreeMap<
                    TopicPartition,
                    Result<crate::PartitionOffset, ClientError>,
                >| { found.get(&partition)?.as_ref().ok()?.offset };
                let (log_start, log_end) = (offset(&starts), offset(&ends));
                let committed = committed.remove(&partition);
                PartitionLag {
                    partition,
                    committed,
                    log_start,
                    log_end,
                    next_unread: None,
                    has_only_markers: false,
                }
            })
            .collect();
        PartitionLag::find_unread(&self.cluster, &mut lags).await;
        Ok(lags)
    }
}

impl PartitionLag {
    /// Sets `next_unread` and `has_only_markers`. This fetches a batch from each partition that has a lag.
    pub async fn find_unread(cluster: &Cluster, lags: &mut [Self]) {
        let options = ConsumerOptions {
            reset: Reset::Earliest,
            partition_bytes_max: 1,
            bytes_max: 1 << 20,
            ..ConsumerOptions::default()
        };
        let mut consumer = Consumer::new(cluster, options);
        let mut open = BTreeMap::new();
        for (index, lag) in lags.iter().enumerate().filter(|(_, lag)| lag.records().unwrap_or(0) > 0) {
            let committed = lag.committed.as_ref().map_or(Offset::ZERO, |committed| committed.offset);
            consumer.assign(lag.partition.clone(), Position::Offset(committed));
            open.insert(lag.partition.clone(), index);
        }
        let deadline = Instant::now() + SEARCH_MAX;
        while !open.is_empty() && Instant::now() < deadline {
            let Ok(records) = consumer.poll(POLL_INTERVAL).await else { return };
            for record in records {
                if let Some(lag) = open.remove(&record.partition).and_then(|index| lags.get_mut(index)) {
                    consumer.unassign(&record.partition);
                    // As for retention, a negative timestamp says nothing about the age.
                    lag.next_unread = Some(record.timestamp).filter(|timestamp| timestamp.0 >= 0);
                }
            }
            open.retain(|at, index| {
                let Some(lag) = lags.get_mut(*index) else { return false };
                lag.has_only_markers = consumer.position(at) >= lag.log_end;
                !lag.has_only_markers
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{PartitionId, TopicName};

    use super::*;

    fn lag(committed: Option<i64>, end: Option<i64>) -> PartitionLag {
        let committed = committed.map(|offset| CommittedOffset {
            offset: Offset(offset),
            unfinished: None,
            leader_epoch: None,
            metadata: String::new(),
        });
        PartitionLag {
            partition: TopicPartition::new(TopicName::new("t").unwrap(), PartitionId(0)),
            committed,
            log_start: Some(Offset(10)),
            log_end: end.map(Offset),
            next_unread: Some(Timestamp(1_000)),
            has_only_markers: false,
        }
    }

    #[test]
    fn no_commit_is_not_a_lag_of_zero() {
        assert_eq!(lag(None, Some(30)).records(), None);
        assert_eq!(lag(Some(20), None).records(), None);
        assert_eq!(lag(Some(20), Some(30)).records(), Some(10));
        assert_eq!(lag(Some(5), Some(30)).records(), Some(20), "deleted records are not left to read");
        assert_eq!(lag(Some(31), Some(30)).records(), Some(0));
    }

    #[test]
    fn finished_and_deleted_records_are_no_lag_of_a_share_group() {
        for (start, unfinished, expected) in [(20, 4, 4), (5, 25, 20)] {
            let mut lag = lag(Some(start), Some(30));
            lag.committed.as_mut().unwrap().unfinished = Some(unfinished);
            assert_eq!(lag.records(), Some(expected));
        }
    }

    #[test]
    fn the_lag_in_time_is_the_age_of_the_next_unread_record() {
        assert_eq!(lag(Some(20), Some(30)).millis(Timestamp(4_000)), Some(3_000));
        assert_eq!(lag(Some(20), Some(30)).millis(Timestamp(900)), Some(0), "a clock ahead of ours");
        assert_eq!(lag(Some(30), Some(30)).millis(Timestamp(4_000)), Some(0));
        assert_eq!(lag(None, Some(30)).millis(Timestamp(4_000)), None);
    }
}

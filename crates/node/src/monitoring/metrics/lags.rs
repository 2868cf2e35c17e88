//! How far groups are behind: complete for each topic, and for the partitions with the most lag.

use std::cmp::Reverse;
use std::fmt;

use klamm_broker::replication::service::MeasuredLag;
use klamm_broker_coordinators::{PartitionLag, TopicLag};
use klamm_coordinator::group::GroupId;
use klamm_types::TopicName;

use super::samples::Samples;

/// The sums over the partitions of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Total {
    /// `None` if no partition was measured.
    records: Option<u64>,
    /// `None` if that would show a group with lag as up to date.
    millis: Option<u64>,
    deleted_records: u64,
    uncommitted_records: u64,
    unmeasured_partitions: u64,
}

impl Total {
    fn from_partitions(partitions: &[PartitionLag]) -> Self {
        let mut total = Self::default();
        for PartitionLag { committed, measured, .. } in partitions {
            match measured {
                Some(lag) if committed.is_none() => total.uncommitted_records += lag.records,
                Some(lag) => {
                    *total.records.get_or_insert(0) += lag.records;
                    total.millis = total.millis.max(lag.millis);
                    total.deleted_records += lag.deleted_records;
                    total.unmeasured_partitions += u64::from(lag.millis.is_none());
                }
                None => total.unmeasured_partitions += 1,
            }
        }
        total.millis.take_if(|millis| *millis == 0 && total.unmeasured_partitions > 0);
        total
    }
}

/// A partition that may get series of its own.
struct Detail {
    /// The index of its group and topic.
    total: usize,
    partition: i32,
    committed: i64,
    lag: MeasuredLag,
}

/// Keeps a total for each group and topic, and only the worst of their partitions.
pub(super) struct Lags {
    totals: Vec<(GroupId, TopicName, Total)>,
    worst: Vec<Detail>,
    partitions_max: usize,
    /// How many partitions were left out.
    pub(super) omitted: usize,
}

impl Lags {
    pub(super) fn new(partitions_max: usize) -> Self {
        Self { totals: Vec::new(), worst: Vec::new(), partitions_max, omitted: 0 }
    }

    pub(super) fn add(&mut self, lags: &[TopicLag]) {
        for lag in lags {
            let total = self.totals.len();
            self.totals.push((lag.group.clone(), lag.topic.clone(), Total::from_partitions(&lag.partitions)));
            self.worst.extend(lag.partitions.iter().filter_map(|one| {
                Some(Detail {
                    total,
                    partition: one.partition.0,
                    committed: one.committed?.0,
                    lag: one.measured?,
                })
            }));
        }
        if self.worst.len() > self.partitions_max {
            self.omitted += self.worst.len() - self.partitions_max;
            let rank =
                |one: &Detail| (Reverse(one.lag.records + one.lag.deleted_records), one.total, one.partition);
            self.worst.select_nth_unstable_by_key(self.partitions_max, rank);
            self.worst.truncate(self.partitions_max);
        }
    }
}

pub(super) fn write_lags(lags: &Lags, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let totals = || {
        lags.totals
            .iter()
            .map(|(group, topic, total)| ([("group", &**group), ("topic", topic.as_str())], total))
    };
    let records: fn(&Total) -> Option<u64> = |total| total.records;
    for (name, help, value) in [
        ("group_topic_lag", "Records of a topic that a group has not committed yet", records),
        (
            "group_topic_deleted_unread_records",
            "Records of a topic that were deleted before a group read them, until it commits past them",
            |total| total.records.and(Some(total.deleted_records)),
        ),
        (
            "group_topic_uncommitted_records",
            "Records in the partitions in which an active group has never committed, if there are any",
            |total| Some(total.uncommitted_records).filter(|count| *count > 0),
        ),
        (
            "group_topic_unmeasured_partitions",
            "Partitions whose lag in records or in time is unknown, if there are any",
            |total| Some(total.unmeasured_partitions).filter(|count| *count > 0),
        ),
    ] {
        samples.gauges(name, help, totals().filter_map(|(labels, total)| Some((labels, value(total)?))))?;
    }
    let seconds = totals().filter_map(|(labels, total)| Some((labels, total.millis? as f64 / 1e3)));
    samples.gauges(
        "group_topic_lag_seconds",
        "Age of the oldest record of a topic that a group has not committed",
        seconds,
    )?;
    write_partitions(lags, samples)
}

fn write_partitions(lags: &Lags, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let numbers = Vec::from_iter(lags.worst.iter().map(|one| one.partition.to_string()));
    let rows = || {
        lags.worst.iter().zip(&numbers).map(|(one, number)| {
            let (group, topic, _) = &lags.totals[one.total];
            (
                [("group", &**group), ("topic", topic.as_str()), ("partition", number.as_str())],
                one.committed,
                one.lag,
            )
        })
    };
    let help = "Records that a group has not committed yet";
    samples.gauges("group_lag", help, rows().map(|(labels, _, lag)| (labels, lag.records)))?;
    let help = "Age of the next batch that a group has not committed";
    samples.gauges(
        "group_lag_milliseconds",
        help,
        rows().filter_map(|(labels, _, lag)| Some((labels, lag.millis?))),
    )?;
    let help = "The committed offset of a group";
    samples.gauges("group_committed_offset", help, rows().map(|(labels, committed, _)| (labels, committed)))
}

#[cfg(test)]
mod tests {
    use klamm_types::{Offset, PartitionId};

    use super::*;

    fn partition(is_committed: bool, measured: Option<(u64, Option<u64>)>) -> PartitionLag {
        let measured = measured.map(|(records, millis)| MeasuredLag { records, deleted_records: 2, millis });
        PartitionLag { partition: PartitionId(0), committed: is_committed.then_some(Offset(1)), measured }
    }

    #[test]
    fn a_total_shows_what_is_unknown_as_missing() {
        let [caught_up, behind, undated] =
            [(0, Some(0)), (5, Some(900)), (7, None)].map(|lag| partition(true, Some(lag)));
        let silent = partition(true, None);
        let never = partition(false, Some((40, Some(5_000))));
        let all = Total {
            records: Some(12),
            millis: Some(900),
            deleted_records: 6,
            uncommitted_records: 40,
            unmeasured_partitions: 2,
        };
        assert_eq!(Total::from_partitions(&[caught_up, behind, undated, silent, never]), all);
        assert_eq!(Total::from_partitions(&[caught_up, undated]).millis, None);
        assert_eq!(Total::from_partitions(&[silent]), Total { unmeasured_partitions: 1, ..Total::default() });
    }
}

//! The position at which a group should continue.

use std::collections::BTreeMap;

use klamm_client::status::{LogRange, ResetTarget};
use klamm_client::{Admin, CommittedOffset, Isolation, OffsetSpec, PartitionOffset};
use klamm_types::{Offset, Timestamp, TopicPartition};

use crate::clock;
use crate::exit::Failure;
use crate::input::places::partitions_of;

/// The new offsets; at most one form.
#[derive(Clone, Debug, clap::Args)]
#[group(multiple = false)]
pub(crate) struct TargetArgs {
    /// To the log start offset.
    #[arg(long)]
    to_earliest: bool,
    /// To the log end offset.
    #[arg(long)]
    to_latest: bool,
    /// To the committed offset, or to the log end offset if the partition has none.
    #[arg(long)]
    to_current: bool,
    /// To this offset.
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// To the first record at or after this time, such as 2026-05-31T13:00 or 2026-05-31. It is in UTC unless it ends
    /// with an offset such as +02:00.
    #[arg(long, value_name = "TIME", value_parser = clock::time)]
    to_datetime: Option<Timestamp>,
    /// To the first record that is at most this old, such as 15m, 7d or PT1H30M.
    #[arg(long, value_name = "DURATION", value_parser = clock::duration_ms)]
    by_duration: Option<i64>,
    /// Move forward by this many records, or back if negative. Each partition must have a committed offset.
    #[arg(long, value_name = "RECORDS", allow_hyphen_values = true)]
    shift_by: Option<i64>,
}

impl TargetArgs {
    /// Whether the new offsets follow from the committed ones.
    pub(crate) fn is_relative(&self) -> bool {
        self.to_current || self.shift_by.is_some()
    }

    /// The point in time that the options name, if any.
    pub(crate) fn time(&self, now: Timestamp) -> Option<Timestamp> {
        self.to_datetime.or(self.by_duration.map(|millis| Timestamp(now.0.saturating_sub(millis))))
    }
}

/// The bounds of a partition's log.
type Bounds = BTreeMap<TopicPartition, Result<PartitionOffset, klamm_client::ClientError>>;

/// The new offset of each partition, within what is kept.
pub(crate) async fn offsets(
    args: &TargetArgs,
    admin: &Admin,
    partitions: &[TopicPartition],
    committed: &BTreeMap<TopicPartition, CommittedOffset>,
    now: Timestamp,
) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
    check_existing(admin, partitions).await?;
    let time = args.time(now);
    let at_time = match time {
        Some(time) => look_up(admin, partitions, OffsetSpec::since(time)).await,
        None => Bounds::new(),
    };
    let mut targets = BTreeMap::new();
    for (at, log) in partitions.iter().zip(log_ranges(admin, partitions).await?) {
        let target = if args.to_earliest {
            ResetTarget::Earliest
        } else if let Some(offset) = args.to_offset {
            ResetTarget::Offset(Offset(offset))
        } else if let Some(shift) = args.shift_by {
            ResetTarget::Shift(shift)
        } else if time.is_some() {
            ResetTarget::FoundByTime(found(&at_time, at)?)
        } else if args.to_current {
            ResetTarget::Current
        } else {
            ResetTarget::Latest
        };
        let offset = target.new_offset(committed.get(at).map(|committed| committed.offset), log);
        let offset = offset.map_err(|reason| Failure::Usage {
            message: format!("Cannot shift offset for partition {at} since {reason}"),
            hint: "check the name of the group, or name the partitions that have offsets as --topic TOPIC:0,1",
        })?;
        targets.insert(at.clone(), offset);
    }
    Ok(targets)
}

/// Moves each offset into the range of records that are kept.
pub(crate) async fn within_logs(
    admin: &Admin,
    mut offsets: BTreeMap<TopicPartition, Offset>,
) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
    let partitions: Vec<_> = offsets.keys().cloned().collect();
    check_existing(admin, &partitions).await?;
    for (offset, log) in offsets.values_mut().zip(log_ranges(admin, &partitions).await?) {
        *offset = log.clamp(*offset);
    }
    Ok(offsets)
}

/// A look-up of offsets would wait for a missing partition until its timeout.
async fn check_existing(admin: &Admin, partitions: &[TopicPartition]) -> Result<(), Failure> {
    for at in partitions {
        partitions_of(admin.cluster(), &at.topic, &[at.partition.0]).await?;
    }
    Ok(())
}

/// The start and end offset of each partition.
async fn log_ranges(admin: &Admin, partitions: &[TopicPartition]) -> Result<Vec<LogRange>, Failure> {
    let starts = look_up(admin, partitions, OffsetSpec::Earliest).await;
    let ends = look_up(admin, partitions, OffsetSpec::Latest).await;
    let range = |at| {
        Ok(LogRange {
            start: found(&starts, at)?.unwrap_or(Offset::ZERO),
            end: found(&ends, at)?.unwrap_or(Offset::ZERO),
        })
    };
    partitions.iter().map(range).collect()
}

async fn look_up(admin: &Admin, partitions: &[TopicPartition], spec: OffsetSpec) -> Bounds {
    let queries: Vec<_> = partitions.iter().map(|at| (at.clone(), spec)).collect();
    admin.cluster().offsets(&queries, Isolation::ReadUncommitted).await
}

fn found(bounds: &Bounds, at: &TopicPartition) -> Result<Option<Offset>, Failure> {
    match bounds.get(at) {
        Some(Ok(found)) => Ok(found.offset),
        Some(Err(error)) => Err(error.clone().into()),
        None => Ok(None),
    }
}

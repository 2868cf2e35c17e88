//! Responds to other brokers' questions about the logs here.
//!
//! `ReadRange` and `CheckLogs` come from `storage/repair/peers.rs`, and `CleanedOffsets` comes from
//! `storage/compaction_watch.rs` and `backup/schema_copies.rs`.

use std::sync::Arc;

use klamm_log::RangeRead;
use klamm_pb::replication::v1 as pb;
use klamm_pb::replication::v1::LogCondition;
use klamm_pb::replication::v1::read_range_response::Outcome;
use klamm_types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use tonic::Status;

use super::HostedPartitions;
use crate::blocking::run_blocking;
use crate::partition::PartitionHandle;

fn topic_id(bytes: &[u8]) -> Result<TopicId, Status> {
    bytes.try_into().map(TopicId).map_err(|_| Status::invalid_argument("a topic id has 16 bytes"))
}

/// Responds to another replica that repairs its log.
pub(super) async fn read_range(
    hosted: &dyn HostedPartitions,
    request: &pb::ReadRangeRequest,
) -> Result<pb::ReadRangeResponse, Status> {
    let topic = topic_id(&request.topic_id)?;
    let partition = PartitionId(request.partition);
    let offset = Offset(request.offset);
    let log = hosted.hosted(topic, partition).map(|replica| Arc::clone(replica.log()));
    let is_removed = log.is_none();
    let log = log.or_else(|| hosted.removed(topic, partition));
    let log = log.ok_or_else(|| Status::unavailable("this broker does not serve the partition"))?;
    let read = move || {
        // No repair task examines the log of a removed replica, so its suspect segments are examined here.
        // Otherwise the log would stay unavailable.
        if is_removed && log.has_suspects() {
            let _ = log.examine_suspects();
        }
        log.read_range(offset)
    };
    let read = run_blocking(read).await;
    let outcome = match read.unwrap_or(RangeRead::Unavailable) {
        RangeRead::Batches(batches) => Outcome::Batches(batches),
        RangeRead::Lacks { until } => Outcome::LacksUntil(until.0),
        RangeRead::Unavailable => return Err(Status::unavailable("the log cannot be read now")),
    };
    Ok(pb::ReadRangeResponse { outcome: Some(outcome) })
}

/// Responds with the condition of the logs that this broker, `me`, has of the given partitions.
pub(super) fn check_logs(
    me: BrokerId,
    hosted: &dyn HostedPartitions,
    request: &pb::CheckLogsRequest,
) -> Result<pb::CheckLogsResponse, Status> {
    if request.to_broker != me.0 {
        return Err(klamm_rpc::status::wrong_node(request.to_broker.unsigned_abs().into(), me));
    }
    let condition = |asked: &pb::CheckedPartition| {
        let topic = topic_id(&asked.topic_id)?;
        let partition = PartitionId(asked.partition);
        let replica = hosted.hosted(topic, partition).filter(|replica| !replica.role().is_failed);
        let is_unread = |epoch| !hosted.request_scrub(topic, partition, LeaderEpoch(epoch));
        let condition = match replica.as_ref().map(PartitionHandle::log) {
            // A log counts as damaged until the requested scrub has ended. This is checked first, so that the
            // next check sees the damage that the scrub has found.
            Some(_) if asked.scrub_epoch.is_some_and(is_unread) => LogCondition::Damaged,
            Some(log) if log.has_suspects() || !log.damage().is_empty() => LogCondition::Damaged,
            Some(_) if replica.as_ref().is_some_and(|replica| replica.lacked_offsets().is_some()) => {
                LogCondition::Damaged
            }
            Some(_) => LogCondition::Sound,
            None if hosted.removed(topic, partition).is_some() => LogCondition::Removed,
            None => LogCondition::Absent,
        };
        Ok(i32::from(condition))
    };
    let conditions = request.partitions.iter().map(condition).collect::<Result<_, Status>>()?;
    Ok(pb::CheckLogsResponse { conditions })
}

/// Responds with the offsets up to which this broker, `me`, has compacted the given partitions.
pub(super) fn cleaned_offsets(
    me: BrokerId,
    hosted: &dyn HostedPartitions,
    request: &pb::CleanedOffsetsRequest,
) -> Result<pb::CleanedOffsetsResponse, Status> {
    if request.to_broker != me.0 {
        return Err(klamm_rpc::status::wrong_node(request.to_broker.unsigned_abs().into(), me));
    }
    let mut response = pb::CleanedOffsetsResponse::default();
    for asked in &request.partitions {
        let replica = hosted.hosted(topic_id(&asked.topic_id)?, PartitionId(asked.partition));
        let log = replica.as_ref().map(PartitionHandle::log);
        let stable = log.and_then(|log| log.stable_offsets()).unwrap_or_default();
        response.offsets.push(log.map_or(0, |log| log.cleaned_offset().0));
        response.log_end_offsets.push(log.map_or(-1, |log| log.log_end_offset().0));
        response.stable.push(pb::StableOffsets {
            log_start_offset: stable.log_start_offset.0,
            last_stable_offset: stable.last_stable_offset.0,
            high_watermark: stable.high_watermark.0,
        });
    }
    Ok(response)
}

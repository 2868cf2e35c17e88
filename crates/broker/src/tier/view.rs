//! Builds the [`TierView`] of a replica, polls the state machine with it, and carries out the effects on the
//! log. `replica_task.rs` runs this on a blocking thread.
//!
//! A replica trims only records that it has *seen* in the store with its own calls (`lookout.rs`). In
//! `TierMode::Copy` the store only has a backup of a compacted topic, and nothing is trimmed.

use std::ops::Range;

use klamm_log::{Log, LogError};
use klamm_metadata::{ConfigResource, MetadataImage, is_always_copied};
use klamm_replica::tier::{
    Evidence, TierEffect, TierLog, TierMode, TierSegment, TierSettings, TierTask, TierView, Tiering,
};
use klamm_types::{Offset, TierPointer, Timestamp};

use super::context::TierContext;
use super::report::Backlog;
use crate::deletion_log;
use crate::partition::PartitionHandle;

/// The result of a poll.
#[derive(Default)]
pub(super) struct Polled {
    pub(super) task: Option<TierTask>,
    /// What remains to be uploaded; `None` unless the replica leads.
    pub(super) backlog: Option<Backlog>,
    /// Offsets that local retention would remove, if the replica had seen them in the store.
    pub(super) unseen: Option<Range<Offset>>,
    pub(super) log_error: Option<LogError>,
}

pub(super) fn mode(image: &MetadataImage, partition: &PartitionHandle) -> TierMode {
    let config = partition.log().config();
    if is_always_copied(image, &partition.partition().topic) {
        return TierMode::Copy;
    }
    // The default `cleanup.policy` is empty while the brokers' files contradict each other. A compacted topic
    // must stay in `TierMode::Copy` meanwhile, because tiered records can never be compacted again.
    let stays_copy = || {
        let topic = ConfigResource::Topic(partition.partition().topic.clone());
        !config.cleanup_policy.delete
            && partition.tier_pointer().is_some_and(|pointer| pointer.is_copy)
            && image.configs.value(&topic, "cleanup.policy").is_none()
    };
    match (config.remote.storage_enable, config.cleanup_policy.compact || stays_copy()) {
        (false, _) => TierMode::Off,
        (true, false) => TierMode::Tiered,
        (true, true) => TierMode::Copy,
    }
}

pub(super) fn settings(context: &TierContext, partition: &PartitionHandle) -> TierSettings {
    let image = context.host.image();
    let limits = context.tier.limits();
    let config = partition.log().config();
    let deletes = config.has_retention();
    let topic = &partition.partition().topic;
    let is_internal = is_always_copied(&image, topic);
    let upload_interval_ms = match is_internal {
        // Backups wait for the copy of new schemas.
        true if image.is_schema_topic(topic) => 0,
        true => limits.backup_interval_ms,
        false => limits.upload_interval_ms,
    };
    TierSettings {
        copy_disable: config.remote.copy_disable && !is_internal,
        retention_ms: config.retention_ms.filter(|_| deletes),
        retention_bytes: config.retention_bytes.filter(|_| deletes),
        copy_lag_ms: config.remote_copy_lag_ms(),
        copy_lag_bytes: config.remote_copy_lag_bytes(),
        upload_interval_ms,
        garbage_interval_ms: limits.garbage_interval_ms,
        delete_delay_ms: config.file_delete_delay_ms,
        retry_backoff_ms: (limits.retry_backoff_ms.cast_signed(), limits.retry_backoff_max_ms.cast_signed()),
        has_compaction_deadline: config.max_compaction_lag_ms < i64::MAX,
        ..TierSettings::new(mode(&image, partition))
    }
}

/// Polls `machine`, and polls it again if the first poll has moved the log start. May wait for the disk.
pub(super) fn poll(context: &TierContext, partition: &PartitionHandle, machine: &mut Tiering) -> Polled {
    let mut polled = Polled::default();
    let log = partition.log();
    let mut effects = Vec::new();
    for _ in 0..2 {
        let log_start = log.log_start_offset();
        match show(context, partition, machine, &mut effects) {
            Ok(backlog) => polled.backlog = backlog,
            Err(error) => polled.log_error = Some(error),
        }
        for effect in effects.drain(..) {
            match effect {
                TierEffect::AdvanceLogStart { leader_epoch, offset } => {
                    let is_discarded = partition.discarded_gap().is_some_and(|gap| gap.offsets.end <= offset);
                    let reason = if is_discarded { "tiering turned off" } else { "remote retention" };
                    partition.advance_log_start(leader_epoch, offset);
                    if log.log_start_offset() > log_start {
                        deletion_log::note(partition.partition(), reason, log_start..offset, None);
                    }
                }
                TierEffect::Trim(pointer) => match trim(context, partition, pointer) {
                    Ok(unseen) => polled.unseen = unseen,
                    Err(error) => polled.log_error = Some(error),
                },
                TierEffect::FindBackup => context.bucket.find_backup(),
                TierEffect::Start(task) => polled.task = Some(task),
            }
        }
        if log.log_start_offset() == log_start {
            break;
        }
    }
    polled
}

/// Applies local retention to the records that the replica has seen in the store. Returns the offsets for
/// which it must look first.
fn trim(
    context: &TierContext,
    partition: &PartitionHandle,
    pointer: TierPointer,
) -> Result<Option<Range<Offset>>, LogError> {
    let log = partition.log();
    let time = context.clock.deletion_time();
    let expired = log.expired_locally(&pointer, time)?;
    let sighting = partition.remote_records.sighting.load_full();
    let seen =
        Evidence { now: context.clock.now(), pointer, sighting: sighting.as_deref() }.trimmable(&expired);
    if !seen.is_empty() {
        let bytes_before = log.size_bytes();
        if log.trim_seen(&pointer, &seen, time)? > 0 {
            let bytes = bytes_before.saturating_sub(log.size_bytes());
            let offsets = seen.start..log.local_start_offset();
            deletion_log::note(partition.partition(), "local retention", offsets, Some(bytes));
        }
    }
    Ok((seen.end < expired.end).then(|| log.local_start_offset()..expired.end))
}

/// Builds the view and polls `machine` with it once. Returns the backlog if the replica leads.
fn show(
    context: &TierContext,
    partition: &PartitionHandle,
    machine: &mut Tiering,
    effects: &mut Vec<TierEffect>,
) -> Result<Option<Backlog>, LogError> {
    // The agreed time is that of most nodes' clocks. While it is unknown, no record expires by age.
    let agreed = context.clock.agreed();
    let wall = agreed.unwrap_or_else(|| context.clock.wall());
    let mut settings = settings(context, partition);
    settings.retention_ms.take_if(|_| agreed.is_none());
    let role = partition.role();
    let log = partition.log();
    let last_stable_offset = log.last_stable_offset();
    let high_watermark = log.high_watermark();
    let segments = segments(log)?;
    let log = TierLog {
        // These two are read in this order, so that a log start that moves meanwhile does not look like a
        // gap.
        local_start_offset: log.local_start_offset(),
        log_start_offset: log.log_start_offset(),
        last_stable_offset,
        high_watermark,
        compacted_end: if role.is_leader { compacted_end(log, wall)? } else { Offset::ZERO },
        cleaner_passes: log.cleaner_passes(),
        segments: &segments,
    };
    let pointer = partition.tier_pointer();
    let image = context.host.image();
    let view = TierView {
        now: context.clock.now(),
        wall,
        settings,
        leader_epoch: role.is_leader.then_some(role.leader_epoch),
        log,
        pointer,
        metadata_offset: image.provenance.last_offset,
        stored_metadata_offset: context.image_store.written_offset(),
        backup_offset: context.bucket.backup_offset(&image),
        aged_pointer: context.bucket.aged_pointer(&image, partition.tier_key(), pointer),
    };
    machine.poll(&view, effects);
    Ok(role.is_leader.then(|| Backlog::new(&view, machine)))
}

fn segments(log: &Log) -> Result<Vec<TierSegment>, LogError> {
    let segments = log.local_segments()?.into_iter().map(|segment| TierSegment {
        base_offset: segment.base_offset,
        end_offset: segment.end_offset,
        size: segment.size,
        max_timestamp: segment.max_timestamp,
    });
    Ok(segments.collect())
}

/// The offset below which compaction may have removed records. The log tracks its removals only since it was
/// opened, so the whole cleaned range counts too.
fn compacted_end(log: &Log, wall: Timestamp) -> Result<Offset, LogError> {
    let cleaned = log.cleanable_range(wall)?.map_or(Offset::ZERO, |range| range.first_dirty_offset);
    Ok(cleaned.max(log.removed_end()))
}

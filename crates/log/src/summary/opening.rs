//! Opens a log from its summary.

use std::sync::Arc;

use klamm_types::{Offset, TopicId};

use super::content::Content;
use super::kept::{KeptSummary, LogSummary};
use crate::damage::KnownDamage;
use crate::damage::segment_list::{SegmentList, StoredList};
use crate::disk::fs::DirStamp;
use crate::disk::partition_dir::PartitionDir;
use crate::error::LogError;
use crate::flush::state::Creation;
use crate::log::{Log, RecoveredState};
use crate::producers::{Producers, snapshot};
use crate::recovery::{FlushPoint, OpenOptions};
use crate::segment::Segment;

impl Log {
    /// Opens a log whose files and checkpoints are as they were when `summary` was taken. Otherwise it returns
    /// `None`, and the log needs [`open`](Self::open).
    pub fn open_summarized(
        options: &OpenOptions,
        summary: &LogSummary,
    ) -> Result<Option<Arc<Self>>, LogError> {
        options.log_dir.check()?;
        let Some(content) = Content::decode(summary).filter(|content| fits(content, options)) else {
            return Ok(None);
        };
        let dir = PartitionDir::new(Arc::clone(&options.log_dir), options.partition.clone());
        // Recovery reports a directory that cannot be listed.
        if dir.fs().stamp(&dir.path()).ok().flatten() != Some(DirStamp(content.stamp)) {
            return Ok(None);
        }
        let Some((state, list)) = restore(dir, &content, options) else { return Ok(None) };
        let log = Self::assemble(state);
        log.reset_cleaned_offset_past_end()?;
        *log.flush.segment_list.lock() =
            StoredList { content: list.clone().map(Box::new), is_expected: content.is_list_expected };
        if let Some(list) = list {
            log.compare_with(&list)?;
        }
        // The comparison reads the indexes of aborted transactions, so it can find damage.
        if log.needs_repair() {
            return Ok(None);
        }
        *log.summary.lock() = Some(KeptSummary { version: log.version(), summary: Some(summary.clone()) });
        Ok(Some(log))
    }
}

/// Whether the checkpoints of the log directory say the same as the summary.
fn fits(content: &Content<'_>, options: &OpenOptions) -> bool {
    let log_end = Offset(content.log_end);
    options.flush_point == FlushPoint::Known(log_end)
        && options.log_start_offset == Offset(content.log_start)
        && options.high_watermark <= log_end
        && options.topic_id.is_none_or(|id| id.0 == content.topic_id)
}

/// `None` if a part of `content` is invalid.
fn restore(
    dir: Arc<PartitionDir>,
    content: &Content<'_>,
    options: &OpenOptions,
) -> Option<(RecoveredState, Option<SegmentList>)> {
    let list = match content.segment_list {
        Some(text) => Some(SegmentList::parse(text)?),
        None => None,
    };
    let no_list = SegmentList::default();
    let SegmentList { sealed, trimmed_end, sparse_end, .. } = list.as_ref().unwrap_or(&no_list);
    let mut segments: Vec<_> =
        sealed.iter().map(|one| Segment::load(&dir, one.base_offset, one.size)).collect();
    let active = content.active.writer_state(options.now);
    let active_segment = match content.active.size {
        0 => Segment::create(&dir, Offset(content.active.base_offset)),
        size => Segment::load(&dir, Offset(content.active.base_offset), size),
    };
    active_segment.set_max_timestamp(active.max_timestamp);
    active_segment.set_fingerprint(content.active.fingerprint());
    segments.push(active_segment);
    let log_start = Offset(content.log_start);
    let log_end = Offset(content.log_end);
    let high_watermark = options.high_watermark.max(log_start).max(*trimmed_end);
    let mut producers = Producers::new(options.producers.count_max);
    snapshot::load(&mut producers, content.producers).ok()?;
    producers.on_high_watermark(high_watermark);
    // Nothing of a log that never had a record is known to be durable.
    let created = Creation { parent_syncs: dir.log_dir().syncs_begun(), is_id_fresh: false };
    let state = RecoveredState {
        dir,
        topic_id: Some(TopicId(content.topic_id)),
        created: (log_end == Offset::ZERO).then_some(created),
        config: Arc::clone(&options.config),
        segments,
        active,
        epochs: content.epochs.to_cache()?,
        producers,
        damage: KnownDamage::new(Vec::new(), *sparse_end),
        stray_snapshot: content.stray_snapshot.map(Offset),
        log_start,
        trimmed_end: *trimmed_end,
        high_watermark,
        log_end,
        recovery_point: log_end,
    };
    Some((state, list))
}

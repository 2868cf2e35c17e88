//! The read-only view of a log. No reader ever takes the writer's lock.

use std::sync::Arc;
use std::sync::atomic::AtomicI32;

use klamm_types::{EpochEndOffset, LeaderEpoch, LeaderEpochCache, Offset, TopicId, TopicPartition};
use parking_lot::{Mutex, RwLock};

use crate::cleanup::compaction::CompactionProgress;
use crate::config::LogConfig;
use crate::damage::KnownDamage;
use crate::disk::log_dir::LogDir;
use crate::disk::partition_dir::PartitionDir;
use crate::error::{LogError, ReadError};
use crate::read::offsets::{DamagedRange, Offsets};
use crate::segment::Segment;
use crate::tiered::TieredOffsets;

/// The published state of a [`Log`](crate::Log), for any number of readers beside its writer. It dereferences
/// to its offsets.
#[derive(Debug, derive_more::Deref)]
pub struct LogReader {
    pub(crate) dir: Arc<PartitionDir>,
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) config: RwLock<Arc<LogConfig>>,
    /// Never empty; the last is the active one. Replaced as a whole.
    pub(crate) segments: RwLock<Arc<[Arc<Segment>]>>,
    #[deref]
    pub(crate) offsets: Offsets,
    pub(crate) compaction: CompactionProgress,
    pub(crate) damage: KnownDamage,
    pub(crate) tiered: TieredOffsets,
    pub(crate) epochs: RwLock<LeaderEpochCache>,
    /// The leader epoch with which the topic came back from the trash, or -1.
    pub(crate) undelete_epoch: AtomicI32,
    pub(crate) bound: Mutex<BoundPositions>,
}

/// Cached file positions of the offsets that limit reads. Many readers have the same limit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BoundPositions {
    /// Incremented when the cache is cleared, so that a lookup that began earlier does not store its result.
    pub(crate) generation: u64,
    /// The position of the log end, which the writer knows.
    pub(crate) log_end: Option<BoundPosition>,
    /// The last position that was looked up: usually that of a high watermark below the log end.
    pub(crate) looked_up: Option<BoundPosition>,
}

/// The position of the first batch at or after an offset in a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BoundPosition {
    pub(crate) bound: Offset,
    pub(crate) segment_base: Offset,
    pub(crate) position: u64,
}

impl LogReader {
    pub fn partition(&self) -> &TopicPartition {
        &self.dir.partition
    }

    /// The id of its topic, if its directory has it.
    pub fn topic_id(&self) -> Option<TopicId> {
        self.topic_id
    }

    /// The log directory that contains it.
    pub fn log_dir(&self) -> &Arc<LogDir> {
        self.dir.log_dir()
    }

    /// The settings in force.
    pub fn config(&self) -> Arc<LogConfig> {
        Arc::clone(&self.config.read())
    }

    /// Bytes of all segments.
    pub fn size_bytes(&self) -> u64 {
        self.segments().iter().map(|segment| segment.size()).sum()
    }

    /// How many segments there are; at least one.
    pub fn segment_count(&self) -> usize {
        self.segments().len()
    }

    /// The damage that was found and has not been repaired.
    pub fn damage(&self) -> Vec<DamagedRange> {
        self.damage.ranges()
    }

    /// The newest leader epoch of the log.
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        let epochs = self.epochs.read();
        epochs.latest().map(|entry| entry.epoch)
    }

    /// The history of leader epochs.
    pub fn leader_epochs(&self) -> LeaderEpochCache {
        self.epochs.read().clone()
    }

    /// The end of `epoch` in this log; see [`LeaderEpochCache::end_offset_for`].
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEndOffset> {
        let epochs = self.epochs.read();
        epochs.end_offset_for(epoch, self.log_end_offset())
    }

    pub(crate) fn segments(&self) -> Arc<[Arc<Segment>]> {
        Arc::clone(&self.segments.read())
    }

    pub(crate) fn active_segment(&self) -> Arc<Segment> {
        let segments = self.segments();
        Arc::clone(&segments[segments.len() - 1])
    }

    /// Fails if the offset is in a damaged range.
    pub(crate) fn check_damage(&self, offset: Offset) -> Result<(), ReadError> {
        self.check_no_damage_in(offset, offset)
    }

    /// Fails if any offset from `offset` to `last` is damaged.
    pub(crate) fn check_no_damage_in(&self, offset: Offset, last: Offset) -> Result<(), ReadError> {
        self.damage.check(offset, last)
    }

    pub(crate) fn out_of_range(&self, verb: &'static str, offset: Offset) -> LogError {
        LogError::OutOfRange {
            verb,
            offset,
            log_start_offset: self.log_start_offset(),
            log_end_offset: self.log_end_offset(),
            high_watermark: self.high_watermark(),
        }
    }
}

//! The log of one partition.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use klamm_record::BatchHeader;
use klamm_types::{LeaderEpoch, LeaderEpochCache, Offset, ProducerId, Timestamp, TopicId};
use parking_lot::{Mutex, MutexGuard, RwLock};

use crate::config::LogConfig;
use crate::dir::PartitionDir;
use crate::error::StorageError;
use crate::flush::FlushState;
use crate::names::Ending;
use crate::offsets::{DamagedRange, Offsets};
use crate::producers::{ProducerEntry, Producers};
use crate::reader::LogReader;
use crate::segment::{MaxTimestamp, Segment};

/// The log of one partition: one writer at a time, many readers.
///
/// ```text
///   log start          last stable   high watermark     flushed end      log end
///   |                  |             |                  |                |
///   +------------------+-------------+------------------+----------------+
///   0 ... deleted      | read_      | read_            | durable         | appended, may be
///                      | committed  | uncommitted      |                 | lost in a power cut
/// ```
///
/// Invariants (INV9): `log start <= last stable <= high watermark <= log end` and `flushed end <= log end`. An offset
/// is never reused for another record within the same leader epoch history, even after a truncation and new appends.
///
/// # What a returned call promises
/// - [`append_as_leader`](Self::append_as_leader), [`append_as_follower`](Self::append_as_follower): the records are
///   readable up to the log end. Nothing is durable yet.
/// - [`flush`](Self::flush): everything appended before the call is durable, and
///   [`flushed_end_offset`](Self::flushed_end_offset) covers it.
/// - [`truncate_to`](Self::truncate_to): the records are removed durably.
///
/// One lock serialises appends, truncations and other changes. Readers never take it, so that reads and writes do not
/// block each other.
///
/// A log dereferences to its [`LogReader`], which has all read-only methods.
#[derive(Debug)]
pub struct Log {
    reader: Arc<LogReader>,
    pub(crate) flush: FlushState,
    /// Segments are removed only if they are below the log start.
    keeps_all: AtomicBool,
    pub(crate) writer: Mutex<Writer>,
}

impl Deref for Log {
    type Target = LogReader;

    fn deref(&self) -> &LogReader {
        &self.reader
    }
}

/// The state of the writer. Locked by every change of the log.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) producers: Producers,
    pub(crate) active: ActiveSegment,
    /// Segments that were renamed to `*.deleted`, and when they may be removed.
    pub(crate) deleted: Vec<(Timestamp, Arc<Segment>)>,
    /// Bytes appended since the last checkpoint.
    pub(crate) bytes_since_checkpoint: u64,
    /// Compaction has renamed files since the directory was last synced.
    pub(crate) has_unsynced_swap: bool,
    /// The offset of the newest producer snapshot file that does not belong to a segment's start.
    pub(crate) stray_snapshot: Option<Offset>,
    /// The newest leader epoch has no batch yet and is not in any file.
    pub(crate) has_silent_epoch: bool,
}

impl Writer {
    /// Takes the files of a segment out of the log: they are removed later, so that readers have time to finish. Another
    /// segment of the same base offset may still wait for that.
    pub(crate) fn delete_segment(
        &mut self,
        segment: &Arc<Segment>,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        let same = self.deleted.iter().filter(|(_, other)| other.base_offset() == segment.base_offset());
        let newest = same.filter_map(|(_, other)| other.deletion_number()).max();
        segment.rename(Ending::Deleted(newest.map_or(0, |number| number + 1)))?;
        self.deleted.push((now, Arc::clone(segment)));
        Ok(())
    }
}

/// The writer's state of the active segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ActiveSegment {
    pub(crate) bytes_since_index_entry: u64,
    pub(crate) max_timestamp: MaxTimestamp,
    /// The largest timestamp of the batches that compaction has left without records.
    pub(crate) emptied: MaxTimestamp,
    /// The newest timestamp that the time index has.
    pub(crate) indexed_timestamp: Timestamp,
    /// The first timestamp of the segment, from which `segment.ms` counts.
    pub(crate) first_timestamp: Option<Timestamp>,
    /// When the segment was made, from which `segment.ms` counts without timestamps.
    pub(crate) created: Timestamp,
}

impl ActiveSegment {
    pub(crate) fn new(now: Timestamp) -> Self {
        Self {
            bytes_since_index_entry: 0,
            max_timestamp: MaxTimestamp::NONE,
            emptied: MaxTimestamp::NONE,
            indexed_timestamp: Timestamp::NONE,
            first_timestamp: None,
            created: now,
        }
    }

    /// Includes a batch of the segment in the state.
    pub(crate) fn include(&mut self, header: &BatchHeader) {
        self.max_timestamp.include(header);
        if header.record_count() == 0 && header.max_timestamp() > self.emptied.timestamp {
            self.emptied = MaxTimestamp { timestamp: header.max_timestamp(), offset: header.last_offset() };
        }
        self.bytes_since_index_entry += header.size() as u64;
        if self.first_timestamp.is_none() && header.max_timestamp().0 >= 0 {
            self.first_timestamp = Some(header.max_timestamp());
        }
    }
}

/// How many producers a partition remembers, and for how long.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerLimits {
    /// The maximum number of producers; above it, those that have been idle longest are removed.
    pub count_max: usize,
    /// `producer.id.expiration.ms`: how long an idle producer is remembered.
    pub expiration_ms: i64,
}

impl Default for ProducerLimits {
    /// A million producers (some 200 MB), for a day.
    fn default() -> Self {
        Self { count_max: 1_000_000, expiration_ms: 86_400_000 }
    }
}

/// The result of recovery, from which a log is created when it is opened.
pub(crate) struct RecoveredState {
    pub(crate) dir: Arc<PartitionDir>,
    /// The topic's id, and whether the directory was just made for it.
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) created: bool,
    pub(crate) config: Arc<LogConfig>,
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) active: ActiveSegment,
    pub(crate) epochs: LeaderEpochCache,
    pub(crate) producers: Producers,
    pub(crate) damage: Vec<DamagedRange>,
    pub(crate) stray_snapshot: Option<Offset>,
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) log_end: Offset,
    pub(crate) recovery_point: Offset,
}

impl Log {
    pub(crate) fn assemble(state: RecoveredState) -> Arc<Self> {
        let unstable = state.producers.first_unstable_offset().map_or(Offsets::STABLE, |offset| offset.0);
        let flush = FlushState::new(&state.epochs);
        let reader = LogReader {
            dir: state.dir,
            topic_id: state.topic_id,
            config: RwLock::new(state.config),
            segments: RwLock::new(state.segments.into()),
            offsets: Offsets {
                log_start: AtomicI64::new(state.log_start.0),
                high_watermark: AtomicI64::new(state.high_watermark.0),
                log_end: AtomicI64::new(state.log_end.0),
                flushed_end: AtomicI64::new(state.log_end.0),
                recovery_point: AtomicI64::new(state.recovery_point.0),
                first_unstable: AtomicI64::new(unstable),
                last_append: AtomicI64::new(state.active.created.0),
                truncations: AtomicU64::new(0),
            },
            epochs: RwLock::new(state.epochs),
            bound: Mutex::default(),
            damage: RwLock::new(state.damage),
        };
        let log = Self {
            reader: Arc::new(reader),
            flush,
            keeps_all: AtomicBool::new(false),
            writer: Mutex::new(Writer {
                producers: state.producers,
                active: state.active,
                deleted: Vec::new(),
                bytes_since_checkpoint: 0,
                has_silent_epoch: false,
                has_unsynced_swap: false,
                stray_snapshot: state.stray_snapshot,
            }),
        };
        log.flush.lock().created = state.created;
        log.check_invariants();
        Arc::new(log)
    }

    /// Applies new settings, from the next append on.
    pub fn set_config(&self, config: Arc<LogConfig>) {
        *self.reader.config.write() = config;
    }

    /// Enables or disables deletion by age and size; initially enabled. It must be disabled in a follower's log,
    /// whose start only follows that of its leader.
    pub fn set_retention(&self, is_on: bool) {
        self.keeps_all.store(!is_on, Ordering::Relaxed);
    }

    pub(crate) fn keeps_all(&self) -> bool {
        self.keeps_all.load(Ordering::Relaxed)
    }

    /// Raises the high watermark to `to`, at most to the log end. Returns whether it increased.
    pub fn advance_high_watermark(&self, to: Offset) -> bool {
        let to = to.min(self.log_end_offset());
        let before = self.offsets.high_watermark.fetch_max(to.0, Ordering::AcqRel);
        if before >= to.0 {
            return false;
        }
        if self.offsets.first_unstable.load(Ordering::Acquire) != Offsets::STABLE {
            let mut writer = self.writer();
            if writer.producers.on_high_watermark(to) {
                self.publish_first_unstable(&writer);
            }
        }
        true
    }

    pub(crate) fn publish_first_unstable(&self, writer: &Writer) {
        let unstable = writer.producers.first_unstable_offset().map_or(Offsets::STABLE, |offset| offset.0);
        self.offsets.first_unstable.store(unstable, Ordering::Release);
    }

    /// Records that `epoch` starts at the log end. A new leader must do this before its first append, even if it
    /// never appends (KAFKA-7415). Returns whether the epoch is new.
    ///
    /// The epoch stays in memory until it has a batch, since an empty epoch matters only while its leader lives.
    /// Otherwise a starting broker would write a file for each of its partitions before serving the first one.
    pub fn assign_epoch_start(&self, epoch: LeaderEpoch) -> bool {
        let mut writer = self.writer();
        let mut epochs = self.epochs.write();
        let is_new = epochs.assign(epoch, self.log_end_offset());
        writer.has_silent_epoch |= is_new;
        is_new
    }

    /// Records the epoch of a batch written at `base`. If it is the first batch of its epoch, the next flush writes the
    /// epoch file.
    pub(crate) fn note_epoch_of_batch(&self, writer: &mut Writer, epoch: LeaderEpoch, base: Offset) {
        let is_new = self.epochs.write().assign(epoch, base);
        if is_new | std::mem::take(&mut writer.has_silent_epoch) {
            self.flush.lock().epochs_changed = true;
        }
    }

    /// The state of each producer, by id.
    #[must_use]
    pub fn producers(&self) -> Vec<(ProducerId, ProducerEntry)> {
        self.writer().producers.entries()
    }

    /// Removes producers that have been idle for longer than `limits` allow.
    pub fn expire_producers(&self, now: Timestamp, limits: &ProducerLimits) {
        let mut writer = self.writer();
        if !writer.producers.is_empty() {
            writer.producers.expire(now, limits.expiration_ms);
        }
    }

    /// The read-only part of the log, which can be shared.
    #[must_use]
    pub fn reader(&self) -> &Arc<LogReader> {
        &self.reader
    }

    pub(crate) fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock()
    }

    /// Publishes a new list of segments to readers. The caller must hold the writer's lock.
    pub(crate) fn publish_segments(&self, segments: Vec<Arc<Segment>>) {
        assert!(!segments.is_empty(), "a log has an active segment");
        debug_assert!(segments.is_sorted_by_key(|segment| segment.base_offset()));
        *self.reader.segments.write() = segments.into();
    }

    /// INV9. Must be called with the writer's lock held, or before the log is shared.
    pub(crate) fn check_invariants(&self) {
        let (start, hw, end) = (self.log_start_offset(), self.high_watermark(), self.log_end_offset());
        debug_assert!(
            start <= hw && hw <= end,
            "INV9: log start {start}, high watermark {hw}, log end {end}"
        );
        let flushed = self.flushed_end_offset();
        debug_assert!(flushed <= end, "INV9: flushed end {flushed}, log end {end}");
        let recovery_point = self.recovery_point();
        debug_assert!(recovery_point <= flushed, "recovery point {recovery_point}, flushed end {flushed}");
    }
}

//! The log of one partition.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use klamm_types::{LeaderEpoch, LeaderEpochCache, Offset, ProducerId, TopicId};
use parking_lot::{Mutex, RwLock};

use crate::cleanup::compaction::CompactionProgress;
use crate::cleanup::expiry::DeletionTime;
use crate::config::LogConfig;
use crate::damage::KnownDamage;
use crate::disk::partition_dir::PartitionDir;
use crate::flush::queues::Queues;
use crate::flush::state::{Creation, FlushState};
use crate::producers::{ForgottenProducers, ProducerEntry, Producers};
use crate::read::offsets::Offsets;
use crate::read::reader::LogReader;
use crate::segment::Segment;
use crate::summary::kept::KeptSummary;
use crate::tiered::TieredOffsets;
use crate::write::active_segment::ActiveSegment;
use crate::write::writer::{LogWriter, WriterState};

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
/// Invariants (`offsets-in-order`): `log start <= last stable <= high watermark <= log end` and
/// `flushed end <= log end`. An offset is never reused for another record within the same leader epoch
/// history, even after a truncation and new appends.
///
/// # What a returned call promises
/// - [`append_as_leader`](Self::append_as_leader), [`append_as_follower`](Self::append_as_follower): the
///   records are readable up to the log end. Nothing is durable yet.
/// - [`flush`](Self::flush): everything appended before the call is durable, and
///   [`flushed_end_offset`](crate::LogOffsets::flushed_end_offset) covers it.
/// - [`flush_log_start`](Self::flush_log_start): the records below the log start stay deleted after a crash.
/// - [`truncate_to`](Self::truncate_to): the records are removed durably.
///
/// One lock serialises appends, truncations and other changes. Readers never take it, so that reads and
/// writes do not block each other.
///
/// A log dereferences to its [`LogReader`], which has all read-only methods. Changes are made by its
/// `LogWriter`.
#[derive(Debug)]
pub struct Log {
    reader: Arc<LogReader>,
    pub(crate) flush: FlushState,
    /// After a move to another log directory, the flush queues of that directory. Other flushers pass the log
    /// on to them.
    pub(crate) moved_queues: Mutex<Option<Arc<Queues<Self>>>>,
    /// Whether retention is off. Segments are then removed only if they are below the log start.
    keeps_all: AtomicBool,
    keeps_tombstones: AtomicBool,
    /// Compaction and repair hold this lock, because they write files of the same names. Its value is the
    /// offset for which the last repair found no copy.
    pub(crate) rewriting: Mutex<Option<Offset>>,
    pub(crate) summary: Mutex<Option<KeptSummary>>,
    /// Held for every change of the log but an append. Taken before `writer`.
    changing: Mutex<()>,
    writer: Mutex<WriterState>,
}

impl Deref for Log {
    type Target = LogReader;

    fn deref(&self) -> &LogReader {
        &self.reader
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
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) created: Option<Creation>,
    pub(crate) config: Arc<LogConfig>,
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) active: ActiveSegment,
    pub(crate) epochs: LeaderEpochCache,
    pub(crate) producers: Producers,
    pub(crate) damage: KnownDamage,
    pub(crate) stray_snapshot: Option<Offset>,
    pub(crate) log_start: Offset,
    pub(crate) trimmed_end: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) log_end: Offset,
    pub(crate) recovery_point: Offset,
}

impl Log {
    pub(crate) fn assemble(state: RecoveredState) -> Arc<Self> {
        let flush = FlushState::new(&state.epochs);
        let reader = LogReader {
            dir: state.dir,
            topic_id: state.topic_id,
            config: RwLock::new(state.config),
            segments: RwLock::new(state.segments.into()),
            offsets: Offsets {
                log_start: AtomicI64::new(state.log_start.0),
                flushed_start: AtomicI64::new(state.log_start.0),
                high_watermark: AtomicI64::new(state.high_watermark.0),
                log_end: AtomicI64::new(state.log_end.0),
                flushed_end: AtomicI64::new(state.log_end.0),
                recovery_point: AtomicI64::new(state.recovery_point.0),
                first_unstable: AtomicI64::new(Offsets::STABLE),
                last_append: AtomicI64::new(state.active.created.0),
                unflushed_since: (AtomicI64::new(i64::MAX), AtomicI64::new(i64::MAX)),
                truncations: AtomicU64::new(0),
            },
            compaction: CompactionProgress::default(),
            damage: state.damage,
            tiered: TieredOffsets::new(state.trimmed_end),
            epochs: RwLock::new(state.epochs),
            undelete_epoch: LeaderEpoch::NONE.0.into(),
            bound: Mutex::default(),
        };
        let log = Self {
            reader: Arc::new(reader),
            flush,
            moved_queues: Mutex::default(),
            keeps_all: AtomicBool::new(false),
            keeps_tombstones: AtomicBool::new(false),
            rewriting: Mutex::default(),
            summary: Mutex::default(),
            changing: Mutex::default(),
            writer: Mutex::new(WriterState {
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
        log.appender().publish_first_unstable();
        log.writer().check_invariants();
        Arc::new(log)
    }

    /// Applies new settings, from the next append on.
    pub fn set_config(&self, config: Arc<LogConfig>) {
        let is_stopped = config.mirror.is_stopped();
        let before = std::mem::replace(&mut *self.reader.config.write(), config);
        // The lock may wait for a hung disk, so it is taken only if the result can change.
        let begins_in_deleted = Offsets::load(&self.offsets.first_unstable) < self.log_start_offset();
        if begins_in_deleted && is_stopped && !before.mirror.is_stopped() {
            self.appender().publish_first_unstable();
        }
    }

    /// Enables or disables deletion by age and size; initially enabled. It must be disabled in a follower's
    /// log, whose start only follows that of its leader.
    pub fn set_retention(&self, is_on: bool) {
        self.keeps_all.store(!is_on, Ordering::Relaxed);
    }

    /// Sets the leader epoch with which the topic came back from the trash. A producer's first batch since then
    /// may skip sequences.
    pub fn set_undelete_epoch(&self, epoch: LeaderEpoch) {
        self.reader.undelete_epoch.store(epoch.0, Ordering::Release);
    }

    /// Lets compaction keep expired tombstones and markers, while consumers catch up after an undelete.
    pub fn keep_tombstones(&self, is_on: bool) {
        self.keeps_tombstones.store(is_on, Ordering::Release);
    }

    pub fn keeps_tombstones(&self) -> bool {
        self.keeps_tombstones.load(Ordering::Acquire)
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
            let mut writer = self.appender();
            if writer.state.producers.on_high_watermark(to) {
                writer.publish_first_unstable();
            }
        }
        true
    }

    /// Records that `epoch` starts at the log end. A new leader must do this before its first append, even if
    /// it never appends (KAFKA-7415). Returns whether the epoch is new.
    ///
    /// The epoch stays in memory until it has a batch, since an empty epoch matters only while its leader
    /// lives. Otherwise a starting broker would write a file for each of its partitions before serving the
    /// first one.
    pub fn assign_epoch_start(&self, epoch: LeaderEpoch) -> bool {
        let mut writer = self.appender();
        let mut epochs = self.epochs.write();
        let is_new = epochs.assign(epoch, self.log_end_offset());
        writer.state.has_silent_epoch |= is_new;
        is_new
    }

    /// The state of each producer, by id.
    pub fn producers(&self) -> Vec<(ProducerId, ProducerEntry)> {
        self.appender().state.producers.entries()
    }

    /// Removes producers that have been idle for longer than `limits` allow. A producer's idle time begins at
    /// the first call after its last write, so this must be called periodically.
    pub fn expire_producers(
        &self,
        time: impl Into<DeletionTime>,
        limits: &ProducerLimits,
    ) -> ForgottenProducers {
        self.writer().state.producers.expire(time.into(), limits.expiration_ms)
    }

    /// The read-only part of the log, which can be shared.
    pub fn reader(&self) -> &Arc<LogReader> {
        &self.reader
    }

    /// Waits for the writer's lock.
    pub(crate) fn writer(&self) -> LogWriter<'_> {
        let changing = self.changing.lock();
        LogWriter { _changing: Some(changing), ..self.appender() }
    }

    /// Like [`writer`](Self::writer), for appends and the offsets that move with them. It does not wait for a writer
    /// that [lets appends pass](LogWriter::beside_appends).
    pub(crate) fn appender(&self) -> LogWriter<'_> {
        LogWriter {
            reader: &self.reader,
            flush: &self.flush,
            state: self.writer.lock(),
            _changing: None,
            _watched: klamm_os::Operation::begin(),
        }
    }
}

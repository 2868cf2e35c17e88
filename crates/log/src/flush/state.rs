//! The state that the writer of a log shares with the threads that flush it.
//!
//! A flush either syncs the log's own files, or copies the new bytes into the journal (see `flush::journal`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU8, AtomicU64, Ordering};

use klamm_types::{LeaderEpoch, LeaderEpochCache, Offset};
use parking_lot::{Condvar, FairMutex, FairMutexGuard, Mutex, MutexGuard, RwLock};

use crate::damage::segment_list::StoredList;
use crate::error::StorageError;
use crate::flush::backlog::LogBacklog;
use crate::flush::journal::Journal;
use crate::segment::Segment;

/// A flush was requested and has not started.
const REQUESTED: u8 = 1;
/// The log is in a queue of the flusher, or one of its threads flushes it.
const IN_FLUSHER: u8 = 2;
/// A writeback was requested and has not started. A flush covers it too.
const WRITE_BACK: u8 = 4;

/// What a flush must do besides syncing the active segment.
#[derive(Debug, Default)]
pub(crate) struct Unflushed {
    /// Segments that were sealed since the last flush.
    pub(crate) sealed: Vec<Arc<Segment>>,
    /// Producer snapshots at segment starts, not written yet.
    pub(crate) snapshots: Vec<(Offset, Arc<[u8]>)>,
    /// The leader epochs changed since they were last written.
    pub(crate) epochs_changed: bool,
    /// The log is new: its directory and its topic id are not durable yet.
    pub(crate) created: Option<Creation>,
}

/// What the first flush of a new log needs to know about its creation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Creation {
    /// How many syncs of the log directory had begun when the partition's directory was created. Any later
    /// sync makes that directory's name durable.
    pub(crate) parent_syncs: u64,
    /// This process has written `partition.metadata`, so no version of it is durable that a rewrite could
    /// tear.
    pub(crate) is_id_fresh: bool,
}

impl Unflushed {
    /// Adds a snapshot to be written. It replaces an unwritten one of the same offset.
    pub(crate) fn add_snapshot(&mut self, offset: Offset, bytes: Arc<[u8]>) {
        self.snapshots.retain(|(known, _)| *known != offset);
        self.snapshots.push((offset, bytes));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.is_blank() && self.created.is_none()
    }

    /// Whether records are durable only with this work. New leader epochs may wait for a checkpoint, because
    /// recovery finds them in the batches after the recovery point.
    pub(crate) fn is_urgent(&self) -> bool {
        !self.sealed.is_empty() || !self.snapshots.is_empty() || self.created.is_some()
    }

    /// Whether there is nothing to do but to make the log's existence durable.
    pub(crate) fn is_blank(&self) -> bool {
        self.sealed.is_empty() && self.snapshots.is_empty() && !self.epochs_changed
    }
}

/// How much of the active segment is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FlushedTail {
    pub(crate) base_offset: Offset,
    /// This many bytes are durable in the segment's file or in the journal.
    pub(crate) flushed_bytes: u64,
    /// This many bytes are durable in the segment's file.
    pub(crate) synced_bytes: u64,
}

/// The part of a log that flushing works on.
#[derive(Debug)]
pub(crate) struct FlushState {
    /// Held throughout a flush or a truncation, which exclude each other. Taken after the writer's lock,
    /// never before it. It is fair, or a thread that flushes step after step would starve the others.
    running: FairMutex<()>,
    unflushed: Mutex<Unflushed>,
    pub(crate) flushed: Condvar,
    /// `None` from the start or a truncation until the next flush. Changes only under `running`.
    pub(crate) tail: Mutex<Option<FlushedTail>>,
    /// The journal of the log's directory. A move changes it under `running`.
    pub(crate) journal: RwLock<Option<Arc<Journal>>>,
    /// The file `segment-list`. Changes only under `running`.
    pub(crate) segment_list: Mutex<StoredList>,
    /// The newest leader epoch in `leader-epoch-checkpoint`; -1 if there is none. Changes only under
    /// `running`.
    stored_epoch: AtomicI32,
    /// [`REQUESTED`], [`WRITE_BACK`] and [`IN_FLUSHER`].
    request: AtomicU8,
    /// The batches that were appended since a requested flush last began.
    new_batches: AtomicU64,
    pub(super) backlog: LogBacklog,
    pub(super) is_awaited: AtomicBool,
    /// A deferred flush was requested and has not been passed on.
    soon: AtomicBool,
    /// A background task was requested and has not started.
    chore_requested: AtomicBool,
    pub(crate) listener: Mutex<Option<FlushListener>>,
}

/// Called with the flushed end offset each time it has advanced.
#[derive(Clone, derive_more::Debug)]
#[debug("FlushListener")]
pub struct FlushListener(pub Arc<dyn Fn(Offset) + Send + Sync>);

impl FlushState {
    /// The state of a log whose file has these epochs.
    pub(crate) fn new(stored: &LeaderEpochCache) -> Self {
        let state = Self {
            running: FairMutex::default(),
            unflushed: Mutex::default(),
            flushed: Condvar::new(),
            tail: Mutex::default(),
            journal: RwLock::default(),
            segment_list: Mutex::default(),
            stored_epoch: AtomicI32::default(),
            request: AtomicU8::default(),
            new_batches: AtomicU64::default(),
            backlog: LogBacklog::default(),
            is_awaited: AtomicBool::new(true),
            soon: AtomicBool::default(),
            chore_requested: AtomicBool::default(),
            listener: Mutex::default(),
        };
        state.set_stored_epoch(stored);
        state
    }

    /// The newest leader epoch that the file has, or may have after a crash.
    pub(crate) fn stored_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.stored_epoch.load(Ordering::Acquire))
    }

    pub(crate) fn set_stored_epoch(&self, stored: &LeaderEpochCache) {
        let newest = stored.latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch);
        self.stored_epoch.store(newest.0, Ordering::Release);
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Unflushed> {
        self.unflushed.lock()
    }

    /// Marks a flush as requested. Returns whether the caller must queue the log: not if the flusher has it
    /// already.
    pub(crate) fn request(&self) -> bool {
        self.request.fetch_or(REQUESTED | IN_FLUSHER, Ordering::AcqRel) & IN_FLUSHER == 0
    }

    /// Like [`request`](Self::request), for a writeback.
    pub(crate) fn request_write_back(&self) -> bool {
        self.request.fetch_or(WRITE_BACK | IN_FLUSHER, Ordering::AcqRel) & IN_FLUSHER == 0
    }

    /// Whether a flush was requested, and not only a writeback.
    pub(crate) fn is_requested(&self) -> bool {
        self.request.load(Ordering::Acquire) & REQUESTED != 0
    }

    pub(crate) fn on_appended(&self, batches: usize, bytes: u64) {
        self.backlog.on_appended(bytes);
        self.new_batches.fetch_add(batches as u64, Ordering::Release);
    }

    pub(crate) fn new_batches(&self) -> u64 {
        self.new_batches.load(Ordering::Acquire)
    }

    /// Called before a requested flush reads the log end. A later request needs another flush. Returns the number of
    /// new batches.
    pub(crate) fn start_requested(&self) -> u64 {
        self.request.fetch_and(!(REQUESTED | WRITE_BACK), Ordering::AcqRel);
        self.backlog.on_flush_begun();
        self.new_batches.swap(0, Ordering::AcqRel)
    }

    pub(crate) fn start_write_back(&self) {
        self.request.fetch_and(!WRITE_BACK, Ordering::AcqRel);
        self.backlog.on_flush_begun();
    }

    /// Called after a requested flush. Returns whether the caller must queue the log again, for a request
    /// meanwhile.
    pub(crate) fn finish_requested(&self) -> bool {
        self.request.compare_exchange(IN_FLUSHER, 0, Ordering::AcqRel, Ordering::Acquire).is_err()
    }

    /// Marks a deferred flush as requested. Returns whether it already was.
    pub(crate) fn set_soon(&self) -> bool {
        self.soon.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn clear_soon(&self) {
        self.soon.store(false, Ordering::Release);
    }

    pub(crate) fn set_chore_requested(&self) -> bool {
        self.chore_requested.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn clear_chore_requested(&self) {
        self.chore_requested.store(false, Ordering::Release);
    }

    /// Keeps flushes out while the files are truncated.
    pub(crate) fn exclude(&self) -> FairMutexGuard<'_, ()> {
        self.running.lock()
    }

    /// Like [`exclude`](Self::exclude); `None` while a flush or a truncation runs.
    pub(crate) fn try_exclude(&self) -> Option<FairMutexGuard<'_, ()>> {
        self.running.try_lock()
    }

    /// Must be called before the file of `segment` is truncated, renamed or removed (`journal-reset-order`).
    pub(crate) fn release_from_journal(&self, segment: &Segment) -> Result<(), StorageError> {
        let journal = self.journal.read().clone();
        journal.map_or(Ok(()), |journal| journal.release(segment.log()))
    }

    /// Records a roll. `publish` makes the new segments visible, so that a flush sees either both changes or
    /// neither.
    pub(crate) fn on_roll(
        &self,
        sealed: Option<Arc<Segment>>,
        snapshot: (Offset, Arc<[u8]>),
        publish: impl FnOnce(),
    ) {
        let mut unflushed = self.lock();
        unflushed.sealed.extend(sealed);
        unflushed.add_snapshot(snapshot.0, snapshot.1);
        publish();
    }
}

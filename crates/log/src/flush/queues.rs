//! The logs that wait for the threads of a [`Flusher`](crate::Flusher).
//!
//! The queues take the type of a log as the parameter `L` and do not depend on `Log`, because a log that has
//! moved refers to the queues of its new directory.

use std::sync::Arc;
use std::time::Instant;

use klamm_schedule::FlushOrder;
use klamm_types::TopicName;
use parking_lot::{Condvar, Mutex};

use crate::disk::volume::Volume;
use crate::flush::journal::{Journal, OldFrames};

/// The queues of one flusher, and the signals that wake its threads.
#[derive(derive_more::Debug)]
// Leaves out the logs, which may refer to the queues.
#[debug("Queues")]
pub(crate) struct Queues<L> {
    pub(super) state: Mutex<State<L>>,
    pub(super) wake: Condvar,
    /// Wakes the thread that passes on deferred flushes.
    pub(super) pace: Condvar,
    /// Wakes the thread that writes the journal.
    pub(super) wake_journal: Condvar,
    pub(super) volume: Arc<Volume>,
}

pub(super) struct State<L> {
    /// The work on the logs' own files. Each log has at most one flush or writeback here, and one chore.
    pub(super) order: FlushOrder<TopicName, Job<L>>,
    /// Requested flushes that are small enough for the journal, the file through which many logs share one
    /// sync.
    pub(super) small_flushes: FlushOrder<TopicName, Arc<L>>,
    /// How often the journal's thread, and any other thread, has taken work.
    pub(super) journal_turns: u64,
    pub(super) turns: u64,
    /// False without a journal, during its reset, and after its thread has ended.
    pub(super) uses_journal: bool,
    pub(super) journal_stopping: bool,
    /// Set while the journal waits for a thread that reclaims these frames.
    pub(super) old_frames: Option<(Arc<Journal>, OldFrames)>,
    /// The logs whose log start waits for its flush. A log may be here several times.
    pub(super) log_starts: Vec<Arc<L>>,
    /// A thread flushes log starts. The others leave new requests to it, since they would wait for the same file.
    pub(super) flushes_log_starts: bool,
    /// Until then, the log starts that wait are left to collect.
    pub(super) log_starts_due: Option<Instant>,
    /// A thread waits for the end of the pause between two chores, so the others need not wake for it.
    pub(super) awaits_chore: bool,
    /// Flushes that no client waits for. The pacer thread requests them after a short pause; each log is here
    /// at most once.
    pub(super) soon: Vec<Arc<L>>,
    pub(super) pacer_stopping: bool,
    pub(super) stopping: bool,
}

pub(super) struct Job<L> {
    pub(super) log: Arc<L>,
    pub(super) task: Task,
    /// What the log had to write when it was queued.
    pub(super) unsynced_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Task {
    /// The flushed end should move.
    Flush,
    /// The bytes of a cached log should go to the disk.
    WriteBack,
    /// The recovery point should move.
    Checkpoint,
    /// The log is idle and should close its files.
    Release,
    /// The log is idle and should get a summary.
    Summarize,
}

impl<L> Queues<L> {
    pub(super) fn new(volume: Arc<Volume>) -> Self {
        let state = State {
            order: FlushOrder::default(),
            small_flushes: FlushOrder::default(),
            journal_turns: 0,
            turns: 0,
            uses_journal: false,
            journal_stopping: false,
            old_frames: None,
            log_starts: Vec::new(),
            flushes_log_starts: false,
            log_starts_due: None,
            awaits_chore: false,
            soon: Vec::new(),
            pacer_stopping: false,
            stopping: false,
        };
        Self {
            state: Mutex::new(state),
            wake: Condvar::new(),
            pace: Condvar::new(),
            wake_journal: Condvar::new(),
            volume,
        }
    }
}

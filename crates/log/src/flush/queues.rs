//! The logs that wait for the threads of a [`Flusher`](crate::Flusher).
//!
//! The queues take the type of a log as the parameter `L` and do not depend on `Log`, because a log that has
//! moved refers to the queues of its new directory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use klamm_types::DurationHistogram;
use parking_lot::{Condvar, Mutex};

use crate::flush::chore_pace::ChorePace;
use crate::flush::journal::{Journal, OldFrames};
use crate::flush::topic_turns::TopicTurns;

/// The queues of one flusher, and the signals that wake its threads.
pub(crate) struct Queues<L> {
    pub(super) state: Mutex<State<L>>,
    pub(super) wake: Condvar,
    /// Wakes the thread that passes on deferred flushes.
    pub(super) pace: Condvar,
    /// Wakes the thread that writes the journal.
    pub(super) wake_journal: Condvar,
    pub(super) durations: DurationHistogram,
    /// Held during the checkpoint of a log with a backlog, which occupies its thread for long.
    pub(super) long_checkpoint: Mutex<()>,
}

pub(super) struct State<L> {
    /// Flushes of the logs' own files; each log at most once.
    pub(super) flushes: TopicTurns<Arc<L>>,
    /// Requested flushes that are small enough for the journal, the file through which many logs share one
    /// sync.
    pub(super) small_flushes: Vec<Arc<L>>,
    /// Flushes of logs with a backlog. They take turns, one step each.
    pub(super) backlogs: TopicTurns<Arc<L>>,
    /// How many threads work on a backlog.
    pub(super) backlog_threads: usize,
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
    /// Background work, done mostly when there are no such flushes; each log at most once.
    pub(super) chores: VecDeque<(Arc<L>, Task)>,
    pub(super) chore_pace: ChorePace,
    /// A thread waits for the end of the pause between two chores, so the others need not wake for it.
    pub(super) awaits_chore: bool,
    /// Flushes that no client waits for. The pacer thread requests them after a short pause; each log is here
    /// at most once.
    pub(super) soon: Vec<Arc<L>>,
    pub(super) pacer_stopping: bool,
    pub(super) stopping: bool,
}

/// The kind of background work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Task {
    /// The flushed end should move.
    Flush,
    /// The same, for a log with a backlog.
    FlushBacklog,
    /// The recovery point should move.
    Checkpoint,
    /// The log is idle and should close its files.
    Release,
    /// The log is idle and should get a summary.
    Summarize,
}

impl<L> Default for Queues<L> {
    fn default() -> Self {
        let state = State {
            flushes: TopicTurns::default(),
            small_flushes: Vec::new(),
            backlogs: TopicTurns::default(),
            backlog_threads: 0,
            journal_turns: 0,
            turns: 0,
            uses_journal: false,
            journal_stopping: false,
            old_frames: None,
            log_starts: Vec::new(),
            flushes_log_starts: false,
            log_starts_due: None,
            chores: VecDeque::new(),
            chore_pace: ChorePace::default(),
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
            durations: DurationHistogram::default(),
            long_checkpoint: Mutex::new(()),
        }
    }
}

/// Leaves out the logs, which may refer to the queues.
impl<L> std::fmt::Debug for Queues<L> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Queues")
    }
}

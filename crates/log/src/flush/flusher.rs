//! Group commit: a few threads that flush logs on request, and do other background work that waits for the
//! disk.
//!
//! Three things save syncs. Appends that arrive while their log is being flushed share its next flush. Small
//! flushes of different logs, those within the `JournalLimits`, share one sync of the directory's journal, on
//! a thread of their own. And the other logs are synced in parallel, so that the file system commits them
//! together: with 64 written files, 16 threads are 15 to 30 times faster than one.

use std::collections::HashSet;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use klamm_types::DurationCounts;
use parking_lot::{Condvar, MutexGuard};

use crate::disk::log_dir::{FailOnPanic, LogDir};
use crate::flush::burst::{Burst, Expected};
use crate::flush::group_flush::{GroupFlush, LeftOver};
use crate::flush::journal::Journal;
use crate::flush::log_start::flush_log_starts;
use crate::flush::queues::{Queues, State, Task};
use crate::flush::topic_turns::TopicTurns;
use crate::log::Log;

/// How long a deferred flush (see `request_soon`) waits for more appends. Without the pause, flushes of
/// single small batches took a quarter of the CPU time. Only appends that do not wait for the disk are
/// deferred, so consumers see them this much later.
const SOON: Duration = Duration::from_millis(2);

/// How often a flush that waits for the rest of a burst counts the batches. An append to a log that is queued already
/// wakes no thread.
const BURST_CHECK_INTERVAL: Duration = Duration::from_micros(30);

/// A write of the log starts that takes longer than this is followed by a pause. The file has a row for each log, so
/// retention in very many logs would otherwise keep one thread busy with it.
const LOG_STARTS_QUICK: Duration = Duration::from_millis(5);
/// The pause is this many times the excess, up to its limit.
const LOG_STARTS_PAUSE_FACTOR: u32 = 8;
const LOG_STARTS_PAUSE_MAX: Duration = Duration::from_secs(1);

/// How many steps of backlogs run at a time. One keeps the disk busy during the other's commit; more only delay other fsyncs.
const BACKLOG_THREADS_MAX: usize = 2;
/// One of this many tasks may be a chore while flushes wait. Near the disk's cap they always do.
const CHORE_TURNS: u64 = 16;

/// The threads that flush the logs of one directory.
#[derive(Debug)]
pub struct Flusher {
    queue: FlushQueue,
    threads: Vec<JoinHandle<()>>,
    /// The thread that requests the deferred flushes after their pause. It runs `pass_on`.
    pacer: Option<JoinHandle<()>>,
    journal_thread: Option<JoinHandle<()>>,
}

/// Accepts requests for flushes. Cheap to clone.
#[derive(Clone, Debug)]
pub struct FlushQueue(Arc<Queues<Log>>);

impl Flusher {
    /// Starts `threads` threads (at least one) under the given name. `journal` is that of the logs'
    /// directory.
    ///
    /// # Errors
    /// If a thread cannot be created.
    pub fn start(name: &str, threads: usize, journal: Option<&Arc<Journal>>) -> io::Result<Self> {
        let mut flusher = Self {
            queue: FlushQueue(Arc::default()),
            threads: Vec::new(),
            pacer: None,
            journal_thread: None,
        };
        if let Some(journal) = journal.cloned() {
            let queue = flusher.queue.clone();
            let builder = std::thread::Builder::new().name(name.to_owned());
            flusher.journal_thread = Some(builder.spawn(move || queue.run_journal(&journal))?);
            flusher.queue.lock().uses_journal = true;
        }
        let queue = flusher.queue.clone();
        let builder = std::thread::Builder::new().name(name.to_owned());
        flusher.pacer = Some(builder.spawn(move || queue.pass_on())?);
        for _ in 0..threads.max(1) {
            let queue = flusher.queue.clone();
            let builder = std::thread::Builder::new().name(name.to_owned());
            flusher.threads.push(builder.spawn(move || queue.run())?);
        }
        Ok(flusher)
    }

    /// The queue for requests.
    pub fn queue(&self) -> &FlushQueue {
        &self.queue
    }
}

impl Drop for Flusher {
    /// Flushes what is waiting, then ends the threads.
    fn drop(&mut self) {
        // Stop the pacer first, so that the other threads still handle the deferred flushes.
        self.queue.lock().pacer_stopping = true;
        self.queue.0.pace.notify_all();
        let pacer = self.pacer.take();
        let _ = pacer.map(JoinHandle::join);
        self.queue.lock().journal_stopping = true;
        self.queue.0.wake_journal.notify_all();
        let _ = self.journal_thread.take().map(JoinHandle::join);
        self.queue.lock().stopping = true;
        self.queue.0.wake.notify_all();
        for thread in self.threads.drain(..) {
            // A panic has been logged already.
            let _ = thread.join();
        }
    }
}

impl FlushQueue {
    /// Requests a flush of `log` that covers everything appended before this call, without waiting. The log's
    /// listener and the flushed end offset report its completion. Repeated requests before it starts have no
    /// effect.
    pub fn request(&self, log: &Arc<Log>) {
        if log.flush.request() {
            let moved = log.moved_queues.lock().clone().map(Self);
            moved.as_ref().unwrap_or(self).enqueue(Arc::clone(log)).notify_one();
        }
    }

    /// Requests a [flush of the log start](Log::flush_log_start), without waiting. The log's listener and the
    /// flushed start offset report its completion.
    pub fn request_log_start(&self, log: &Arc<Log>) {
        let moved = log.moved_queues.lock().clone().map(Self);
        let queue = moved.as_ref().unwrap_or(self);
        queue.lock().log_starts.push(Arc::clone(log));
        queue.0.wake.notify_one();
    }

    /// Makes this queue get all later flushes of `log`, which has moved to this queue's directory, even if
    /// they are requested from another queue.
    pub(crate) fn adopt(&self, log: &Log) {
        *log.moved_queues.lock() = Some(Arc::clone(&self.0));
    }

    /// Queues a flush for the journal or for the log's own files, and returns what wakes a thread for it.
    ///
    /// A request during a flush is queued when that has ended. If it were queued at once, it would occupy a
    /// second thread and could not use the journal: under steady load a log would never return to it.
    fn enqueue(&self, log: Arc<Log>) -> &Condvar {
        let is_small = log.flusher().journal_range().is_some();
        let mut state = self.lock();
        if is_small && state.uses_journal {
            state.small_flushes.push(log);
            &self.0.wake_journal
        } else {
            push(&mut state.flushes, log);
            &self.0.wake
        }
    }

    /// Marks the flush of `log` as done, and queues the log again if another flush was requested meanwhile.
    /// `own` is the condition variable on which the calling thread waits for work.
    fn finish(&self, log: Arc<Log>, own: &Condvar) {
        if log.flush.finish_requested() {
            let moved = log.moved_queues.lock().clone().map(Self);
            let wake = moved.as_ref().unwrap_or(self).enqueue(log);
            // This thread is about to look at its own queue.
            if !std::ptr::eq(wake, own) {
                wake.notify_one();
            }
        }
    }

    /// Like [`request`](Self::request), for appends whose durability no client waits for: the flush starts
    /// after 2 ms and covers what was appended by then. It does not delay a [`request`](Self::request).
    pub fn request_soon(&self, log: &Arc<Log>) {
        if log.flush.set_soon() {
            return;
        }
        let mut state = self.lock();
        state.soon.push(Arc::clone(log));
        if state.soon.len() == 1 {
            self.0.pace.notify_one();
        }
    }

    /// The loop of the pacer thread: waits for a deferred flush, pauses for `SOON`, and then requests all
    /// deferred flushes as ordinary ones.
    fn pass_on(&self) {
        let mut state = self.lock();
        loop {
            let idle = |state: &mut State<Log>| state.soon.is_empty() && !state.pacer_stopping;
            self.0.pace.wait_while(&mut state, idle);
            if state.soon.is_empty() {
                return;
            }
            self.0.pace.wait_while_for(&mut state, |state| !state.pacer_stopping, SOON);
            let due = std::mem::take(&mut state.soon);
            MutexGuard::unlocked(&mut state, || {
                for log in due {
                    // A request after this point may be too late for this flush, so it must count as a new
                    // one.
                    log.flush.clear_soon();
                    self.request(&log);
                }
            });
        }
    }

    /// The loop of the journal's thread: takes all waiting flushes that are small enough for the journal, and
    /// flushes them together.
    fn run_journal(&self, journal: &Arc<Journal>) {
        let mut group = GroupFlush::new(Arc::clone(journal));
        let mut burst = Burst::default();
        while let Some(mut logs) = self.next_small_flushes(&mut burst) {
            let batches = logs.iter().map(|log| log.flush.start_requested()).sum();
            let (flushed, duration) = self.measured(|| succeeds(journal.dir(), || group.flush(&logs)));
            burst.on_flushed(batches, duration);
            let left_over = flushed.unwrap_or_else(|| {
                // The directory's listener reports the error.
                logs.iter().for_each(|log| log.wake_flush_waiters());
                LeftOver::default()
            });
            let unflushed: HashSet<_> = left_over.logs.iter().map(Arc::as_ptr).collect();
            logs.retain(|log| !unflushed.contains(&Arc::as_ptr(log)));
            self.flush_directly(left_over.logs.into_iter());
            logs.into_iter().for_each(|log| self.finish(log, &self.0.wake_journal));
            if left_over.is_full {
                let mut state = self.lock();
                state.uses_journal = false;
                let waiting = std::mem::take(&mut state.small_flushes);
                drop(state);
                self.flush_directly(waiting.into_iter());
                // After an error the journal stays full, and the next flush tries again.
                succeeds(journal.dir(), || journal.reset());
                self.lock().uses_journal = true;
            } else if let Some(frames) = journal.frames_due() {
                self.lock().old_frames = Some((Arc::clone(journal), frames));
                self.0.wake.notify_one();
            }
        }
    }

    /// All waiting small flushes; `None` when there are none left and the flusher stops.
    fn next_small_flushes(&self, burst: &mut Burst) -> Option<Vec<Arc<Log>>> {
        let mut state = self.lock();
        let idle = |state: &mut State<Log>| state.small_flushes.is_empty() && !state.journal_stopping;
        if idle(&mut state) {
            self.0.wake_journal.wait_while(&mut state, idle);
            if let Some(expected) = burst.after_idle_time() {
                self.wait_for_burst(&mut state, expected);
            }
        }
        state.chore_pace.on_flush(now());
        state.journal_turns += 1;
        state.uses_journal = !state.small_flushes.is_empty();
        state.uses_journal.then(|| std::mem::take(&mut state.small_flushes))
    }

    fn wait_for_burst(&self, state: &mut MutexGuard<'_, State<Log>>, expected: Expected) {
        let end = now() + expected.within;
        let arrived =
            |state: &State<Log>| state.small_flushes.iter().map(|log| log.flush.new_batches()).sum::<u64>();
        while arrived(state) < expected.batches && now() < end {
            self.0.wake_journal.wait_for(state, BURST_CHECK_INTERVAL);
        }
    }

    /// Passes flushes on to the threads that sync the logs' own files.
    fn flush_directly(&self, logs: impl Iterator<Item = Arc<Log>>) {
        for log in logs {
            push(&mut self.lock().flushes, log);
            self.0.wake.notify_one();
        }
    }

    /// Requests background work, without waiting for it.
    pub(crate) fn request_chore(&self, log: &Arc<Log>, task: Task) {
        if log.flush.set_chore_requested() {
            return;
        }
        self.lock().chores.push_back((Arc::clone(log), task));
        self.0.wake.notify_one();
    }

    /// Drops the background work that has not begun, because the logs are about to be closed.
    pub(crate) fn drop_chores(&self) {
        self.lock().chores.clear();
    }

    /// How long the flushes since the start took.
    pub fn durations(&self) -> DurationCounts {
        self.0.durations.counts()
    }

    /// For the journal's queue and for the other one, if it is not empty: a number that changes when it advances.
    /// This never blocks for long.
    pub fn progress(&self) -> [Option<u64>; 2] {
        let Some(state) = self.0.state.try_lock_for(SOON) else { return [Some(u64::MAX); 2] };
        let has_work = !(state.flushes.is_empty() && state.backlogs.is_empty());
        [(!state.small_flushes.is_empty()).then_some(state.journal_turns), has_work.then_some(state.turns)]
    }

    fn run(&self) {
        while let Some((log, task)) = self.next() {
            // Clear the flag first: a request after this point needs another run, since this one may miss its
            // appends. An error is reported by the directory's listener, and threads that wait for this log
            // are woken.
            let dir = log.log_dir();
            let done = match task {
                // This is decided only now, because a log grows while it is in the queue.
                Task::Flush if log.has_bulk_flush() => {
                    push(&mut self.lock().backlogs, log);
                    continue;
                }
                Task::Flush | Task::FlushBacklog => {
                    log.flush.start_requested();
                    let is_cut = self.measured(|| succeeds(dir, || log.flush_step())).0;
                    if is_cut == Some(true) {
                        self.request(&log);
                    }
                    is_cut.is_some()
                }
                Task::Checkpoint => {
                    log.flush.clear_chore_requested();
                    match (log.backlog_bytes() > 0).then(|| self.0.long_checkpoint.try_lock()) {
                        // The housekeeping asks again.
                        Some(None) => true,
                        _turn => succeeds(dir, || log.checkpoint()).is_some(),
                    }
                }
                Task::Release => {
                    log.flush.clear_chore_requested();
                    succeeds(dir, || log.release()).is_some()
                }
                Task::Summarize => {
                    log.flush.clear_chore_requested();
                    succeeds(dir, || log.summarize()).is_some()
                }
            };
            if !done {
                log.wake_flush_waiters();
            }
            if task == Task::FlushBacklog {
                self.lock().backlog_threads -= 1;
            }
            if matches!(task, Task::Flush | Task::FlushBacklog) {
                self.finish(log, &self.0.wake);
            }
        }
    }

    fn measured<T>(&self, work: impl FnOnce() -> T) -> (T, Duration) {
        let _watched = klamm_os::Operation::begin();
        let begun = now();
        let done = work();
        let duration = now() - begun;
        self.0.durations.add(duration);
        (done, duration)
    }

    /// The next task; `None` when there is none left and the flusher stops.
    fn next(&self) -> Option<(Arc<Log>, Task)> {
        let mut state = self.lock();
        loop {
            // Log starts come first, or steady appends would starve them. They occupy only one thread.
            if are_log_starts_due(&mut state) {
                state.flushes_log_starts = true;
                let logs = std::mem::take(&mut state.log_starts);
                let due = MutexGuard::unlocked(&mut state, || flush_requested_starts(logs));
                state.log_starts_due = (!state.log_starts.is_empty()).then_some(due);
                state.flushes_log_starts = false;
            }
            if let Some((journal, frames)) = state.old_frames.take() {
                MutexGuard::unlocked(&mut state, || succeeds(journal.dir(), || journal.reclaim(frames)));
            }
            if !is_chores_turn(&state)
                && let Some(flush) = next_flush(&mut state)
            {
                state.chore_pace.on_flush(now());
                state.turns += 1;
                return Some(flush);
            }
            if are_log_starts_due(&mut state) {
                continue;
            }
            let paused_until = state.chore_pace.paused_until(now()).filter(|_| !state.stopping);
            if paused_until.is_none()
                && let Some(chore) = state.chores.pop_front()
            {
                let waiting = state.chores.len();
                state.chore_pace.on_chore(now(), waiting);
                state.turns += 1;
                if waiting > 0 || !(state.flushes.is_empty() && state.backlogs.is_empty()) {
                    // The next task does not wait for the end of this one.
                    self.0.wake.notify_one();
                }
                return Some(chore);
            }
            if state.stopping {
                return None;
            }
            let chore_due = paused_until.filter(|_| !state.chores.is_empty() && !state.awaits_chore);
            state.awaits_chore |= chore_due.is_some();
            match state.log_starts_due.into_iter().chain(chore_due).min() {
                Some(due) => _ = self.0.wake.wait_until(&mut state, due),
                None => self.0.wake.wait(&mut state),
            }
            state.awaits_chore &= chore_due.is_none();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<Log>> {
        self.0.state.lock()
    }
}

#[expect(clippy::disallowed_methods, reason = "pauses of the threads, and a metric of the disk")]
fn now() -> Instant {
    Instant::now()
}

fn push(queue: &mut TopicTurns<Arc<Log>>, log: Arc<Log>) {
    queue.push(log.partition().topic.clone(), log.is_awaited(), log);
}

fn is_chores_turn(state: &State<Log>) -> bool {
    state.turns % CHORE_TURNS == CHORE_TURNS - 1
        && !state.chores.is_empty()
        && state.chore_pace.paused_until(now()).is_none()
}

/// A backlog gets one thread even while other flushes wait, so that neither kind starves.
fn next_flush(state: &mut State<Log>) -> Option<(Arc<Log>, Task)> {
    let threads_max = if state.flushes.is_empty() { BACKLOG_THREADS_MAX } else { 1 };
    if state.backlog_threads < threads_max
        && let Some(log) = state.backlogs.pop()
    {
        state.backlog_threads += 1;
        return Some((log, Task::FlushBacklog));
    }
    state.flushes.pop().map(|log| (log, Task::Flush))
}

fn are_log_starts_due(state: &mut State<Log>) -> bool {
    state.log_starts_due.take_if(|due| state.stopping || *due <= now());
    state.log_starts_due.is_none() && !state.log_starts.is_empty() && !state.flushes_log_starts
}

/// Flushes the log starts of `logs`, and calls their listeners. The directory's listener reports an error.
/// Returns when the next flush may begin.
fn flush_requested_starts(mut logs: Vec<Arc<Log>>) -> Instant {
    let begun = now();
    logs.sort_unstable_by_key(Arc::as_ptr);
    logs.dedup_by_key(|log| Arc::as_ptr(log));
    let Some(first) = logs.first() else { return begun };
    let borrowed: Vec<&Log> = logs.iter().map(Arc::as_ref).collect();
    succeeds(first.log_dir(), || flush_log_starts(&borrowed));
    logs.iter().for_each(|log| log.notify_listener());
    let pause = (now() - begun).saturating_sub(LOG_STARTS_QUICK) * LOG_STARTS_PAUSE_FACTOR;
    now() + pause.min(LOG_STARTS_PAUSE_MAX)
}

/// The result of `work` on the files of `dir`, or `None` if it fails. A panic takes the directory out of
/// service instead of ending this thread, for which its logs would wait forever.
fn succeeds<T, E>(dir: &LogDir, work: impl FnOnce() -> Result<T, E>) -> Option<T> {
    let guarded = || {
        let _guard = FailOnPanic(dir);
        work().ok()
    };
    catch_unwind(AssertUnwindSafe(guarded)).ok()?
}

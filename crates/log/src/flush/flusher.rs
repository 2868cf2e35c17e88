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

use klamm_schedule::{Running, Urgency};
use parking_lot::{Condvar, MutexGuard};

use crate::disk::log_dir::{FailOnPanic, LogDir};
use crate::flush::burst::{Burst, Expected};
use crate::flush::group_flush::{GroupFlush, LeftOver};
use crate::flush::journal::Journal;
use crate::flush::log_start::flush_log_starts;
use crate::flush::queues::{Job, Queues, State, Task};
use crate::log::Log;

/// How long the watchdog waits for the lock of the queues.
const PROGRESS_WAIT: Duration = Duration::from_millis(2);

/// How often a flush that waits for the rest of a burst counts the batches. An append to a log that is queued already
/// wakes no thread.
const BURST_CHECK_INTERVAL: Duration = Duration::from_micros(30);

/// A write of the log starts that takes longer than this is followed by a pause. The file has a row for each log, so
/// retention in very many logs would otherwise keep one thread busy with it.
const LOG_STARTS_QUICK: Duration = Duration::from_millis(5);
/// The pause is this many times the excess, up to its limit.
const LOG_STARTS_PAUSE_FACTOR: u32 = 8;
const LOG_STARTS_PAUSE_MAX: Duration = Duration::from_secs(1);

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
    /// Starts `threads` threads (at least one) under the given name. `journal` is that of `dir`.
    ///
    /// # Errors
    /// If a thread cannot be created.
    pub fn start(
        name: &str,
        threads: usize,
        dir: &LogDir,
        journal: Option<&Arc<Journal>>,
    ) -> io::Result<Self> {
        let mut flusher = Self {
            queue: FlushQueue(Arc::new(Queues::new(Arc::clone(dir.volume())))),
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
        let volume = log.log_dir().volume();
        log.flush.backlog.on_requested(volume);
        if volume.limits().gathers(log.flush.backlog.counted_bytes()) {
            self.defer(log);
        } else {
            self.request_now(log);
        }
    }

    fn request_now(&self, log: &Arc<Log>) {
        if log.flush.request() {
            self.enqueue(Arc::clone(log), None);
        }
    }

    /// Must follow each append that gets no flush. The log's bytes then go to the disk in pieces of a useful size.
    pub fn write_back_if_due(&self, log: &Arc<Log>) {
        let volume = log.log_dir().volume();
        if log.flush.backlog.new_bytes() >= volume.write_back_bytes() {
            log.flush.backlog.on_requested(volume);
            if log.flush.request_write_back() {
                self.enqueue(Arc::clone(log), None);
            }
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

    /// Queues what was requested for `log`: for the journal, or for the log's own files. `own` is the condition
    /// variable of the calling thread, if that is about to look at its queue.
    ///
    /// A request during a flush is queued when that has ended. If it were queued at once, it would occupy a
    /// second thread and could not use the journal: under steady load a log would never return to it.
    fn enqueue(&self, log: Arc<Log>, own: Option<&Condvar>) {
        let moved = log.moved_queues.lock().clone().map(Self);
        let queue = moved.as_ref().unwrap_or(self);
        let task = if log.flush.is_requested() { Task::Flush } else { Task::WriteBack };
        let is_small = task == Task::Flush && log.flusher().journal_range().is_some();
        let wake = if let Some(mut state) = is_small.then(|| queue.lock()).filter(|state| state.uses_journal)
        {
            state.small_flushes.push(urgency_of(&log, task), log.partition().topic.clone(), log);
            &queue.0.wake_journal
        } else {
            queue.push(log, task);
            &queue.0.wake
        };
        if !own.is_some_and(|own| std::ptr::eq(wake, own)) {
            wake.notify_one();
        }
    }

    fn push(&self, log: Arc<Log>, task: Task) {
        let urgency = urgency_of(&log, task);
        let topic = log.partition().topic.clone();
        let job = Job { unsynced_bytes: log.unsynced_bytes(), log, task };
        self.lock().order.push(urgency, topic, job);
    }

    /// Marks the flush or writeback of `log` as done, and queues the log again if another was requested meanwhile.
    /// `left_bytes` is what it has left out, if it was only a step.
    fn finish(&self, log: Arc<Log>, left_bytes: Option<u64>, own: &Condvar) {
        log.flush.backlog.on_flush_ended(left_bytes);
        if log.flush.finish_requested() {
            self.enqueue(log, Some(own));
        }
    }

    /// Like [`request`](Self::request), for appends whose durability no client waits for: the flush starts
    /// after a pause and covers what was appended by then. It does not delay a [`request`](Self::request).
    pub fn request_soon(&self, log: &Arc<Log>) {
        log.flush.backlog.on_requested(log.log_dir().volume());
        self.defer(log);
    }

    fn defer(&self, log: &Arc<Log>) {
        if log.flush.set_soon() {
            return;
        }
        let mut state = self.lock();
        state.soon.push(Arc::clone(log));
        if state.soon.len() == 1 {
            self.0.pace.notify_one();
        }
    }

    /// The loop of the pacer thread: waits for a deferred flush, pauses, and then requests all deferred flushes as
    /// ordinary ones.
    fn pass_on(&self) {
        let mut state = self.lock();
        loop {
            let idle = |state: &mut State<Log>| state.soon.is_empty() && !state.pacer_stopping;
            self.0.pace.wait_while(&mut state, idle);
            if state.soon.is_empty() {
                return;
            }
            let pause = Duration::from_micros(self.0.volume.limits().pause_micros);
            self.0.pace.wait_while_for(&mut state, |state| !state.pacer_stopping, pause);
            let due = std::mem::take(&mut state.soon);
            MutexGuard::unlocked(&mut state, || {
                for log in due {
                    // A request after this point may be too late for this flush, so it must count as a new
                    // one.
                    log.flush.clear_soon();
                    self.request_now(&log);
                }
            });
        }
    }

    /// The loop of the journal's thread: takes waiting flushes that are small enough for the journal, and
    /// flushes them together.
    fn run_journal(&self, journal: &Arc<Journal>) {
        let mut group = GroupFlush::new(Arc::clone(journal));
        let mut burst = Burst::default();
        while let Some(mut logs) = self.next_small_flushes(&mut burst) {
            let batches = logs.iter().map(|log| log.flush.start_requested()).sum();
            let begun = now();
            let flushed = watched(journal.dir(), || group.flush(&logs));
            burst.on_flushed(batches, now() - begun);
            let left_over = flushed.unwrap_or_else(|| {
                // The directory's listener reports the error.
                logs.iter().for_each(|log| log.wake_flush_waiters());
                LeftOver::default()
            });
            let unflushed: HashSet<_> = left_over.logs.iter().map(Arc::as_ptr).collect();
            logs.retain(|log| !unflushed.contains(&Arc::as_ptr(log)));
            self.flush_directly(left_over.logs.into_iter());
            logs.into_iter().for_each(|log| self.finish(log, None, &self.0.wake_journal));
            if left_over.is_full {
                let mut state = self.lock();
                state.uses_journal = false;
                let waiting = state.small_flushes.pop_group(u64::MAX, |_| 0);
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

    /// The next group of small flushes; `None` when there are none left and the flusher stops.
    fn next_small_flushes(&self, burst: &mut Burst) -> Option<Vec<Arc<Log>>> {
        let mut state = self.lock();
        let idle = |state: &mut State<Log>| !state.small_flushes.has_flushes() && !state.journal_stopping;
        if idle(&mut state) {
            self.0.wake_journal.wait_while(&mut state, idle);
            if let Some(expected) = burst.after_idle_time() {
                self.wait_for_burst(&mut state, expected);
            }
        }
        state.order.on_journal_flush(self.0.volume.now());
        state.journal_turns += 1;
        state.uses_journal = state.small_flushes.has_flushes();
        let step_bytes = self.0.volume.limits().step_bytes;
        state
            .uses_journal
            .then(|| state.small_flushes.pop_group(step_bytes, |log| log.flush.backlog.counted_bytes()))
    }

    fn wait_for_burst(&self, state: &mut MutexGuard<'_, State<Log>>, expected: Expected) {
        let end = now() + expected.within;
        let arrived = |state: &State<Log>| {
            state.small_flushes.flushes().map(|log| log.flush.new_batches()).sum::<u64>()
        };
        while arrived(state) < expected.batches && now() < end {
            self.0.wake_journal.wait_for(state, BURST_CHECK_INTERVAL);
        }
    }

    /// Passes flushes on to the threads that sync the logs' own files.
    fn flush_directly(&self, logs: impl Iterator<Item = Arc<Log>>) {
        for log in logs {
            self.push(log, Task::Flush);
            self.0.wake.notify_one();
        }
    }

    /// Requests background work, without waiting for it.
    pub(crate) fn request_chore(&self, log: &Arc<Log>, task: Task) {
        if log.flush.set_chore_requested() {
            return;
        }
        self.push(Arc::clone(log), task);
        self.0.wake.notify_one();
    }

    /// Drops the background work that has not begun, because the logs are about to be closed.
    pub(crate) fn drop_chores(&self) {
        self.lock().order.drop_chores();
    }

    /// For the journal's queue and for the other one, if it is not empty: a number that changes when it advances.
    /// This never blocks for long.
    pub fn progress(&self) -> [Option<u64>; 2] {
        let Some(state) = self.0.state.try_lock_for(PROGRESS_WAIT) else { return [Some(u64::MAX); 2] };
        [
            state.small_flushes.has_flushes().then_some(state.journal_turns),
            state.order.has_flushes().then_some(state.turns),
        ]
    }

    fn run(&self) {
        let mut done = None;
        while let Some((Job { log, task, .. }, running)) = self.next(done.take()) {
            // Clear the flag first: a request after this point needs another run, since this one may miss its
            // appends. An error is reported by the directory's listener, and threads that wait for this log
            // are woken.
            let dir = log.log_dir();
            match task {
                Task::Flush => _ = log.flush.start_requested(),
                Task::WriteBack => log.flush.start_write_back(),
                Task::Checkpoint | Task::Release | Task::Summarize => log.flush.clear_chore_requested(),
            }
            let is_cut = match task {
                Task::Flush => watched(dir, || log.flush_step()),
                Task::WriteBack => watched(dir, || log.write_back_step()),
                Task::Checkpoint => succeeds(dir, || log.checkpoint()).map(|_| false),
                Task::Release => succeeds(dir, || log.release()).map(|()| false),
                Task::Summarize => succeeds(dir, || log.summarize()).map(|_| false),
            };
            match (is_cut, task) {
                (None, _) => log.wake_flush_waiters(),
                (Some(true), Task::WriteBack) => _ = log.flush.request_write_back(),
                (Some(true), _) => _ = log.flush.request(),
                (Some(false), _) => {}
            }
            if matches!(task, Task::Flush | Task::WriteBack) {
                let left_bytes = (is_cut == Some(true)).then(|| log.unsynced_bytes());
                self.finish(log, left_bytes, &self.0.wake);
            }
            done = Some(running);
        }
    }

    /// The job after the one that is `done`; `None` when there is none left and the flusher stops.
    fn next(&self, done: Option<Running>) -> Option<(Job<Log>, Running)> {
        let mut state = self.lock();
        if let Some(done) = done {
            state.order.on_done(done);
        }
        loop {
            // These come first, or steady appends would starve them. Each occupies only one thread.
            if are_log_starts_due(&mut state) {
                state.flushes_log_starts = true;
                let logs = std::mem::take(&mut state.log_starts);
                self.wake_if_ready(&state);
                let due = MutexGuard::unlocked(&mut state, || flush_requested_starts(logs));
                state.log_starts_due = (!state.log_starts.is_empty()).then_some(due);
                state.flushes_log_starts = false;
            }
            if let Some((journal, frames)) = state.old_frames.take() {
                self.wake_if_ready(&state);
                MutexGuard::unlocked(&mut state, || succeeds(journal.dir(), || journal.reclaim(frames)));
            }
            let time = self.0.volume.now();
            let step_bytes = self.0.volume.limits().step_bytes;
            // A log grows while it is in the queue.
            let size_of = |job: &Job<Log>| job.unsynced_bytes.max(job.log.flush.backlog.counted_bytes());
            if let Some(next) = state.order.pop(time, step_bytes, size_of) {
                state.turns += 1;
                self.wake_if_ready(&state);
                return Some(next);
            }
            if are_log_starts_due(&mut state) {
                continue;
            }
            let chore_due = state.order.next_wakeup(time).filter(|_| !state.awaits_chore);
            if state.stopping && chore_due.is_none() {
                return None;
            }
            state.awaits_chore |= chore_due.is_some();
            let chore_at = chore_due.map(|due| now() + due.saturating_sub(time));
            match state.log_starts_due.into_iter().chain(chore_at).min() {
                Some(due) => _ = self.0.wake.wait_until(&mut state, due),
                None => self.0.wake.wait(&mut state),
            }
            state.awaits_chore &= chore_due.is_none();
        }
    }

    /// Called by a thread that begins some work, so that the next job does not wait for its end.
    fn wake_if_ready(&self, state: &State<Log>) {
        let time = self.0.volume.now();
        let needs_timer = !state.awaits_chore && state.order.next_wakeup(time).is_some();
        if needs_timer || state.order.is_ready(time, self.0.volume.limits().step_bytes) {
            self.0.wake.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<Log>> {
        self.0.state.lock()
    }
}

#[expect(clippy::disallowed_methods, reason = "pauses of the threads")]
fn now() -> Instant {
    Instant::now()
}

fn urgency_of(log: &Log, task: Task) -> Urgency {
    match task {
        Task::Flush if log.is_awaited() => Urgency::Awaited,
        Task::Flush | Task::WriteBack => Urgency::Unawaited,
        Task::Checkpoint | Task::Release | Task::Summarize => Urgency::Background,
    }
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

/// Like [`succeeds`], for work that the watchdog must see.
fn watched<T, E>(dir: &LogDir, work: impl FnOnce() -> Result<T, E>) -> Option<T> {
    let _watched = klamm_os::Operation::begin();
    succeeds(dir, work)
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

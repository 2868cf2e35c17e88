//! The logs of one broker, with the flusher's threads, the journal and the page cache. An offset counts bytes.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_log::JournalLimits;
use klamm_replica::DiskSample;
use klamm_schedule::{Backlog, FlushOrder, Limits, Rating, Running, Throughput, Urgency};

use super::device::{Device, KIB, MIB, MILLI, SECOND, Spec};

pub(super) const THREADS: usize = 16;
const RECLAIM_THREADS: usize = 8;
/// What the file system writes after the data of an fsync.
const COMMIT_BYTES: u64 = 8 * KIB;
/// A checkpoint also syncs an index and the directory.
const CHECKPOINT_SYNCS: u8 = 2;
/// The kernel writes pages that have been dirty for this long.
pub(super) const DIRTY_EXPIRY: u64 = 30 * SECOND;

#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) topic: usize,
    pub(super) is_cached: bool,
    pub(super) end: u64,
    pub(super) flushed: u64,
    /// The end of what syncs and writebacks have covered, and of what has left the page cache.
    synced: u64,
    cleaned: u64,
    dirty_since: u64,
    checkpointed: u64,
    /// As in the log crate's `LogBacklog`.
    new_bytes: u64,
    counted_bytes: u64,
    covered_bytes: u64,
    is_awaited: bool,
    requested: Option<Task>,
    is_in_flusher: bool,
    has_chore: bool,
    is_locked: bool,
    /// The thread that waits for the lock.
    blocked: Option<Job>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Task {
    Flush,
    WriteBack,
    Checkpoint,
}

#[derive(Debug)]
struct Job {
    log: usize,
    task: Task,
    running: Running,
    /// The log's end when a checkpoint began, and the syncs that it needs once that is flushed.
    goal: u64,
    syncs_left: u8,
}

#[derive(Debug)]
enum Caller {
    Step { job: Job, end: u64, is_cut: bool },
    Journal { ends: Vec<(usize, u64)> },
    Reclaim,
    Probe,
    Kernel,
}

/// An fsync or a writeback in progress.
#[derive(Debug)]
pub(super) struct Call {
    caller: Caller,
    begun: u64,
    bytes: u64,
    needs_commit: bool,
}

#[derive(Debug, Default)]
struct Journal {
    waiting: FlushOrder<usize, usize>,
    is_writing: bool,
    used_bytes: u64,
    logs: BTreeSet<usize>,
    /// The logs that are still to be synced, the threads that do so, and the room that this will make.
    reclaimed: BTreeSet<usize>,
    reclaimers: usize,
    reclaimed_bytes: u64,
}

impl Journal {
    fn capacity(&self) -> u64 {
        let limits = JournalLimits::default();
        let logs = self.logs.len().max(self.reclaimed.len()) as u64;
        (limits.unsynced_bytes_max * logs).clamp(limits.file_bytes_max, limits.grown_bytes_max)
    }

    fn is_full(&self) -> bool {
        self.used_bytes >= self.capacity()
    }
}

#[derive(Debug)]
pub(super) struct Storage {
    pub(super) device: Device,
    pub(super) logs: Vec<Log>,
    pub(super) limits: Limits,
    /// For the caller: the calls to pass to `on_written` at their times, and the logs whose flushed end has moved.
    pub(super) calls: Vec<(u64, Call)>,
    pub(super) advanced: Vec<usize>,
    pub(super) checkpoints_pending: usize,
    pub(super) checkpoints_done: u64,
    throughput: Throughput,
    order: FlushOrder<usize, (usize, Task, u64)>,
    journal: Journal,
    deferred: BTreeSet<usize>,
    deferred_until: Option<u64>,
    busy_threads: usize,
    appended_bytes: u64,
    /// The logs that have had appends.
    busy_logs: u64,
    unwritten_bytes: u64,
    flushed_bytes: u64,
    /// When each call in progress began, and how long those since the last sample took.
    call_starts: Vec<u64>,
    sync_times: Vec<u64>,
    is_probing: bool,
    is_kernel_writing: bool,
}

impl Storage {
    pub(super) fn new(spec: Spec, rating: Rating, logs: Vec<Log>) -> Self {
        let throughput = Throughput::new(Duration::ZERO, rating);
        Self {
            device: Device::new(spec),
            logs,
            limits: throughput.limits(),
            calls: Vec::new(),
            advanced: Vec::new(),
            checkpoints_pending: 0,
            checkpoints_done: 0,
            throughput,
            order: FlushOrder::default(),
            journal: Journal::default(),
            deferred: BTreeSet::new(),
            deferred_until: None,
            busy_threads: 0,
            appended_bytes: 0,
            busy_logs: 0,
            unwritten_bytes: 0,
            flushed_bytes: 0,
            call_starts: Vec::new(),
            sync_times: Vec::new(),
            is_probing: false,
            is_kernel_writing: false,
        }
    }

    pub(super) fn backlog(&self) -> Backlog {
        let Self { unwritten_bytes, flushed_bytes, .. } = *self;
        Backlog { unwritten_bytes, bytes_max: self.limits.backlog_bytes, flushed_bytes, is_abandoned: false }
    }

    pub(super) fn append(&mut self, now: u64, index: usize, bytes: u64, is_awaited: bool) {
        let logs = self.busy_logs;
        let log = &mut self.logs[index];
        self.busy_logs += u64::from(log.end == 0);
        if log.cleaned == log.end {
            log.dirty_since = now;
        }
        log.end += bytes;
        log.new_bytes += bytes;
        log.is_awaited = is_awaited;
        self.appended_bytes += bytes;
        if log.is_cached && log.new_bytes < self.limits.write_back_bytes(logs) {
            return;
        }
        log.counted_bytes += log.new_bytes;
        self.unwritten_bytes += std::mem::take(&mut log.new_bytes);
        if log.is_cached {
            self.request(index, Task::WriteBack);
        } else if is_awaited && !self.limits.gathers(log.counted_bytes) {
            self.request(index, Task::Flush);
        } else {
            self.deferred.insert(index);
            self.deferred_until.get_or_insert(now + self.limits.pause_micros);
        }
    }

    pub(super) fn request_checkpoints(&mut self) {
        for index in 0..self.logs.len() {
            let log = &mut self.logs[index];
            if log.checkpointed < log.end && !std::mem::replace(&mut log.has_chore, true) {
                self.checkpoints_pending += 1;
                self.push(index, Task::Checkpoint);
            }
        }
    }

    /// Lets the idle threads take work. Returns when more becomes due.
    pub(super) fn run_threads(&mut self, now: u64) -> Option<u64> {
        if self.deferred_until.take_if(|until| *until <= now).is_some() {
            std::mem::take(&mut self.deferred).into_iter().for_each(|index| self.request(index, Task::Flush));
        }
        self.run_journal(now);
        let time = Duration::from_micros(now);
        while self.busy_threads + self.journal.reclaimers.min(1) < THREADS {
            let size_of = |job: &(usize, Task, u64)| job.2.max(self.logs[job.0].counted_bytes);
            let Some(((index, task, _), running)) = self.order.pop(time, self.limits.step_bytes, size_of)
            else {
                break;
            };
            self.busy_threads += 1;
            let log = &mut self.logs[index];
            if task != Task::Checkpoint {
                log.on_flush_begun();
            }
            let job = Job { log: index, task, running, goal: log.end, syncs_left: CHECKPOINT_SYNCS };
            self.begin_step(now, job);
        }
        let chore_at = self.order.next_wakeup(time).map(|due| due.as_nanos().div_ceil(1_000) as u64);
        chore_at.into_iter().chain(self.deferred_until).min()
    }

    pub(super) fn on_written(&mut self, now: u64, mut call: Call) {
        if now < self.device.frozen_until {
            return self.calls.push((self.device.frozen_until, call));
        }
        if std::mem::take(&mut call.needs_commit) {
            return self.calls.push((self.device.write(now, COMMIT_BYTES, 2), call));
        }
        if !matches!(call.caller, Caller::Kernel) {
            let place = self.call_starts.iter().position(|begun| *begun == call.begun);
            self.call_starts.swap_remove(place.expect("the call has begun"));
            self.sync_times.push(now - call.begun);
        }
        if call.caller.is_measured() {
            let [time, took] = [now, now - call.begun].map(Duration::from_micros);
            self.throughput.on_ended(time, took, call.bytes, self.appended_bytes);
            self.limits = self.throughput.limits();
        }
        match call.caller {
            Caller::Step { job, end, is_cut } => self.end_step(now, job, end, is_cut),
            Caller::Journal { ends } => {
                self.journal.is_writing = false;
                for (index, end) in ends {
                    self.publish(index, end);
                    self.unlock(now, index);
                    self.finish(index, false);
                }
            }
            Caller::Reclaim => self.journal.reclaimers -= 1,
            Caller::Probe => self.is_probing = false,
            Caller::Kernel => {
                self.is_kernel_writing = false;
                self.write_expired_pages(now);
            }
        }
    }

    pub(super) fn sample(&mut self, now: u64, interval_ms: u64) -> DiskSample {
        let oldest = self.call_starts.iter().min();
        let oldest_call = oldest.map_or(0, |begun| (now - begun).div_ceil(interval_ms * MILLI));
        let syncs = std::mem::take(&mut self.sync_times);
        let sync_micros = syncs.iter().sum::<u64>().checked_div(syncs.len() as u64);
        DiskSample { oldest_call, sync_micros, ..DiskSample::default() }
    }

    pub(super) fn probe(&mut self, now: u64) {
        if !std::mem::replace(&mut self.is_probing, true) {
            self.call(now, Caller::Probe, 0, 0);
        }
    }

    pub(super) fn write_expired_pages(&mut self, now: u64) {
        let is_expired = |log: &&mut Log| log.cleaned < log.end && log.dirty_since + DIRTY_EXPIRY <= now;
        if !self.is_kernel_writing
            && let Some(log) = self.logs.iter_mut().find(is_expired)
        {
            let bytes = (log.end - log.cleaned).min(MIB);
            log.cleaned += bytes;
            self.is_kernel_writing = true;
            self.call(now, Caller::Kernel, bytes, bytes);
        }
    }

    fn request(&mut self, index: usize, task: Task) {
        self.logs[index].requested = Some(task);
        if !self.logs[index].is_in_flusher {
            self.enqueue(index);
        }
    }

    fn enqueue(&mut self, index: usize) {
        self.logs[index].is_in_flusher = true;
        match self.logs[index].requested {
            Some(Task::Flush) if self.fits_journal(index) => {
                let urgency = if self.logs[index].is_awaited { Urgency::Awaited } else { Urgency::Unawaited };
                self.journal.waiting.push(urgency, self.logs[index].topic, index);
            }
            Some(task) => self.push(index, task),
            None => self.logs[index].is_in_flusher = false,
        }
    }

    fn push(&mut self, index: usize, task: Task) {
        let log = &self.logs[index];
        let urgency = match task {
            Task::Flush if log.is_awaited => Urgency::Awaited,
            Task::Flush | Task::WriteBack => Urgency::Unawaited,
            Task::Checkpoint => Urgency::Background,
        };
        self.order.push(urgency, log.topic, (index, task, log.end - log.synced));
    }

    fn fits_journal(&self, index: usize) -> bool {
        let log = &self.logs[index];
        let limits = JournalLimits::default();
        let shift = index as u64 * (limits.unsynced_bytes_max * 618 / 1_000);
        let stretch = |position| (position + shift) / limits.unsynced_bytes_max;
        log.end - log.flushed <= limits.flush_bytes_max.min(self.limits.journal_bytes)
            && stretch(log.end) == stretch(log.synced)
            && !self.journal.is_full()
    }

    fn run_journal(&mut self, now: u64) {
        let frame_bytes_max = JournalLimits::default().file_bytes_max / 8;
        let mut ends = Vec::new();
        let mut bytes = 0;
        let step_bytes =
            if self.journal.is_writing { 0 } else { self.limits.step_bytes.min(frame_bytes_max) };
        for index in self.journal.waiting.pop_group(step_bytes, |index| self.logs[*index].counted_bytes) {
            if self.logs[index].is_locked || !self.fits_journal(index) {
                self.push(index, Task::Flush);
                continue;
            }
            let log = &mut self.logs[index];
            log.on_flush_begun();
            log.is_locked = true;
            bytes += log.end - log.flushed;
            ends.push((index, log.end));
            self.journal.logs.insert(index);
        }
        if ends.is_empty() && step_bytes > 0 && self.journal.waiting.has_flushes() {
            return self.run_journal(now);
        }
        if !ends.is_empty() {
            self.journal.is_writing = true;
            self.journal.used_bytes += bytes;
            self.order.on_journal_flush(Duration::from_micros(now));
            self.call(now, Caller::Journal { ends }, bytes, bytes);
        }
        self.reclaim(now);
    }

    /// Syncs the logs of a journal that is nearly full: one by one, and in parallel once it is full.
    fn reclaim(&mut self, now: u64) {
        let journal = &mut self.journal;
        if journal.reclaimed.is_empty() && journal.reclaimers == 0 {
            journal.used_bytes -= std::mem::take(&mut journal.reclaimed_bytes);
            if journal.used_bytes >= journal.capacity() * 3 / 4 {
                journal.reclaimed = std::mem::take(&mut journal.logs);
                journal.reclaimed_bytes = journal.used_bytes;
            }
        }
        let threads = if journal.is_full() { RECLAIM_THREADS } else { 1 };
        while self.journal.reclaimers < threads
            && let Some(index) = self.journal.reclaimed.pop_first()
        {
            let log = &mut self.logs[index];
            let (bytes, dirty_bytes) = log.cover(log.end.min(log.synced + self.limits.step_bytes));
            self.journal.reclaimers += 1;
            self.call(now, Caller::Reclaim, bytes, dirty_bytes);
        }
    }

    fn begin_step(&mut self, now: u64, job: Job) {
        let log = &mut self.logs[job.log];
        if std::mem::replace(&mut log.is_locked, true) {
            log.blocked = Some(job);
            return;
        }
        let is_flushed = job.task == Task::Checkpoint && log.flushed.min(log.synced) >= job.goal;
        let end = if is_flushed { log.flushed.min(log.synced) } else { log.end };
        let end = end.min(log.synced + self.limits.step_bytes);
        let (bytes, dirty_bytes) = log.cover(end);
        let is_cut = end < log.end;
        let job = Job { syncs_left: job.syncs_left - u8::from(is_flushed), ..job };
        self.call(now, Caller::Step { job, end, is_cut }, bytes, dirty_bytes);
    }

    fn end_step(&mut self, now: u64, job: Job, end: u64, is_cut: bool) {
        if job.task != Task::WriteBack {
            self.publish(job.log, end);
        }
        self.unlock(now, job.log);
        let log = &mut self.logs[job.log];
        match job.task {
            Task::Checkpoint if job.syncs_left > 0 => return self.begin_step(now, job),
            Task::Checkpoint => {
                (log.checkpointed, log.has_chore) = (job.goal, false);
                self.checkpoints_pending -= 1;
                self.checkpoints_done += 1;
            }
            Task::Flush | Task::WriteBack => {
                log.requested = log.requested.or(is_cut.then_some(job.task));
                self.finish(job.log, is_cut);
            }
        }
        self.order.on_done(job.running);
        self.busy_threads -= 1;
    }

    fn publish(&mut self, index: usize, end: u64) {
        self.logs[index].flushed = self.logs[index].flushed.max(end);
        self.advanced.push(index);
    }

    fn unlock(&mut self, now: u64, index: usize) {
        self.logs[index].is_locked = false;
        if let Some(job) = self.logs[index].blocked.take() {
            self.begin_step(now, job);
        }
    }

    fn finish(&mut self, index: usize, is_cut: bool) {
        let log = &mut self.logs[index];
        let covered = std::mem::take(&mut log.covered_bytes);
        let written = if is_cut { log.counted_bytes.saturating_sub(log.end - log.synced) } else { covered };
        log.counted_bytes -= written;
        self.unwritten_bytes -= written;
        self.flushed_bytes += written;
        self.enqueue(index);
    }

    /// The caller believes that it writes `bytes`, but the kernel may have written all except `dirty_bytes`.
    fn call(&mut self, now: u64, caller: Caller, bytes: u64, dirty_bytes: u64) {
        if caller.is_measured() {
            self.throughput.on_begun(Duration::from_micros(now));
        }
        if !matches!(caller, Caller::Kernel) {
            self.call_starts.push(now);
        }
        let mut ends_at = self.device.write(now, dirty_bytes.max(4 * KIB), 1);
        let needs_commit = match &caller {
            Caller::Step { job, .. } => job.task != Task::WriteBack,
            Caller::Reclaim | Caller::Probe => true,
            Caller::Kernel => false,
            // It overwrites its blocks, so only the device's cache must be flushed.
            Caller::Journal { .. } => {
                ends_at += self.device.spec.latency_us / 2;
                false
            }
        };
        self.calls.push((ends_at, Call { caller, begun: now, bytes, needs_commit }));
    }
}

impl Caller {
    fn is_measured(&self) -> bool {
        !matches!(self, Self::Probe | Self::Kernel)
    }
}

impl Log {
    pub(super) fn new(topic: usize, is_cached: bool) -> Self {
        Self { topic, is_cached, ..Self::default() }
    }

    /// The end of what may be acknowledged.
    pub(super) fn stored(&self) -> u64 {
        if self.is_cached { self.end } else { self.flushed }
    }

    fn on_flush_begun(&mut self) {
        self.requested = None;
        self.covered_bytes = self.counted_bytes;
    }

    /// Begins to write up to `end`. Returns the bytes that no call has covered yet, and those that are dirty.
    fn cover(&mut self, end: u64) -> (u64, u64) {
        let bytes = (end.saturating_sub(self.synced), end.saturating_sub(self.cleaned));
        self.synced += bytes.0;
        self.cleaned += bytes.1;
        bytes
    }
}

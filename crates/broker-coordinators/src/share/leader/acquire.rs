//! Acquires records of one share partition for a member's fetch. A walk alternates between two steps: under
//! the partition's lock it acquires from the cached batches, and without the lock it reads more batches into
//! the cache.
//!
//! A `Run` is the result of one read (`batches.rs`). A member acquires nothing until the ticket of its
//! `Lease` is confirmed (`served.rs`).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use klamm_broker::block_in_place;
use klamm_broker::partition::{ReadFailure, ReadIsolation};
use klamm_coordinator::share::partition::{AcquireMode, Delays, Fetch, LogBatch, Now};
use klamm_log::ReadError;
use klamm_types::Offset;

use super::batches::{DueTimes, Run};
use super::served::{Active, Lease};
use super::waiting::{COPIED_BYTES_MAX, Trimmer, is_sparse};
use super::{FetchedBatches, FetchedRecords, ShareError, ShareMember};

/// One attempt of a fetch stops after it has read this many bytes from the logs of its partitions.
const READ_BYTES_MAX: usize = 16 << 20;
/// Each read counts this many additional bytes, for the cost of its system calls.
const READ_CALL_BYTES: usize = 8 << 10;
/// A partition with this many bytes satisfies any `MinBytes`.
const ENOUGH_BYTES: usize = 1 << 20;
/// If the group delays deliveries or retries, a walk counts as scattered once it has read at this many
/// separate places of the log. The next walk then resumes where this one ends.
const SCATTERED_FROM: usize = 3;

/// The records and bytes that one attempt of a fetch may still take from all its partitions.
pub(super) struct Budget {
    mode: AcquireMode,
    records: u64,
    bytes: usize,
    /// Whether the response has no records yet, so that it takes a batch of any size.
    is_empty: bool,
    read_bytes: usize,
    copied_bytes: usize,
}

impl Budget {
    pub(super) fn new(mode: AcquireMode, records: u64, bytes: usize) -> Self {
        Self {
            mode,
            records,
            bytes,
            is_empty: true,
            read_bytes: READ_BYTES_MAX,
            copied_bytes: COPIED_BYTES_MAX,
        }
    }

    /// Whether the attempt has reached its limit on reads, so that another one may find more.
    pub(super) fn has_read_enough(&self) -> bool {
        self.read_bytes == 0
    }

    fn count_read(&mut self, bytes: usize) {
        self.read_bytes = self.read_bytes.saturating_sub(bytes);
    }

    pub(super) fn is_full(&self) -> bool {
        self.records == 0 || self.has_read_enough()
    }
}

/// The data that a walk needs next, and that the cache does not have.
enum Missing {
    /// The batches from `offset` on. The first of them probably begins at `start`.
    Batches {
        offset: Offset,
        start: Offset,
        bytes_max: usize,
        isolation: ReadIsolation,
    },
    DueTimes {
        run: Arc<Run>,
        offset: Offset,
        delays: Delays,
    },
}

enum Loaded {
    Batches(Run),
    DueTimes(DueTimes),
}

/// Adjacent batches with acquired records, or a single [sparse](is_sparse) one, of which so few records were
/// acquired that they are copied out.
struct Part {
    run: Arc<Run>,
    bytes: Range<usize>,
    is_sparse: bool,
}

struct Walk<'a> {
    lease: &'a Lease,
    member: &'a ShareMember,
    budget: &'a mut Budget,
    fetch: Fetch,
    parts: Vec<Part>,
    /// The number of reads that did not continue an earlier one. They are counted only if the group has a
    /// delay.
    jumps: usize,
    has_begun: bool,
    /// The generation of the cache for which the last read was requested. After a change of the generation,
    /// the result of that read is discarded.
    generation: u64,
}

/// Acquires as many records as fit into `budget`. Returns `None` if no record was acquired.
pub(super) fn acquire(
    lease: &Lease,
    member: &ShareMember,
    budget: &mut Budget,
) -> Result<Option<FetchedRecords>, ShareError> {
    let served = &lease.served;
    served.check_leads()?;
    let fetch =
        Fetch::new(Arc::clone(&member.id), budget.mode, budget.records).following_others(!budget.is_empty);
    let mut walk =
        Walk { lease, member, budget, fetch, parts: Vec::new(), jumps: 0, has_begun: false, generation: 0 };
    let outcome = walk.run();
    let Walk { fetch, parts, budget, .. } = walk;
    // An error is reported only if nothing was acquired, because acquired records must reach their member.
    // The next fetch meets the error again.
    if parts.is_empty() {
        return outcome.map(|()| None);
    }
    member.acquired_at.store(served.service.clock.now().0, Ordering::Relaxed);
    budget.records = if fetch.is_throttled() { 0 } else { budget.records.saturating_sub(fetch.records()) };
    let batches = batches_of(parts, Trimmer::new(fetch.acquired(), &mut budget.copied_bytes));
    served.replica.count_bytes_out(batches.iter().map(FetchedBatches::size).sum());
    served.service.metrics.count_deliveries(fetch.acquired());
    Ok(Some(FetchedRecords { acquired: fetch.acquired().to_vec(), batches }))
}

fn batches_of(parts: Vec<Part>, mut trimmer: Trimmer<'_>) -> Vec<FetchedBatches> {
    let reads_log = parts.iter().any(|part| part.is_sparse);
    let collect = || {
        let mut batches = Vec::new();
        for part in parts {
            match part.run.part(part.bytes) {
                Some(slice) if part.is_sparse => trimmer.add(slice, &mut batches),
                slice => batches.extend(slice.map(FetchedBatches::Stored)),
            }
        }
        batches
    };
    if reads_log { block_in_place(collect) } else { collect() }
}

/// Returns the number of bytes from the first available record to the end of the log. If one read does not
/// reach that end, returns `wanted`.
pub(super) fn available_bytes(
    lease: &Lease,
    member: &ShareMember,
    wanted: usize,
) -> Result<usize, ShareError> {
    let served = &lease.served;
    served.check_leads()?;
    let now = served.service.now();
    let mut state = served.lock();
    let isolation = state.settings.isolation;
    let end_offset = served.end_offset(isolation);
    let Some(active) = state.active()? else { return Ok(0) };
    let mut fetch = Fetch::new(Arc::clone(&member.id), AcquireMode::RecordLimit, 1);
    let Some(offset) = active.machine.next_offset(now, &mut fetch, end_offset) else { return Ok(0) };
    drop(state);
    let run = Run::read(served, offset, wanted.min(ENOUGH_BYTES), isolation)?;
    Ok(if run.offsets.end < end_offset { wanted } else { run.size() })
}

impl Walk<'_> {
    fn run(&mut self) -> Result<(), ShareError> {
        let mut missing = self.step(None)?;
        while let Some(next) = missing.take_if(|_| self.jumps < SCATTERED_FROM) {
            missing = self.read_and_step(next)?;
        }
        if missing.is_none() {
            return Ok(());
        }
        // All further reads share one blocking section. Otherwise each of them would move the other tasks to
        // another thread.
        block_in_place(|| {
            while let Some(next) = missing {
                missing = self.read_and_step(next)?;
            }
            Ok(())
        })
    }

    fn read_and_step(&mut self, missing: Missing) -> Result<Option<Missing>, ShareError> {
        self.budget.count_read(READ_CALL_BYTES);
        match self.read(missing) {
            // The log start has just moved, which the next step notices.
            Err(ReadFailure::Log(ReadError::OutOfRange { .. })) => self.step(None),
            // All fetches are woken once the object store has responded. Waking the next one now would only
            // make them spin.
            Err(failure @ (ReadFailure::Loading | ReadFailure::Store(_))) => Err(failure.into()),
            Err(failure) => {
                // Waiting fetches wake each other one by one (`Readiness::turn`), so this one must wake the
                // next even after a failure.
                self.lease.served.readiness.turn.notify_one();
                Err(failure.into())
            }
            Ok(loaded) => self.step(Some(loaded)),
        }
    }

    fn read(&mut self, missing: Missing) -> Result<Loaded, ReadFailure> {
        match missing {
            Missing::Batches { offset, start, bytes_max, isolation } => {
                let read = |from| Run::read(&self.lease.served, from, bytes_max, isolation);
                let run = match read(start) {
                    Ok(run) if run.offsets.contains(&offset) => run,
                    Err(ReadFailure::Loading) => return Err(ReadFailure::Loading),
                    // The log has changed since `start` was noted.
                    _ if start < offset => read(offset)?,
                    outcome => outcome?,
                };
                self.budget.count_read(run.size());
                Ok(Loaded::Batches(run))
            }
            Missing::DueTimes { run, offset, delays } => {
                self.budget.count_read(run.size());
                Ok(Loaded::DueTimes(run.due_times(offset, delays)?))
            }
        }
    }

    /// Adds the result of a read to the cache, and acquires from the cached batches. Returns what must be
    /// read next, or `None` if the walk is over.
    fn step(&mut self, loaded: Option<Loaded>) -> Result<Option<Missing>, ShareError> {
        let served = &*self.lease.served;
        let now = served.service.now();
        let mut state = served.lock();
        let isolation = state.settings.isolation;
        let is_confirmed = self.lease.ticket <= state.confirmed_ticket;
        let Some(active) = state.active()?.filter(|_| is_confirmed) else { return Ok(None) };
        // A member at its limit of locks does not wait on `Readiness::turn`, so it need not wake the next
        // fetch. If it did, the fetches at their limit would wake each other without end.
        if !self.has_begun && active.machine.is_at_limit(&self.member.id) {
            return Ok(None);
        }
        match loaded.filter(|_| self.generation == active.cache.generation) {
            Some(Loaded::Batches(run)) => active.cache.add_run(run, now.monotonic),
            Some(Loaded::DueTimes(due_times)) => active.cache.add_due_times(due_times, now.monotonic),
            None => {}
        }
        self.generation = active.cache.generation;
        active.machine.on_log_start_moved(served.replica.bounds().log_start_offset);
        let end_offset = served.end_offset(isolation);
        if !std::mem::replace(&mut self.has_begun, true)
            && let Some(unvisited) = active.unvisited.take()
        {
            active.machine.resume(now, &mut self.fetch, unvisited.start..unvisited.end.min(end_offset));
        }
        // This is checked under the lock, because the end of the session takes that lock to release the
        // member's records.
        let missing =
            if self.member.is_closed() { None } else { self.acquire_cached(active, now, isolation) };
        let missing = missing.filter(|_| !self.budget.has_read_enough());
        // The next fetch is woken only at the end of the walk, or it would read the same batches.
        if missing.is_none() {
            if self.jumps >= SCATTERED_FROM || self.fetch.is_resumed() {
                active.unvisited = active.machine.unvisited(now, &self.fetch);
            }
            served.unlock(state, now);
        }
        Ok(missing)
    }

    fn acquire_cached(&mut self, active: &mut Active, now: Now, isolation: ReadIsolation) -> Option<Missing> {
        let Active { machine, cache, waiting, .. } = active;
        let has_delay = machine.config().delays.is_any_set();
        let splits_batches = has_delay || machine.config().member_locks_max.is_some();
        let end_offset = self.lease.served.end_offset(isolation);
        loop {
            let offset = machine.next_offset(now, &mut self.fetch, end_offset)?;
            let Some(run) = cache.run_with(offset) else {
                let read_ahead = cache.read_ahead_bytes(offset);
                self.jumps += usize::from(has_delay && read_ahead.is_none());
                let start = waiting.batch_start(offset);
                return Some(Missing::Batches {
                    offset,
                    start,
                    bytes_max: read_ahead.unwrap_or(1),
                    isolation,
                });
            };
            let Some(batch) = run.batches_from(offset).first() else {
                machine.acquire(now, &mut self.fetch, &LogBatch::missing(offset..run.offsets.end));
                continue;
            };
            let mut due_times: &[_] = &[];
            if batch.is_deliverable {
                if batch.bytes.len() > self.budget.bytes && !self.budget.is_empty {
                    return None;
                }
                if machine.needs_due_times(batch.first, batch.last) {
                    let delays = machine.config().delays;
                    let Some(known) = cache.due_times_of(batch) else {
                        return Some(Missing::DueTimes { run: Arc::clone(run), offset, delays });
                    };
                    due_times = known;
                }
            }
            let described = LogBatch {
                first: batch.first,
                last: batch.last,
                max_timestamp: batch.max_timestamp,
                is_deliverable: batch.is_deliverable,
                due_times,
            };
            let before = self.fetch.records();
            if machine.acquire(now, &mut self.fetch, &described) {
                let is_sparse = splits_batches && is_sparse(batch, self.fetch.records() - before);
                self.add(run, batch.bytes.clone(), is_sparse);
            }
            if splits_batches {
                waiting.update(batch, machine.has_pending(batch.first..batch.last.next()));
            }
        }
    }

    fn add(&mut self, run: &Arc<Run>, bytes: Range<usize>, is_sparse: bool) {
        self.budget.bytes = self.budget.bytes.saturating_sub(bytes.len());
        self.budget.is_empty = false;
        match self.parts.last_mut() {
            Some(last)
                if !is_sparse
                    && !last.is_sparse
                    && Arc::ptr_eq(&last.run, run)
                    && last.bytes.end == bytes.start =>
            {
                last.bytes.end = bytes.end;
            }
            _ => self.parts.push(Part { run: Arc::clone(run), bytes, is_sparse }),
        }
    }
}

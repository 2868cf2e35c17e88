//! One member's pass over a share partition. It acquires under the lock, and reads the log without it.

use std::ops::Range;
use std::sync::Arc;

use klamm_broker::partition::{ReadFailure, ReadIsolation};
use klamm_coordinator::share::partition::{AcquireMode, Delays, Fetch, LogBatch, Now};
use klamm_log::ReadError;
use klamm_types::Offset;

use super::batches::{DueTimes, Run, blocking};
use super::served::{Active, Lease};
use super::waiting::{COPIED_BYTES_MAX, Trimmer, is_sparse};
use super::{FetchedBatches, FetchedRecords, ShareError, ShareMember};

/// A look at the partitions of a fetch stops after it has read this many bytes of their logs.
const READ_BYTES_MAX: usize = 16 << 20;
/// What each read counts in addition, for its system calls.
const READ_CALL_BYTES: usize = 8 << 10;
/// A partition with this many bytes satisfies any `MinBytes`.
const ENOUGH_BYTES: usize = 1 << 20;
/// With a delay, a pass counts as scattered once it has read at this many separate places.
const SCATTERED_FROM: usize = 3;

/// What a look at the partitions of a fetch may still take.
pub(super) struct Room {
    mode: AcquireMode,
    records: u64,
    bytes: usize,
    /// The response has no records yet, so it takes a batch of any size.
    is_empty: bool,
    read_bytes: usize,
    copied_bytes: usize,
}

impl Room {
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

    /// Whether the look has stopped early, so that another one may find more.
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

/// What a pass lacks to go on.
enum Lack {
    /// The batch with `offset` probably begins at `start`.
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

enum Supply {
    Batches(Run),
    DueTimes(DueTimes),
}

/// Adjacent batches with acquired records, or a single [sparse](is_sparse) one.
struct Part {
    run: Arc<Run>,
    bytes: Range<usize>,
    is_sparse: bool,
}

struct Pass<'a> {
    lease: &'a Lease,
    member: &'a ShareMember,
    room: &'a mut Room,
    fetch: Fetch,
    parts: Vec<Part>,
    /// With a delay: how many reads did not continue an earlier one.
    jumps: usize,
    has_begun: bool,
    /// The generation of the cache for which the last supply was requested.
    generation: u64,
}

/// Acquires what fits into `room`. `None` if that is nothing.
pub(super) fn acquire(
    lease: &Lease,
    member: &ShareMember,
    room: &mut Room,
) -> Result<Option<FetchedRecords>, ShareError> {
    let served = &lease.served;
    served.check_leads()?;
    let fetch = Fetch::new(Arc::clone(&member.id), room.mode, room.records);
    let mut pass =
        Pass { lease, member, room, fetch, parts: Vec::new(), jumps: 0, has_begun: false, generation: 0 };
    let outcome = pass.run();
    let Pass { fetch, parts, room, .. } = pass;
    // Acquired records must reach their member. The next fetch meets the error again.
    if parts.is_empty() {
        return outcome.map(|()| None);
    }
    room.records = room.records.saturating_sub(fetch.records());
    let batches = batches_of(parts, Trimmer::new(fetch.acquired(), &mut room.copied_bytes));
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
    if reads_log { blocking(collect) } else { collect() }
}

/// The bytes from the first available record to the end of the log, or at least `wanted` if there are many.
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

impl Pass<'_> {
    fn run(&mut self) -> Result<(), ShareError> {
        let mut lack = self.step(None)?;
        while let Some(next) = lack.take_if(|_| self.jumps < SCATTERED_FROM) {
            lack = self.read_and_step(next)?;
        }
        if lack.is_none() {
            return Ok(());
        }
        // Otherwise each of many reads would move the other tasks to another thread.
        blocking(|| {
            while let Some(next) = lack {
                lack = self.read_and_step(next)?;
            }
            Ok(())
        })
    }

    fn read_and_step(&mut self, lack: Lack) -> Result<Option<Lack>, ShareError> {
        self.room.count_read(READ_CALL_BYTES);
        match self.read(lack) {
            // The log start has just moved, which the next step notices.
            Err(ReadFailure::Log(ReadError::OutOfRange { .. })) => self.step(None),
            // All fetches are woken after the load. Passing the turn on now would only make them spin.
            Err(failure @ (ReadFailure::Loading | ReadFailure::Store(_))) => Err(failure.into()),
            Err(failure) => {
                // Another fetch may wait for this one to pass its turn on.
                self.lease.served.readiness.turn.notify_one();
                Err(failure.into())
            }
            Ok(supply) => self.step(Some(supply)),
        }
    }

    fn read(&mut self, lack: Lack) -> Result<Supply, ReadFailure> {
        match lack {
            Lack::Batches { offset, start, bytes_max, isolation } => {
                let read = |from| Run::read(&self.lease.served, from, bytes_max, isolation);
                let run = match read(start) {
                    Ok(run) if run.offsets.contains(&offset) => run,
                    Err(ReadFailure::Loading) => return Err(ReadFailure::Loading),
                    // The log has changed since `start` was noted.
                    _ if start < offset => read(offset)?,
                    outcome => outcome?,
                };
                self.room.count_read(run.size());
                Ok(Supply::Batches(run))
            }
            Lack::DueTimes { run, offset, delays } => {
                self.room.count_read(run.size());
                Ok(Supply::DueTimes(run.due_times(offset, delays)?))
            }
        }
    }

    /// Acquires as far as the cache reaches with `supply`. `None` if the pass is over.
    fn step(&mut self, supply: Option<Supply>) -> Result<Option<Lack>, ShareError> {
        let served = &*self.lease.served;
        let now = served.service.now();
        let mut state = served.lock();
        let isolation = state.settings.isolation;
        let is_confirmed = self.lease.ticket <= state.confirmed_ticket;
        let Some(active) = state.active()?.filter(|_| is_confirmed) else { return Ok(None) };
        match supply.filter(|_| self.generation == active.cache.generation) {
            Some(Supply::Batches(run)) => active.cache.add_run(run, now.monotonic),
            Some(Supply::DueTimes(due_times)) => active.cache.add_due_times(due_times, now.monotonic),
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
        // Checked under the lock, which the end of the session takes to release the member's records.
        let lack = if self.member.is_closed() { None } else { self.acquire_cached(active, now, isolation) };
        let lack = lack.filter(|_| !self.room.has_read_enough());
        // The next fetch is woken only at the end of the pass: it would read the same batches.
        if lack.is_none() {
            if self.jumps >= SCATTERED_FROM || self.fetch.is_resumed() {
                active.unvisited = active.machine.unvisited(now, &self.fetch);
            }
            served.unlock(state, now);
        }
        Ok(lack)
    }

    fn acquire_cached(&mut self, active: &mut Active, now: Now, isolation: ReadIsolation) -> Option<Lack> {
        let Active { machine, cache, waiting, .. } = active;
        let has_delay = machine.config().delays.is_any_set();
        let end_offset = self.lease.served.end_offset(isolation);
        loop {
            let offset = machine.next_offset(now, &mut self.fetch, end_offset)?;
            let Some(run) = cache.run_with(offset) else {
                let read_ahead = cache.read_ahead_bytes(offset);
                self.jumps += usize::from(has_delay && read_ahead.is_none());
                let start = waiting.batch_start(offset);
                return Some(Lack::Batches { offset, start, bytes_max: read_ahead.unwrap_or(1), isolation });
            };
            let Some(batch) = run.batches_from(offset).first() else {
                machine.acquire(now, &mut self.fetch, &LogBatch::missing(offset..run.offsets.end));
                continue;
            };
            let mut due_times: &[_] = &[];
            if batch.is_deliverable {
                if batch.bytes.len() > self.room.bytes && !self.room.is_empty {
                    return None;
                }
                if machine.needs_due_times(batch.first, batch.last) {
                    let delays = machine.config().delays;
                    let Some(known) = cache.due_times_of(batch) else {
                        return Some(Lack::DueTimes { run: Arc::clone(run), offset, delays });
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
                let is_sparse = has_delay && is_sparse(batch, self.fetch.records() - before);
                self.add(run, batch.bytes.clone(), is_sparse);
            }
            if has_delay {
                waiting.update(batch, machine.has_pending(batch.first..batch.last.next()));
            }
        }
    }

    fn add(&mut self, run: &Arc<Run>, bytes: Range<usize>, is_sparse: bool) {
        self.room.bytes = self.room.bytes.saturating_sub(bytes.len());
        self.room.is_empty = false;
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

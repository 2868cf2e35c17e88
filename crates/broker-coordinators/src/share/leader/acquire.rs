//! One member's pass over a share partition. It acquires under the lock, and reads the log without it.

use std::ops::Range;
use std::sync::Arc;

use klamm_broker::partition::{ReadFailure, ReadIsolation};
use klamm_coordinator::share::partition::{AcquireMode, Delays, Fetch, LogBatch, Now};
use klamm_log::ReadError;
use klamm_types::Offset;

use super::batches::{DueTimes, Run};
use super::served::{Active, Lease};
use super::{FetchedRecords, ShareError, ShareMember};

/// A look at the partitions of a fetch stops after it has read this many bytes of their logs.
const READ_BYTES_MAX: usize = 4 << 20;
/// What each read counts in addition, for its system calls.
const READ_CALL_BYTES: usize = 8 << 10;
/// A partition with this many bytes satisfies any `MinBytes`.
const ENOUGH_BYTES: usize = 1 << 20;

/// What a look at the partitions of a fetch may still take.
pub(super) struct Room {
    mode: AcquireMode,
    records: u64,
    bytes: usize,
    /// The response has no records yet, so it takes a batch of any size.
    is_empty: bool,
    read_bytes: usize,
}

impl Room {
    pub(super) fn new(mode: AcquireMode, records: u64, bytes: usize) -> Self {
        Self { mode, records, bytes, is_empty: true, read_bytes: READ_BYTES_MAX }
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
    Batches { offset: Offset, bytes_max: usize, isolation: ReadIsolation },
    DueTimes { run: Arc<Run>, offset: Offset, delays: Delays },
}

enum Supply {
    Batches(Run),
    DueTimes(DueTimes),
}

struct Pass<'a> {
    lease: &'a Lease,
    member: &'a ShareMember,
    room: &'a mut Room,
    fetch: Fetch,
    /// The batches with acquired records. Adjacent ones are one entry.
    parts: Vec<(Arc<Run>, Range<usize>)>,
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
    let mut pass = Pass { lease, member, room, fetch, parts: Vec::new(), generation: 0 };
    let outcome = pass.run();
    let Pass { fetch, parts, room, .. } = pass;
    // Acquired records must reach their member. The next fetch meets the error again.
    if parts.is_empty() {
        return outcome.map(|()| None);
    }
    room.records = room.records.saturating_sub(fetch.records());
    served.replica.count_bytes_out(parts.iter().map(|(_, bytes)| bytes.len()).sum());
    served.service.metrics.count_deliveries(fetch.acquired());
    let batches = parts.into_iter().filter_map(|(run, bytes)| run.part(bytes));
    Ok(Some(FetchedRecords { acquired: fetch.acquired().to_vec(), batches: batches.collect() }))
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
        let mut supply = None;
        while let Some(lack) = self.step(supply.take())? {
            self.room.count_read(READ_CALL_BYTES);
            match self.read(lack) {
                // The log start has just moved, which the next step notices.
                Err(ReadFailure::Log(ReadError::OutOfRange { .. })) => {}
                Err(failure) => {
                    // Another fetch may wait for this one to pass its turn on.
                    self.lease.served.readiness.turn.notify_one();
                    return Err(failure.into());
                }
                Ok(read) => supply = Some(read),
            }
        }
        Ok(())
    }

    fn read(&mut self, lack: Lack) -> Result<Supply, ReadFailure> {
        match lack {
            Lack::Batches { offset, bytes_max, isolation } => {
                let run = Run::read(&self.lease.served, offset, bytes_max, isolation)?;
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
        // Checked under the lock, which the end of the session takes to release the member's records.
        let lack = if self.member.is_closed() { None } else { self.acquire_cached(active, now, isolation) };
        let lack = lack.filter(|_| !self.room.has_read_enough());
        // The next fetch is woken only at the end of the pass: it would read the same batches.
        if lack.is_none() {
            served.unlock(state, now);
        }
        Ok(lack)
    }

    fn acquire_cached(&mut self, active: &mut Active, now: Now, isolation: ReadIsolation) -> Option<Lack> {
        let Active { machine, cache, .. } = active;
        let end_offset = self.lease.served.end_offset(isolation);
        loop {
            let offset = machine.next_offset(now, &mut self.fetch, end_offset)?;
            let Some(run) = cache.run_with(offset) else {
                return Some(Lack::Batches { offset, bytes_max: cache.bytes_to_read(offset), isolation });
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
            if machine.acquire(now, &mut self.fetch, &described) {
                self.add(run, batch.bytes.clone());
            }
        }
    }

    fn add(&mut self, run: &Arc<Run>, bytes: Range<usize>) {
        self.room.bytes = self.room.bytes.saturating_sub(bytes.len());
        self.room.is_empty = false;
        match self.parts.last_mut() {
            Some((last, before)) if Arc::ptr_eq(last, run) && before.end == bytes.start => {
                before.end = bytes.end;
            }
            _ => self.parts.push((Arc::clone(run), bytes)),
        }
    }
}

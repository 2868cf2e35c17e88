//! Reads the headers of log batches ahead, so that most fetches need no system call before they send their
//! records.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use klamm_broker::block_in_place;
use klamm_broker::partition::{
    PartitionRead, ReadFailure, ReadFrom, ReadIsolation, ReadRequest, RecordSlice, RemoteReader,
};
use klamm_coordinator::share::partition::{DELIVER_AT_HEADER, Delays};
use klamm_log::{AbortedTxn, ReadError};
use klamm_record::{BatchHeader, Batches, Codec, RecordBatch};
use klamm_types::{Offset, Timestamp};

use super::served::ServedPartition;

/// The bounds of the read-ahead, both inclusive. A read at a new place takes one batch, and each read that
/// continues the previous one takes more.
const READ_AHEAD_BYTES: Range<usize> = 16 << 10..256 << 10;
/// How long unused batches are kept, in milliseconds. Cached batches keep their file open even if it is
/// deleted, or keep their room in the cache of the object store.
const KEPT_MS: i64 = 1_000;
/// A search for due times takes no further batch once it has this many records.
const SEARCHED_RECORDS_MAX: i64 = 20_000;
/// The search for due times decompresses at most this many bytes of a batch. Later records of the batch count
/// as having no header.
const DECOMPRESSED_BYTES_MAX: u64 = 64 << 20;

/// A batch of a [`Run`]. Both offsets are inclusive.
pub(super) struct Batch {
    pub(super) first: Offset,
    pub(super) last: Offset,
    pub(super) max_timestamp: Timestamp,
    pub(super) is_deliverable: bool,
    /// The compression of the batch, or `None` if it is unknown.
    pub(super) codec: Option<Codec>,
    /// The position of the batch within the run.
    pub(super) bytes: Range<usize>,
}

/// All batches that the log has for a range of offsets: the result of one read.
pub(super) struct Run {
    pub(super) offsets: Range<Offset>,
    /// The bytes of the batches, or `None` if compaction has removed all of them.
    slice: Option<RecordSlice>,
    batches: Vec<Batch>,
    /// The size limit of the read.
    bytes_max: usize,
}

/// The due times of the records among `offsets`. A record is not delivered before its due time, which its
/// producer sets with the header [`DELIVER_AT_HEADER`].
pub(super) struct DueTimes {
    offsets: Range<Offset>,
    times: Vec<(Offset, Timestamp)>,
}

/// The batches and due times that were last read for a share partition.
#[derive(Default)]
pub(super) struct BatchCache {
    /// The run with the highest offsets, and one for redeliveries behind it.
    runs: [Option<Arc<Run>>; 2],
    /// When each run was read. Each expires by itself, since one may be left unused while the other is
    /// replaced again and again.
    read_at: [Option<Timestamp>; 2],
    due_times: Option<DueTimes>,
    /// A counter that rises with each change of the group's settings, because the cached data depends on
    /// them.
    pub(super) generation: u64,
    /// When a run or due times were last added. The whole cache is emptied [`KEPT_MS`] later.
    filled_at: Option<Timestamp>,
}

impl Run {
    /// Reads from the batch with `offset` on: at least one batch, and otherwise at most `bytes_max`.
    pub(super) fn read(
        served: &ServedPartition,
        offset: Offset,
        bytes_max: usize,
        isolation: ReadIsolation,
    ) -> Result<Self, ReadFailure> {
        let request = ReadRequest {
            offset,
            bytes_max,
            isolation,
            from: ReadFrom::Leader,
            leader_epoch: Some(served.leader_epoch),
            last_fetched_epoch: None,
        };
        let (PartitionRead { mut outcome, .. }, slice) = read_either_tier(served, &request)?;
        outcome.aborted.sort_unstable_by_key(|txn| (txn.producer_id, txn.first_offset));
        let headers = slice.as_ref().map(RecordSlice::batch_headers).transpose()?.unwrap_or_default();
        let mut position = 0;
        let batches = headers.iter().map(|header| {
            let start = position;
            position += header.size();
            Batch {
                first: header.base_offset(),
                last: header.last_offset(),
                max_timestamp: header.max_timestamp(),
                is_deliverable: header.record_count() > 0
                    && !header.attributes().is_control()
                    && !is_aborted(header, &outcome.aborted),
                codec: header.attributes().compression().ok(),
                bytes: start..position,
            }
        });
        let batches: Vec<Batch> = batches.collect();
        let end_offset = match (batches.last(), isolation) {
            (Some(batch), _) => batch.last.next(),
            (None, ReadIsolation::ReadUncommitted) => outcome.high_watermark,
            (None, ReadIsolation::ReadCommitted) => outcome.last_stable_offset,
        };
        let start_offset = batches.first().map_or(offset, |batch| batch.first.min(offset));
        Ok(Self { offsets: start_offset..end_offset, slice, batches, bytes_max })
    }

    /// The batches that end at or after `offset`.
    pub(super) fn batches_from(&self, offset: Offset) -> &[Batch] {
        &self.batches[self.batches.partition_point(|batch| batch.last < offset)..]
    }

    /// The size of all batches, in bytes.
    pub(super) fn size(&self) -> usize {
        self.batches.last().map_or(0, |batch| batch.bytes.end)
    }

    pub(super) fn part(&self, bytes: Range<usize>) -> Option<RecordSlice> {
        self.slice.as_ref().map(|slice| slice.part(bytes))
    }

    /// Reads the due times from the record headers of the batch with `offset`, and of some batches after it.
    pub(super) fn due_times(&self, offset: Offset, delays: Delays) -> Result<DueTimes, ReadError> {
        let mut due_times = DueTimes { offsets: offset..offset, times: Vec::new() };
        let mut wanted = self.batches_from(offset);
        let Some(first) = wanted.first() else { return Ok(due_times) };
        wanted =
            &wanted[..wanted.partition_point(|batch| batch.first.0 - first.first.0 < SEARCHED_RECORDS_MAX)];
        let last = wanted.last().unwrap_or(first);
        due_times.offsets = first.first..first.first;
        block_in_place(|| {
            let slice = self.part(first.bytes.start..last.bytes.end);
            let mut buffer = Vec::new();
            let bytes = slice.as_ref().map(|slice| slice.read(&mut buffer)).transpose()?.unwrap_or_default();
            for (batch, known) in Batches::new(bytes).flatten().zip(wanted) {
                if known.is_deliverable {
                    add_due_times(&batch, delays, &mut due_times.times);
                }
                due_times.offsets.end = known.last.next();
            }
            Ok(due_times)
        })
    }
}

/// Reads from the local log or from the cache of the object store. If that cache lacks the records, a task
/// wakes the waiting fetches once the records may have arrived.
fn read_either_tier(
    served: &ServedPartition,
    request: &ReadRequest,
) -> Result<(PartitionRead, Option<RecordSlice>), ReadFailure> {
    let remote = match (served.replica.read_ahead(request), served.service.replicas.tier()) {
        (Err(ReadFailure::Log(ReadError::Remote { .. })), Some(tier)) => RemoteReader::new(tier),
        (local, _) => {
            let mut read = local?;
            let slice = read.outcome.slice.take().map(RecordSlice::Local);
            return Ok((read, slice));
        }
    };
    // `true` asks for at least one batch, even if it exceeds the size limit.
    let read = remote.try_read(&served.replica, request, true);
    if matches!(read, Err(ReadFailure::Loading | ReadFailure::Store(_)))
        && !served.readiness.awaits_store.swap(true, Ordering::AcqRel)
    {
        let readiness = Arc::clone(&served.readiness);
        crate::tasks::spawn(Box::pin(async move {
            remote.woken().await;
            readiness.awaits_store.store(false, Ordering::Release);
            readiness.wake_all();
        }));
    }
    read
}

/// Whether the batch belongs to an aborted transaction. `aborted` must be ordered by producer, then by first
/// offset.
fn is_aborted(header: &BatchHeader, aborted: &[AbortedTxn]) -> bool {
    let batch = (header.producer_id(), header.base_offset());
    let begun = &aborted[..aborted.partition_point(|txn| (txn.producer_id, txn.first_offset) <= batch)];
    header.attributes().is_transactional()
        && begun.last().is_some_and(|txn| txn.producer_id == batch.0 && batch.1 <= txn.last_offset)
}

/// Adds the due time of each record that has one. If a record has the header twice, the last one counts.
fn add_due_times(batch: &RecordBatch<'_>, delays: Delays, times: &mut Vec<(Offset, Timestamp)>) {
    let Ok(mut records) = batch.records(DECOMPRESSED_BYTES_MAX) else { return };
    while let Ok(Some(record)) = records.next_record() {
        let header = record.headers().filter(|(key, _)| *key == DELIVER_AT_HEADER.as_bytes()).last();
        let due = header.and_then(|(_, value)| delays.due_by_header(record.timestamp, value?));
        times.extend(due.map(|due| (record.offset, due)));
    }
}

impl BatchCache {
    pub(super) fn run_with(&self, offset: Offset) -> Option<&Arc<Run>> {
        self.runs.iter().flatten().find(|run| run.offsets.contains(&offset))
    }

    /// How many bytes to read at `offset`, if that continues an earlier read.
    pub(super) fn read_ahead_bytes(&self, offset: Offset) -> Option<usize> {
        let continued = self.runs.iter().flatten().find(|run| run.offsets.end == offset);
        continued.map(|run| (run.bytes_max * 4).clamp(READ_AHEAD_BYTES.start, READ_AHEAD_BYTES.end))
    }

    pub(super) fn add_run(&mut self, run: Run, now: Timestamp) {
        let [front, behind] = &mut self.runs;
        let is_behind = front.as_ref().is_some_and(|front| run.offsets.start < front.offsets.start);
        *(if is_behind { behind } else { front }) = Some(Arc::new(run));
        self.read_at[usize::from(is_behind)] = Some(now);
        self.filled_at = Some(now);
    }

    /// Returns the due times of the batch's records, or `None` if they have not been read.
    pub(super) fn due_times_of(&self, batch: &Batch) -> Option<&[(Offset, Timestamp)]> {
        let times = &self.due_times.as_ref().filter(|known| known.offsets.contains(&batch.first))?.times;
        let start = times.partition_point(|(offset, _)| *offset < batch.first);
        let end = times.partition_point(|(offset, _)| *offset <= batch.last);
        times.get(start..end)
    }

    pub(super) fn add_due_times(&mut self, due_times: DueTimes, now: Timestamp) {
        self.due_times = Some(due_times);
        self.filled_at = Some(now);
    }

    pub(super) fn expire(&mut self, now: Timestamp) {
        let is_old = |at: Option<Timestamp>| at.is_some_and(|at| now.millis_since(at) >= KEPT_MS);
        if is_old(self.filled_at) {
            *self = Self { generation: self.generation, ..Self::default() };
        }
        for (run, read_at) in self.runs.iter_mut().zip(self.read_at) {
            run.take_if(|_| is_old(read_at));
        }
    }

    pub(super) fn invalidate(&mut self) {
        *self = Self { generation: self.generation + 1, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_run_of_a_redelivery_expires_while_new_records_are_read() {
        let run = |start| Run {
            offsets: Offset(start)..Offset(start + 1),
            slice: None,
            batches: Vec::new(),
            bytes_max: 1,
        };
        let mut cache = BatchCache::default();
        cache.add_run(run(10), Timestamp(0));
        cache.add_run(run(5), Timestamp(0));
        cache.add_run(run(11), Timestamp(KEPT_MS - 1));
        cache.expire(Timestamp(KEPT_MS));
        assert_eq!([5, 11].map(|offset| cache.run_with(Offset(offset)).is_some()), [false, true]);
    }
}

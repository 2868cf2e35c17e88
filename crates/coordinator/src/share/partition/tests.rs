//! A share partition with a log and a stored state, as its service runs it.

mod acknowledging;
mod acquiring;
mod delays;
mod storing;

use super::*;
use crate::share::{StateWrite, merge};

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// The wall time at which the monotonic clock is 0.
const WALL: i64 = 1_766_000_000_000;
const LOCK_MS: i64 = 30_000;
const WHOLE_BATCHES: AcquireMode = AcquireMode::BatchOptimized { batch_size: 500 };

/// The first offset, the last offset and the delivery count.
type Delivery = (i64, i64, i16);

struct Batch {
    offsets: Range<i64>,
    timestamp: Timestamp,
    is_deliverable: bool,
    due_times: Vec<(Offset, Timestamp)>,
}

struct Queue {
    partition: SharePartition,
    log: Vec<Batch>,
    log_end: i64,
    stored: ShareState,
    complete_count: i32,
    /// The time on the monotonic clock.
    time: i64,
    /// How often the records of a batch were read for their headers.
    decoded_batches: usize,
}

impl Queue {
    /// Creates a share partition whose log has batches of these lengths.
    fn new(config: PartitionConfig, batches: &[i64]) -> Self {
        let stored = ShareState {
            state_epoch: 1,
            initialized_at: Timestamp(WALL),
            start_offset: Some(Offset::ZERO),
            batches: Vec::new(),
        };
        let partition = SharePartition::load(config, LeaderEpoch(1), &stored, Offset::ZERO);
        let log = Vec::new();
        let mut queue =
            Self { partition, log, log_end: 0, stored, complete_count: 0, time: 0, decoded_batches: 0 };
        for records in batches {
            queue.produce(*records);
        }
        queue
    }

    fn with_defaults(batches: &[i64]) -> Self {
        Self::new(PartitionConfig::default(), batches)
    }

    fn now(&self) -> Now {
        Now { monotonic: Timestamp(self.time), wall: Timestamp(WALL + self.time) }
    }

    fn produce(&mut self, records: i64) -> &mut Batch {
        let offsets = self.log_end..self.log_end + records;
        self.log_end = offsets.end;
        self.log.push(Batch {
            offsets,
            timestamp: self.now().wall,
            is_deliverable: true,
            due_times: Vec::new(),
        });
        self.log.last_mut().unwrap()
    }

    fn advance_to(&mut self, time: i64) {
        self.time = time;
        self.partition.on_tick(self.now());
    }

    fn next_wakeup(&self) -> Option<i64> {
        self.partition.next_wakeup(self.now()).map(|time| time.0)
    }

    fn is_fetchable(&self) -> bool {
        self.partition.is_fetchable(self.now(), Offset(self.log_end))
    }

    fn fetch(&mut self, member: &str) -> Vec<Delivery> {
        self.fetch_with(member, WHOLE_BATCHES, 500)
    }

    fn fetch_exactly(&mut self, member: &str, records_max: u64) -> Vec<Delivery> {
        self.fetch_with(member, AcquireMode::RecordLimit, records_max)
    }

    fn fetch_with(&mut self, member: &str, mode: AcquireMode, records_max: u64) -> Vec<Delivery> {
        let now = self.now();
        let end = Offset(self.log_end);
        let mut fetch = Fetch::new(member.into(), mode, records_max);
        while let Some(offset) = self.partition.next_offset(now, &mut fetch, end) {
            let found = self.log.iter().find(|batch| batch.offsets.end > offset.0);
            let batch = found.map_or(LogBatch::missing(offset..end), |batch| {
                let first = Offset(batch.offsets.start);
                let last = Offset(batch.offsets.end - 1);
                let is_decoded = self.partition.needs_due_times(first, last);
                self.decoded_batches += usize::from(is_decoded);
                let due_times = if is_decoded { &batch.due_times[..] } else { &[] };
                let is_deliverable = batch.is_deliverable;
                LogBatch { first, last, max_timestamp: batch.timestamp, is_deliverable, due_times }
            });
            let before = fetch.records();
            assert_eq!(self.partition.acquire(now, &mut fetch, &batch), fetch.records() > before);
        }
        fetch.acquired().iter().map(|range| (range.first.0, range.last.0, range.delivery_count)).collect()
    }

    fn try_acknowledge(
        &mut self,
        member: &str,
        ranges: &[(i64, i64, &[i8])],
    ) -> Result<WriteId, AcknowledgeError> {
        let ranges: Vec<_> = (ranges.iter())
            .map(|&(first, last, types)| Acknowledgement { first: Offset(first), last: Offset(last), types })
            .collect();
        self.partition.acknowledge(self.now(), member, &ranges, true)
    }

    /// Acknowledges a range, and commits the write.
    fn acknowledge(&mut self, member: &str, first: i64, last: i64, code: i8) {
        let write = self.try_acknowledge(member, &[(first, last, &[code])]).unwrap();
        self.commit_all();
        assert!(self.partition.is_committed(write));
    }

    fn commit(&mut self, write: &StateWrite) {
        self.stored.batches = merge(&self.stored.batches, &write.batches, write.start_offset);
        self.stored.start_offset = Some(write.start_offset);
        self.complete_count = write.complete_count;
        self.partition.on_written();
    }

    fn commit_all(&mut self) {
        while let Some(write) = self.partition.take_write() {
            self.commit(&write);
        }
    }

    /// Another leader takes over.
    fn reload(&mut self) {
        let config = *self.partition.config();
        self.partition = SharePartition::load(config, LeaderEpoch(2), &self.stored, Offset(self.log_end));
    }

    fn start_offset(&self) -> i64 {
        self.partition.start_offset().0
    }

    /// The lag, as DescribeShareGroupOffsets computes it.
    fn lag(&self) -> i64 {
        self.log_end - self.stored.start_offset.unwrap().0 - i64::from(self.complete_count)
    }
}

fn state_batch(first: i64, last: i64, state: DeliveryState, delivery_count: i16) -> StateBatch {
    StateBatch { first: Offset(first), last: Offset(last), state, delivery_count, due: None }
}

fn with_locks(record_locks_max: u64) -> PartitionConfig {
    PartitionConfig { record_locks_max, ..PartitionConfig::default() }
}

fn with_dead_letters() -> PartitionConfig {
    PartitionConfig { has_dead_letter_topic: true, delivery_count_limit: 2, ..PartitionConfig::default() }
}

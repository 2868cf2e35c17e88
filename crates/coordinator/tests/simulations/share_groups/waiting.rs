//! Many records that wait, each with its own due time, between records that are due at once.

use std::sync::Arc;

use klamm_coordinator::share::partition::{
    Acknowledgement, AcquireMode, AcquiredRange, Delays, Fetch, LogBatch, Now, PartitionConfig,
    SharePartition,
};
use klamm_coordinator::share::state::{ShareShard, StateConfig, StateOperation};
use klamm_coordinator::{Context, Effects, RequestId, Shard};
use klamm_types::{LeaderEpoch, Offset, SplitMix64, Timestamp};

use super::history::key;
use super::member::ACCEPT;
use super::replicated::image;

const BATCH_RECORDS: i64 = 100;
/// The due times are spread over this time, which begins at 1.
const SPREAD_MS: u64 = 2000;

/// The record at an even offset has a random due time. The others have none, so no two waiting records are
/// adjacent.
fn due(offset: i64) -> i64 {
    if offset % 2 == 0 {
        1 + SplitMix64::new(offset.cast_unsigned()).below(SPREAD_MS).cast_signed()
    } else {
        0
    }
}

/// A leader and a share coordinator, with both clocks at `context.wall`.
struct Queue {
    partition: SharePartition,
    states: ShareShard,
    context: Context,
    log_end: Offset,
}

impl Queue {
    fn new(waiting: i64) -> Self {
        let time = Timestamp(0);
        let context = Context {
            now: time,
            wall: time,
            agreed: Some(time),
            random: 0,
            next_offset: Offset(0),
            image: Arc::new(image()),
        };
        let mut states = ShareShard::new(StateConfig::default());
        let operation =
            StateOperation::Initialize { state_epoch: 1, start_offset: Some(Offset(0)), issued_at: None };
        states.on_request(&context, RequestId(0), (key(0), operation), &mut Effects::default());
        Self { partition: load(&states), states, context, log_end: Offset(2 * waiting) }
    }

    fn now(&self) -> Now {
        Now { monotonic: self.context.wall, wall: self.context.wall }
    }

    /// Fetches and accepts all that is due. Checks that each record comes exactly at its time, and returns
    /// their number.
    fn consume(&mut self) -> i64 {
        let mut consumed = 0;
        while self.partition.is_fetchable(self.now(), self.log_end) {
            let acquired = self.fetch();
            for offset in acquired.iter().flat_map(|range| range.first.0..=range.last.0) {
                assert_eq!(due(offset), self.context.wall.0, "offset {offset}");
                consumed += 1;
            }
            let accept = |range: &AcquiredRange| Acknowledgement {
                first: range.first,
                last: range.last,
                types: &[ACCEPT],
            };
            let accepts: Vec<_> = acquired.iter().map(accept).collect();
            self.partition.acknowledge(self.now(), "a", &accepts, false).unwrap();
            if let Some(write) = self.partition.take_write() {
                let mut effects = Effects::default();
                self.states.on_request(
                    &self.context,
                    RequestId(0),
                    (key(0), StateOperation::Write(write)),
                    &mut effects,
                );
                assert!(effects.responses[0].1.is_ok());
                self.partition.on_written();
            }
        }
        consumed
    }

    fn fetch(&mut self) -> Vec<AcquiredRange> {
        let now = self.now();
        let mut fetch = Fetch::new("a".into(), AcquireMode::RecordLimit, 500);
        while let Some(offset) = self.partition.next_offset(now, &mut fetch, self.log_end) {
            let first = Offset(offset.0 - offset.0 % BATCH_RECORDS);
            let last = first.plus(BATCH_RECORDS - 1);
            let mut due_times = Vec::new();
            if self.partition.needs_due_times(first, last) {
                due_times.extend((first.0..=last.0).map(|offset| (Offset(offset), Timestamp(due(offset)))));
            }
            let batch = LogBatch {
                first,
                last,
                max_timestamp: Timestamp(0),
                is_deliverable: true,
                due_times: &due_times,
            };
            self.partition.acquire(now, &mut fetch, &batch);
        }
        fetch.acquired().to_vec()
    }
}

fn load(states: &ShareShard) -> SharePartition {
    let delays = Delays { delivery_delay_max_ms: 60_000, ..Delays::default() };
    let config = PartitionConfig { delays, ..PartitionConfig::default() };
    SharePartition::load(config, LeaderEpoch(1), &states.state(&key(0)).unwrap(), Offset(0))
}

/// Calls `while_waiting` when all records wait. The leader changes when a quarter of the time has passed.
fn deliver_on_time(waiting: i64, while_waiting: impl FnOnce()) {
    let mut queue = Queue::new(waiting);
    assert_eq!(queue.consume(), waiting, "waiting records do not hold up the others");
    assert_eq!(queue.partition.stats(queue.now()).waiting.cast_signed(), waiting);
    while_waiting();
    let mut left = waiting;
    while let Some(wakeup) = queue.partition.next_wakeup(queue.now()) {
        queue.context.wall = wakeup;
        if wakeup.0.cast_unsigned() == SPREAD_MS / 4 {
            queue.partition = load(&queue.states);
        }
        queue.partition.on_tick(queue.now());
        left -= queue.consume();
        if wakeup.0 % 100 == 1 {
            let bytes = queue.partition.stats(queue.now()).pending_bytes.cast_signed();
            assert!(bytes <= 24 * left + 8 * waiting, "{bytes} bytes for {left} records");
        }
    }
    assert_eq!(left, 0);
    assert_eq!(queue.states.summary(&key(0)).unwrap().start_offset, Some(queue.log_end));
}

#[test]
fn twenty_thousand_waiting_records_come_on_time() {
    deliver_on_time(20_000, || {});
}

/// Measures the whole process, so no other test may run in it.
#[test]
#[cfg(target_os = "linux")]
#[ignore = "a long campaign"]
fn a_million_waiting_records_come_on_time_and_take_at_most_50_megabytes() {
    let resident_bytes = || {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        1024 * line.trim_end_matches("kB").trim().parse::<i64>().unwrap()
    };
    let before = resident_bytes();
    deliver_on_time(1_000_000, || {
        let bytes = resident_bytes() - before;
        println!("the leader and the share coordinator take {bytes} bytes");
        assert!(bytes <= 50_000_000);
    });
}

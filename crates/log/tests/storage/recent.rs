//! Small appends are read from memory for a moment, and always as the file has them.

use std::sync::Arc;
use std::time::Duration;

use klamm_log::fs::{MemoryFs, Operation, read_up_to_at};
use klamm_log::{AppendOrigin, FetchIsolation, Log, LogManager, LogSlice, ManagerOptions};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_types::{
    BrokerId, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName, TopicPartition,
};
use proptest::prelude::*;

const NOW: Timestamp = Timestamp(1_700_000_000_000);

fn open(fs: &MemoryFs) -> LogManager {
    let options = ManagerOptions::new(vec!["/data".into()], BrokerId(1), "cluster");
    LogManager::open(Arc::new(fs.clone()), options, &|_| Arc::default(), NOW).unwrap().0
}

fn create(manager: &LogManager, number: i32) -> Arc<Log> {
    let partition = TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(number));
    manager.create(&partition, TopicId([1; 16]), Arc::default(), NOW).unwrap()
}

fn append(log: &Log, value: &[u8]) -> Offset {
    let mut builder = BatchBuilder::new(Compression::NONE);
    builder.append(&NewRecord::new(NOW, None, Some(value))).unwrap();
    log.append_as_leader(&builder.build().unwrap(), LeaderEpoch(0), AppendOrigin::Client, NOW)
        .unwrap()
        .first_offset
}

fn read(log: &Log, offset: Offset, isolation: FetchIsolation) -> LogSlice {
    log.read(offset, 1 << 20, isolation).unwrap().slice.unwrap()
}

fn is_in_memory(fs: &MemoryFs, log: &Log, offset: Offset) -> bool {
    let slice = read(log, offset, FetchIsolation::LogEnd);
    let reads = fs.calls(Operation::Read);
    slice.to_vec().unwrap();
    fs.calls(Operation::Read) == reads
}

#[test]
fn the_journal_followers_and_consumers_do_not_read_the_file() {
    let fs = MemoryFs::new();
    let manager = open(&fs);
    let log = create(&manager, 0);
    append(&log, b"first");
    log.flush().unwrap();
    let reads = fs.calls(Operation::Read);
    for _ in 0..100 {
        let committed = append(&log, &[1; 1000]);
        let uncommitted = append(&log, &[2; 1000]);
        let both = read(&log, committed, FetchIsolation::LogEnd).to_vec().unwrap();
        manager.flush_queue(&log).unwrap().request(&log);
        assert!(log.wait_flushed(log.log_end_offset(), Duration::from_secs(60)));
        log.advance_high_watermark(uncommitted);
        assert_eq!(
            read(&log, committed, FetchIsolation::HighWatermark).to_vec().unwrap(),
            both[..both.len() / 2]
        );
    }
    assert_eq!(fs.calls(Operation::Read), reads);
}

#[test]
fn the_memory_is_limited_and_idle_logs_give_it_back() {
    let fs = MemoryFs::new();
    let manager = open(&fs);
    let logs: Vec<_> = (0..30).map(|number| create(&manager, number)).collect();
    for log in &logs {
        (0..32).for_each(|_| _ = append(log, &[1; 7800]));
    }
    assert_eq!(logs.iter().filter(|log| is_in_memory(&fs, log, Offset::ZERO)).count(), 16);
    manager.tick(NOW.plus_millis(1000)).unwrap();
    assert!(!logs.iter().any(|log| is_in_memory(&fs, log, Offset(31))));
    assert!(logs.iter().all(|log| is_in_memory(&fs, log, append(log, &[1; 7800]))));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Few sizes make it likely that a new batch takes exactly the place of a truncated one.
    #[test]
    fn any_part_of_a_read_has_the_bytes_of_the_file(
        steps in prop::collection::vec((0..12_i64, prop::sample::select(&[9, 9, 9, 700, 9000][..]), 0..900_usize), 60)
    ) {
        let manager = open(&MemoryFs::new());
        let log = create(&manager, 0);
        for (byte, (back, len, start)) in (0..).zip(steps) {
            let offset = Offset((log.log_end_offset().0 - back).max(0));
            if back < 3 {
                log.truncate_to(offset, NOW).unwrap();
            }
            append(&log, &vec![byte; len]);
            let whole = read(&log, offset, FetchIsolation::LogEnd);
            prop_assert_eq!(&whole.to_vec().unwrap()[..8], offset.0.to_be_bytes());
            for slice in [whole.part(start..start * 2), whole] {
                let mut stored = vec![0; slice.len()];
                read_up_to_at(slice.source().file().as_ref(), &mut stored, slice.position()).unwrap();
                prop_assert_eq!(slice.to_vec().unwrap(), stored);
            }
        }
    }
}

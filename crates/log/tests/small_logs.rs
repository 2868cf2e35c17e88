//! What a partition with few records costs, of which a node may have a hundred thousand.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::fs::{CrashPlan, LogFs as _, MemoryFs, Operation, read_file, write_file};
use klamm_log::{AppendOrigin, Log, LogManager, ManagerOptions};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId,
    TopicName, TopicPartition,
};

const NOW: Timestamp = Timestamp(1_700_000_000_000);
const TOPIC: TopicId = TopicId([1; 16]);
const FILES: [&str; 4] = [
    "00000000000000000000.index",
    "00000000000000000000.log",
    "leader-epoch-checkpoint",
    "partition.metadata",
];

fn open(fs: &MemoryFs, dirs: &[&str]) -> LogManager {
    let options = ManagerOptions::new(dirs.iter().map(PathBuf::from).collect(), BrokerId(1), "cluster");
    LogManager::open(Arc::new(fs.clone()), options, &|_| Arc::default(), NOW).unwrap().0
}

fn partition(number: i32) -> TopicPartition {
    TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(number))
}

fn create(manager: &LogManager, number: i32) -> Arc<Log> {
    manager.create(&partition(number), TOPIC, Arc::default(), NOW).unwrap()
}

fn append_with(log: &Log, mut builder: BatchBuilder, len: usize) {
    builder.append(&NewRecord::new(NOW, None, Some(&vec![b'v'; len]))).unwrap();
    log.append_as_leader(&builder.build().unwrap(), LeaderEpoch(0), AppendOrigin::Client, NOW).unwrap();
    log.flush().unwrap();
}

fn append(log: &Log, len: usize) {
    append_with(log, BatchBuilder::new(Compression::NONE), len);
}

fn files(fs: &MemoryFs) -> Vec<String> {
    fs.list(Path::new("/a/orders-0")).unwrap().into_iter().map(|entry| entry.name).collect()
}

fn syncs(fs: &MemoryFs) -> u64 {
    fs.calls(Operation::SyncData) + fs.calls(Operation::SyncDir)
}

fn power_cut(fs: &MemoryFs) -> MemoryFs {
    fs.crash_point().power_cut(&CrashPlan::nothing_pending())
}

#[test]
fn a_first_record_takes_four_files_and_four_syncs() {
    let fs = MemoryFs::new();
    let manager = open(&fs, &["/a"]);
    let logs: Vec<_> = (0..10).map(|number| create(&manager, number)).collect();
    let before = syncs(&fs);
    for log in &logs {
        append(log, 100);
        assert_eq!(log.checkpoint().unwrap(), Offset(1));
    }
    assert_eq!(syncs(&fs) - before, 10 * 4 + 1, "one sync has the names of all partitions");
    assert_eq!(files(&fs), FILES);
    // No earlier sync has the name of this one.
    append(&create(&manager, 10), 100);
    let fs = power_cut(&fs);
    let manager = open(&fs, &["/a"]);
    for number in 0..=10 {
        let log = manager.get(&partition(number)).unwrap();
        assert_eq!((log.topic_id(), log.log_end_offset()), (Some(TOPIC), Offset(1)), "{number}");
    }
    assert_eq!(files(&fs), FILES[1..], "recovery creates no empty indexes");
    manager.shut_down(BrokerEpoch(1)).unwrap();
    assert_eq!(files(&fs).len(), 6, "Kafka expects indexes and a snapshot after a clean shutdown");
}

#[test]
fn a_log_gets_its_indexes_and_a_snapshot_when_it_grows() {
    let fs = MemoryFs::new();
    let manager = open(&fs, &["/a"]);
    let log = create(&manager, 0);
    append(&log, 5_000);
    log.checkpoint().unwrap();
    assert_eq!(files(&fs), FILES);
    append(&log, 100);
    log.checkpoint().unwrap();
    assert_eq!(files(&fs).len(), 6);
    let times = read_file(&power_cut(&fs), Path::new("/a/orders-0/00000000000000000000.timeindex"), 100);
    assert_eq!(times.unwrap().len(), 12);
}

#[test]
fn the_empty_time_index_of_a_shutdown_gets_a_durable_name_with_its_first_entry() {
    let fs = MemoryFs::new();
    let manager = open(&fs, &["/a"]);
    append(&create(&manager, 0), 5_000);
    manager.shut_down(BrokerEpoch(1)).unwrap();
    let manager = open(&fs, &["/a"]);
    let log = manager.get(&partition(0)).unwrap();
    append(&log, 100);
    log.checkpoint().unwrap();
    let times = read_file(&power_cut(&fs), Path::new("/a/orders-0/00000000000000000000.timeindex"), 100);
    assert_eq!(times.unwrap().len(), 12);
}

#[test]
fn a_small_log_with_a_producer_has_a_snapshot() {
    let fs = MemoryFs::new();
    let manager = open(&fs, &["/a"]);
    let log = create(&manager, 0);
    append_with(&log, BatchBuilder::new(Compression::NONE).producer(ProducerId(7), ProducerEpoch(0), 0), 100);
    log.checkpoint().unwrap();
    assert!(files(&fs).contains(&"00000000000000000001.snapshot".to_owned()));
}

#[test]
fn the_checkpoint_of_a_small_log_empties_an_old_index_and_updates_the_segment_list() {
    let fs = MemoryFs::new();
    let manager = open(&fs, &["/a"]);
    let log = create(&manager, 0);
    let times = Path::new("/a/orders-0/00000000000000000000.timeindex");
    write_file(&fs, times, &[1; 12]).unwrap();
    append(&log, 100);
    log.note_removed(Offset(1));
    manager.shut_down(BrokerEpoch(1)).unwrap();
    let fs = power_cut(&fs);
    assert!(read_file(&fs, times, 100).unwrap().is_empty());
    let manager = open(&fs, &["/a"]);
    assert_eq!(manager.get(&partition(0)).unwrap().removed_end(), Offset(1));
}

#[test]
fn a_new_log_goes_where_the_fewest_are_after_deletions_moves_and_a_restart() {
    let fs = MemoryFs::new();
    let manager = open(&fs, &["/a", "/b"]);
    let places = |manager: &LogManager, numbers: std::ops::Range<i32>| -> String {
        numbers.map(|number| create(manager, number).log_dir().path().display().to_string()).collect()
    };
    assert_eq!(places(&manager, 0..4), "/a/b/a/b");
    manager.delete(&partition(1), NOW).unwrap();
    assert_eq!(places(&manager, 4..5), "/b");
    let mut moving = manager.begin_move(&manager.get(&partition(3)).unwrap(), Path::new("/a")).unwrap();
    moving.copy(u64::MAX).unwrap();
    manager.switch(&mut moving, NOW).unwrap().unwrap();
    drop(moving);
    assert_eq!(places(&manager, 5..8), "/b/b/a");
    manager.shut_down(BrokerEpoch(1)).unwrap();
    assert_eq!(places(&open(&fs.crash_point().process_kill(), &["/a", "/b"]), 8..10), "/b/a");
}

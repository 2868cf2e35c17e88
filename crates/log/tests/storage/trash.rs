//! Logs in the trash of a manager: they stay closed and unchanged, and come back after a crash at any step.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use klamm_log::fs::{CrashPlan, LogFs, MemoryFs};
use klamm_log::{FetchIsolation, Log, LogManager, Revival};
use klamm_types::{Offset, PartitionId, TopicId, TopicName, TopicPartition};

use crate::manager::{NOW, append, create, open, partition};

const TOPIC: TopicId = TopicId([1; 16]);

/// A manager with the log `orders-0`, which has the offsets from 4 to 10.
fn filled(fs: &MemoryFs) -> (LogManager, Arc<Log>) {
    let (manager, _) = open(fs, &["/a"]);
    let log = create(&manager, 0);
    (0..10).for_each(|_| _ = append(&log).unwrap());
    log.advance_high_watermark(Offset(10));
    log.advance_log_start(Offset(4)).unwrap();
    log.checkpoint().unwrap();
    manager.tick(NOW.plus_millis(6_000)).unwrap();
    (manager, log)
}

fn content(log: &Log) -> (Offset, Offset, Vec<u8>) {
    let read = log.read(log.log_start_offset(), 1 << 20, FetchIsolation::LogEnd).unwrap();
    (log.log_start_offset(), log.high_watermark(), read.slice.unwrap().to_vec().unwrap())
}

fn revive(manager: &LogManager, name: &str) -> Arc<Log> {
    let name = TopicName::new(name).unwrap();
    let partitions = BTreeSet::from([PartitionId(0)]);
    manager
        .revive(&Revival { topic_id: TOPIC, name: name.clone(), partitions, config: Arc::default() }, NOW)
        .unwrap();
    manager.get(&TopicPartition::new(name, PartitionId(0))).unwrap()
}

#[test]
fn a_log_survives_a_power_cut_at_every_step_into_and_out_of_the_trash() {
    let fs = MemoryFs::new();
    let (manager, log) = filled(&fs);
    let expected = content(&log);
    fs.record();
    manager.move_to_trash(&partition(0), TOPIC, "seen").unwrap();
    let successor = manager.create(&partition(0), TopicId([2; 16]), Arc::default(), NOW).unwrap();
    append(&successor).unwrap();
    successor.flush().unwrap();
    assert_eq!(content(&revive(&manager, "archive")), expected);
    let mut points = fs.crash_points();
    let mut trashed_states = 0;
    while let Some(point) = points.next() {
        for plan in [CrashPlan::nothing_pending(), CrashPlan::everything_pending(), CrashPlan::masked(0x5555)]
        {
            let (manager, report) = open(&point.power_cut(&plan), &["/a"]);
            assert!(!report.lacks_dir, "{report:?}");
            let log =
                manager.logs().into_iter().find(|log| log.topic_id() == Some(TOPIC)).unwrap_or_else(|| {
                    trashed_states += 1;
                    assert_eq!(manager.trashed_logs(TOPIC)[0].evidence(), Some("seen"));
                    revive(&manager, "other")
                });
            assert_eq!(content(&log), expected, "at {}", point.position());
            assert!(log.damage().is_empty() && manager.trashed_topics().is_empty());
        }
    }
    assert!(trashed_states > 20, "{trashed_states}");
}

#[test]
fn a_log_in_the_trash_has_no_open_file_and_comes_back_without_its_note() {
    let fs = MemoryFs::new();
    let (manager, log) = filled(&fs);
    let bytes = log.size_bytes();
    let trashed = manager.move_to_trash(&partition(0), TOPIC, "seen").unwrap();
    drop(log);
    assert_eq!((manager.open_files(), manager.count()), (0, 0));
    drop(manager);
    fs.flip(&trashed.path.join("trash-note"), 50, 1).unwrap();
    let (manager, _) = open(&fs, &["/a"]);
    assert_eq!(manager.trash_bytes(Path::new("/a"))[&TOPIC], bytes);
    assert_eq!(manager.trashed_logs(TOPIC)[0].evidence(), None);
    assert_eq!(revive(&manager, "orders").log_end_offset(), Offset(10));
}

#[test]
fn an_erased_log_goes_at_the_next_tick_and_does_not_look_lost() {
    let fs = MemoryFs::new();
    let (manager, _) = filled(&fs);
    let trashed = manager.move_to_trash(&partition(0), TOPIC, "").unwrap();
    manager.erase_trashed(&trashed, NOW).unwrap();
    manager.tick(NOW).unwrap();
    assert!(fs.list(Path::new("/a")).unwrap().iter().all(|entry| !entry.stat.is_dir));
    let (manager, report) = open(&fs.crash_point().power_cut(&CrashPlan::everything_pending()), &["/a"]);
    assert!(!report.lacks_dir && manager.trashed_topics().is_empty(), "{report:?}");
}

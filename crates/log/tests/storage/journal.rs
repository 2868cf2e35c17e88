//! The journal of a log directory, with many logs and the threads that flush them. The crash enumeration of `storage`
//! covers it with one log.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::checkpoint::{LEADER_EPOCH_FILE, read_epochs};
use klamm_log::fs::{CrashPlan, LogFs as _, MemoryFs, OpenMode, Operation, read_file, write_file};
use klamm_log::inspect::{Finding, Problem, verify};
use klamm_log::{
    AppendOrigin, FlushListener, GroupFlush, JOURNAL_FILE, Journal, JournalLimits, JournalReplay, Log,
    LogManager, ManagerOptions,
};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName, TopicPartition,
};

const NOW: Timestamp = Timestamp(1_700_000_000_000);
const DIR: &str = "/data";

fn open(fs: &MemoryFs, journal: JournalLimits) -> (LogManager, JournalReplay) {
    let options = ManagerOptions { journal, ..ManagerOptions::new(vec![DIR.into()], BrokerId(1), "cluster") };
    let (manager, report) =
        LogManager::open(Arc::new(fs.clone()), options, &|_| Arc::default(), NOW).unwrap();
    let replayed = report.dirs[0].result.as_ref().unwrap().journal;
    (manager, replayed)
}

fn partition(number: i32) -> TopicPartition {
    TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(number))
}

/// A log with one record, after its first flush, which never uses the journal.
fn create(manager: &LogManager, number: i32) -> Arc<Log> {
    let log = manager.create(&partition(number), TopicId([1; 16]), Arc::default(), NOW).unwrap();
    append_durably(manager, &[Arc::clone(&log)], 10);
    log
}

fn append(log: &Log, len: usize) {
    let mut builder = BatchBuilder::new(Compression::NONE);
    builder.append(&NewRecord::new(NOW, None, Some(&vec![b'v'; len]))).unwrap();
    let epoch = log.leader_epochs().latest().map_or(LeaderEpoch(0), |latest| latest.epoch);
    log.append_as_leader(&builder.build().unwrap(), epoch, AppendOrigin::Client, NOW).unwrap();
}

/// Appends a record of `len` bytes to each log, and waits until the manager's threads have flushed them.
fn append_durably(manager: &LogManager, logs: &[Arc<Log>], len: usize) {
    for log in logs {
        append(log, len);
        manager.flush_queue(log).unwrap().request(log);
    }
    for log in logs {
        assert!(log.wait_flushed(log.log_end_offset(), Duration::from_secs(60)));
    }
}

fn after_power_cut(fs: &MemoryFs) -> MemoryFs {
    fs.crash_point().power_cut(&CrashPlan::nothing_pending())
}

fn ends(manager: &LogManager) -> Vec<i64> {
    manager.logs().iter().map(|log| log.log_end_offset().0).collect()
}

fn has_journal(fs: &MemoryFs) -> bool {
    fs.stat(&Path::new(DIR).join(JOURNAL_FILE)).unwrap().is_some()
}

#[test]
fn small_flushes_survive_a_power_cut_although_their_segments_were_not_synced() {
    let fs = MemoryFs::new();
    let (manager, _) = open(&fs, JournalLimits::default());
    let logs: Vec<_> = (0..20).map(|number| create(&manager, number)).collect();
    (0..5).for_each(|_| append_durably(&manager, &logs, 100));

    let (recovered, replayed) = open(&after_power_cut(&fs), JournalLimits::default());
    assert_eq!(
        (ends(&recovered), replayed),
        (vec![6; 20], JournalReplay { segments: 20, is_damaged: false })
    );

    let disk = after_power_cut(&fs);
    disk.remove_file(&Path::new(DIR).join(JOURNAL_FILE)).unwrap();
    assert_eq!(ends(&open(&disk, JournalLimits::default()).0), [1; 20], "only the journal was synced");
}

/// After a failover, every partition has a new epoch, and a file for each would delay its first records.
#[test]
fn a_new_leader_epoch_costs_no_sync_until_the_next_checkpoint() {
    let fs = MemoryFs::new();
    let (manager, _) = open(&fs, JournalLimits::default());
    let log = create(&manager, 0);
    let checkpoint = || {
        let point = log.checkpoint().unwrap();
        log.log_dir().store_recovery_points([(partition(0), Some(point))]).unwrap();
    };
    let epochs_after_power_cut = || {
        let disk = after_power_cut(&fs);
        let stored = read_epochs(&disk, &Path::new(DIR).join("orders-0").join(LEADER_EPOCH_FILE)).unwrap();
        (stored, open(&disk, JournalLimits::default()).0.logs()[0].leader_epochs())
    };
    append_durably(&manager, &[Arc::clone(&log)], 100);
    checkpoint();
    let (old, syncs) = (log.leader_epochs(), fs.calls(Operation::SyncData));
    assert!(log.assign_epoch_start(LeaderEpoch(4)));
    append_durably(&manager, &[Arc::clone(&log)], 100);
    assert_eq!(fs.calls(Operation::SyncData) - syncs, 1);
    assert_eq!(epochs_after_power_cut(), (old, log.leader_epochs()));
    let findings = verify(&fs, Path::new(DIR)).unwrap().findings;
    let disagrees = |finding: &Finding| matches!(finding.problem, Problem::EpochDisagrees { .. });
    assert!(!findings.iter().any(disagrees), "{findings:?}");
    checkpoint();
    assert_eq!(epochs_after_power_cut(), (log.leader_epochs(), log.leader_epochs()));
}

#[test]
fn large_flushes_are_written_once() {
    let fs = MemoryFs::new();
    let (manager, _) = open(&fs, JournalLimits::default());
    let logs = [create(&manager, 0)];
    let syncs = fs.calls(Operation::SyncData);
    append_durably(&manager, &logs, 200_000);
    assert_eq!((fs.calls(Operation::SyncData) - syncs, has_journal(&fs)), (1, false));
}

#[test]
fn a_full_journal_grows_and_is_reused_and_nothing_is_lost() {
    let fs = MemoryFs::new();
    let limits = JournalLimits { file_bytes_max: 8_000, grown_bytes_max: 16_000, ..JournalLimits::default() };
    let (manager, _) = open(&fs, limits);
    let logs: Vec<_> = (0..8).map(|number| create(&manager, number)).collect();
    for end in 2..60 {
        append_durably(&manager, &logs, 150);
        let (recovered, replayed) = open(&after_power_cut(&fs), limits);
        assert_eq!((ends(&recovered), replayed.is_damaged), (vec![end; 8], false));
    }
    assert_eq!(fs.stat(&Path::new(DIR).join(JOURNAL_FILE)).unwrap().unwrap().len, limits.grown_bytes_max);
}

/// The end of the previous lap according to the journal's header; 0 if there is none.
pub(crate) fn previous_lap_end(fs: &MemoryFs) -> usize {
    let file = read_file(fs, &Path::new(DIR).join(JOURNAL_FILE), u64::MAX).unwrap();
    u64::from_be_bytes(file[46..54].try_into().unwrap()) as usize
}

#[test]
fn the_threads_reclaim_a_journal_of_many_segments_and_nothing_is_lost() {
    let fs = MemoryFs::new();
    let limits = JournalLimits { file_bytes_max: 8_000, grown_bytes_max: 64_000, ..JournalLimits::default() };
    let (manager, _) = open(&fs, limits);
    let logs: Vec<_> = (0..20).map(|number| create(&manager, number)).collect();
    let mut rounds_with_two_laps = 0;
    for end in 2..1_000 {
        append_durably(&manager, &logs, 20);
        let disk = after_power_cut(&fs);
        rounds_with_two_laps += usize::from(previous_lap_end(&disk) > 0);
        let (recovered, replayed) = open(&disk, limits);
        assert_eq!((ends(&recovered), replayed.is_damaged), (vec![end; 20], false));
        if rounds_with_two_laps == 20 {
            return;
        }
    }
    panic!("the journal was reset instead");
}

#[test]
fn a_journal_that_is_reclaimed_in_time_never_fills_and_reports_damage_in_both_laps() {
    let fs = MemoryFs::new();
    let limits = JournalLimits { file_bytes_max: 8_000, grown_bytes_max: 8_000, ..JournalLimits::default() };
    let (manager, _) = open(&fs, limits);
    let logs = [create(&manager, 0), create(&manager, 1)];
    // The manager's threads may still hold the logs' locks for flushes, and a group flush does not wait for these.
    logs.iter().for_each(|log| _ = log.flush().unwrap());
    let (journal, _) = Journal::open(logs[0].log_dir(), limits).unwrap();
    logs.iter().for_each(|log| log.use_journal(&journal));
    let mut group = GroupFlush::new(Arc::clone(&journal));
    let mut flush = |times| {
        for _ in 0..times {
            logs.iter().for_each(|log| append(log, 100));
            assert!(group.flush(&logs).unwrap().logs.is_empty());
        }
    };
    for round in 0.. {
        flush(5);
        let frames = journal.old_frames().unwrap();
        assert!(journal.old_frames().is_none(), "one thread reclaims");
        flush(3);
        if round >= 10 && previous_lap_end(&fs) > 0 {
            break;
        }
        journal.reclaim(frames).unwrap();
        assert!(round < 100, "there are never two laps");
    }
    let path = Path::new(DIR).join(JOURNAL_FILE);
    let (recovered, replayed) = open(&after_power_cut(&fs), limits);
    assert_eq!((ends(&recovered), replayed.is_damaged), (ends(&manager), false));
    for position in [30, 600, previous_lap_end(&fs) - 1] {
        let disk = after_power_cut(&fs);
        let mut bytes = read_file(&disk, &path, u64::MAX).unwrap();
        bytes[position] ^= 1;
        write_file(&disk, &path, &bytes).unwrap();
        assert!(open(&disk, limits).1.is_damaged, "byte {position}");
    }
}

#[test]
fn a_partition_that_is_created_again_gets_no_records_of_the_deleted_one() {
    let fs = MemoryFs::new();
    let (manager, _) = open(&fs, JournalLimits::default());
    append_durably(&manager, &[create(&manager, 0), create(&manager, 1)], 100);
    manager.delete(&partition(0), NOW).unwrap();
    create(&manager, 0);
    assert_eq!(ends(&open(&after_power_cut(&fs), JournalLimits::default()).0), [1, 2]);
}

#[test]
fn a_stopped_node_has_all_records_in_its_segments_and_no_journal() {
    let fs = MemoryFs::new();
    let (manager, _) = open(&fs, JournalLimits::default());
    append_durably(&manager, &[create(&manager, 0)], 100);
    assert!(has_journal(&fs));
    manager.shut_down(BrokerEpoch(1)).unwrap();
    let disk = after_power_cut(&fs);
    assert!(!has_journal(&disk));
    assert_eq!(open(&disk, JournalLimits::default()).0.logs()[0].log_end_offset(), Offset(2));
}

#[test]
fn a_flipped_bit_is_reported_in_every_frame() {
    let fs = MemoryFs::new();
    let (manager, _) = open(&fs, JournalLimits::default());
    let logs = [create(&manager, 0)];
    (0..3).for_each(|_| append_durably(&manager, &logs, 1_000));
    let path = Path::new(DIR).join(JOURNAL_FILE);
    // In the header, in each frame, and after the last one.
    for (position, is_damaged) in [(12, true), (1_000, true), (2_000, true), (3_000, true), (9_000, false)] {
        let disk = after_power_cut(&fs);
        let mut bytes = read_file(&disk, &path, u64::MAX).unwrap();
        bytes[position] ^= 1;
        write_file(&disk, &path, &bytes).unwrap();
        assert_eq!(open(&disk, JournalLimits::default()).1.is_damaged, is_damaged, "byte {position}");
    }
}

#[test]
fn a_journal_that_is_shortened_or_removed_is_reported_until_the_broker_has_registered() {
    let fs = MemoryFs::new();
    let (manager, _) = open(&fs, JournalLimits::default());
    let logs = [create(&manager, 0)];
    // Enough to extend the file a second time.
    (0..10).for_each(|_| append_durably(&manager, &logs, 10_000));
    let path = Path::new(DIR).join(JOURNAL_FILE);
    for len in [None, Some(0), Some(512), Some(5_000), Some(70_000)] {
        let disk = after_power_cut(&fs);
        match len {
            Some(len) => disk.open(&path, OpenMode::Write).unwrap().set_len(len).unwrap(),
            None => disk.remove_file(&path).unwrap(),
        }
        let (recovered, replayed) = open(&disk, JournalLimits::default());
        assert!(replayed.is_damaged && ends(&recovered)[0] < 11, "{len:?}");
        let is_lossy_after_another_crash = || {
            let options = ManagerOptions::new(vec![DIR.into()], BrokerId(1), "cluster");
            let disk = Arc::new(after_power_cut(&disk));
            LogManager::open(disk, options, &|_| Arc::default(), NOW).unwrap().1.lacks_dir
        };
        assert!(is_lossy_after_another_crash(), "{len:?}");
        recovered.remember_dirs().unwrap();
        assert!(!is_lossy_after_another_crash(), "{len:?}");
    }
}

#[test]
fn a_journal_without_a_recorded_length_is_replayed() {
    let fs = MemoryFs::new();
    let (manager, _) = open(&fs, JournalLimits::default());
    append_durably(&manager, &[create(&manager, 0)], 100);
    let disk = after_power_cut(&fs);
    disk.remove_file(&Path::new(DIR).join("append-journal-length")).unwrap();
    let (recovered, replayed) = open(&disk, JournalLimits::default());
    assert_eq!((ends(&recovered), replayed.is_damaged), (vec![2], false));
}

#[test]
fn the_records_of_a_deleted_log_leave_the_journal_and_those_of_others_stay() {
    let fs = MemoryFs::new();
    let (manager, _) = open(&fs, JournalLimits::default());
    let logs = [create(&manager, 0), create(&manager, 1)];
    let has_value = |len: usize| {
        let journal = read_file(&fs, &Path::new(DIR).join(JOURNAL_FILE), 1 << 30).unwrap();
        journal.split(|byte| *byte != b'v').any(|run| run.len() >= len)
    };
    append_durably(&manager, &logs[..1], 1_000);
    manager.delete(&partition(0), NOW).unwrap();
    append_durably(&manager, &logs[1..], 20);
    assert!(has_value(500));
    manager.tick(NOW.plus_millis(300_000)).unwrap();
    assert!(!has_value(30));
    append_durably(&manager, &logs[1..], 20);
    let (recovered, replayed) = open(&after_power_cut(&fs), JournalLimits::default());
    assert_eq!((ends(&recovered), replayed.is_damaged), (vec![3], false));
}

#[test]
fn checkpoints_run_although_flushes_always_wait() {
    let options = ManagerOptions {
        journal: JournalLimits { flush_bytes_max: 0, ..JournalLimits::default() },
        flush_threads_per_dir: 1,
        ..ManagerOptions::new(vec![DIR.into()], BrokerId(1), "cluster")
    };
    let (manager, _) =
        LogManager::open(Arc::new(MemoryFs::new()), options, &|_| Arc::default(), NOW).unwrap();
    let logs = [0, 1].map(|number| create(&manager, number));
    for log in &logs {
        let queue = manager.flush_queue(log).unwrap().clone();
        let weak = Arc::downgrade(log);
        log.set_flush_listener(FlushListener(Arc::new(move |_| {
            if let Some(log) = weak.upgrade() {
                append(&log, 10);
                queue.request(&log);
            }
        })));
    }
    append_durably(&manager, &logs, 10);
    manager.tick(NOW.plus_millis(61_000)).unwrap();
    // Each flush takes a turn, so the log ends count the turns.
    let limit = Offset(logs[0].log_end_offset().0 + 100_000);
    while logs.iter().any(|log| log.recovery_point() == Offset::ZERO) && logs[0].log_end_offset() < limit {
        std::thread::yield_now();
    }
    let points = logs.each_ref().map(|log| log.recovery_point());
    logs.iter().for_each(|log| log.set_flush_listener(FlushListener(Arc::new(|_| ()))));
    assert!(!points.contains(&Offset::ZERO), "{points:?}");
}

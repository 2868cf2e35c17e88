//! Flushes on a disk whose throughput is the limit.

use std::sync::Arc;
use std::time::Duration;

use klamm_log::fs::CrashPlan;
use klamm_log::{GroupFlush, Journal, JournalLimits, Log, LogConfig};

use super::bed::{Disk, append, eventually, large_batch};
use super::hooked_fs::Moment;

/// Writes 2 MB/s, as fast as the disk allows, until the log has noticed that.
fn saturate(disk: &Disk, log: &Log) {
    eventually(|| {
        append(log, large_batch(500_000)).unwrap();
        disk.hooks.within(Moment::Sync, ".log", || std::thread::sleep(Duration::from_millis(250)));
        log.flush().unwrap();
        log.log_dir().volume().reached_cap().is_some()
    });
}

#[test]
fn only_tiny_flushes_are_written_twice_near_the_cap() {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    let limits = JournalLimits { unsynced_bytes_max: 1 << 30, ..JournalLimits::default() };
    let (journal, _) = Journal::open(log.log_dir(), limits).unwrap();
    log.use_journal(&journal);
    let mut group = GroupFlush::new(journal);
    let mut takes = |len| {
        append(&log, large_batch(len)).unwrap();
        let is_taken = group.flush(&[Arc::clone(&log)]).unwrap().logs.is_empty();
        log.flush().unwrap();
        is_taken
    };
    assert!(!takes(100), "the first flush syncs the segment's name");
    assert_eq!([takes(16_000), takes(4_000)], [true, true]);
    saturate(&disk, &log);
    assert_eq!([takes(16_000), takes(4_000)], [false, true]);
    assert_eq!(disk.cut(&CrashPlan::nothing_pending()).open().0.log_end_offset(), log.log_end_offset());
}

//! A full disk: operations that need no space must continue to work.

use std::path::Path;

use klamm_log::fs::{CrashPlan, LogFs as _, Operation};
use klamm_log::{AppendError, LogConfig};
use klamm_types::Offset;

use super::bed::{Disk, FIRST_SEGMENT, NOW, append, append_many, batch, large_batch, small_segments};

/// Retention flushed first, and the flush had to write a producer snapshot. So the only operation that frees space
/// failed because there was none.
#[test]
fn retention_frees_room_on_a_full_disk() {
    let disk = Disk::new(LogConfig { retention_bytes: Some(1), ..small_segments() });
    let (log, _) = disk.open();
    append_many(&log, 30, 5);
    log.flush().unwrap();
    append_many(&log, 30, 5);
    log.advance_high_watermark(Offset(300));
    let full = disk.fs.space_used();
    disk.fs.set_capacity(Some(full));
    assert!(log.apply_retention(NOW).unwrap() > 0);
    let later = NOW.plus_millis(log.config().file_delete_delay_ms);
    assert_eq!(log.remove_deleted(later).unwrap(), 0);
    let used = disk.fs.space_used();
    assert!(used < full / 2, "{used} of {full} bytes are still taken");
    append_many(&log, 30, 5);
    assert_eq!(log.flush().unwrap(), Offset(450));
}

/// Each retention changes the leader epochs, so the flush of the next one had to replace their file.
#[test]
fn a_log_at_its_retention_limit_frees_room_on_a_full_disk() {
    let by_size = LogConfig { retention_bytes: Some(1), ..small_segments() };
    let all_by_age = LogConfig { retention_ms: Some(1), ..small_segments() };
    for shorter in [by_size, all_by_age] {
        let disk = Disk::new(LogConfig { retention_bytes: Some(15_000), ..small_segments() });
        let (log, _) = disk.open();
        append_many(&log, 150, 5);
        log.advance_high_watermark(log.flush().unwrap());
        assert!(log.apply_retention(NOW).unwrap() > 0);
        let full = disk.fs.space_used();
        disk.fs.set_capacity(Some(full));
        log.set_config(shorter.into());
        assert!(log.apply_retention(NOW.plus_millis(1_000)).unwrap() > 0);
        let (recovered, _) = disk.cut(&CrashPlan::nothing_pending()).open();
        assert_eq!((recovered.log_end_offset(), recovered.damage()), (Offset(750), Vec::new()));
        log.remove_deleted(NOW.plus_millis(1_000 + log.config().file_delete_delay_ms)).unwrap();
        let used = disk.fs.space_used();
        assert!(used < full / 4, "{used} of {full} bytes are still taken");
    }
}

/// No record follows that would make the name of the next segment durable, and the flush needs room for the epochs.
#[test]
fn the_only_segment_of_an_idle_log_expires_on_a_full_disk() {
    let disk = Disk::new(LogConfig { retention_bytes: Some(1), ..small_segments() });
    let (log, _) = disk.open();
    append_many(&log, 30, 5);
    log.advance_high_watermark(log.flush().unwrap());
    log.apply_retention(NOW).unwrap();
    let later = NOW.plus_millis(log.config().file_delete_delay_ms);
    log.remove_deleted(later).unwrap();
    let epoch = log.latest_epoch();

    disk.fs.set_capacity(Some(disk.fs.space_used()));
    log.set_config(LogConfig { retention_ms: Some(1), ..small_segments() }.into());
    assert_eq!(log.apply_retention(later).unwrap(), 1);
    assert_eq!(log.size_bytes(), 0);
    let after_cut = disk.cut(&CrashPlan::nothing_pending());
    after_cut.fs.set_capacity(Some(0));
    let (recovered, _) = after_cut.open();
    assert_eq!((recovered.log_end_offset(), recovered.damage()), (Offset(150), Vec::new()));
    assert_eq!(recovered.latest_epoch(), epoch);
    // A new leader begins with this.
    assert_eq!(recovered.truncate_to(Offset(150), later).unwrap(), Offset(150));
    let (reopened, _) = after_cut.cut(&CrashPlan::nothing_pending()).open();
    assert_eq!((reopened.log_end_offset(), reopened.damage()), (Offset(150), Vec::new()));

    log.remove_deleted(later.plus_millis(log.config().file_delete_delay_ms)).unwrap();
    append(&log, batch(1)).unwrap();
    assert_eq!(log.flush().unwrap(), Offset(151));
}

/// A producer snapshot that found no room kept records from being called flushed that stood on the disk.
#[test]
fn what_was_appended_is_flushed_on_a_full_disk() {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    append(&log, batch(1)).unwrap();
    log.flush().unwrap();
    append(&log, batch(1)).unwrap();
    disk.fs.set_capacity(Some(disk.fs.space_used()));
    // Both may report the full disk or not, but neither may make the flush depend on files that did not fit.
    let succeeded = (log.checkpoint().is_ok(), log.release().is_ok());
    assert_eq!(log.flushed_end_offset(), Offset(2), "{succeeded:?}");
    append(&log, batch(1)).unwrap();
    assert_eq!(log.flush().unwrap(), Offset(3));
    log.log_dir().check().unwrap();
}

/// The number of writes needed to catch up after `count` checkpoints failed on a full disk.
fn writes_after_vain_checkpoints(count: usize) -> u64 {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    append(&log, batch(1)).unwrap();
    log.flush().unwrap();
    append(&log, batch(1)).unwrap();
    disk.fs.set_capacity(Some(disk.fs.space_used()));
    for _ in 0..count {
        // Each may report the full disk; only the work that it leaves matters.
        let _ = log.release();
    }
    disk.fs.set_capacity(None);
    let before = disk.fs.calls(Operation::Write);
    append(&log, batch(1)).unwrap();
    assert_eq!(log.checkpoint().unwrap(), Offset(3));
    disk.fs.calls(Operation::Write) - before
}

/// Every failed checkpoint added another producer snapshot of the same offset to the next flush, so that memory grew
/// as long as the disk was full.
#[test]
fn checkpoints_on_a_full_disk_do_not_pile_up_work() {
    assert_eq!(writes_after_vain_checkpoints(100), writes_after_vain_checkpoints(1));
}

/// A rejected append must leave nothing behind that a later append or a recovery would fail on.
#[test]
fn a_refused_append_leaves_the_log_as_it_was() {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    append(&log, batch(1)).unwrap();
    disk.fs.set_capacity(Some(disk.fs.space_used()));
    let size = log.size_bytes();
    for _ in 0..3 {
        assert!(matches!(append(&log, large_batch(10_000)), Err(AppendError::Full(_))));
    }
    assert_eq!((log.size_bytes(), log.log_end_offset()), (size, Offset(1)));
    disk.fs.set_capacity(None);
    append(&log, batch(1)).unwrap();
    log.flush().unwrap();
    let file = disk.fs.stat(Path::new(FIRST_SEGMENT)).unwrap().unwrap();
    assert_eq!(file.len, log.size_bytes());
    drop(log);
    let (log, report) = disk.open();
    assert_eq!((log.log_end_offset(), report.truncated_bytes), (Offset(2), 0));
}

//! Damage after the recovery point, in batches that the checkpoint of flushed ends covers.

use std::path::Path;
use std::sync::Arc;

use klamm_log::fs::{CrashPlan, LogFs, MemoryFs, OpenMode, write_all_at};
use klamm_log::inspect::verify;
use klamm_log::{DamagedRange, Log, LogManager};
use klamm_types::Offset;

use crate::manager::{NOW, append, create, open, partition};

const SEGMENT: &str = "/a/orders-0/00000000000000000000.log";

/// A log whose first 20 batches are flushed. Ten more are committed without a flush, as with `write.caching`.
fn partly_flushed(fs: &MemoryFs) -> (LogManager, Arc<Log>) {
    let (manager, _) = open(fs, &["/a"]);
    let log = create(&manager, 0);
    commit(&log, 20);
    log.flush().unwrap();
    commit(&log, 10);
    manager.tick(NOW.plus_millis(5_000)).unwrap();
    assert_eq!((log.recovery_point(), log.flushed_end_offset()), (Offset::ZERO, Offset(20)));
    (manager, log)
}

fn commit(log: &Log, batches: usize) {
    for _ in 0..batches {
        log.advance_high_watermark(append(log).unwrap());
    }
}

/// The damage and the log end that a start finds.
fn recover(fs: &MemoryFs) -> (Vec<DamagedRange>, Offset) {
    let (manager, _) = open(fs, &["/a"]);
    let log = manager.get(&partition(0)).unwrap();
    (log.damage(), log.log_end_offset())
}

fn range(start: i64, end: i64) -> DamagedRange {
    DamagedRange { start: Offset(start), end: Offset(end) }
}

#[test]
fn zeros_are_damage_in_flushed_batches_and_a_torn_write_after_them() {
    let fs = MemoryFs::new();
    let (_manager, log) = partly_flushed(&fs);
    let size = log.size_bytes() / 30;
    for (batch, damage, end) in [(5, vec![range(5, 6)], 30), (19, vec![range(19, 20)], 30), (20, vec![], 20)]
    {
        let killed = fs.crash_point().process_kill();
        let file = killed.open(Path::new(SEGMENT), OpenMode::Write).unwrap();
        write_all_at(file.as_ref(), &vec![0; size as usize], batch * size).unwrap();
        assert_eq!(verify(&killed, Path::new("/a")).unwrap().is_sound(), damage.is_empty(), "batch {batch}");
        assert_eq!(recover(&killed), (damage, Offset(end)), "batch {batch}");
    }
    assert_eq!(recover(&fs.crash_point().power_cut(&CrashPlan::nothing_pending())), (vec![], Offset(20)));
}

#[test]
fn the_offsets_of_a_shortened_segment_are_not_reused() {
    let fs = MemoryFs::new();
    let (_manager, log) = partly_flushed(&fs);
    let killed = fs.crash_point().process_kill();
    killed.open(Path::new(SEGMENT), OpenMode::Write).unwrap().set_len(log.size_bytes() / 3).unwrap();
    assert_eq!(recover(&killed), (vec![range(10, 20)], Offset(20)));
}

#[test]
fn a_crash_during_or_after_a_truncation_leaves_no_damage() {
    let truncations: [fn(&Log); 3] = [
        |log| _ = log.truncate_to(Offset(10), NOW).unwrap(),
        |log| log.truncate_fully_and_start_at(Offset(5), NOW).unwrap(),
        |log| log.truncate_fully_and_start_at(Offset(50), NOW).unwrap(),
    ];
    for truncate in truncations {
        let fs = MemoryFs::new();
        let (_manager, log) = partly_flushed(&fs);
        fs.record();
        truncate(&log);
        commit(&log, 20);
        log.log_dir().store_high_watermark(&partition(0), log.high_watermark()).unwrap();
        let mut points = fs.crash_points();
        while let Some(point) = points.next() {
            let (damage, _) = recover(&point.power_cut(&CrashPlan::nothing_pending()));
            assert_eq!(damage, [], "crash at {}", point.position());
        }
    }
}

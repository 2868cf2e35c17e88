//! Making records durable while others append, wait, delete and fail.

use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use klamm_log::fs::{CrashPlan, FaultKind, FaultRule, LogFs, MemoryFs, Operation};
use klamm_log::{FileCache, FlushListener, JOURNAL_FILE, Log, LogConfig, LogDir};
use klamm_types::Offset;
use parking_lot::Mutex;

use super::bed::{
    Disk, NOW, append, append_many, batch, create, eventually, large_batch, open_in, produced, small_segments,
};
use super::hooked_fs::Moment;

const LONG: Duration = Duration::from_secs(30);

/// The file was marked as unsynced before the write: a flush in between took the mark and not the bytes, and the next
/// flush called them durable without a sync.
#[test]
fn a_flush_in_the_middle_of_an_append_leaves_no_bytes_behind() {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    append(&log, batch(1)).unwrap();
    let flushed = Arc::clone(&log);
    let flush = disk.hooks.meanwhile(Moment::Write, ".log", move || {
        flushed.flush().unwrap();
    });
    append(&log, batch(1)).unwrap();
    flush.join();
    assert_eq!(log.flush().unwrap(), Offset(2));
    assert_eq!(log.flushed_end_offset(), Offset(2));
    let (log, _) = disk.cut(&CrashPlan::nothing_pending()).open();
    assert_eq!(log.log_end_offset(), Offset(2), "a flushed record is lost");
}

/// The listener was called with the writer's lock held, which it needs to raise the high watermark past an open
/// transaction.
#[test]
fn a_flush_listener_may_raise_the_high_watermark_during_retention() {
    let disk = Disk::new(LogConfig { retention_ms: Some(1), ..small_segments() });
    let (log, _) = disk.open();
    let weak = Arc::downgrade(&log);
    log.set_flush_listener(FlushListener(Arc::new(move |end| {
        if let Some(log) = weak.upgrade() {
            log.advance_high_watermark(end);
        }
    })));
    append(&log, batch(2)).unwrap();
    log.flush().unwrap();
    append(&log, produced(2, 5, 0).transactional()).unwrap();
    append_many(&log, 30, 5);
    log.advance_high_watermark(Offset(100));
    let (done, waited) = mpsc::channel();
    let kept = Arc::clone(&log);
    thread::spawn(move || done.send(kept.apply_retention(NOW.plus_millis(1000)).unwrap()));
    let gone = waited.recv_timeout(LONG).expect("retention waits for itself");
    assert!(gone > 0);
    // The listener was called for the flush by retention.
    eventually(|| log.high_watermark() == log.log_end_offset());
}

/// A log of several segments, all but the last of which retention removes.
fn at_retention_limit() -> (Disk, Arc<Log>) {
    let disk = Disk::new(LogConfig { retention_bytes: Some(1), ..small_segments() });
    let (log, _) = disk.open();
    append_many(&log, 30, 5);
    log.advance_high_watermark(log.flush().unwrap());
    (disk, log)
}

/// An append that waits for a lock holds a thread that serves many clients.
#[test]
fn appends_and_rolls_go_on_while_retention_syncs() {
    for (moment, path) in [(Moment::Sync, "segment-list"), (Moment::SyncDir, "orders-3")] {
        let (disk, log) = at_retention_limit();
        let appending = Arc::clone(&log);
        disk.hooks.within(moment, path, move || {
            let (done, waited) = mpsc::channel();
            thread::spawn(move || {
                append_many(&appending, 20, 5);
                done.send(appending.advance_log_start(Offset(149)).unwrap())
            });
            assert_eq!(waited.recv_timeout(LONG), Ok(true), "the appends wait for retention");
        });
        assert!(log.apply_retention(NOW).unwrap() > 0);
        assert_eq!(log.flush().unwrap(), Offset(250));
        let (log, _) = disk.cut(&CrashPlan::nothing_pending()).open();
        assert_eq!((log.log_end_offset(), log.damage()), (Offset(250), Vec::new()));
        assert!(log.log_start_offset() > Offset::ZERO);
    }
}

#[test]
fn a_restart_of_the_log_waits_for_the_end_of_retention() {
    let (disk, log) = at_retention_limit();
    let restarted = Arc::clone(&log);
    let restart = disk.hooks.meanwhile(Moment::Sync, "segment-list", move || {
        restarted.truncate_fully_and_start_at(Offset::ZERO, NOW).unwrap();
        append(&restarted, batch(1)).unwrap();
        restarted.flush().unwrap();
    });
    log.apply_retention(NOW).unwrap();
    restart.join();
    let (log, _) = disk.cut(&CrashPlan::nothing_pending()).open();
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset::ZERO, Offset(1)));
}

/// To open a file of one directory, the shared cache had to sync one of another: the failure of that disk took the
/// healthy directory out of service.
#[test]
fn a_failing_directory_takes_none_with_it_that_shares_its_file_cache() {
    let fs = MemoryFs::new();
    let files = FileCache::new(1);
    let open = |path: &str| {
        fs.create_dir_all(Path::new(path)).unwrap();
        let dir = LogDir::new(Arc::new(fs.clone()), Path::new(path), Arc::clone(&files));
        open_in(dir, 0, Offset::ZERO, &LogConfig::default()).0
    };
    let (healthy, failing) = (open("/healthy"), open("/failing"));
    append(&failing, batch(1)).unwrap();
    fs.add_fault(FaultRule::always(Operation::SyncData, FaultKind::Io).on_paths_with("/failing"));
    append_many(&healthy, 10, 1);
    healthy.flush().unwrap();
    healthy.log_dir().check().unwrap();
    failing.flush().unwrap_err();
    failing.log_dir().check().unwrap_err();
    assert_eq!(failing.flushed_end_offset(), Offset::ZERO);
}

/// A flush requested before the deletion ran after it, found no files, and took the directory out of service.
#[test]
fn a_late_flush_of_a_deleted_log_leaves_its_directory_in_service() {
    let disk = Disk::new(LogConfig { file_delete_delay_ms: 0, ..LogConfig::default() });
    let manager = disk.manage();
    let log = create(&manager, 0, &disk.config);
    let other = create(&manager, 1, &disk.config);
    append(&log, batch(1)).unwrap();
    manager.delete(log.partition(), NOW).unwrap();
    manager.tick(NOW.plus_millis(1)).unwrap();
    let names = disk.fs.list(Path::new("/data")).unwrap();
    assert!(names.iter().all(|entry| !entry.name.starts_with("orders-0")), "{names:?}");
    // Calls on a deleted log may fail, but must not count as a failure of the disk, and its files must not reappear.
    let answers = (log.flush().is_ok(), log.checkpoint().is_ok(), append(&log, batch(1)).is_ok());
    let [(_, health)] = &manager.directories()[..] else { panic!("one directory") };
    assert!(health.is_ok(), "{health:?}, {answers:?}");
    assert!(!answers.2, "a deleted log took a record");
    assert_eq!(disk.fs.list(Path::new("/data")).unwrap(), names);
    append(&other, batch(1)).unwrap();
    assert_eq!(other.flush().unwrap(), Offset(1));
}

/// New requests went to the front of the queue: under load the oldest waited longest, some forever.
#[test]
fn flushes_are_done_in_the_order_in_which_they_were_asked_for() {
    let disk = Disk::new(LogConfig::default());
    let mut options = Disk::options();
    options.flush_threads_per_dir = 1;
    let manager = disk.manage_with(options);
    let order = Arc::new(Mutex::new(Vec::new()));
    let logs = (0..6).map(|number| {
        let log = create(&manager, number, &disk.config);
        append(&log, batch(1)).unwrap();
        let order = Arc::clone(&order);
        log.set_flush_listener(FlushListener(Arc::new(move |_| order.lock().push(number))));
        log
    });
    let logs: Vec<_> = logs.collect();
    let (entered, begun) = mpsc::channel();
    let (release, gate) = mpsc::channel::<()>();
    disk.hooks.within(Moment::Sync, "orders-0/00000000000000000000.log", move || {
        entered.send(()).unwrap();
        // Ends when the test lets go of its end.
        let _ = gate.recv_timeout(LONG);
    });
    let ask = |number: usize| manager.flush_queue(&logs[number]).unwrap().request(&logs[number]);
    ask(0);
    begun.recv_timeout(LONG).unwrap();
    (1..6).for_each(ask);
    drop(release);
    eventually(|| order.lock().len() == 6);
    assert_eq!(*order.lock(), [0, 1, 2, 3, 4, 5]);
}

/// A request during a sync of the segment was passed on to the next such sync, so steady load never used the journal.
#[test]
fn a_small_flush_that_is_requested_during_a_large_one_uses_the_journal() {
    let disk = Disk::new(LogConfig::default());
    let manager = disk.manage();
    let [log, other] = [0, 1].map(|number| create(&manager, number, &disk.config));
    let queue = manager.flush_queue(&log).unwrap().clone();
    for log in [&log, &other] {
        append_many(log, 1, 1);
        log.flush().unwrap();
    }
    let (syncing, begun) = mpsc::channel();
    let (release, gate) = mpsc::channel::<()>();
    disk.hooks.within(Moment::Sync, "orders-0", move || {
        syncing.send(()).unwrap();
        let _ = gate.recv_timeout(LONG);
    });
    append(&log, large_batch(200_000)).unwrap();
    queue.request(&log);
    begun.recv_timeout(LONG).unwrap();
    for log in [&log, &other] {
        append_many(log, 1, 1);
        queue.request(log);
    }
    assert!(other.wait_flushed(Offset(2), LONG), "other logs do not wait");
    assert_eq!(log.flushed_end_offset(), Offset(1));
    disk.hooks.within(Moment::Sync, "orders-0", || {});
    drop(release);
    assert!(log.wait_flushed(Offset(3), LONG));
    assert!(disk.hooks.clear(), "the segment was synced again");
}

/// Each request comes at some moment of the flush before it, and none may be forgotten.
#[test]
fn every_request_is_followed_by_a_flush() {
    let disk = Disk::new(LogConfig::default());
    let manager = disk.manage();
    let log = create(&manager, 0, &disk.config);
    let queue = manager.flush_queue(&log).unwrap();
    thread::scope(|scope| {
        for writer in 0..3 {
            let (log, queue) = (&log, &queue);
            scope.spawn(move || {
                for round in 0..300 {
                    let bytes = if (writer + round) % 20 == 0 { 140_000 } else { 100 };
                    let first = append(log, large_batch(bytes)).unwrap().first_offset;
                    queue.request(log);
                    assert!(log.wait_flushed(Offset(first.0 + 1), LONG), "offset {first} is not flushed");
                }
            });
        }
    });
}

/// The thread ended, and the logs that it had taken were never flushed again, although they looked healthy.
#[test]
fn a_panic_in_a_flush_ends_the_service_of_its_directory() {
    for (bytes, file) in [(100, JOURNAL_FILE), (200_000, "orders-0")] {
        let disk = Disk::new(LogConfig::default());
        let manager = disk.manage();
        let log = create(&manager, 0, &disk.config);
        append_many(&log, 1, 1);
        log.flush().unwrap();
        disk.hooks.within(Moment::Sync, file, || panic!("a bug"));
        append(&log, large_batch(bytes)).unwrap();
        manager.flush_queue(&log).unwrap().request(&log);
        assert!(!log.wait_flushed(Offset(2), LONG));
        let reason = log.log_dir().check().unwrap_err().to_string();
        assert!(reason.contains("panicked"), "{file}: {reason}");
    }
}

/// Retention and compaction flush on their own threads. The next flush left out the segments that this one had taken.
#[test]
fn no_flush_succeeds_after_one_has_panicked() {
    let disk = Disk::new(small_segments());
    let (log, _) = disk.open();
    append_many(&log, 30, 5);
    disk.hooks.within(Moment::Sync, ".log", || panic!("a bug"));
    thread::scope(|scope| scope.spawn(|| log.flush()).join()).unwrap_err();
    log.flush().unwrap_err();
    assert_eq!(log.flushed_end_offset(), Offset::ZERO);
}

/// A failed sync of a checkpoint file is a failed sync: the content of the disk is unknown afterwards.
#[test]
fn a_failed_sync_of_a_checkpoint_file_ends_the_service_of_its_directory() {
    for file in ["recovery-point", "replication-offset", "log-start-offset"] {
        let disk = Disk::new(LogConfig::default());
        let manager = disk.manage();
        let log = create(&manager, 0, &disk.config);
        append_many(&log, 10, 1);
        log.checkpoint().unwrap();
        log.advance_high_watermark(Offset(10));
        log.advance_log_start(Offset(5)).unwrap();
        disk.fs.add_fault(FaultRule::always(Operation::SyncData, FaultKind::Io).on_paths_with(file));
        manager.tick(NOW.plus_millis(60_000)).unwrap_err();
        let [(_, health)] = &manager.directories()[..] else { panic!("one directory") };
        assert!(health.is_err(), "in service after a failed sync of {file}");
        append(&log, batch(1)).unwrap_err();
    }
}

#[test]
fn other_logs_are_flushed_while_a_truncation_resets_the_journal() {
    let disk = Disk::new(LogConfig::default());
    let manager = disk.manage();
    let [truncated, other] = [0, 1].map(|number| create(&manager, number, &disk.config));
    let queue = manager.flush_queue(&other).unwrap().clone();
    let append_durably = move |log: &Arc<klamm_log::Log>| {
        append(log, batch(1)).unwrap();
        queue.request(log);
        assert!(log.wait_flushed(log.log_end_offset(), LONG));
    };
    [&truncated, &other, &truncated, &other].into_iter().for_each(&append_durably);
    disk.hooks.within(Moment::Sync, "orders-0/00000000000000000000.log", move || append_durably(&other));
    truncated.truncate_to(Offset(1), NOW).unwrap();
    let recovered = disk.cut(&CrashPlan::nothing_pending()).manage();
    assert_eq!(recovered.logs().iter().map(|log| log.log_end_offset().0).collect::<Vec<_>>(), [1, 3]);
}

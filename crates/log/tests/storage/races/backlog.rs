//! Flushes of a log whose appends are far ahead of its disk.

use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use klamm_log::fs::{CrashPlan, FaultKind, FaultRule, Operation};
use klamm_log::{FlushListener, Flusher, Log, LogConfig};
use klamm_types::Offset;

use super::bed::{Disk, NOW, append, create, eventually, large_batch};
use super::hooked_fs::Moment;

/// Appends 24 MB, which takes several steps on a disk that was idle.
fn burst(log: &Log) {
    for _ in 0..80 {
        append(log, large_batch(300_000)).unwrap();
    }
}

fn unwritten_bytes(log: &Log) -> u64 {
    log.log_dir().volume().backlog().unwritten_bytes
}

#[test]
fn each_step_of_a_backlog_survives_a_power_cut() {
    for segment_bytes in [700_000, 5_000_000, 1 << 30] {
        let disk = Disk::new(LogConfig { segment_bytes, ..LogConfig::default() });
        let (log, _) = disk.open();
        burst(&log);
        let mut ends = vec![Offset::ZERO];
        while log.flush_step().unwrap() {
            let end = log.flushed_end_offset();
            assert!(Some(&end) > ends.last() && end < Offset(80), "{end} after {ends:?}");
            ends.push(end);
            for plan in [CrashPlan::nothing_pending(), CrashPlan::masked(0x5a5a_5a5a_5a5a_5a5a)] {
                let (recovered, _) = disk.cut(&plan).open();
                assert!(recovered.log_end_offset() >= end, "segments of {segment_bytes}: {ends:?}");
                assert_eq!(recovered.damage(), []);
            }
        }
        assert!(ends.len() > 3, "segments of {segment_bytes}: {ends:?}");
        assert_eq!(disk.cut(&CrashPlan::nothing_pending()).open().0.log_end_offset(), Offset(80));
    }
}

/// ext4 would write the whole backlog of such a file before a killed process can exit.
#[test]
fn new_segments_are_not_truncated() {
    let disk = Disk::new(LogConfig { segment_bytes: 5_000_000, ..LogConfig::default() });
    let (log, _) = disk.open();
    burst(&log);
    assert_eq!(log.checkpoint().unwrap(), Offset(80));
    assert_eq!(disk.fs.calls(Operation::SetLen), 0);
}

#[test]
fn a_checkpoint_covers_the_earlier_appends_and_does_not_chase_later_ones() {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    burst(&log);
    let appending = Arc::clone(&log);
    disk.hooks.within(Moment::Sync, ".log", move || burst(&appending));
    assert_eq!(log.checkpoint().unwrap(), Offset(80));
    assert!(log.flushed_end_offset() < Offset(160));
    assert_eq!(disk.cut(&CrashPlan::nothing_pending()).open().0.log_end_offset(), log.flushed_end_offset());
}

/// The watchdog takes a flush that waits for the whole backlog for stuck.
#[test]
fn a_waiting_flush_gets_the_step_after_a_checkpoints() {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    burst(&log);
    let (sender, syncs) = mpsc::channel();
    let hooks = disk.hooks.clone();
    let waiting = Arc::clone(&log);
    let intruder = disk.hooks.meanwhile(Moment::Sync, ".log", move || {
        hooks.within(Moment::Sync, ".log", move || sender.send(thread::current().id()).unwrap());
        waiting.flush_step().unwrap();
    });
    assert_eq!(log.checkpoint().unwrap(), Offset(80));
    intruder.join();
    assert_ne!(syncs.try_recv().unwrap(), thread::current().id());
}

#[test]
fn one_request_flushes_a_whole_backlog_also_after_a_truncation() {
    let disk = Disk::new(LogConfig { segment_bytes: 5_000_000, ..LogConfig::default() });
    let (log, _) = disk.open();
    burst(&log);
    assert!(log.flush_step().unwrap());
    log.truncate_to(Offset(40), NOW).unwrap();
    burst(&log);
    let flusher = Flusher::start("flush", 2, log.log_dir(), None).unwrap();
    flusher.queue().request(&log);
    assert!(log.wait_flushed(Offset(120), Duration::from_secs(60)));
    eventually(|| unwritten_bytes(&log) == 0);
    assert_eq!(disk.cut(&CrashPlan::nothing_pending()).open().0.log_end_offset(), Offset(120));
}

#[test]
fn an_awaited_backlog_does_not_wait_for_a_turn_of_each_other_one() {
    let disk = Disk::new(LogConfig::default());
    let manager = disk.manage();
    let config = |number| LogConfig { write_caching: number < 3, ..LogConfig::default() };
    let logs: Vec<_> = (0..7).map(|number| create(&manager, number, &config(number))).collect();
    let order = Arc::new(Mutex::new(Vec::new()));
    for (number, log) in logs.iter().enumerate() {
        burst(log);
        log.set_awaited(number < 3 || number == 6);
        let order = Arc::clone(&order);
        log.set_flush_listener(FlushListener(Arc::new(move |_| order.lock().unwrap().push(number))));
    }
    let flusher = Flusher::start("flush", 1, logs[0].log_dir(), None).unwrap();
    // The thread cannot get past its first step until all logs are queued.
    let held = order.lock().unwrap();
    logs.iter().for_each(|log| flusher.queue().request(log));
    drop(held);
    assert!(logs.iter().all(|log| log.wait_flushed(Offset(80), Duration::from_secs(60))));
    let order = order.lock().unwrap();
    let steps = order.iter().filter(|number| **number == 6).count();
    assert!(steps > 1 && !order[2 * steps + 1..].contains(&6), "{order:?}");
}

/// Bytes that stayed in the count would hold up the volume's producers forever.
#[test]
fn requested_bytes_count_as_unwritten_until_their_flush_ends_in_any_way() {
    let endings: [fn(&Disk, &Log); 3] = [
        |_, _| {},
        |_, log| _ = log.truncate_to(Offset::ZERO, NOW).unwrap(),
        |disk, _| disk.fs.add_fault(FaultRule::always(Operation::SyncData, FaultKind::Io)),
    ];
    for ending in endings {
        let disk = Disk::new(LogConfig::default());
        let manager = disk.manage();
        let [first, log] = [0, 1].map(|number| create(&manager, number, &LogConfig::default()));
        let (release, held) = mpsc::channel::<()>();
        let held = Mutex::new(held);
        first.set_flush_listener(FlushListener(Arc::new(move |_| _ = held.lock().unwrap().recv())));
        let flusher = Flusher::start("flush", 1, log.log_dir(), None).unwrap();
        append(&first, large_batch(100)).unwrap();
        flusher.queue().request(&first);
        assert!(first.wait_flushed(Offset(1), Duration::from_secs(60)));
        burst(&log);
        flusher.queue().request_soon(&log);
        assert_eq!(unwritten_bytes(&log), first.size_bytes() + log.size_bytes());
        ending(&disk, &log);
        drop(release);
        eventually(|| unwritten_bytes(&log) == 0);
    }
}

#[test]
fn a_cached_log_is_written_back_without_a_sync() {
    let disk = Disk::new(LogConfig { write_caching: true, segment_bytes: 5_000_000, ..LogConfig::default() });
    let (log, _) = disk.open();
    let flusher = Flusher::start("flush", 2, log.log_dir(), None).unwrap();
    let syncs = disk.fs.calls(Operation::SyncData);
    let written = || log.log_dir().volume().backlog().flushed_bytes;
    append(&log, large_batch(50_000)).unwrap();
    flusher.queue().write_back_if_due(&log);
    assert_eq!((unwritten_bytes(&log), written()), (0, 0), "so little is left to the kernel");
    burst(&log);
    flusher.queue().write_back_if_due(&log);
    eventually(|| written() == log.size_bytes());
    assert_eq!((disk.fs.calls(Operation::SyncData), log.flushed_end_offset()), (syncs, Offset::ZERO));
    flusher.queue().request(&log);
    assert!(log.wait_flushed(Offset(81), Duration::from_secs(60)));
    assert_eq!(disk.cut(&CrashPlan::nothing_pending()).open().0.log_end_offset(), Offset(81));
}

#[test]
fn a_failed_step_is_final() {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    burst(&log);
    disk.fs.add_fault(FaultRule::always(Operation::SyncData, FaultKind::Io).on_paths_with(".log"));
    assert!(log.flush_step().is_err());
    disk.fs.clear_faults();
    assert!(log.flush().is_err());
    assert_eq!(log.flushed_end_offset(), Offset::ZERO);
}

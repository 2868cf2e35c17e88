//! Logs that are opened from their summaries, and the changes after which they must be recovered instead.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::checkpoint::SUMMARIES_FILE;
use klamm_log::fs::{CrashPlan, FaultKind, FaultRule, LogFs, MemoryFs, Operation, RealFs};
use klamm_log::{Log, LogManager, ManagerOptions, RecoveryReport, StartReport};
use klamm_types::{BrokerEpoch, Offset, SplitMix64, Timestamp};

use crate::manager::{NOW, append, create, eventually, open_with, options, partition};
use crate::node::{Node, SUMMARY};
use crate::oracle;
use crate::plain_log::PlainProducer;
use crate::workload::{Run, Step, random_steps, small_segments};

const SEGMENT: &str = "00000000000000000000.log";
const MINUTE_MS: i64 = 60_000;

/// Starts a node that counts as large with more than two logs.
fn start(fs: Arc<dyn LogFs>, dir: &Path) -> (LogManager, StartReport) {
    open_with(fs, ManagerOptions { small_node_logs_max: 2, ..options(&[dir.to_str().unwrap()]) }).unwrap()
}

/// Creates `count` logs, of which log `n` has `n` records, and lets them become idle.
fn fill(manager: &LogManager, count: i32) {
    for number in 0..count {
        let log = create(manager, number);
        (0..number).for_each(|_| _ = append(&log).unwrap());
        log.advance_high_watermark(log.flush().unwrap());
    }
    manager.tick(NOW.plus_millis(MINUTE_MS)).unwrap();
}

fn write_summaries(manager: &LogManager) {
    eventually(|| manager.logs().iter().all(|log| log.summary().is_some()));
    manager.tick(NOW.plus_millis(2 * MINUTE_MS)).unwrap();
}

fn reports(report: &StartReport) -> impl Iterator<Item = (i32, &RecoveryReport)> {
    let logs = &report.dirs[0].result.as_ref().unwrap().logs;
    logs.iter().map(|log| (log.partition.partition.0, log.result.as_ref().unwrap()))
}

fn recovered(report: &StartReport) -> BTreeSet<i32> {
    reports(report).filter(|(_, report)| !report.is_summarized).map(|(number, _)| number).collect()
}

/// The disk of a killed node with `count` idle logs.
fn disk_with_summaries(count: i32) -> MemoryFs {
    let fs = MemoryFs::new();
    let (manager, _) = start(Arc::new(fs.clone()), Path::new("/a"));
    fill(&manager, count);
    write_summaries(&manager);
    fs.crash_point().process_kill()
}

#[test]
fn a_summary_gives_the_log_that_recovery_gives() {
    let describe = |log: &Log| {
        let offsets = [log.log_start_offset(), log.high_watermark(), log.log_end_offset(), log.removed_end()];
        let producers: Vec<_> =
            log.producers().iter().map(|(id, entry)| (*id, PlainProducer::of(entry))).collect();
        (offsets, log.leader_epochs(), log.local_segments().unwrap(), producers)
    };
    let mut summarized = 0;
    for seed in 0..100 {
        let fs = MemoryFs::new();
        let mut run = Run::start_empty(&fs, seed);
        let waiting = [Step::RemoveDeleted; 6];
        let steps = random_steps(seed as usize, &mut SplitMix64::new(seed));
        steps
            .into_iter()
            .chain(waiting)
            .chain([Step::Summarize, Step::Reopen])
            .for_each(|step| run.step(step));
        let [with, without] = [(); 2].map(|()| fs.crash_point().process_kill());
        _ = without.remove_file(Path::new(SUMMARY));
        let [with, without] =
            [with, without].map(|disk| Node::open(&disk, small_segments(), Timestamp(2_000_000)).unwrap());
        assert_eq!(describe(with.log()), describe(without.log()), "seed {seed}");
        oracle::check(with.log(), with.report(), &run.timeline().last_expectation().unwrap()).unwrap();
        summarized += usize::from(with.report().is_summarized);
    }
    assert!(summarized >= 99, "only {summarized} logs were opened from a summary");
}

#[test]
fn a_large_node_recovers_only_the_logs_that_have_changed() {
    let fs = disk_with_summaries(5);
    let (manager, report) = start(Arc::new(fs.clone()), Path::new("/a"));
    assert_eq!(recovered(&report), [].into());
    assert_eq!(manager.open_files(), 0);
    for number in [0, 3] {
        let log = manager.get(&partition(number)).unwrap();
        append(&log).unwrap();
        log.flush().unwrap();
    }
    let (manager, report) = start(Arc::new(fs.crash_point().process_kill()), Path::new("/a"));
    assert_eq!(recovered(&report), [0, 3].into());
    let ends: Vec<_> = manager.logs().iter().map(|log| log.log_end_offset().0).collect();
    assert_eq!(ends, [1, 1, 2, 4, 4]);
    let (manager, _) =
        start(Arc::new(fs.crash_point().power_cut(&CrashPlan::nothing_pending())), Path::new("/a"));
    assert_eq!(manager.logs().iter().map(|log| log.log_end_offset().0).collect::<Vec<_>>(), ends);
}

#[test]
fn summaries_outlast_an_orderly_restart() {
    let fs = Arc::new(disk_with_summaries(3));
    start(fs.clone(), Path::new("/a")).0.shut_down(BrokerEpoch(1)).unwrap();
    assert_eq!(recovered(&start(fs, Path::new("/a")).1), [].into());
}

#[test]
fn a_small_node_keeps_no_summaries() {
    let fs = Arc::new(MemoryFs::new());
    let (manager, _) = start(fs.clone(), Path::new("/a"));
    fill(&manager, 2);
    eventually(|| manager.open_files() == 0);
    manager.shut_down(BrokerEpoch(1)).unwrap();
    assert_eq!(fs.stat(&Path::new("/a").join(SUMMARIES_FILE)).unwrap(), None);
}

#[test]
fn a_damaged_file_of_summaries_only_costs_a_recovery() {
    let fs = disk_with_summaries(3);
    let path = Path::new("/a").join(SUMMARIES_FILE);
    let bytes = klamm_log::fs::read_file(&fs, &path, u64::MAX).unwrap();
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        for damaged in [&changed, &bytes[..at]] {
            let disk = fs.crash_point().process_kill();
            klamm_log::fs::write_file(&disk, &path, damaged).unwrap();
            let (manager, _) = start(Arc::new(disk), Path::new("/a"));
            let ends: Vec<_> = manager.logs().iter().map(|log| log.log_end_offset().0).collect();
            assert_eq!(ends, [0, 1, 2], "byte {at}");
        }
    }
}

#[test]
fn a_full_disk_leaves_out_the_summaries_and_stays_in_service() {
    let fs = MemoryFs::new();
    let (manager, _) = start(Arc::new(fs.clone()), Path::new("/a"));
    fs.add_fault(FaultRule::always(Operation::Write, FaultKind::NoSpace).on_paths_with(SUMMARIES_FILE));
    fill(&manager, 3);
    write_summaries(&manager);
    assert!(fs.list(Path::new("/a")).unwrap().iter().all(|entry| !entry.name.starts_with(SUMMARIES_FILE)));
    manager.shut_down(BrokerEpoch(1)).unwrap();
}

#[test]
fn a_segment_that_is_lost_while_the_node_runs_is_missed_at_the_next_start() {
    let fs = MemoryFs::new();
    let (manager, _) = start(Arc::new(fs.clone()), Path::new("/a"));
    let log = create(&manager, 0);
    append(&log).unwrap();
    log.release().unwrap();
    fs.remove_file(&Path::new("/a/orders-0").join(SEGMENT)).unwrap();
    log.summarize().unwrap();
    assert_eq!(log.summary(), None);
    manager.shut_down(BrokerEpoch(1)).unwrap();
    let (_, report) = start(Arc::new(fs), Path::new("/a"));
    assert_eq!(reports(&report).next().unwrap().1.damage.len(), 1);
}

/// The real file system has other stamps than the one in memory.
#[test]
fn changes_of_an_operator_void_the_summaries_on_a_real_disk() {
    let dir = tempfile::tempdir().unwrap();
    let segment = |number: i32| -> PathBuf { dir.path().join(format!("orders-{number}")).join(SEGMENT) };
    let (manager, _) = start(Arc::new(RealFs), dir.path());
    fill(&manager, 6);
    write_summaries(&manager);
    manager.shut_down(BrokerEpoch(1)).unwrap();
    fs::remove_file(segment(1)).unwrap();
    fs::File::options().write(true).open(segment(2)).unwrap().set_len(10).unwrap();
    // This file keeps its length and its modification time, as after `cp -p`.
    let before = RealFs.stamp(segment(3).parent().unwrap()).unwrap();
    let modified = fs::metadata(segment(3)).unwrap().modified().unwrap();
    let mut bytes = fs::read(segment(3)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    // The kernel's clock for files advances only every few milliseconds.
    eventually(|| {
        fs::write(segment(3), &bytes).unwrap();
        fs::File::open(segment(3)).unwrap().set_modified(modified).unwrap();
        RealFs.stamp(segment(3).parent().unwrap()).unwrap() != before
    });
    let (manager, report) = start(Arc::new(RealFs), dir.path());
    assert_eq!(recovered(&report), [1, 2, 3].into());
    assert!(reports(&report).all(|(number, report)| report.damage.is_empty() != (1..=3).contains(&number)));
    assert_eq!(manager.get(&partition(5)).unwrap().high_watermark(), Offset(5));
}

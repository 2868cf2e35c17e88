//! A log moves between directories while it is written, truncated, compacted and shortened (`one-log-after-move`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::fs::{CrashPlan, FaultKind, FaultRule, LogFs, MemoryFs, Operation};
use klamm_log::{
    AppendOrigin, Cleaner, CleanupPolicy, FetchIsolation, Log, LogConfig, LogError, LogManager, LogMove,
    ManagerOptions, StartReport,
};
use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, SplitMix64, Timestamp, TopicId};

use crate::batches::{DataBatch, Writer};
use crate::crash::plans::{Effort, plans};
use crate::node::partition;

const NOW: Timestamp = Timestamp(1_000_000);
const LATER: Timestamp = Timestamp(1_100_000);
const BOTH: [&str; 2] = ["/one", "/two"];
const FEW_PLANS: Effort = Effort { subsets_of: 0, singles: 1, torn: 0, random: 1 };

/// Batches of one record each, by offset.
type Records = BTreeMap<Offset, Vec<u8>>;

fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig { segment_bytes: 1024, ..LogConfig::default() })
}

fn open(fs: &MemoryFs, dirs: &[&str]) -> (LogManager, StartReport) {
    let mut options = ManagerOptions::new(dirs.iter().map(PathBuf::from).collect(), BrokerId(1), "cluster");
    options.flush_threads_per_dir = 1;
    options.recovery_threads_per_dir = 1;
    LogManager::open(Arc::new(fs.clone()), options, &|_| config(), NOW).unwrap()
}

fn records(log: &Log) -> Records {
    let offsets = (log.log_start_offset().0..log.log_end_offset().0).map(Offset);
    let read = |offset| log.read(offset, 1, FetchIsolation::LogEnd).unwrap().slice.unwrap().to_vec().unwrap();
    offsets.map(|offset| (offset, read(offset))).collect()
}

/// The directories of the partition, with whatever suffix.
fn places(fs: &MemoryFs) -> Vec<String> {
    let of = |dir: &'static str| {
        let entries = fs.list(Path::new(dir)).unwrap().into_iter().filter(|entry| entry.stat.is_dir);
        entries.map(move |entry| format!("{dir}/{}", entry.name))
    };
    BOTH.into_iter().flat_map(of).collect()
}

struct Bed {
    fs: MemoryFs,
    manager: LogManager,
    log: Arc<Log>,
    random: SplitMix64,
    sequence: i32,
    /// The records that must survive a crash from each position of the disk's journal on.
    promises: Vec<(u64, Records)>,
}

impl Bed {
    fn new(seed: u64) -> Self {
        let fs = MemoryFs::new();
        let (manager, _) = open(&fs, &BOTH);
        manager.remember_dirs().unwrap();
        let log = manager.create(&partition(), TopicId([7; 16]), config(), NOW).unwrap();
        let mut bed =
            Self { fs, manager, log, random: SplitMix64::new(seed), sequence: 0, promises: Vec::new() };
        (0..12).for_each(|_| bed.append());
        bed.log.checkpoint().unwrap();
        bed.flush();
        bed.manager.tick(Timestamp(NOW.0 + 5_000)).unwrap();
        bed
    }

    fn append(&mut self) {
        let producer = Some(Writer { id: 5, epoch: 0, sequence: self.sequence, transactional: false });
        let batch =
            DataBatch { records: 1, value_len: 150, timestamp: NOW.0, producer }.build(&mut self.random);
        self.log.append_as_leader(&batch, LeaderEpoch(0), AppendOrigin::Client, NOW).unwrap();
        self.sequence += 1;
    }

    /// Flushes as a broker does: through the journal if possible.
    fn flush(&mut self) {
        self.manager.flush_queue(&self.log).unwrap().request(&self.log);
        assert!(self.log.wait_flushed(self.log.log_end_offset(), std::time::Duration::from_secs(30)));
        self.log.advance_high_watermark(self.log.log_end_offset().plus(-2));
        self.promise(self.log.log_end_offset());
    }

    fn promise(&mut self, end: Offset) {
        let mut promised = records(&self.log);
        promised.retain(|offset, _| *offset < end);
        self.promises.push((self.fs.journal_position(), promised));
    }

    fn disturb(&mut self) {
        match self.random.below(6) {
            0 if self.log.log_end_offset().plus(-2) > self.log.log_start_offset() => {
                let end = self.log.log_end_offset().plus(-2);
                self.promise(end.min(self.log.flushed_end_offset()));
                self.log.truncate_to(end, NOW).unwrap();
                self.sequence -= 2;
                self.append();
                self.append();
                self.flush();
            }
            1 if self.log.log_start_offset().plus(6) < self.log.high_watermark() => {
                self.log.advance_log_start(self.log.log_start_offset().plus(4)).unwrap();
                self.promise(self.log.flushed_end_offset());
                self.log.apply_retention(NOW).unwrap();
            }
            2 => self.append(),
            _ => {
                self.append();
                self.flush();
            }
        }
    }

    fn move_to(&mut self, dir: &str, is_disturbed: bool) -> Result<(), LogError> {
        let Ok(mut moving) = self.manager.begin_move(&self.log, Path::new(dir)) else {
            return Err(LogError::Deleted(partition()));
        };
        let moved = loop {
            let step = moving.copy(900);
            if is_disturbed {
                self.disturb();
            }
            match step {
                Ok(step) if step.ends_pass => break self.manager.switch(&mut moving, NOW),
                Ok(_) => {}
                Err(error) => break Err(error),
            }
        };
        let ended = self.manager.end_move(moving, NOW);
        assert!(moved?.is_some());
        ended
    }
}

/// Starts on `fs`, and checks that one undamaged log has all that was promised.
fn check_start(fs: &MemoryFs, promised: &Records) -> Result<LogManager, String> {
    let (manager, report) = open(fs, &BOTH);
    let contents: Vec<_> = report.dirs.iter().flat_map(|dir| &dir.result).collect();
    let logs: Vec<_> = contents.iter().flat_map(|content| &content.logs).collect();
    let is_sound = !report.lacks_dir
        && contents.len() == 2
        && contents
            .iter()
            .all(|dir| dir.missing.is_empty() && dir.strays.is_empty() && !dir.journal.is_damaged)
        && logs.len() == 1
        && logs[0].result.as_ref().is_ok_and(|log| log.damage.is_empty() && !log.lacks_committed);
    if !is_sound {
        return Err(format!("{report:?}"));
    }
    let found = records(&manager.get(&partition()).unwrap());
    match promised.iter().find(|(offset, batch)| found.get(offset) != Some(batch)) {
        Some((offset, _)) => Err(format!("offset {offset} is lost")),
        None => Ok(manager),
    }
}

/// Moves there and back under load, and crashes after each `stride`-th operation on the disk.
fn crash_moves(seed: u64, stride: u64, effort: Effort) -> usize {
    let mut bed = Bed::new(seed);
    bed.fs.record();
    bed.promise(bed.log.flushed_end_offset());
    for dir in ["/two", "/one"] {
        bed.move_to(dir, true).unwrap();
        (0..3).for_each(|_| bed.disturb());
    }
    let mut points = bed.fs.crash_points();
    let mut states = 0;
    while let Some(point) = points.next() {
        let is_switching = places(&point.process_kill()).iter().any(|name| name.ends_with("-moved"));
        if point.position() % stride != 0 && !is_switching {
            continue;
        }
        let promised = &bed.promises.iter().rfind(|(since, _)| *since <= point.position()).unwrap().1;
        let plans = plans(point, effort, &mut bed.random);
        for fs in plans.iter().map(|plan| point.power_cut(plan)).chain([point.process_kill()]) {
            let checked = |fs: &MemoryFs| {
                check_start(fs, promised)
                    .unwrap_or_else(|why| panic!("seed {seed}, at {}: {why}", point.position()))
            };
            fs.record();
            let manager = checked(&fs);
            let mut nested = fs.crash_points();
            while let Some(point) = nested.next().filter(|_| is_switching && stride == 1 && states % 4 == 0) {
                checked(&point.power_cut(&CrashPlan::nothing_pending()));
            }
            for moving in manager.take_interrupted_moves() {
                manager.end_move(moving, NOW).unwrap();
            }
            manager.tick(NOW).unwrap();
            assert_eq!(places(&fs).len(), 1, "seed {seed}, at {}: {:?}", point.position(), places(&fs));
            states += 1;
        }
    }
    states
}

#[test]
fn a_move_survives_crashes() {
    assert!(crash_moves(1, 23, FEW_PLANS) > 100);
}

#[test]
#[ignore = "takes long"]
fn a_move_survives_a_crash_at_every_step() {
    let states: usize = (0..2).map(|seed| crash_moves(seed, 1, FEW_PLANS)).sum();
    assert!(states > 1_000, "{states}");
}

#[test]
fn a_move_changes_nothing_but_the_directory() {
    for seed in 0..30 {
        let mut bed = Bed::new(seed);
        for dir in ["/two", "/one", "/two"] {
            bed.move_to(dir, true).unwrap();
            assert_eq!(bed.log.log_dir().path(), Path::new(dir));
            bed.append();
            bed.flush();
        }
        bed.log.truncate_to(bed.log.log_end_offset(), NOW).unwrap();
        let state =
            |log: &Log| (records(log), log.high_watermark(), log.leader_epochs(), log.producers().len());
        let before = state(&bed.log);
        bed.move_to("/one", false).unwrap();
        assert!(!LogMove::is_copying(&bed.log));
        let fs = bed.fs.crash_point().power_cut(&CrashPlan::nothing_pending());
        let manager = check_start(&fs, &before.0).unwrap();
        assert_eq!(state(&manager.get(&partition()).unwrap()), before, "seed {seed}");
        bed.manager.tick(LATER).unwrap();
        assert_eq!(places(&bed.fs), ["/one/orders-3"]);
    }
}

#[test]
fn segments_that_compaction_replaces_are_copied_again() {
    let mut bed = Bed::new(0);
    (0..20).for_each(|_| bed.append());
    bed.flush();
    let cleanup_policy = CleanupPolicy { compact: true, delete: false };
    bed.log.set_config(Arc::new(LogConfig { cleanup_policy, ..LogConfig::clone(&config()) }));
    let mut moving = bed.manager.begin_move(&bed.log, Path::new("/two")).unwrap();
    assert!(moving.copy(u64::MAX).unwrap().ends_pass && LogMove::is_copying(&bed.log));
    let size = bed.log.size_bytes();
    assert_eq!(
        (moving.progress().size_bytes, moving.progress().end_offset),
        (size, bed.log.log_end_offset())
    );
    Cleaner::new(1 << 16, 0.9).clean(&bed.log, NOW, &mut ()).unwrap().unwrap();
    assert!(bed.log.size_bytes() < size);
    let compacted = records(&bed.log);
    bed.manager.switch(&mut moving, NOW).unwrap().unwrap();
    bed.manager.end_move(moving, NOW).unwrap();
    assert_eq!(records(&bed.log), compacted);
    check_start(&bed.fs.crash_point().power_cut(&CrashPlan::nothing_pending()), &compacted).unwrap();
    let cleaned = |dir: &str| {
        let path = Path::new(dir).join(klamm_log::CLEANED_FILE);
        klamm_log::checkpoint::OffsetCheckpoint::read(&bed.fs, &path).unwrap().0.len()
    };
    assert_eq!(BOTH.map(cleaned), [0, 1]);
}

#[test]
fn no_failed_call_of_a_move_loses_a_record() {
    for (operation, kind) in
        Operation::ALL.into_iter().flat_map(|op| [(op, FaultKind::Io), (op, FaultKind::NoSpace)])
    {
        for nth in 1.. {
            let mut bed = Bed::new(0);
            bed.append();
            bed.flush();
            let promised = records(&bed.log);
            bed.fs.add_fault(FaultRule::once(operation, nth, kind));
            let moved = bed.move_to("/two", false);
            if bed.fs.faults_injected() == 0 {
                moved.unwrap();
                break;
            }
            bed.fs.clear_faults();
            assert!(!LogMove::is_copying(&bed.log));
            _ = bed.manager.close(BrokerEpoch(1));
            for plan in [CrashPlan::nothing_pending(), CrashPlan::everything_pending()] {
                let checked = check_start(&bed.fs.crash_point().power_cut(&plan), &promised);
                checked.unwrap_or_else(|why| panic!("{kind:?} in {operation:?} {nth}: {why}"));
            }
        }
    }
}

#[test]
fn a_full_target_or_a_deletion_ends_a_move_and_leaves_no_copy() {
    let mut bed = Bed::new(0);
    bed.fs.add_fault(FaultRule::always(Operation::Write, FaultKind::NoSpace).on_paths_with("-future"));
    assert!(matches!(bed.move_to("/two", false), Err(LogError::Storage(error)) if error.is_full()));
    bed.fs.clear_faults();
    bed.manager.tick(NOW).unwrap();
    assert_eq!(places(&bed.fs), ["/one/orders-3"]);
    let mut moving = bed.manager.begin_move(&bed.log, Path::new("/two")).unwrap();
    moving.copy(u64::MAX).unwrap();
    bed.manager.delete(&partition(), NOW).unwrap();
    assert!(matches!(bed.manager.switch(&mut moving, NOW), Err(LogError::Deleted(_))));
    bed.manager.end_move(moving, NOW).unwrap();
    bed.manager.tick(LATER).unwrap();
    assert_eq!(places(&bed.fs), [""; 0]);
}

#[test]
fn the_old_log_is_not_served_while_the_disk_that_may_have_replaced_it_is_offline() {
    let mut bed = Bed::new(0);
    let promised = records(&bed.log);
    bed.fs.add_fault(FaultRule::always(Operation::Rename, FaultKind::Io).on_paths_with("-future"));
    bed.move_to("/two", false).unwrap_err();
    let fs = bed.fs.crash_point().process_kill();
    fs.add_fault(FaultRule::always(Operation::Open, FaultKind::Io).on_paths_with("/two"));
    let (manager, _) = open(&fs, &BOTH);
    assert!(manager.get(&partition()).is_none());
    assert!(manager.create(&partition(), TopicId([7; 16]), config(), NOW).is_err());
    manager.shut_down(BrokerEpoch(1)).unwrap();
    fs.clear_faults();
    let manager = check_start(&fs, &promised).unwrap();
    let mut moving = manager.take_interrupted_moves().pop().unwrap();
    moving.copy(u64::MAX).unwrap();
    manager.switch(&mut moving, NOW).unwrap().unwrap();
    assert_eq!(records(moving.log()), promised);
}

#[test]
fn a_copy_whose_log_is_missing_is_kept_and_never_serves_as_the_log() {
    let bed = Bed::new(0);
    let mut moving = bed.manager.begin_move(&bed.log, Path::new("/two")).unwrap();
    moving.copy(u64::MAX).unwrap();
    let fs = bed.fs.crash_point().process_kill();
    for _ in 0..2 {
        let (manager, _) = open(&fs, &["/two"]);
        manager.tick(LATER).unwrap();
        let kept: Vec<_> = manager.strays().iter().map(|stray| stray.bytes).collect();
        assert_eq!(kept, [bed.log.size_bytes()]);
        assert!(manager.bring_back(&partition(), TopicId([7; 16]), config(), NOW).unwrap().is_none());
        manager.shut_down(BrokerEpoch(1)).unwrap();
    }
}

//! A power cut at every point of a trim and of a restart, a second one during recovery, and every call failing once.

use std::collections::HashSet;

use klamm_log::fs::{FaultKind, FaultRule, MemoryFs, Operation};
use klamm_log::{FetchIsolation, Log, LogError, Repaired};
use klamm_types::{Offset, SplitMix64};

use super::{
    LATER, append_from, assert_tail_of, config, header, local_start_files, pointer, records_from, roll, trim,
    trim_expired, whole,
};
use crate::crash::plans::{Effort, fingerprint, plans};
use crate::node::Node;
use crate::repair::replicas::{NOW, Peers, Replica};

/// A history, and a replica that has all of it and never trims.
struct Truth {
    replica: Replica,
    batches: Vec<Vec<u8>>,
}

impl Truth {
    fn new(seed: u64) -> Self {
        let (replica, batches) = whole(seed);
        Self { replica, batches }
    }

    fn roll(&self, nth: usize) -> Offset {
        roll(&self.replica.log, nth)
    }

    /// A node with the first `count` batches, all committed and checkpointed.
    fn node(&self, count: usize) -> (MemoryFs, Node) {
        let fs = MemoryFs::new();
        let node = Node::open(&fs, config(), NOW).unwrap();
        append_from(node.log(), &self.batches[..count.min(self.batches.len())], Offset::ZERO);
        node.log().advance_high_watermark(node.log().log_end_offset());
        node.checkpoint().unwrap();
        (fs, node)
    }

    /// Checks that `log` is a part of the history from offset 0 on, and that it can copy the rest.
    fn check(&self, log: &Log) {
        let end = log.log_end_offset();
        let local_start = log.local_start_offset();
        assert!(log.high_watermark() >= local_start);
        assert!(end == Offset::ZERO || self.batches.iter().any(|batch| header(batch).next_offset() == end));
        append_from(log, &self.batches, end);
        assert_tail_of(log, &self.replica.log, local_start);
    }
}

/// Calls `check` with the node on every disk that a power cut may leave since `fs.record()`, and with whether all of
/// the recorded work had returned. Returns the number of different disks.
fn after_each_crash(fs: &MemoryFs, effort: Effort, depth: usize, check: &dyn Fn(&Log, bool)) -> usize {
    let last = fs.journal_position();
    let mut random = SplitMix64::new(1);
    let mut seen = HashSet::new();
    let mut count = 0;
    let mut points = fs.crash_points();
    while let Some(point) = points.next() {
        let is_done = point.position() == last;
        for plan in plans(point, effort, &mut random) {
            let disk = point.power_cut(&plan);
            if !seen.insert((fingerprint(&disk), is_done)) {
                continue;
            }
            disk.record();
            let node = Node::open(&disk, config(), NOW).unwrap();
            if depth > 0 {
                count += after_each_crash(&disk, Effort::SAMPLE, depth - 1, &|log, _| check(log, is_done));
            }
            check(node.log(), is_done);
            count += 1;
        }
    }
    count
}

/// `trim-keeps-log-start`, `trimmed-is-recorded`
fn crash_trims(seed: u64, effort: Effort, depth: usize) -> usize {
    let truth = Truth::new(seed);
    let (fs, node) = truth.node(usize::MAX);
    let end = node.log().log_end_offset();
    fs.record();
    trim(node.log(), 2);
    trim(node.log(), 1);
    node.log().remove_deleted(LATER.plus_millis(1_000_000)).unwrap();
    trim_expired(node.log(), &pointer(node.log(), end), LATER).unwrap();
    after_each_crash(&fs, effort, depth, &|log, is_done| {
        assert_eq!(log.log_end_offset(), end);
        assert!(!is_done || log.local_start_offset() == end);
        truth.check(log);
    })
}

/// `batches` is the length of the log before the restart; `trimmed` the number of segments that it has trimmed.
fn crash_restart(seed: u64, (batches, trimmed): (usize, usize), effort: Effort, depth: usize) -> usize {
    let truth = Truth::new(seed);
    let (fs, node) = truth.node(batches);
    if trimmed > 0 {
        trim(node.log(), trimmed);
    }
    let cut = truth.roll(5);
    let state = truth.replica.log.state_at(cut).unwrap();
    fs.record();
    node.log().restart_with_state(Offset::ZERO, &state, NOW).unwrap();
    after_each_crash(&fs, effort, depth, &|log, is_done| {
        assert!(!is_done || (log.local_start_offset(), log.log_end_offset()) == (cut, cut));
        truth.check(log);
    })
}

/// A new log, an overtaken one, one that had trimmed, and one that is longer than the state.
const RESTARTS: [(usize, usize); 4] = [(0, 0), (12, 0), (22, 2), (usize::MAX, 1)];

#[test]
fn a_crash_while_trimming_loses_nothing_and_looks_like_no_damage() {
    assert!(crash_trims(1, Effort::SHORT, 0) > 40);
}

#[test]
fn a_crash_while_restarting_leaves_a_part_of_the_old_log_or_the_new_one() {
    for before in RESTARTS {
        assert!(crash_restart(2, before, Effort::SHORT, 0) > 10, "{before:?}");
    }
}

#[test]
#[ignore = "takes minutes"]
fn tiered_crash_enumeration_full() {
    // A second crash during each recovery multiplies the states, so it gets fewer first ones.
    for (seed, effort, depth) in
        [(0, Effort::FULL, 0), (1, Effort::FULL, 0), (2, Effort::FULL, 0), (3, Effort::SAMPLE, 1)]
    {
        assert!(crash_trims(seed, effort, depth) > 100);
        for before in RESTARTS {
            assert!(crash_restart(seed, before, effort, depth) > 20);
        }
    }
}

/// Runs `work` once for every call that it makes to the disk, with that call failing. Then it runs again, and the log
/// must be sound after a restart.
fn fail_each_call(truth: &Truth, batches: usize, work: &dyn Fn(&Log) -> Result<(), LogError>) -> usize {
    let mut failures = 0;
    for (operation, kind) in Operation::ALL
        .map(|operation| (operation, FaultKind::Io))
        .into_iter()
        .chain([Operation::Open, Operation::Write].map(|operation| (operation, FaultKind::NoSpace)))
    {
        for nth in 1.. {
            let (fs, node) = truth.node(batches);
            trim(node.log(), 1);
            fs.add_fault(FaultRule::once(operation, nth, kind));
            let result = work(node.log());
            if fs.faults_injected() == 0 {
                result.unwrap();
                break;
            }
            failures += 1;
            fs.clear_faults();
            if node.log().log_dir().check().is_ok() {
                work(node.log()).unwrap();
            }
            truth.check(Node::open(&fs.crash_point().process_kill(), config(), NOW).unwrap().log());
        }
    }
    failures
}

#[test]
fn a_trim_survives_the_failure_of_any_call() {
    let truth = Truth::new(3);
    let tiered = pointer(&truth.replica.log, truth.roll(3));
    assert!(fail_each_call(&truth, 35, &|log| trim_expired(log, &tiered, LATER).map(drop)) > 20);
}

#[test]
fn a_restart_survives_the_failure_of_any_call() {
    let truth = Truth::new(3);
    let state = truth.replica.log.state_at(truth.roll(5)).unwrap();
    assert!(fail_each_call(&truth, 16, &|log| log.restart_with_state(Offset::ZERO, &state, NOW)) > 20);
}

#[test]
fn a_full_disk_is_trimmed() {
    let truth = Truth::new(4);
    for trimmed_before in [0, 1] {
        let (fs, node) = truth.node(usize::MAX);
        let log = node.log();
        if trimmed_before > 0 {
            trim(log, trimmed_before);
        }
        let used = fs.space_used();
        fs.set_capacity(Some(1));
        fs.record();
        let local_start = roll(log, 2);
        assert_eq!(trim_expired(log, &pointer(log, local_start), LATER).unwrap(), 2);
        log.remove_deleted(LATER.plus_millis(1_000_000)).unwrap();
        assert!(fs.space_used() < used);
        fs.set_capacity(None);
        after_each_crash(&fs, Effort::SHORT, 0, &|log, is_done| {
            assert!(!is_done || log.local_start_offset() == local_start);
            truth.check(log);
        });
        assert_eq!(local_start_files(&fs).len(), 1);
    }
}

#[test]
fn a_crash_while_trimming_is_undone_leaves_no_silent_hole() {
    let truth = Truth::new(1);
    let (fs, node) = truth.node(usize::MAX);
    let remote = Offset::ZERO..trim(node.log(), 3);
    let refill = |log: &Log| {
        assert_eq!(log.remote_offsets().is_some(), log.begin_refill(&remote, Offset::ZERO).unwrap());
        let can_read = log.read(Offset::ZERO, 100, FetchIsolation::LogEnd).is_ok();
        assert_eq!(can_read, log.damage().is_empty());
        log.repair(&mut Peers::new([&truth.replica]), &mut Repaired::default(), NOW).unwrap();
        assert_tail_of(log, &truth.replica.log, Offset::ZERO);
    };
    fs.record();
    refill(node.log());
    let count = after_each_crash(&fs, Effort::SAMPLE, 0, &|log, is_done| {
        assert!(!is_done || (log.remote_offsets().is_none() && log.damage().is_empty()));
        refill(log);
    });
    assert!(count > 10, "{count}");
}

#[test]
fn trimming_is_undone_from_a_log_start_within_a_batch() {
    let truth = Truth::new(1);
    let mut headers = truth.batches.iter().map(|batch| header(batch)).skip(1);
    let first = headers.find(|header| header.last_offset() > header.base_offset()).unwrap().base_offset();
    let (fs, node) = truth.node(usize::MAX);
    let log = node.log();
    let remote = first.next()..trim(log, 4);
    for log in [log, &truth.replica.log] {
        log.advance_log_start(remote.start).unwrap();
    }
    assert!(log.begin_refill(&remote, first).unwrap());
    log.repair(&mut Peers::new([&truth.replica]), &mut Repaired::default(), NOW).unwrap();
    assert_eq!(records_from(log, remote.start), records_from(&truth.replica.log, remote.start));
    assert!(log.damage().is_empty() && local_start_files(&fs).is_empty());
}

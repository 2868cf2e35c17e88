//! Crash enumeration: a workload runs on a disk that keeps a journal; at every instant of it, the power fails, with
//! every legal choice of what survives (all choices where they are few, a systematic and a random selection where
//! they are many); what is left is recovered and compared with what had been promised at that instant.

pub(crate) mod plans;
mod second_life;

use std::collections::HashSet;

use klamm_log::fs::{CrashPlan, CrashPoint, MemoryFs};
use klamm_types::{SplitMix64, Timestamp};

use self::plans::{Effort, fingerprint, plans};
use crate::journal::previous_lap_end;
use crate::node::Node;
use crate::oracle::{self, Broken};
use crate::timeline::{Expectation, Promise};
use crate::workload::{Run, Step, random_steps, small_segments, with_summaries};

/// Later than anything in a workload.
const AFTER_THE_CRASH: Timestamp = Timestamp(2_000_000);

/// Statistics of an enumeration.
#[derive(Default)]
struct Tally {
    /// Crash states: pairs of an instant and a disk it may leave, each once.
    states: usize,
    /// Crash states of recoveries that were themselves cut short.
    nested: usize,
    /// Different contents of the disk among them.
    disks: HashSet<u64>,
}

/// The parameters of an enumeration.
#[derive(Clone, Copy)]
struct Search {
    effort: Effort,
    /// The power fails at one of this many instants.
    instant_one_in: u64,
    /// In one of this many states, the recovery is crashed at every instant, too.
    nested_one_in: u64,
    /// In one of this many states, the recovered log is used again and crashed a second time.
    second_life_one_in: u64,
}

impl Search {
    const FULL: Self =
        Self { effort: Effort::FULL, instant_one_in: 1, nested_one_in: 150, second_life_one_in: 150 };
    const SHORT: Self =
        Self { effort: Effort::SHORT, instant_one_in: 15, nested_one_in: 300, second_life_one_in: 300 };

    /// Crashes a workload at the instants of its journal.
    fn enumerate(&self, name: &str, steps: &[Step], seed: u64, tally: &mut Tally) {
        let fs = MemoryFs::new();
        fs.record();
        let mut run = Run::start_empty(&fs, seed);
        for step in steps {
            run.step(*step);
        }
        let timeline = run.timeline();
        let mut random = SplitMix64::new(seed);
        let mut instants = SplitMix64::new(!seed);
        let mut points = fs.crash_points();
        while let Some(point) = points.next() {
            if !instants.one_in(self.instant_one_in) {
                continue;
            }
            let expected = timeline.expectation(point.position());
            if let Err((broken, plan)) = self.crash_at(point, &expected, &mut random, tally) {
                panic!("{broken}\n  workload {name}, seed {seed}, {plan}, {}", timeline.story(point));
            }
        }
    }

    /// Examines the disks that a crash at `point` may leave.
    fn crash_at(
        &self,
        point: &CrashPoint,
        expected: &Expectation<'_>,
        random: &mut SplitMix64,
        tally: &mut Tally,
    ) -> Result<(), (Broken, String)> {
        let mut seen = HashSet::new();
        let mut examine = |disk: MemoryFs, plan: &dyn Fn() -> String| {
            let print = fingerprint(&disk);
            if !seen.insert(print) {
                return Ok(());
            }
            tally.states += 1;
            tally.disks.insert(print);
            self.examine(disk, expected, false, random, tally).map_err(|broken| (broken, plan()))
        };
        let selection = plans(point, self.effort, &mut SplitMix64::new(point.position()));
        for plan in &selection {
            examine(point.power_cut(plan), &|| format!("{plan:?}"))?;
        }
        // Visible is not durable: what a killed process leaves is another state than the same bytes after a boot.
        seen.clear();
        let mut examine_kill = |disk| {
            tally.states += 1;
            self.examine(disk, expected, true, random, tally)
        };
        examine_kill(point.process_kill()).map_err(|broken| (broken, "process kill".to_owned()))
    }

    /// Recovers one disk, and crashes again right after that. If only the process was killed, `undone_may_return`: a
    /// truncation or an epoch start that was in progress, and not acknowledged, is visible but not durable.
    fn examine(
        &self,
        disk: MemoryFs,
        expected: &Expectation<'_>,
        undone_may_return: bool,
        random: &mut SplitMix64,
        tally: &mut Tally,
    ) -> Result<(), Broken> {
        if random.one_in(self.nested_one_in) {
            self.crash_recovery(disk.crash_point().process_kill(), expected, random, tally)?;
        }
        let promise = recover(&disk, expected)?;
        // The power fails right after the recovery: what it called flushed must be there again.
        let again = disk.crash_point().power_cut(&CrashPlan::nothing_pending());
        let mut wanted = same(&promise);
        if undone_may_return {
            wanted.logs.extend(&expected.logs);
            wanted.assigned_epochs.extend(&expected.assigned_epochs);
            wanted.durable_epochs.clone_from(&expected.durable_epochs);
            wanted.high_watermark_max = expected.high_watermark_max;
        }
        let recovered_again = recover(&again, &wanted).map_err(|e| format!("recovered again: {e}"))?;
        let (first, second) = (&promise.log, &recovered_again.log);
        let unchanged = (first.start, first.end, &first.epochs) == (second.start, second.end, &second.epochs);
        if !unchanged && !undone_may_return {
            return Err(format!("a second recovery gives another log: {first:?}, then {second:?}"));
        }
        if random.one_in(self.second_life_one_in) {
            second_life::crash_again(&again, recovered_again, random, tally)?;
        }
        Ok(())
    }

    /// Cuts a recovery short at every instant, and recovers from that.
    fn crash_recovery(
        &self,
        disk: MemoryFs,
        expected: &Expectation<'_>,
        random: &mut SplitMix64,
        tally: &mut Tally,
    ) -> Result<(), Broken> {
        disk.record();
        recover(&disk, expected)?;
        let mut points = disk.crash_points();
        while let Some(point) = points.next() {
            for plan in plans(point, Effort::SAMPLE, random) {
                tally.nested += 1;
                let left = point.power_cut(&plan);
                recover(&left, expected).map_err(|e| format!("{e}\n  recovery cut short by {plan:?}"))?;
            }
        }
        Ok(())
    }
}

/// Recovers and checks a disk. Returns what the recovered log guarantees.
fn recover(disk: &MemoryFs, expected: &Expectation<'_>) -> Result<Promise, Broken> {
    let node =
        Node::open(disk, small_segments(), AFTER_THE_CRASH).map_err(|e| format!("cannot open: {e}"))?;
    oracle::check(node.log(), node.report(), expected)
}

/// Expects exactly what is guaranteed.
fn same(promise: &Promise) -> Expectation<'_> {
    Expectation {
        logs: vec![&promise.log],
        flushed_start: promise.flushed_start,
        flushed_end: promise.flushed_end,
        durable_epochs: promise.durable_epochs.clone(),
        assigned_epochs: promise.assigned_epochs.clone(),
        high_watermark_max: promise.high_watermark,
    }
}

/// A leader's life: idempotent and transactional producers, rolls, retention, deleted records, an orderly restart.
fn leader() -> Vec<Step> {
    let append =
        |producer, transactional| Step::Append { records: 2, value_len: 250, producer, transactional };
    let mut steps = vec![Step::StartEpoch { by: 1 }];
    for i in 0..4 {
        steps.extend([append(Some(1), true), append(Some(2), false), append(None, false)]);
        steps.extend([Step::Flush, Step::AdvanceHighWatermark, append(Some(1), true)]);
        steps.push(Step::EndTransaction { producer: 1, commit: i % 2 == 0 });
        steps.push(if i % 2 == 0 { Step::Flush } else { Step::Checkpoint });
    }
    steps.extend([Step::AdvanceHighWatermark, Step::DeleteRecords { batches: 3 }, Step::Retain]);
    steps.extend([append(Some(2), false), Step::RemoveDeleted, Step::Reopen, Step::StartEpoch { by: 1 }]);
    steps.extend([append(Some(1), true), Step::Flush, Step::AdvanceHighWatermark, Step::Retain]);
    steps
}

/// A follower's life: copying with gaps, truncations into and across segments, epochs that wrote nothing.
fn follower() -> Vec<Step> {
    let follow = |batches, gap, epoch_step| Step::Follow { batches, gap, epoch_step };
    let truncate = |batches, inside| Step::Truncate { batches, inside };
    let mut steps = vec![follow(4, 0, 1), Step::Flush, Step::StartEpoch { by: 2 }, Step::Flush];
    steps.extend([truncate(2, true), follow(3, 0, 1), truncate(1, false), Step::StartEpoch { by: 1 }]);
    steps.extend([Step::Flush, follow(20, 3, 0), Step::Checkpoint, follow(12, 0, 1), Step::Flush]);
    steps.extend([truncate(16, true), follow(3, 0, 1), Step::Release, truncate(2, false), follow(2, 0, 0)]);
    steps.extend([Step::Flush, Step::AdvanceHighWatermark, Step::Restart { ahead: 7 }, follow(3, 0, 0)]);
    steps.extend([Step::Flush, Step::Restart { ahead: 0 }, Step::Reopen, follow(2, 0, 1), Step::Flush]);
    steps
}

/// The operations of a Raft log: append, replace a suffix, drop a prefix after a snapshot.
fn raft() -> Vec<Step> {
    let append = Step::Append { records: 1, value_len: 300, producer: None, transactional: false };
    let mut steps = Vec::new();
    for i in 0..5 {
        steps.extend([Step::StartEpoch { by: 1 }, append, append, append, Step::Flush]);
        steps.extend([
            append,
            append,
            Step::Truncate { batches: 1 + i % 3, inside: false },
            append,
            Step::Flush,
        ]);
        steps.extend([Step::AdvanceHighWatermark, Step::DeleteRecords { batches: 5 }, Step::Retain]);
    }
    steps
}

/// The life of a compacted partition: transactions of both outcomes, tombstones, passes that replace one segment and such that
/// join many, a restart, and what follows a cleaning at once.
fn compacted() -> Vec<Step> {
    let append = |value_len, producer| Step::Append {
        records: 3,
        value_len,
        producer,
        transactional: producer == Some(1),
    };
    let mut steps = vec![Step::StartEpoch { by: 1 }];
    for i in 0..3 {
        steps.extend([append(250, Some(1)), append(200, Some(2)), append(0, None), append(250, Some(1))]);
        steps.extend([Step::EndTransaction { producer: 1, commit: i % 2 == 0 }, append(300, None)]);
        steps.extend([Step::Flush, Step::AdvanceHighWatermark, Step::Compact]);
    }
    steps.extend([append(100, Some(2)), Step::Truncate { batches: 1, inside: false }, append(300, None)]);
    steps.extend([Step::StartEpoch { by: 1 }, append(400, None), Step::Flush, Step::AdvanceHighWatermark]);
    steps.extend([Step::Compact, Step::Reopen, Step::Compact, Step::RemoveDeleted, append(10, Some(2))]);
    steps
}

/// Small flushes that use the journal and fill it, and changes to segments that have bytes in it.
fn journaled() -> Vec<Step> {
    let append = |value_len| Step::Append { records: 1, value_len, producer: None, transactional: false };
    let flushed = |value_len, times| [append(value_len), Step::Flush].repeat(times);
    let mut steps = vec![Step::StartEpoch { by: 1 }];
    // These fill the journal before their segment is large enough for a sync of its own.
    steps.extend(flushed(30, 16));
    steps.push(Step::Restart { ahead: 0 });
    steps.push(Step::StartEpoch { by: 1 });
    steps.extend(flushed(300, 4));
    // An epoch that only the batches in the journal show.
    steps.push(Step::StartEpoch { by: 2 });
    steps.extend(flushed(300, 5));
    steps.push(Step::Truncate { batches: 1, inside: false });
    steps.extend(flushed(100, 1));
    steps.push(Step::StartEpoch { by: 1 });
    steps.extend(flushed(100, 2));
    steps.extend([Step::Truncate { batches: 2, inside: false }, append(900), Step::Flush]);
    steps.extend(flushed(400, 3));
    steps.extend([Step::AdvanceHighWatermark, Step::Compact]);
    steps.extend(flushed(50, 2));
    steps.extend([Step::Restart { ahead: 0 }, append(200), Step::Flush]);
    steps
}

/// A journal whose oldest frames are reclaimed: within a lap, across two laps, and with a reset in between.
fn lapped() -> Vec<Step> {
    let append = Step::Append { records: 1, value_len: 60, producer: None, transactional: false };
    // A lap has room for ten of these.
    let flushed = |times| [append, Step::Flush].repeat(times);
    let reclaimed = |times| [vec![Step::ChooseOldFrames], flushed(times), vec![Step::Reclaim]].concat();
    let mut steps = vec![Step::StartEpoch { by: 1 }];
    steps.extend([flushed(6), reclaimed(2), flushed(1), reclaimed(4)].concat());
    steps.push(Step::EraseOldFrames);
    steps.extend([flushed(2), reclaimed(1), flushed(6)].concat());
    steps.extend([Step::ChooseOldFrames, Step::Truncate { batches: 1, inside: false }]);
    steps.extend(flushed(3));
    steps.push(Step::Reclaim);
    // The journal is not reset for this truncation, and still has the bytes of the removed batches.
    steps.extend(reclaimed(0));
    steps.push(Step::Truncate { batches: 2, inside: false });
    steps.extend(flushed(2));
    steps
}

/// Summaries that are used, and summaries that an append, a truncation or a deletion makes outdated.
fn summarized() -> Vec<Step> {
    let append =
        |producer| Step::Append { records: 2, value_len: 250, producer, transactional: producer.is_some() };
    let truncate = Step::Truncate { batches: 1, inside: false };
    let mut steps = vec![Step::Summarize, Step::Reopen, Step::StartEpoch { by: 1 }, append(Some(1))];
    steps.extend([Step::Summarize, append(None), Step::Flush, Step::Summarize, Step::Reopen]);
    // The log gets the offsets and the sizes of its summary again, with other records.
    steps.extend([truncate, Step::StartEpoch { by: 1 }, append(None), Step::Checkpoint]);
    steps.extend([Step::EndTransaction { producer: 1, commit: false }, append(None), append(None)]);
    // The file of leader epochs gets one without batches, and the next batch has an older epoch.
    steps.extend([Step::StartEpoch { by: 1 }, append(None), Step::StartEpoch { by: 1 }, Step::Summarize]);
    steps.extend([
        Step::Reopen,
        Step::Truncate { batches: 0, inside: false },
        append(None),
        Step::Checkpoint,
    ]);
    steps.extend([Step::AdvanceHighWatermark, Step::Summarize, Step::DeleteRecords { batches: 2 }]);
    steps.extend([Step::Checkpoint, Step::Summarize, Step::Reopen, append(Some(1)), Step::Flush]);
    steps
}

fn scripted() -> [(&'static str, Vec<Step>); 7] {
    [
        ("summarized", summarized()),
        ("journaled", journaled()),
        ("lapped", lapped()),
        ("leader", leader()),
        ("follower", follower()),
        ("raft", raft()),
        ("compacted", compacted()),
    ]
}

impl Tally {
    fn print(&self, name: &str) {
        println!(
            "{name}: {} crash states, {} different disks, {} crashes within recoveries",
            self.states,
            self.disks.len(),
            self.nested
        );
    }
}

/// About two thousand states, which every run of the tests looks at. The soak has the full form.
#[test]
fn crash_enumeration_short() {
    let mut tally = Tally::default();
    for (name, steps) in scripted() {
        Search::SHORT.enumerate(name, &steps, 1, &mut tally);
    }
    for seed in 1..4 {
        let steps = random_steps(30, &mut SplitMix64::new(seed));
        Search::SHORT.enumerate("random", &steps, seed, &mut tally);
    }
    tally.print("crash_enumeration_short");
    assert!(tally.states >= 2000, "{} states", tally.states);
}

/// The mutant of the journal needs only this part.
#[test]
fn crashes_with_a_journal_lose_and_resurrect_nothing() {
    let search =
        Search { effort: Effort::SAMPLE, instant_one_in: 1, nested_one_in: 1_000, second_life_one_in: 1_000 };
    search.enumerate("journaled", &journaled(), 2, &mut Tally::default());
    search.enumerate("lapped", &lapped(), 2, &mut Tally::default());
}

#[test]
fn the_lapped_workload_reclaims_a_part_of_a_lap_and_a_whole_one() {
    let fs = MemoryFs::new();
    let mut run = Run::start_empty(&fs, 1);
    let mut laps_left = Vec::new();
    for step in lapped() {
        let had_two_laps = step == Step::Reclaim && previous_lap_end(&fs) > 0;
        run.step(step);
        laps_left.extend(had_two_laps.then(|| if previous_lap_end(&fs) > 0 { 2 } else { 1 }));
    }
    assert!(laps_left.starts_with(&[2, 1]), "{laps_left:?}");
}

/// The segment list still names the segment when the truncation has removed its epochs.
#[test]
fn a_crash_in_the_truncation_of_sealed_segments_keeps_the_epochs_of_single_batches() {
    let append = Step::Append { records: 1, value_len: 300, producer: None, transactional: false };
    let search =
        Search { effort: Effort::SAMPLE, instant_one_in: 1, nested_one_in: 1_000, second_life_one_in: 1_000 };
    // With one of these numbers, the single batch of the second epoch ends a segment.
    for before in 1..8 {
        let epoch = |batches| [vec![Step::StartEpoch { by: 1 }], vec![append; batches]].concat();
        let mut steps = [epoch(before), epoch(1), epoch(2)].concat();
        steps.extend([Step::Flush, Step::Truncate { batches: 3, inside: false }]);
        search.enumerate("single batches", &steps, 1, &mut Tally::default());
    }
}

/// At least 50,000 states.
#[test]
#[ignore = "takes minutes; `cargo test --profile ci -p klamm-log --test storage -- --ignored crash_enumeration_full`"]
fn crash_enumeration_full() {
    let scripted = scripted().map(|(name, steps)| (name, steps, 1));
    let random = (1..=8).map(|seed| ("random", random_steps(60, &mut SplitMix64::new(seed)), seed));
    let summarized = (9..=10).map(|seed| {
        let random = &mut SplitMix64::new(seed);
        ("random with summaries", with_summaries(&random_steps(40, random), random), seed)
    });
    let enumerate = |(name, steps, seed): (&str, Vec<Step>, u64)| {
        let mut tally = Tally::default();
        Search::FULL.enumerate(name, &steps, seed, &mut tally);
        tally.print(&format!("{name}, seed {seed}"));
        tally
    };
    let mut tally = Tally::default();
    // A thread for each, so that a workload that fails does not hide the results of the others.
    std::thread::scope(|scope| {
        let workloads = scripted.into_iter().chain(random).chain(summarized);
        let threads: Vec<_> = workloads.map(|workload| scope.spawn(move || enumerate(workload))).collect();
        for done in threads.into_iter().map(|thread| thread.join().unwrap()) {
            tally.states += done.states;
            tally.nested += done.nested;
            tally.disks.extend(done.disks);
        }
    });
    tally.print("crash_enumeration_full");
    assert!(tally.states >= 50_000, "{} states", tally.states);
    assert!(tally.nested >= 10_000, "{} crashes within recoveries", tally.nested);
}

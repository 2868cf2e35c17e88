//! Runs one seed or many, and turns the panics of failed checks into violations.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::mistakes::Run;
use crate::outcome::Outcome;
use crate::world::World;

/// A guarantee that a run has broken.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub seed: u64,
    /// The message of the failed check.
    pub what: String,
}

/// The sums of the [`Outcome`]s of many runs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    pub runs: u64,
    pub steps: u64,
    pub acknowledged: u64,
    pub served_without_session: u64,
    pub resumptions: u64,
    pub deferred_inputs: u64,
    pub virtual_us: u64,
    /// The violations, ordered by seed.
    pub violations: Vec<Violation>,
}

/// Runs one seed, and returns its counters or the first violation.
pub fn run_seed(seed: u64) -> Result<Outcome, Violation> {
    let report = catch_unwind(AssertUnwindSafe(|| World::new(seed, false).run()));
    report.map_err(|panic| violation(seed, &*panic))
}

/// Everything that happens under a seed, line by line, up to the violation if there is one.
pub fn trace_of(seed: u64) -> String {
    let mut world = World::new(seed, true);
    let report = catch_unwind(AssertUnwindSafe(|| world.run()));
    let mut trace = world.into_trace();
    if let Err(panic) = report {
        trace.push_str(&violation(seed, &*panic).what);
        trace.push('\n');
    }
    trace
}

fn violation(seed: u64, panic: &(dyn std::any::Any + Send)) -> Violation {
    let text = panic.downcast_ref::<String>().cloned();
    let what = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    Violation { seed, what: what.unwrap_or_else(|| "a panic without a message".to_owned()) }
}

/// Runs `count` seeds from `first` on, on this many threads; stops after `violations_max` violations.
/// Periodically calls `progress` with the number of completed runs.
pub fn run_seeds(
    first: u64,
    count: u64,
    threads: usize,
    violations_max: usize,
    progress: &(dyn Fn(u64) + Sync),
) -> Totals {
    run_all(run_seed, first..first + count, threads, violations_max, progress)
}

/// Runs seeds of the campaign of operators' mistakes. A violation lists the steps that have led to it.
pub fn run_mistakes(seeds: Range<u64>, threads: usize, violations_max: usize) -> Totals {
    let run_one = |seed| {
        let mut run = Run::new(seed);
        catch_unwind(AssertUnwindSafe(|| run.run())).map_err(|panic| {
            let Violation { what, .. } = violation(seed, &*panic);
            Violation { seed, what: format!("{what}\n  {}", run.steps().join("\n  ")) }
        })
    };
    run_all(run_one, seeds, threads, violations_max, &|_| {})
}

/// Runs seeds of the world in which a partition mirrors another cluster.
pub fn run_mirrors(seeds: Range<u64>, threads: usize, violations_max: usize) -> Totals {
    let run_one =
        |seed| catch_unwind(|| crate::mirror::Run::new(seed).run()).map_err(|panic| violation(seed, &*panic));
    run_all(run_one, seeds, threads, violations_max, &|_| {})
}

/// Runs seeds of the world in which slow nodes on slow links watch each other.
pub fn run_detection(seeds: Range<u64>, threads: usize, violations_max: usize) -> Totals {
    let run_one = |seed| {
        catch_unwind(|| crate::detection::Run::new(seed).run()).map_err(|panic| violation(seed, &*panic))
    };
    run_all(run_one, seeds, threads, violations_max, &|_| {})
}

/// Runs seeds of the world in which brokers get more than their volumes can write.
pub fn run_volumes(seeds: Range<u64>, threads: usize, violations_max: usize) -> Totals {
    let run_one = |seed| {
        catch_unwind(|| crate::volumes::Run::new(seed).run()).map_err(|panic| violation(seed, &*panic))
    };
    run_all(run_one, seeds, threads, violations_max, &|_| {})
}

fn run_all(
    run_one: fn(u64) -> Result<Outcome, Violation>,
    seeds: Range<u64>,
    threads: usize,
    violations_max: usize,
    progress: &(dyn Fn(u64) + Sync),
) -> Totals {
    let next = AtomicU64::new(seeds.start);
    let totals = Mutex::new(Totals::default());
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let outcome = run_one(seed);
                    let mut totals = totals.lock();
                    if totals.violations.len() >= violations_max {
                        return;
                    }
                    totals.add(outcome);
                    progress(totals.runs);
                }
            });
        }
    });
    let mut totals = totals.into_inner();
    totals.violations.sort_by_key(|violation| violation.seed);
    totals
}

impl Totals {
    fn add(&mut self, outcome: Result<Outcome, Violation>) {
        self.runs += 1;
        match outcome {
            Ok(outcome) => {
                self.steps += outcome.steps;
                self.acknowledged += outcome.acknowledged;
                self.served_without_session += outcome.served_without_session;
                self.resumptions += outcome.resumptions;
                self.deferred_inputs += outcome.deferred_inputs;
                self.virtual_us += outcome.virtual_us;
            }
            Err(violation) => self.violations.push(violation),
        }
    }
}

//! Runs a few seeds, and checks that a run depends only on its seed.

use klamm_sim::{run_seed, run_seeds, trace_of};

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in [3, 17] {
        let (first, second) = (trace_of(seed), trace_of(seed));
        assert!(first.lines().count() > 1_000, "the trace has the events");
        assert!(first == second, "seed {seed} gives two traces");
    }
    assert_ne!(trace_of(3), trace_of(17));
}

#[test]
fn no_seed_breaks_a_promise() {
    let totals = run_seeds(0, 150, 2, 1, &|_| {});
    assert_eq!(totals.violations, []);
    assert_eq!(totals.runs, 150);
    assert!(totals.acknowledged > 10_000, "the runs get somewhere: {totals:?}");
    assert!(totals.served_without_session > 1_000, "leaders outlive their sessions: {totals:?}");
}

#[test]
fn a_run_returns_its_results() {
    let outcome = run_seed(1).expect("seed 1 keeps its promises");
    assert!(outcome.steps > 1_000 && outcome.acknowledged > 10, "{outcome:?}");
    assert!(outcome.virtual_us > 1_000_000, "{outcome:?}");
}

#[ignore = "runs the seeds FIRST..END of KLAMM_SEEDS that have a compacted topic"]
#[expect(clippy::disallowed_methods, reason = "a run that is started by hand has parameters")]
#[test]
fn compacted_seeds() {
    let seeds = std::env::var("KLAMM_SEEDS").expect("KLAMM_SEEDS is set");
    let (first, end) = seeds.split_once("..").expect("a range");
    let mut failed = 0;
    for seed in (first.parse::<u64>().expect("a number")..end.parse().expect("a number")).step_by(5) {
        if let Err(violation) = run_seed(seed) {
            println!("{violation:?}");
            failed += 1;
            if failed <= 12 {
                std::fs::write(std::env::temp_dir().join(format!("{seed}.trace")), trace_of(seed))
                    .expect("a trace");
            }
        }
    }
    assert_eq!(failed, 0);
}

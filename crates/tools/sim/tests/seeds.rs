//! Runs a few seeds, and checks that a run depends only on its seed.

use klamm_sim::{
    run_detection, run_mirrors, run_mistakes, run_rack_loss, run_seed, run_seeds, run_volumes, trace_of,
};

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
    assert!(totals.resumptions >= 5, "hung disks suspend replicas: {totals:?}");
    assert!(totals.deferred_inputs > totals.resumptions, "inputs arrive meanwhile: {totals:?}");
}

#[test]
fn a_run_returns_its_results() {
    let outcome = run_seed(1).expect("seed 1 keeps its promises");
    assert!(outcome.steps > 1_000 && outcome.acknowledged > 10, "{outcome:?}");
    assert!(outcome.virtual_us > 1_000_000, "{outcome:?}");
}

#[test]
fn mistakes_lose_no_record() {
    let totals = run_mistakes(100..200, 2, 1);
    assert_eq!(totals.violations, []);
    assert!(totals.acknowledged > 1_000, "the runs get somewhere: {totals:?}");
    assert_eq!(run_mistakes(0..3, 1, 1), run_mistakes(0..3, 1, 1));
}

#[test]
fn a_mirror_equals_its_source_and_loses_no_new_record() {
    let totals = run_mirrors(0..180, 2, 1);
    assert_eq!(totals.violations, []);
    assert!(totals.acknowledged > 1_000, "the runs get somewhere: {totals:?}");
    assert_eq!(run_mirrors(0..2, 1, 1), run_mirrors(0..2, 1, 1));
}

#[test]
fn a_transaction_that_the_aborting_leader_lacks_does_not_block_a_stopped_mirror() {
    // In the first seed its records are deleted, and in the others only a follower has them.
    for seed in [933, 5_479, 6_213] {
        assert_eq!(run_mirrors(seed..seed + 1, 1, 1).violations, []);
    }
}

#[test]
fn slow_nodes_and_links_cause_no_fence_and_hide_no_fault() {
    let totals = run_detection(0..100, 2, 1);
    assert_eq!((totals.violations, totals.runs), (Vec::new(), 100));
    assert_eq!(run_detection(0..2, 1, 1), run_detection(0..2, 1, 1));
}

#[test]
fn a_busy_volume_slows_its_producers_and_does_nothing_else() {
    let totals = run_volumes(0..16, 2, 1);
    assert_eq!((totals.violations, totals.runs), (Vec::new(), 16));
    assert!(totals.acknowledged > 100_000, "the runs get somewhere");
    assert_eq!(run_volumes(0..1, 1, 1), run_volumes(0..1, 1, 1));
}

#[cfg(debug_assertions)]
#[test]
fn the_seeds_catch_a_false_acknowledgement() {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_klamm-sim"));
    command.args(["--seeds", "100", "--violations", "1"]).env("KLAMM_MUTANT", "old-sequence-is-acknowledged");
    let report = String::from_utf8(command.output().expect("the simulation runs").stdout).expect("text");
    assert!(report.contains("two values are acknowledged"), "{report}");
}

/// The campaign stops at its first violation, so this takes few seeds.
#[cfg(debug_assertions)]
#[ignore = "takes a minute"]
#[test]
fn the_campaign_of_mistakes_catches_the_mutants_of_deletion() {
    for mutant in [
        "own-retention-deletes",
        "own-clock-deletes",
        "trimmed-without-looking",
        "later-leader-skips-gap",
        "silent-replica-has-nothing",
        "empty-log-stands-in",
        "other-history-ignored",
        "copy-deletes-without-notice",
        "objects-deleted-within-grace",
    ] {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_klamm-sim"));
        command.args(["--mistakes", "--seeds", "10000", "--violations", "1"]).env("KLAMM_MUTANT", mutant);
        let report = String::from_utf8(command.output().expect("the simulation runs").stdout).expect("text");
        let is_caught = ["is lost", "is deleted", "cannot be read"].iter().any(|what| report.contains(what));
        assert!(is_caught, "{mutant}: {report}");
    }
}

#[test]
fn a_silent_rack_of_12_among_36_brokers_is_replaced_and_disturbs_no_other() {
    for seed in 0..6 {
        assert!(run_rack_loss(seed, 12, 2) >= 600, "a shorter silence is tolerated");
    }
}

#[ignore = "takes minutes"]
#[test]
fn a_silent_rack_among_300_brokers_with_a_million_partitions() {
    let millis = run_rack_loss(1, 100, 1_000);
    println!("fenced after {millis} ms");
    assert!(millis >= 600, "a shorter silence is tolerated");
}

//! Simulates a share group: its members, the group coordinator, the share coordinator and the leaders of a
//! partition.
//!
//! All three state machines are the real ones. Messages are lost, late and doubled; coordinators fail over
//! and lose what they have not committed; leaders change; members crash and stall; settings change; the log
//! is compacted and deleted; and an administrator resets and deletes the group. Time, the network and chance
//! are the simulation's, so a seed repeats its run.
//!
//! `model` predicts what one leader does, with one entry for each offset. `history` checks what must hold
//! across leaders. Their assertions name the invariants of `docs/internals/invariants.md`.

mod changes;
mod history;
mod leader;
mod log;
mod member;
mod model;
mod network;
mod replicated;
mod waiting;
mod world;

use std::collections::BTreeMap;
use std::ops::Range;

use world::{Flaw, World};

const SEEDS: u64 = 24;

/// Returns how often each kind of event has happened.
fn run(seeds: Range<u64>, flaw: Option<Flaw>) -> BTreeMap<&'static str, u64> {
    let mut events = BTreeMap::new();
    for seed in seeds {
        // The output of a failed test ends with its seed.
        println!("seed {seed}");
        for (event, count) in World::new(seed, flaw).run() {
            *events.entry(event).or_default() += count;
        }
    }
    events
}

#[test]
fn a_share_group_keeps_its_invariants_under_faults() {
    let events = run(0..SEEDS, None);
    let expected = [
        "confirmed",
        "dead letter",
        "delayed delivery",
        "fenced write",
        "last delivery",
        "lock expired",
        "member at its limit",
        "refused acknowledgement",
        "state replaced",
        "throttled delivery",
    ];
    for event in expected {
        assert!(events.get(event).is_some_and(|count| *count >= 5), "too few of {event:?} in {events:?}");
    }
}

#[test]
#[ignore = "a long campaign"]
fn a_share_group_keeps_its_invariants_with_many_seeds() {
    println!("{:?}", run(SEEDS..600, None));
}

#[test]
fn a_late_initialization_after_a_deletion_is_refused() {
    assert!(run(166..167, None).contains_key("initialization after deletion"));
}

#[test]
fn a_seed_repeats_its_run() {
    assert_eq!(run(3..4, None), run(3..4, None));
}

#[test]
#[should_panic(expected = "Q-2")]
fn a_leader_that_confirms_before_the_write_is_found() {
    run(0..SEEDS, Some(Flaw::ConfirmsBeforeWrite));
}

#[test]
#[should_panic(expected = "Q-9")]
fn a_leader_that_drops_dead_letters_is_found() {
    run(0..SEEDS, Some(Flaw::DropsDeadLetters));
}

#[test]
#[should_panic(expected = "Q-10")]
fn a_leader_that_delivers_aborted_records_is_found() {
    run(0..SEEDS, Some(Flaw::DeliversAborted));
}

#[test]
#[should_panic(expected = "Q-11")]
fn a_leader_that_reads_no_headers_is_found() {
    run(0..SEEDS, Some(Flaw::IgnoresHeaders));
}

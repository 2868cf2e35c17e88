//! Simulates a transactional producer, its coordinator and the leaders of its partitions, while requests and
//! responses are lost, late and doubled, instances of the producer are replaced, coordinators fail over, and
//! leaders restart. With every second seed the producer starts a few epochs before its id must be replaced.
//! With every third, the topic is deleted and comes back, sometimes under another name.
//!
//! The coordinator is the real state machine, and the partitions are real logs on a file system in memory.
//! The values that are written to one of them are also offsets of a group in the real group coordinator.
//! Time, the network and chance are the simulation's, so a seed repeats its run.

#![allow(clippy::indexing_slicing, reason = "a test that cannot go on fails")]

mod chance;
mod coordinator;
mod group;
mod invariants;
mod leader;
mod marker_sender;
mod producer;
mod world;

use producer::run;
use world::World;

/// The protocol of transactions that a producer knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Level {
    /// It keeps its epoch, and announces partitions with AddPartitionsToTxn.
    Old,
    /// It gets a new epoch with each transaction (KIP-890).
    New,
}

/// Seeds for each level.
const SEEDS: u64 = 30;

#[test]
fn a_new_producers_transactions_are_whole() {
    (0..SEEDS).for_each(|seed| run(World::new(seed, Level::New)));
}

#[test]
fn an_old_producers_transactions_are_whole() {
    (0..SEEDS).for_each(|seed| run(World::new(seed, Level::Old)));
}

/// Shows that the simulation has the late markers from which the fence protects.
#[test]
#[should_panic(expected = "has ended another transaction")]
fn without_the_fence_a_late_marker_ends_the_next_transaction() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed, Level::Old);
        world.has_marker_fence = false;
        run(world);
    }
}

/// Shows that the simulation has transactions that end while their topic is deleted.
#[test]
#[should_panic(expected = "coordinator-knows-partition")]
fn without_postponed_markers_a_transaction_stays_open_in_the_trash() {
    for seed in (0..SEEDS).step_by(3) {
        let mut world = World::new(seed, Level::New);
        world.coordinator.sees_topic = false;
        run(world);
    }
}

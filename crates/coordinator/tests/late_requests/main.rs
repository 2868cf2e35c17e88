//! Simulates a transactional producer, its coordinator and the leaders of its partitions, while requests and responses are
//! lost, late and doubled, instances of the producer are replaced, coordinators fail over, and leaders restart.
//! With every second seed the producer starts a few epochs before its id must be replaced.
//!
//! The coordinator is the real state machine, and the partitions are real logs on a file system in memory. The values
//! that are written to one of them are also offsets of a group in the real group coordinator. Time, the
//! network and chance are the simulation's, so a seed repeats its run.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test that cannot go on fails")]

mod chance;
mod coordinator;
mod group;
mod invariants;
mod leader;
mod producer;
mod world;

use producer::run;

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
    (0..SEEDS).for_each(|seed| run(seed, Level::New));
}

#[test]
fn an_old_producers_transactions_are_whole() {
    (0..SEEDS).for_each(|seed| run(seed, Level::Old));
}

//! The campaign of operators' mistakes on real nodes.
//!
//! A seed chooses the grace, the settings of a plain and a tiered topic, and a sequence of mistakes. While a
//! mistake lasts, each acknowledged record must be readable, or the cluster must not call itself healthy. Once
//! the operator has put it right, both must hold. Only the operator's requests excuse a missing record, since
//! no record exceeds the cluster's retention. Applications work on a third topic meanwhile. In the end, the
//! cluster must still delete what it should.

mod applications;
mod erasure;
mod ledger;
mod reports;
mod sequence;
mod site;
mod undoing;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use klamm_tests::stores::TestStore;
use klamm_tests::{rounds, skip, tools};
use parking_lot::Mutex;

use self::applications::Clients;
use self::sequence::Sequence;
use self::site::Site;

/// The nodes mostly wait, so this many clusters run at a time.
const CLUSTERS: u64 = 2;
/// A cluster serves this many sequences, since its start costs as much as one of them.
const SEQUENCES_PER_CLUSTER: usize = 10;

#[ignore = "takes over an hour"]
#[test]
fn two_hundred_sequences_of_mistakes() {
    let test = "two_hundred_sequences_of_mistakes";
    let Some(compiler) = skip::unless(test, tools::on_path("cc")) else { return };
    let Some(clients) = skip::unless(test, Clients::install()) else { return };
    let home = tempfile::tempdir().unwrap();
    let program = site::program_with_movable_clock(&compiler, home.path());
    let first = rounds::number_in("KLAMM_MISTAKES_FIRST").unwrap_or(0);
    let count = rounds::number_in("KLAMM_MISTAKES_COUNT").unwrap_or(200);
    let seeds = Mutex::new(first..first + count);
    let failed = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..rounds::number_in("KLAMM_MISTAKES_CLUSTERS").unwrap_or(CLUSTERS) {
            scope.spawn(|| {
                while !seeds.lock().is_empty() {
                    let failure = run_on_one_cluster(&program, &clients, &seeds);
                    failed.lock().extend(failure);
                }
            });
        }
    });
    assert_eq!(failed.into_inner(), [0_u64; 0], "these seeds have failed");
}

/// Takes seeds until one fails, and returns that one. The files of its cluster are then kept.
fn run_on_one_cluster(program: &Path, clients: &Clients, seeds: &Mutex<Range<u64>>) -> Option<u64> {
    let mut seed = seeds.lock().next()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let run = Box::pin(async {
        let store = TestStore::directory().unwrap();
        let mut site = Site::start(site::campaign_spec(&store), store, program).await;
        for number in 1..=SEQUENCES_PER_CLUSTER {
            Box::pin(Sequence::run(&mut site, clients, seed)).await;
            let next = if number < SEQUENCES_PER_CLUSTER { seeds.lock().next() } else { None };
            let Some(next) = next else { break };
            seed = next;
        }
    });
    let result = catch_unwind(AssertUnwindSafe(|| runtime.block_on(run)));
    result.is_err().then_some(seed)
}

//! Twin runs: the same programs of clients' calls run on Klamm and on Apache Kafka, and Klamm must do no harm that Kafka
//! does not do. `docs/internals/campaigns.md` describes them.

mod application;
mod deleted_topic;
mod driver;
mod ledger;
mod program;
mod run;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use klamm_tests::{rounds, skip};

use crate::twins::driver::Installed;
use crate::twins::ledger::{Harm, Harms};
use crate::twins::program::Client;
use crate::twins::run::{System, run};

/// So many seeds share a cluster and its faults. With more, two cores cannot keep a quorum.
const SEEDS_PER_ROUND: u64 = 25;

/// How often a suspect seed runs again on a system, side by side.
const COPIES: usize = 8;

/// Seeds of each client that usually meet no error, so that the short form seldom needs a second run.
const SHORT_SEEDS: [u64; 12] = [0, 2, 3, 16, 21, 36, 37, 44, 47, 52, 56, 70];

#[tokio::test]
async fn programs_fare_no_worse_than_on_kafka() {
    let Some(installed) = skip::unless("programs_fare_no_worse_than_on_kafka", Installed::new()) else {
        return;
    };
    Twins::new(installed, "short", false).check(&SHORT_SEEDS).await;
}

#[tokio::test]
#[ignore = "takes about 45 minutes"]
async fn three_hundred_programs_run_on_both_systems() {
    let test = "three_hundred_programs_run_on_both_systems";
    let Some(installed) = skip::unless(test, Installed::new()) else { return };
    let first = rounds::number_in("KLAMM_TWINS_FIRST").unwrap_or(0);
    let count = rounds::number_in("KLAMM_TWINS_COUNT").unwrap_or(300);
    Twins::new(installed, &format!("from-{first}"), true).check(&Vec::from_iter(first..first + count)).await;
}

/// The harms that seeds have shown on Klamm and not yet on Kafka, each with an example.
type Suspects = BTreeMap<(u64, Harm), String>;

struct Twins {
    installed: Installed,
    /// Has the traces and logs of each run.
    directory: PathBuf,
    /// Whether every seed runs on Kafka, and not only the suspects.
    runs_all_on_kafka: bool,
    /// The errors that a seed has met on Klamm, but not in most of its runs.
    rare: RefCell<Suspects>,
    /// The harms that Kafka has done to each client, in any seed.
    of_kafka: RefCell<BTreeSet<(Client, Harm)>>,
}

impl Twins {
    fn new(installed: Installed, name: &str, runs_all_on_kafka: bool) -> Self {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("twins").join(name);
        // It may not exist.
        drop(fs::remove_dir_all(&directory));
        Self {
            installed,
            directory,
            runs_all_on_kafka,
            rare: RefCell::default(),
            of_kafka: RefCell::default(),
        }
    }

    async fn check(&self, seeds: &[u64]) {
        let mut worse = Suspects::new();
        for seeds in seeds.chunks(SEEDS_PER_ROUND as usize) {
            let found = self.round(seeds).await;
            for ((seed, harm), example) in &found {
                eprintln!("only on Klamm: {harm:?} in seed {seed}: {example}");
            }
            worse.extend(found);
        }
        if self.runs_all_on_kafka {
            worse.extend(self.rare_errors_unknown_to_kafka().await);
        }
        assert!(worse.is_empty(), "Klamm is worse than Kafka; see {}: {worse:#?}", self.directory.display());
        eprintln!("{} seeds, and Klamm is worse in none", seeds.len());
    }

    /// Returns the rare errors that Kafka gives the same client in no seed, and not in more runs of theirs either.
    async fn rare_errors_unknown_to_kafka(&self) -> Suspects {
        let mut rare = self.rare.take();
        let is_known = |(seed, harm): &(u64, Harm)| {
            *harm == Harm::Overtaken || self.of_kafka.borrow().contains(&(Client::of(*seed), harm.clone()))
        };
        for suspect in rare.keys().filter(|suspect| !is_known(suspect)) {
            self.run(System::Kafka, &[suspect.0], SEEDS_PER_ROUND as usize).await;
        }
        rare.retain(|suspect, _| !is_known(suspect));
        rare
    }

    /// Returns the losses of Klamm, and the other harms that only Klamm does.
    async fn round(&self, seeds: &[u64]) -> Suspects {
        let copies = rounds::number_in("KLAMM_TWINS_COPIES").unwrap_or(1) as usize;
        let mut suspects: Suspects = suspects_in(self.run(System::Klamm, seeds, copies).await).collect();
        if self.runs_all_on_kafka {
            let on_kafka = self.run(System::Kafka, seeds, copies).await;
            let hung = on_kafka.iter().filter(|(_, harms)| harms.contains_key(&Harm::Hung)).count();
            assert!(
                hung <= copies + on_kafka.len() / 4,
                "Kafka hangs too often to be a measure; is the machine overloaded?"
            );
            suspects.retain(|suspect, _| suspect.1.is_loss() || count(&on_kafka, suspect) == 0);
        }
        // A harm that can be chance counts only if the seed usually meets it. For every other harm, once is enough.
        let doubtful = seeds_of(suspects.keys().filter(|(_, harm)| harm.can_be_chance()));
        let again = self.run(System::Klamm, &doubtful, COPIES).await;
        let is_rare =
            |suspect: &(u64, Harm)| suspect.1.can_be_chance() && count(&again, suspect) <= COPIES / 2;
        self.rare.borrow_mut().extend(suspects.extract_if(.., |suspect, _| is_rare(suspect)));
        suspects.extend(suspects_in(again).filter(|((_, harm), _)| !harm.can_be_chance()));
        let excusable = seeds_of(suspects.keys().filter(|(_, harm)| !harm.is_loss()));
        let on_kafka = self.run(System::Kafka, &excusable, COPIES).await;
        suspects.retain(|suspect, _| suspect.1.is_loss() || count(&on_kafka, suspect) == 0);
        suspects
    }

    /// Runs copies of seeds of one round, and prints their harms.
    async fn run(&self, system: System, seeds: &[u64], copies: usize) -> Vec<(u64, Harms)> {
        let mut results = Vec::new();
        for seeds in seeds.repeat(copies).chunks(SEEDS_PER_ROUND as usize) {
            let round = seeds[0] / SEEDS_PER_ROUND;
            let number = fs::read_dir(&self.directory).map_or(0, Iterator::count);
            let directory = self.directory.join(format!("{number}-round{round}-{system:?}"));
            let harms = Box::pin(run(&self.installed, system, round, seeds, &directory)).await;
            results.extend(seeds.iter().copied().zip(harms));
        }
        let mut seeds_by_harm = BTreeMap::<_, Vec<_>>::new();
        for (seed, harms) in &results {
            for harm in harms.keys() {
                seeds_by_harm.entry((Client::of(*seed), harm)).or_default().push(seed);
            }
        }
        for ((client, harm), seeds) in seeds_by_harm {
            eprintln!("  {system:?}, {client:?}: {harm:?} in the seeds {seeds:?}");
            self.of_kafka.borrow_mut().extend((system == System::Kafka).then(|| (client, harm.clone())));
        }
        results
    }
}

fn suspects_in(results: Vec<(u64, Harms)>) -> impl Iterator<Item = ((u64, Harm), String)> {
    results
        .into_iter()
        .flat_map(|(seed, harms)| harms.into_iter().map(move |(harm, example)| ((seed, harm), example)))
}

fn seeds_of<'a>(suspects: impl Iterator<Item = &'a (u64, Harm)>) -> Vec<u64> {
    let mut seeds: Vec<_> = suspects.map(|(seed, _)| *seed).collect();
    seeds.dedup();
    seeds
}

/// How many runs of a seed have shown a harm.
fn count(results: &[(u64, Harms)], (seed, harm): &(u64, Harm)) -> usize {
    results.iter().filter(|(other, harms)| other == seed && harms.contains_key(harm)).count()
}

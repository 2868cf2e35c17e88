//! The campaign of operators' mistakes: a small world in which the real decisions about deletion meet differing
//! settings, wrong clocks, copies of the cluster and faults of the store.
//!
//! One partition lives on three brokers. Time passes in ticks of half a minute, so that a run spans retentions
//! and the grace. Messages, elections and files are not simulated here; `world` does that.
//!
//! `operator` chooses the mistakes, `cluster` and the files below it play the brokers, and `ledger` judges.

mod cluster;
mod ledger;
mod metadata;
mod operator;
mod store;

use klamm_types::Timestamp;

use self::cluster::Cluster;
use self::ledger::Ledger;
pub(crate) use self::metadata::Metadata;
use self::store::{Record, Store};
use crate::chance::Chance;
use crate::outcome::Outcome;

const TICK_MS: i64 = 30_000;
const MINUTE_MS: i64 = 60_000;
/// A retention that keeps everything.
const FOREVER: i64 = -1;
const START: Timestamp = Timestamp(1_800_000_000_000);
const MISTAKES_PER_RUN: usize = 10;
/// A cluster without faults must be healthy, or have deleted what is due, after this many ticks and the grace.
const PATIENCE_TICKS: i64 = 40;

/// What a cluster and its copies share.
struct Site {
    /// The true time, which is also every process's uptime.
    now: Timestamp,
    chance: Chance,
    /// `klamm.trash.retention.ms` in the files of all brokers.
    grace_ms: i64,
    store: Store,
    is_store_away: bool,
    /// The directory that one broker takes for the store by mistake.
    own_directory: Store,
}

/// The state of one seed.
pub(crate) struct Run {
    site: Site,
    /// The cluster whose records count.
    cluster: Cluster,
    /// Copies of its disks from an earlier time.
    snapshot: Cluster,
    /// A copy that runs on the same store.
    copy: Option<Cluster>,
    ledger: Ledger,
    /// The operator's steps so far, for the report of a violation.
    steps: Vec<String>,
    ticks: u64,
}

impl Run {
    /// Odd seeds have a grace.
    pub(crate) fn new(seed: u64) -> Self {
        let mut site = Site {
            now: START,
            chance: Chance::new(seed),
            grace_ms: if seed % 2 == 1 { 8 * MINUTE_MS } else { 0 },
            store: Store::default(),
            is_store_away: false,
            own_directory: Store::default(),
        };
        let is_tiered = site.chance.per_mille(800);
        let mut cluster = Cluster::found(&mut site);
        cluster.create_topic(&mut site, is_tiered);
        let snapshot = cluster.disks();
        Self { site, cluster, snapshot, copy: None, ledger: Ledger::default(), steps: Vec::new(), ticks: 0 }
    }

    pub(crate) fn steps(&self) -> &[String] {
        &self.steps
    }

    /// # Panics
    /// At the first violation.
    pub(crate) fn run(&mut self) -> Outcome {
        self.pass(2);
        for _ in 0..MISTAKES_PER_RUN {
            self.make_mistake();
            let ticks = self.site.chance.range(0, 8);
            self.pass(ticks);
        }
        self.put_all_right();
        self.check_that_it_still_deletes();
        let virtual_us = self.ticks * TICK_MS.unsigned_abs() * 1_000;
        Outcome {
            steps: self.ticks,
            acknowledged: self.ledger.acknowledged(),
            virtual_us,
            ..Outcome::default()
        }
    }

    fn note(&mut self, step: impl Into<String>) {
        self.steps.push(format!("tick {}: {}", self.ticks, step.into()));
    }

    /// Lets time pass while a producer writes.
    fn pass(&mut self, ticks: u64) {
        for _ in 0..ticks {
            if self.site.chance.per_mille(400) {
                self.write();
            }
            self.tick();
        }
    }

    /// Some records are a backfill, which is old at once.
    fn write(&mut self) {
        let age_ms = if self.site.chance.per_mille(300) { 15 * MINUTE_MS } else { 0 };
        let record = Record { value: self.site.chance.bits(), timestamp: self.site.now.plus_millis(-age_ms) };
        if let Some(offset) = self.cluster.append(record) {
            self.ledger.acknowledge(offset, record);
        }
    }

    fn tick(&mut self) {
        self.ticks += 1;
        self.site.now = self.site.now.plus_millis(TICK_MS);
        self.ledger.expire(self.site.now);
        let mut running = [Some(&mut self.cluster), self.copy.as_mut()];
        if self.site.chance.per_mille(500) {
            running.reverse();
        }
        for cluster in running.into_iter().flatten() {
            cluster.tick(&mut self.site);
        }
        self.ledger.check_kept(&self.cluster, &self.site);
        // After a rollback, clients use the copy.
        let serving = self.copy.as_ref().filter(|_| !self.cluster.is_running()).unwrap_or(&self.cluster);
        if serving.is_healthy() {
            self.ledger.check_readable(serving, &self.site);
        }
    }

    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        for _ in 0..PATIENCE_TICKS + self.site.grace_ms / TICK_MS {
            self.tick();
            if holds(self) {
                return;
            }
        }
        panic!("in a cluster without faults, this does not happen: {what}");
    }

    /// Caution must not end in a cluster that deletes nothing.
    fn check_that_it_still_deletes(&mut self) {
        self.set_retention(Some(MINUTE_MS));
        self.until("the expired records and their objects are deleted", |run| {
            run.cluster.is_empty() && !run.site.store.has_objects_of(run.cluster.topic())
        });
    }
}

//! One campaign: a series of faults while all producers write, and the final check.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use klamm_tests::rounds;
use klamm_types::SplitMix64;
use tokio::time::{Instant, sleep, sleep_until};

use super::PARTITIONS;
use super::accounts::{self, Accounts};
use super::final_check::{FinalCheck, run_final_check};
use super::producers::{Producers, Tools};
use super::report::{Fault, Report, Span};
use super::rig::{Prepared, Rig};
use super::schedule::{Counts, Kind};
use super::server::Server;
use super::unreplicated::Unreplicated;

/// Controllers fence at most a minority of the brokers per second because of closed connections, which is one here.
/// If two died within that time, the second would be detected a second later.
const BRAKE: Duration = Duration::from_millis(1_100);
/// The fault comes within so long after everything is well.
const MOMENT_MAX: Duration = Duration::from_secs(1);
/// The victim comes back within so long after the others have taken over.
const RETURN_MAX: Duration = Duration::from_millis(500);
/// The length of a calm period.
const CALM: Duration = Duration::from_secs(2);
/// How many records of each producer each partition acknowledges before and after each fault, and after each return.
const STEP: usize = 20;

/// The parameters of a campaign.
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) counts: Counts,
    /// Whether [`Accounts`] are written during each fault, and compared between all leaders after it.
    pub(crate) has_accounts: bool,
    /// Whether a producer leaves its sequence. Apache Kafka would lose some of its records.
    pub(crate) has_restless: bool,
    /// The file that gets one line per fault.
    pub(crate) lines: PathBuf,
}

/// Milliseconds since 1970, as in the clients' timestamps.
#[expect(
    clippy::disallowed_methods,
    reason = "the times of faults are compared with the clients' timestamps"
)]
pub(crate) fn now() -> f64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs_f64() * 1_000.0
}

struct Campaign {
    rig: Rig,
    producers: Producers,
    chance: SplitMix64,
    report: Report,
    last_strike: Instant,
    unreplicated: Option<Unreplicated>,
}

/// Runs the plan. Fails if an acknowledged record is not at its offset exactly once and in order, or if the replicas
/// differ. Returns the servers; the nodes are stopped if they are our own processes.
pub(crate) async fn run(server: Server, tools: &Tools, plan: Plan) -> (Server, FinalCheck) {
    eprintln!("seed {}: {:?}", plan.seed, plan.counts);
    let rig = Rig::new(server).await;
    let mut producers = Producers::start(tools, &rig.server).await;
    if plan.has_restless {
        producers.add_restless(&rig.server, plan.seed);
    }
    let report = Report::create(plan.seed, plan.lines);
    let mut chance = SplitMix64::new(plan.seed);
    let faults = plan.counts.in_order_of(&mut chance);
    let mut accounts = None;
    if plan.has_accounts {
        accounts = Some(Accounts::create(rig.server.client(), chance.next_u64()).await);
    }
    let mut unreplicated = None;
    // The other plans measure failovers, which more load would distort.
    if plan.counts.has_any(&[Kind::ProxyRestart, Kind::SlowReads, Kind::StuckControl, Kind::StuckFlush]) {
        unreplicated = Some(Unreplicated::start(&rig.server).await);
    }
    let mut campaign = Campaign { rig, producers, chance, report, unreplicated, last_strike: Instant::now() };
    let round = async |number, kind| match &mut accounts {
        Some(accounts) => campaign.fault_with_accounts(number, kind, accounts).await,
        None => campaign.fault(number, kind).await,
    };
    rounds::run(&faults, round).await;
    let Campaign { mut rig, producers, report, unreplicated, .. } = campaign;
    if let Some(unreplicated) = unreplicated {
        unreplicated.verify(&rig.server).await;
    }
    let final_check = run_final_check(&mut rig, producers).await;
    println!("{report}");
    if let Some(accounts) = accounts {
        println!("{accounts}");
    }
    println!("{final_check}; the faults are in {}", report.path.display());
    (rig.server, final_check)
}

impl Campaign {
    async fn fault_with_accounts(&mut self, number: usize, kind: Kind, accounts: &mut Accounts) {
        let is_over = Cell::new(false);
        let fault = async {
            self.fault(number, kind).await;
            is_over.set(true);
        };
        tokio::join!(Box::pin(fault), Box::pin(accounts.write_until(&is_over)));
        accounts.compare_leaders().await;
    }

    async fn fault(&mut self, number: usize, kind: Kind) {
        let all: Vec<usize> = (0..PARTITIONS).collect();
        let arranging = now();
        let Prepared { victim, was_active, led, followed } = self.rig.prepare(kind, &mut self.chance).await;
        self.producers.acknowledge(STEP).await;
        let arranged = now();
        sleep_until(self.last_strike + BRAKE).await;
        sleep(self.chance.duration_below(MOMENT_MAX)).await;

        let failovers = kind.is_harmless().then(|| self.rig.failovers());
        let at = now();
        self.last_strike = Instant::now();
        self.rig.strike(kind, victim).await;
        if let Some(before) = failovers {
            sleep(CALM).await;
            assert_eq!(self.rig.failovers(), before, "{kind} has caused a failover");
        } else {
            self.rig.wait_replaced(victim, kind != Kind::Term).await;
        }
        let replaced = now() - at;
        // A client waits for a paused leader until that continues, or until its request times out.
        if kind != Kind::Pause {
            self.producers.acknowledge(STEP).await;
            sleep(self.chance.duration_below(RETURN_MAX)).await;
        }

        if kind == Kind::Absence {
            accounts::outlast_tombstones(&self.rig.server.client()).await;
        }

        let mut until = now();
        let returned = until;
        self.rig.restore(kind, victim, &mut self.chance).await;
        if kind == Kind::Pause {
            self.producers.acknowledge(STEP).await;
            until = now();
        }
        if let Some(unreplicated) = self.unreplicated.as_mut().filter(|_| !kind.keeps_unreplicated()) {
            unreplicated.excuse(self.last_strike);
        }
        self.rig.server.wait_ready().await;
        self.rig.arrange(&self.rig.unsettled()).await;
        let healed = now() - returned;
        self.producers.acknowledge(STEP).await;

        let spans = [(Span::Led, led, at, until), (Span::Followed, followed, at, until)];
        let mut gaps: Vec<_> = spans
            .into_iter()
            .filter(|(_, partitions, ..)| !partitions.is_empty())
            .map(|(span, partitions, from, until)| (span, self.producers.gaps(&partitions, from, until)))
            .collect();
        if !matches!(kind, Kind::Calm | Kind::Pause) {
            gaps.push((Span::Return, self.producers.gaps(&all, returned, returned + healed)));
        }
        gaps.push((Span::Move, self.producers.gaps(&all, arranging, arranged)));
        self.report.add(&Fault { number, kind, victim, was_active, at, replaced, healed, gaps });
    }
}

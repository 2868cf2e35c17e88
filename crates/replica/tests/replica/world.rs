//! A simulation with random faults under a seed, followed by healing. All guarantees are checked at every
//! step.

use std::collections::BTreeMap;

use klamm_replica::{Durability, Event};
use klamm_types::{BrokerId, SplitMix64, Timestamp};

use crate::model::{Action, Cluster, Limits, Message, Node, Setup};

/// One run.
struct World {
    cluster: Cluster,
    chance: SplitMix64,
    seed: u64,
    trace: u64,
    /// One in this many actions is a fault of this kind; 0 means never. Drawn per seed.
    crash_rate: u64,
    fence_rate: u64,
    loss_rate: u64,
    /// Whether a lost disk has not been replaced by replication yet.
    disk_at_risk: bool,
}

const STEPS: usize = 400;

impl World {
    fn new(seed: u64) -> Self {
        let mut chance = SplitMix64::new(seed);
        let unlimited = Limits {
            values: u32::MAX,
            crashes: u32::MAX,
            lossy: u32::MAX,
            fences: u32::MAX,
            lags: u32::MAX,
            lost_proposals: u32::MAX,
            deletions: u32::MAX,
        };
        let brokers = if chance.one_in(4) { 2 } else { 3 };
        let setup = Setup {
            brokers,
            min_in_sync_replicas: [1, 2, 2, 3][chance.index(4)],
            durability: if chance.one_in(4) { Durability::PageCache } else { Durability::Flushed },
            limits: unlimited,
            instant_flush: chance.one_in(4),
            instant_replies: false,
            records_per_response_max: [1, 2, 1_000][chance.index(3)],
            stale_fetches_max: 6,
            skip_images: true,
        };
        let rates = [0, 10, 20, 40, 80];
        Self {
            cluster: Cluster::new(setup),
            crash_rate: rates[chance.index(rates.len())],
            fence_rate: rates[chance.index(rates.len())],
            loss_rate: rates[chance.index(rates.len())],
            chance,
            seed,
            trace: 0,
            disk_at_risk: false,
        }
    }

    fn act(&mut self, action: Action) {
        self.cluster.act(action);
        self.trace = self.trace.rotate_left(7) ^ self.cluster.fingerprint();
        if let Err(why) = self.cluster.check() {
            panic!("seed {}: {why}\nafter {action:?}", self.seed);
        }
    }

    fn running(&self) -> Vec<BrokerId> {
        self.cluster.nodes.values().filter(|node| node.replica.is_some()).map(|node| node.id).collect()
    }

    fn leaders(&self) -> Vec<BrokerId> {
        let leads = |node: &&Node| node.replica.as_ref().is_some_and(klamm_replica::Replica::is_leader);
        self.cluster.nodes.values().filter(leads).map(|node| node.id).collect()
    }

    fn fault(&mut self) -> Option<Action> {
        let running = self.running();
        let rate = |chance: &mut SplitMix64, rate: u64| rate > 0 && chance.one_in(rate);
        if rate(&mut self.chance, self.crash_rate) {
            let victim = self.chance.pick(&running)?;
            return Some(match self.chance.index(8) {
                // At most `min.insync.replicas - 1` disks may be lost at a time.
                0 if !self.disk_at_risk && self.cluster.setup.min_in_sync_replicas > 1 => {
                    self.disk_at_risk = true;
                    Action::LoseDisk(victim)
                }
                1 | 2 => Action::Stop(victim),
                3 => Action::Drain(victim),
                _ => Action::Crash(victim),
            });
        }
        if rate(&mut self.chance, self.fence_rate) {
            return self.chance.pick(&self.cluster.ids()).map(Action::Fence);
        }
        if rate(&mut self.chance, self.loss_rate) {
            let at = self.chance.index(self.cluster.wire.len().max(1));
            return match self.cluster.wire.get(at)? {
                // A node stops waiting for a response; the request may still arrive.
                Message::Proposal { from, .. } | Message::ProposalReply { to: from, .. } => {
                    Some(Action::LoseProposal(*from))
                }
                Message::Fetch { from, .. } if self.chance.one_in(2) => Some(Action::LoseFetch(*from)),
                Message::Fetch { .. } | Message::Flushed { .. } | Message::FetchReply { .. } => {
                    Some(if self.chance.one_in(2) { Action::Duplicate(at) } else { Action::Lose(at) })
                }
            };
        }
        None
    }

    /// An action that is not a fault.
    fn progress(&mut self) -> Option<Action> {
        let (running, leaders) = (self.running(), self.leaders());
        let any = self.chance.pick(&self.cluster.ids())?;
        let node = self.cluster.node(any);
        let state = self.cluster.controller.brokers[&any];
        let behind = self.cluster.controller.images.len() - node.applied;
        match self.chance.index(16) {
            0 | 1 => self.chance.pick(&leaders).map(Action::Append),
            2 | 3 => (!node.flushes.is_empty()).then_some(Action::Flush(any)),
            4 | 5 if behind > 0 && node.replica.is_some() => {
                let all = self.chance.one_in(3);
                Some(if all { Action::LearnAll(any) } else { Action::Learn(any) })
            }
            6 if node.replica.is_none() => Some(Action::Start(any)),
            7 if state.fenced
                && node.replica.is_some()
                && behind == 0
                && state.epoch == node.broker_epoch =>
            {
                Some(Action::Unfence(any))
            }
            8 if self.chance.one_in(6) => self.chance.pick(&running).map(Action::Lag),
            9 => self.chance.pick(&running).map(Action::Wake),
            10 if self.chance.one_in(4) => {
                let leader = self.chance.pick(&leaders)?;
                let replica = self.cluster.node(leader).replica.as_ref()?;
                let deletable = replica.log().high_watermark().0 - 1 > replica.log().log_start_offset().0;
                deletable.then_some(Action::Delete(leader))
            }
            _ => {
                let len = self.cluster.wire.len();
                (len > 0).then(|| Action::Deliver(self.chance.index(len)))
            }
        }
    }

    fn safety_phase(&mut self) {
        for _ in 0..STEPS {
            self.cluster.now = self.cluster.now.plus_millis(self.chance.index(40) as i64);
            // Limit the number of old requests; the rest is lost.
            if self.cluster.wire.len() > 12 {
                self.act(Action::Lose(0));
            }
            let action = self.fault().or_else(|| self.progress());
            if let Some(action) = action {
                self.act(action);
            }
        }
    }

    /// No more faults: all brokers run and can reach each other.
    fn heal(&mut self) {
        for id in self.cluster.ids() {
            if self.cluster.controller.brokers[&id].shutting_down && self.cluster.node(id).replica.is_some() {
                self.act(Action::Stop(id));
            }
            if self.cluster.node(id).replica.is_none() {
                self.act(Action::Start(id));
            }
        }
        for round in 0..400 {
            self.healed_round();
            if round > 20 && self.has_converged() {
                return;
            }
        }
        panic!("seed {}: no convergence after healing: {:#?}", self.seed, self.cluster);
    }

    fn healed_round(&mut self) {
        self.cluster.now = self.cluster.now.plus_millis(100);
        for id in self.cluster.ids() {
            while self.cluster.node(id).applied < self.cluster.controller.images.len() {
                self.act(Action::Learn(id));
            }
            if self.cluster.controller.brokers[&id].fenced {
                self.act(Action::Unfence(id));
            }
            while !self.cluster.node(id).flushes.is_empty() {
                self.act(Action::Flush(id));
            }
            self.answer_the_lost(id);
            self.cluster.feed(id, Event::Tick);
        }
        for _ in 0..self.cluster.wire.len() {
            self.act(Action::Deliver(0));
            if self.cluster.wire.is_empty() {
                break;
            }
        }
        if !self.cluster.used.values.is_multiple_of(3)
            && let Some(leader) = self.cluster.active_leader()
        {
            self.act(Action::Append(leader));
        }
    }

    /// Requests with no message left on the wire will not be answered.
    fn answer_the_lost(&mut self, id: BrokerId) {
        let node = self.cluster.node(id);
        let (fetch, proposal) = (node.outstanding_fetch, node.outstanding_proposal);
        let fetches = |message: &Message| match message {
            Message::Fetch { from, id: of, .. } | Message::FetchReply { to: from, id: of, .. } => {
                *from == id && Some(*of) == fetch
            }
            _ => false,
        };
        let proposes = |message: &Message| match message {
            Message::Proposal { from, proposal_id: of, .. }
            | Message::ProposalReply { to: from, id: of, .. } => *from == id && Some(*of) == proposal,
            _ => false,
        };
        if fetch.is_some() && !self.cluster.wire.iter().any(fetches) {
            self.act(Action::LoseFetch(id));
        }
        if proposal.is_some() && !self.cluster.wire.iter().any(proposes) {
            self.act(Action::LoseProposal(id));
        }
    }

    /// One leader with all others following, all in sync, equal logs, everything committed, no pending
    /// requests.
    fn has_converged(&self) -> bool {
        let Some(leader) = self.cluster.active_leader() else { return false };
        let log = &self.cluster.node(leader).log;
        let all = self.cluster.nodes.len();
        self.cluster.controller.isr.len() == all
            && self.cluster.nodes.values().all(|node| {
                node.replica.as_ref().is_some_and(|replica| {
                    replica.log().high_watermark().0 == log.end() as i64
                        && replica.pending_append_count() == 0
                        && replica.isr().is_none_or(|isr| isr.pending().is_none())
                }) && node.log.end() == log.end()
            })
    }

    /// Runs a seed: faults, healing, faults, healing.
    fn run(seed: u64) -> Self {
        let mut world = Self::new(seed);
        for _ in 0..2 {
            world.safety_phase();
            world.heal();
            world.disk_at_risk = false;
        }
        world
    }
}

fn seeds(range: std::ops::Range<u64>) {
    let mut acknowledged = 0;
    let mut crashes = BTreeMap::new();
    for seed in range.clone() {
        if seed.is_multiple_of(1_000) {
            println!("from seed {seed}: {acknowledged} appends acknowledged so far");
        }
        let world = World::run(seed);
        acknowledged += world.cluster.oracle.acknowledged();
        *crashes.entry(world.cluster.used.crashes > 0).or_insert(0_u32) += 1;
    }
    let count = (range.end - range.start) as usize;
    assert!(
        acknowledged > count,
        "a run that acknowledges nothing shows nothing: {acknowledged} of {count} runs"
    );
    assert!(crashes.get(&true).is_some_and(|n| *n > 0), "no run has seen a crash");
}

#[test]
fn no_seed_breaks_a_promise() {
    seeds(0..150);
}

#[test]
#[ignore = "takes minutes; run it in release"]
fn no_seed_of_many_breaks_a_promise() {
    seeds(1_000..101_000);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [3, 14, 159] {
        assert_eq!(World::run(seed).trace, World::run(seed).trace, "seed {seed}");
    }
}

#[test]
fn time_starts_at_zero() {
    assert_eq!(World::new(0).cluster.now, Timestamp(0));
}

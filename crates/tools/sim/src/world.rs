//! The whole simulated cluster. It takes the next scheduled event, and passes it to the node that it
//! concerns.

mod clients;
mod compaction;
mod damage;
mod durability;
mod faults;
mod finale;
mod peers;
mod replicas;
mod restore;
mod slow_disks;
mod tails;
mod tiers;
mod transfers;

use std::fmt::Write as _;

use klamm_control::OfflineReport;
use klamm_replica::{FetchResponse, FlushToken, Input, IsrError, IsrResponse};
use klamm_types::{BrokerId, LeaderEpoch, Offset, PartitionId, Timestamp};

use crate::broker::Broker;
use crate::chance::Chance;
use crate::disk::Disk;
use crate::hosted::ReceivedFetch;
use crate::message::{Address, Instance, Life, Message};
use crate::network::Network;
use crate::oracle::Oracle;
use crate::outcome::Outcome;
use crate::producer::Producer;
use crate::quorum::Quorum;
use crate::scenario::Scenario;
use crate::scheduler::Scheduler;

pub(crate) use slow_disks::Syncs;

const HEARTBEAT_US: u64 = 200_000;
const CONTROL_TICK_US: u64 = 100_000;

/// Something that happens at an instant.
#[derive(Clone, Debug)]
pub(crate) enum Happening {
    Deliver {
        from: Address,
        to: Address,
        message: Message,
    },
    Start {
        broker: BrokerId,
    },
    Beat {
        broker: BrokerId,
        life: Life,
    },
    Flushed {
        broker: BrokerId,
        instance: Instance,
        partition: PartitionId,
        token: FlushToken,
    },
    Wake {
        broker: BrokerId,
        instance: Instance,
        partition: PartitionId,
        at: Timestamp,
    },
    Unreachable {
        broker: BrokerId,
        instance: Instance,
        partition: PartitionId,
        id: klamm_replica::FetchId,
    },
    ProposalLost {
        broker: BrokerId,
        instance: Instance,
        partition: PartitionId,
        id: klamm_replica::ProposalId,
    },
    WriteEnded {
        broker: BrokerId,
        instance: Instance,
        partition: PartitionId,
    },
    Maintain {
        broker: BrokerId,
        instance: Instance,
        partition: PartitionId,
    },
    Died {
        broker: BrokerId,
        epoch: klamm_types::BrokerEpoch,
    },
    Unresponsive {
        broker: BrokerId,
        reporter: BrokerId,
    },
    Stop {
        broker: BrokerId,
        life: Life,
    },
    Commit {
        term: u64,
        entries: usize,
    },
    TakeOver {
        term: u64,
    },
    ControlTick,
    DamageTick,
    CompactionTick,
    Tier(Box<tiers::Step>),
    SampleDisks,
    Demoted(OfflineReport),
    Produce {
        producer: usize,
        attempt: u64,
    },
    Read,
    Fault,
}

pub(crate) struct World {
    pub(crate) scenario: Scenario,
    pub(crate) chance: Chance,
    scheduler: Scheduler<Happening>,
    network: Network,
    quorum: Quorum,
    brokers: Vec<Broker>,
    producers: Vec<Producer>,
    oracle: Oracle,
    /// The next offset to read, by partition.
    read_to: Vec<Offset>,
    /// Whether a disk, or the ends of its logs, was lost and replication has not refilled it yet.
    replacing_disk: bool,
    damage: damage::Damage,
    compaction: compaction::Compaction,
    tails: tails::Tails,
    tiers: tiers::Tiers,
    /// Whether the run is in its second phase, which has no faults and no new batches.
    healing: bool,
    steps: u64,
    served_without_session: u64,
    resumptions: u64,
    deferred_inputs: u64,
    /// The log starts that DeleteRecords has acknowledged, with the leader's epoch.
    deletions: Vec<(PartitionId, LeaderEpoch, Offset)>,
    trace: Option<String>,
}

impl World {
    pub(crate) fn new(seed: u64, with_trace: bool) -> Self {
        let mut chance = Chance::new(seed);
        let scenario = Scenario::draw(&mut chance);
        let damage = damage::Damage::from_seed(seed, scenario.brokers);
        let (scenario, damage) = match seed % 10 {
            0 => (scenario.compacted(), damage),
            5 => (scenario.tiered(&mut chance), damage::Damage::none()),
            8 => (scenario.graceful(), damage::Damage::none()),
            _ => (scenario, damage),
        };
        Self::from_scenario(scenario, damage, chance, with_trace)
    }

    fn from_scenario(
        scenario: Scenario,
        damage: damage::Damage,
        mut chance: Chance,
        with_trace: bool,
    ) -> Self {
        let scheduler = Scheduler::new();
        let quorum = Quorum::new(&scenario, scheduler.now());
        let ids = (1..=scenario.brokers).map(BrokerId);
        let brokers = ids.map(|id| Broker::new(id, Disk::empty(&mut chance))).collect();
        let partition = |producer: usize| PartitionId(producer as i32 % scenario.partitions);
        let producers = (0..scenario.producers).map(|i| Producer::new(i, partition(i), &scenario)).collect();
        let read_to = vec![Offset::ZERO; usize::try_from(scenario.partitions).unwrap_or(0)];
        let mut world = Self {
            damage,
            compaction: compaction::Compaction::new(),
            tails: tails::Tails::new(&chance),
            tiers: tiers::Tiers::default(),
            scenario,
            chance,
            scheduler,
            network: Network::default(),
            quorum,
            brokers,
            producers,
            oracle: Oracle::default(),
            read_to,
            replacing_disk: false,
            healing: false,
            steps: 0,
            served_without_session: 0,
            resumptions: 0,
            deferred_inputs: 0,
            deletions: Vec::new(),
            trace: with_trace.then(String::new),
        };
        world.note(|world| format!("{:?}", world.scenario));
        world
    }

    fn note(&mut self, what: impl FnOnce(&Self) -> String) {
        if self.trace.is_some() {
            let line = format!("{} {}", self.scheduler.now_us(), what(self));
            if let Some(trace) = &mut self.trace {
                // Writing to a string cannot fail.
                let _ = writeln!(trace, "{line}");
            }
        }
    }

    /// Lets one thing happen. Returns whether anything was left to happen.
    fn step(&mut self) -> bool {
        let Some(happening) = self.scheduler.next() else { return false };
        self.steps += 1;
        self.note(|_| format!("{happening:?}"));
        self.happen(happening);
        true
    }

    fn happen(&mut self, happening: Happening) {
        if let Some(later_us) = self.paused_until(&happening) {
            self.scheduler.at(later_us, happening);
            return;
        }
        match happening {
            Happening::Deliver { from, to, message } => self.deliver(from, to, message),
            Happening::Start { broker } => self.start(broker),
            Happening::Beat { broker, life } => self.beat(broker, life),
            Happening::Flushed { broker, instance, partition, token } => {
                self.with_replica(broker, Some(instance), partition, |hosted, now, out| {
                    hosted.flush(now, token, out);
                });
                if self.chance.per_mille(50) {
                    let mut out = Vec::new();
                    self.broker_mut(broker).checkpoint(partition, &mut out);
                    self.carry_out(broker, out);
                }
            }
            Happening::Wake { broker, instance, partition, at } => self.wake(broker, instance, partition, at),
            Happening::Unreachable { broker, instance, partition, id: fetch } => {
                let records = bytes::Bytes::new();
                let input = Input::FetchCompleted { fetch, answer: FetchResponse::Unreachable, records };
                self.submit(broker, Some(instance), partition, input);
            }
            Happening::ProposalLost { broker, instance, partition, id } => {
                let input = Input::IsrProposalCompleted { proposal: id, answer: IsrResponse::Lost };
                self.submit(broker, Some(instance), partition, input);
            }
            Happening::WriteEnded { broker, instance, partition } => {
                slow_disks::end_write(self, broker, instance, partition);
            }
            Happening::Maintain { broker, instance, partition } => {
                self.with_replica(broker, Some(instance), partition, |hosted, now, out| {
                    _ = hosted.enter(now, out);
                });
            }
            Happening::Died { broker, epoch } => {
                let now = self.scheduler.now();
                self.decide(|quorum| quorum.on_death(broker, epoch, now));
            }
            Happening::Unresponsive { broker, reporter } => {
                let now = self.scheduler.now();
                self.decide(|quorum| quorum.on_unresponsive(broker, reporter, now));
            }
            Happening::Stop { broker, life } => {
                if self.broker(broker).life == life {
                    self.kill(broker, false);
                }
            }
            Happening::Commit { term, entries } => self.commit(term, entries),
            Happening::TakeOver { term } => self.take_over(term),
            Happening::ControlTick => {
                let now = self.scheduler.now();
                self.decide(|quorum| quorum.tick(now));
                transfers::check_progress(self);
                self.scheduler.after(CONTROL_TICK_US, Happening::ControlTick);
            }
            Happening::SampleDisks => slow_disks::sample_disks(self),
            Happening::Demoted(report) => _ = self.decide(|quorum| quorum.on_report(&report)),
            Happening::Produce { producer, attempt } => self.produce(producer, attempt),
            Happening::DamageTick => damage::tick(self),
            Happening::CompactionTick => compaction::tick(self),
            Happening::Tier(step) => tiers::happen(self, *step),
            Happening::Read => self.read(),
            Happening::Fault => self.fault(),
        }
    }

    /// The time until which the process concerned is paused, if it is.
    fn paused_until(&self, happening: &Happening) -> Option<u64> {
        let broker = match happening {
            Happening::Deliver { to: Address::Broker(broker), .. }
            | Happening::Beat { broker, .. }
            | Happening::Wake { broker, .. }
            | Happening::Unreachable { broker, .. }
            | Happening::ProposalLost { broker, .. }
            | Happening::WriteEnded { broker, .. }
            | Happening::Maintain { broker, .. }
            | Happening::Flushed { broker, .. } => *broker,
            _ => return None,
        };
        let until = self.broker(broker).paused_until_us;
        (until > self.scheduler.now_us()).then_some(until)
    }

    fn index(id: BrokerId) -> usize {
        usize::try_from(id.0 - 1).unwrap_or(0)
    }

    fn broker(&self, id: BrokerId) -> &Broker {
        &self.brokers[Self::index(id)]
    }

    fn broker_mut(&mut self, id: BrokerId) -> &mut Broker {
        &mut self.brokers[Self::index(id)]
    }

    fn send(&mut self, from: Address, to: Address, message: Message) {
        let now_us = self.scheduler.now_us();
        let is_cut = self.network.is_cut_between(from, to, now_us);
        for delay in self.network.route(&message, is_cut, &self.scenario, &mut self.chance) {
            self.scheduler.after(delay, Happening::Deliver { from, to, message: message.clone() });
        }
    }

    /// Runs a decision of the active controller, and schedules its commit. Returns `None` if no controller is
    /// active.
    fn decide<T>(&mut self, decide: impl FnOnce(&mut Quorum) -> T) -> Option<T> {
        if !self.quorum.is_active() {
            return None;
        }
        let decided = decide(&mut self.quorum);
        let (term, entries) = (self.quorum.term(), self.quorum.entries());
        let (low, high) = self.scenario.flush_us;
        let delay = self.chance.range(low, high);
        self.scheduler.after(delay, Happening::Commit { term, entries });
        Some(decided)
    }

    fn commit(&mut self, term: u64, entries: usize) {
        let before = self.quorum.committed();
        for (to, message) in self.quorum.commit(term, entries) {
            let message = match message {
                Message::HeartbeatResponse { life, sent_us, response, .. } => {
                    let committed = self.quorum.committed();
                    Message::HeartbeatResponse { life, sent_us, response, committed }
                }
                other => other,
            };
            self.send(Address::Quorum, to, message);
        }
        let committed = self.quorum.committed();
        if committed > before {
            (before..committed).for_each(|entry| self.note(|world| world.quorum.describe(entry)));
            for id in (1..=self.scenario.brokers).map(BrokerId) {
                self.send(Address::Quorum, Address::Broker(id), Message::Feed { committed });
            }
        }
    }

    fn take_over(&mut self, term: u64) {
        if self.quorum.term() != term {
            return;
        }
        self.quorum.take_over(self.scheduler.now());
        self.decide(|_| ());
    }

    fn start(&mut self, id: BrokerId) {
        if self.broker(id).process.is_some() {
            return;
        }
        let broker = self.broker_mut(id);
        broker.start();
        let life = broker.life;
        self.scheduler.after(1_000, Happening::Beat { broker: id, life });
    }

    /// Sends a broker's heartbeat, or its registration request if it is not registered.
    fn beat(&mut self, id: BrokerId, life: Life) {
        let sent_us = self.scheduler.now_us();
        let broker = self.broker(id);
        if broker.life != life || broker.process.is_none() {
            return;
        }
        if transfers::gives_up_on_quorum(self, id) && transfers::is_drained(self, id) {
            // It may return after the quorum has fenced it.
            return self.stop(id, 15_000_000);
        }
        let message = match (broker.heartbeat_request(), broker.register_request()) {
            (Some(request), _) => Message::Heartbeat { life, sent_us, request },
            (None, Some(request)) => Message::Register { life, request },
            (None, None) => return,
        };
        self.send(Address::Broker(id), Address::Quorum, message);
        restore::report_logs(self, id);
        self.scheduler.after(HEARTBEAT_US, Happening::Beat { broker: id, life });
        peers::watch_peers(self, id);
    }

    fn deliver(&mut self, from: Address, to: Address, message: Message) {
        match to {
            Address::Quorum => self.deliver_to_quorum(from, message),
            Address::Broker(id) => self.deliver_to_broker(id, from, message),
            Address::Producer(producer) => {
                if let Message::ProduceResponse { attempt, outcome } = message {
                    self.produce_answered(producer, attempt, outcome);
                }
            }
        }
    }

    fn deliver_to_quorum(&mut self, from: Address, message: Message) {
        let now = self.scheduler.now();
        let Address::Broker(id) = from else { return };
        if !restore::admit(self, id) {
            return;
        }
        // The process has ended, so its connection is closed and undelivered messages are lost.
        match message {
            Message::Register { life, request } if self.broker(id).life == life => {
                self.decide(|quorum| quorum.register(now, life, &request));
            }
            Message::Heartbeat { life, sent_us, request } if self.broker(id).life == life => {
                self.decide(|quorum| {
                    let response = quorum.heartbeat(now, &request);
                    let answer = Message::HeartbeatResponse { life, sent_us, response, committed: 0 };
                    quorum.defer(from, answer);
                });
            }
            Message::Logs(logs) => _ = self.decide(|quorum| quorum.logs_reported(&logs, now)),
            // A proposal that was on its way may arrive after its sender's death.
            Message::Propose { instance, partition, proposal, request } => {
                self.decide(|quorum| {
                    let answer = quorum.alter_partition(&request);
                    let not_applied = matches!(answer, IsrResponse::Rejected(IsrError::StaleBrokerEpoch));
                    let message = Message::ProposalResponse { instance, partition, proposal, answer };
                    if not_applied {
                        return;
                    }
                    quorum.defer(from, message);
                });
            }
            _ => {}
        }
    }

    fn deliver_to_broker(&mut self, id: BrokerId, from: Address, message: Message) {
        let now_us = self.scheduler.now_us();
        match message {
            Message::Registered { life, epoch } => {
                let broker = self.broker_mut(id);
                if broker.life == life
                    && let Some(process) = &mut broker.process
                    && process.epoch.is_none()
                {
                    process.epoch = epoch;
                    process.registered_us = now_us;
                }
            }
            Message::HeartbeatResponse { life, sent_us, response, committed } => {
                if self.broker(id).life == life {
                    self.on_heartbeat_response(id, sent_us, response);
                    self.apply(id, committed);
                }
            }
            Message::Feed { committed } => self.apply(id, committed),
            Message::ProposalResponse { instance, partition, proposal, answer } => {
                self.submit(id, Some(instance), partition, Input::IsrProposalCompleted { proposal, answer });
            }
            Message::Fetch { instance, partition, id: fetch_id, fetch } => {
                let Address::Broker(follower) = from else { return };
                self.with_replica(id, None, partition, |hosted, now, out| {
                    hosted.follower_fetched(
                        now,
                        ReceivedFetch { from: follower, instance, id: fetch_id, fetch },
                        out,
                    );
                });
            }
            Message::Flushed { partition, fetch } => {
                self.submit(id, None, partition, Input::FollowerFlushed(fetch));
            }
            Message::FetchResponse { instance, partition, id: fetch, answer, records } => {
                self.submit(id, Some(instance), partition, Input::FetchCompleted { fetch, answer, records });
            }
            Message::ListEpochs { life, asked_at } => peers::list_epochs(self, id, from, life, asked_at),
            Message::Epochs { life, answers } => peers::on_epochs(self, id, from, life, answers),
            Message::Produce { producer, attempt, partition, batch } => {
                self.produced(id, (producer, attempt), partition, &batch);
            }
            Message::Register { .. }
            | Message::Heartbeat { .. }
            | Message::Logs(_)
            | Message::Propose { .. }
            | Message::ProduceResponse { .. } => {}
        }
    }

    fn on_heartbeat_response(
        &mut self,
        id: BrokerId,
        sent_us: u64,
        response: Option<klamm_control::HeartbeatResponse>,
    ) {
        let Some(response) = response else { return self.broker_mut(id).lose_registration(sent_us) };
        let sent_ms = 1_000_000 + i64::try_from(sent_us / 1_000).unwrap_or(i64::MAX);
        let Some(process) = &mut self.broker_mut(id).process else { return };
        let lease = Timestamp(sent_ms + i64::from(response.session_timeout_ms));
        process.lease_until = process.lease_until.max(lease);
        if response.is_settled {
            process.settled_until = process.settled_until.max(lease);
        }
        if response.may_shut_down && process.wants_shutdown && transfers::is_drained(self, id) {
            self.stop(id, 2_000_000);
        }
    }

    fn stop(&mut self, id: BrokerId, pause_us_max: u64) {
        self.brokers[Self::index(id)].shut_down(&mut self.chance, &mut Vec::new());
        let pause = self.chance.range(10_000, pause_us_max);
        self.scheduler.after(pause, Happening::Start { broker: id });
    }

    fn apply(&mut self, id: BrokerId, committed: usize) {
        let committed = committed.min(self.quorum.committed());
        if !restore::feeds(self, id, committed) {
            return;
        }
        let image = self.quorum.image(committed);
        let (now, scenario) = (self.scheduler.now(), self.scenario.clone());
        let mut out = Vec::new();
        let broker = self.broker_mut(id);
        broker.apply(now, (committed, &image), &scenario, &mut out);
        let hosted: Vec<_> =
            broker.process.iter().flat_map(|process| process.replicas.keys().copied()).collect();
        peers::note_leaders(self, id);
        self.carry_out(id, out);
        hosted.into_iter().for_each(|partition| self.schedule_wake(id, partition));
    }

    fn report(&self) -> Outcome {
        Outcome {
            steps: self.steps,
            acknowledged: self.oracle.acknowledged_count() as u64,
            served_without_session: self.served_without_session,
            resumptions: self.resumptions,
            deferred_inputs: self.deferred_inputs,
            virtual_us: self.scheduler.now_us(),
        }
    }

    /// The events so far, one per line.
    pub(crate) fn into_trace(self) -> String {
        self.trace.unwrap_or_default()
    }
}

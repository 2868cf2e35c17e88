//! A third world, in which one partition mirrors a source and then becomes writable.
//!
//! Two copiers and an operator talk to three real replicas, while leaders change, brokers lose power or learn
//! of the topic's state late, and messages are lost, late or doubled. A run checks `mirror-equals-source` and
//! `mirror-ids-are-disjoint`.

mod checks;
mod clients;
mod cluster;
mod source;

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_replica::mirror::MirrorRequest;
use klamm_replica::{FetchId, FetchResponse, FlushToken, Input};
use klamm_types::{BrokerId, Offset, ProducerId, Timestamp};

use self::clients::{NewProducer, Operator};
use self::cluster::Cluster;
use self::source::Source;
use crate::chance::Chance;
use crate::hosted::{Decided, ProducedBatch, ReceivedFetch, Request};
use crate::message::{Address, Instance, Message, ProduceOutcome};
use crate::outcome::Outcome;
use crate::scheduler::Scheduler;

/// The time between two rounds, in each of which every client and broker may act.
const ROUND_US: u64 = 20_000;
/// Faults end with this round, and the run must end before the other.
const LAST_FAULTY_ROUND: u64 = 150;
const LAST_ROUND: u64 = 3_000;
/// After this time, a follower gives up a fetch.
const FETCH_TIMEOUT_US: u64 = 700_000;

/// Who has sent a request of the mirror.
#[derive(Clone, Copy, Debug)]
enum Client {
    Copier(usize),
    /// The operator, in this step of the stop.
    Operator(u64),
}

#[derive(Clone, Debug)]
enum Happening {
    Round,
    Replication { from: BrokerId, to: BrokerId, message: Message },
    FetchTimedOut(BrokerId, Instance, FetchId),
    Flushed(BrokerId, Instance, FlushToken),
    Mirror { client: Client, to: BrokerId, request: MirrorRequest, records: Bytes },
    Produce { producer: usize, to: BrokerId },
    MirrorResponse(Client, Decided),
    ProduceResponse(usize, ProduceOutcome),
}

/// A request that waits for its commit.
enum Waiting {
    Mirror(Client, MirrorRequest, Decided),
    Producer(usize),
}

pub(crate) struct Run {
    chance: Chance,
    scheduler: Scheduler<Happening>,
    round: u64,
    source: Source,
    cluster: Cluster,
    /// The log end that each copier believes in.
    copiers: [Option<Offset>; 2],
    operator: Operator,
    producers: Vec<NewProducer>,
    waiting: BTreeMap<u64, Waiting>,
    requests: u64,
    /// The highest end that a leader has acknowledged to a copier.
    copied_end: Offset,
}

impl Run {
    pub(crate) fn new(seed: u64) -> Self {
        let mut chance = Chance::new(seed);
        let scheduler = Scheduler::new();
        // A source that is a Klamm with mirrors of its own has producer ids from both ranges.
        let (_, chained) = Cluster::create_mirror(&mut chance);
        let source = Source::new(chained, &mut chance);
        let (metadata, first_id) = Cluster::create_mirror(&mut chance);
        let cluster = Cluster::start(metadata, scheduler.now(), &mut chance);
        // Some producers have got their ids before the topic was created.
        let ids = (0..3).chain(first_id.0..first_id.0 + 3).map(ProducerId);
        let producers = ids.enumerate().map(|(number, id)| NewProducer::new(number, id)).collect();
        Self {
            operator: Operator::new(&mut chance),
            chance,
            scheduler,
            round: 0,
            source,
            cluster,
            copiers: [None; 2],
            producers,
            waiting: BTreeMap::new(),
            requests: 0,
            copied_end: Offset::ZERO,
        }
    }

    pub(crate) fn run(&mut self) -> Outcome {
        let mut steps = 0;
        self.scheduler.after(0, Happening::Round);
        while !self.is_over() {
            assert!(self.round < LAST_ROUND, "the mirror does not stop: {:?}", self.operator);
            let happening = self.scheduler.next().expect("each round schedules the next");
            self.handle(happening);
            steps += 1;
        }
        let acknowledged = self.check();
        Outcome { steps, acknowledged, virtual_us: self.scheduler.now_us(), ..Outcome::default() }
    }

    fn now(&self) -> Timestamp {
        self.scheduler.now()
    }

    fn has_faults(&self) -> bool {
        self.round <= LAST_FAULTY_ROUND
    }

    fn is_over(&self) -> bool {
        !self.has_faults()
            && self.operator.is_done()
            && self.producers.iter().all(NewProducer::is_done)
            && self.cluster.is_settled()
    }

    /// Sends a message, which may get lost, late or doubled.
    fn send(&mut self, happening: Happening) {
        let copies = match self.chance.range(0, 30) {
            0 if self.has_faults() => 0,
            1 if self.has_faults() => 2,
            _ => 1,
        };
        for _ in 0..copies {
            let is_late = self.has_faults() && self.chance.per_mille(40);
            let delay_us = self.chance.range(100, if is_late { 600_000 } else { 4_000 });
            self.scheduler.after(delay_us, happening.clone());
        }
    }

    fn handle(&mut self, happening: Happening) {
        let now = self.now();
        let mut out = Vec::new();
        let broker = match happening {
            Happening::Round => return self.run_round(),
            Happening::MirrorResponse(client, decided) => return self.on_mirror_response(client, decided),
            Happening::ProduceResponse(number, outcome) => {
                return self.producers[number].on_response(outcome);
            }
            Happening::Replication { from, to, message } => {
                self.deliver(from, to, message, &mut out);
                to
            }
            Happening::FetchTimedOut(broker, instance, fetch) => {
                let lost = Input::FetchCompleted {
                    fetch,
                    answer: FetchResponse::Unreachable,
                    records: Bytes::new(),
                };
                if let Some(hosted) = self.cluster.of_instance(broker, instance) {
                    hosted.submit(now, lost, &mut out);
                }
                broker
            }
            Happening::Flushed(broker, instance, token) => {
                if let Some(hosted) = self.cluster.of_instance(broker, instance) {
                    hosted.flush(now, token, &mut out);
                }
                broker
            }
            Happening::Mirror { client, to, request, records } => {
                self.requests += 1;
                match self.cluster.hosted(to).mirror(now, self.requests, (request, &records), &mut out) {
                    Some(decided) if decided.end.is_ok() => {
                        self.waiting.insert(self.requests, Waiting::Mirror(client, request, decided));
                    }
                    Some(refused) => self.send(Happening::MirrorResponse(client, refused)),
                    None => {}
                }
                to
            }
            Happening::Produce { producer, to } => {
                self.produce(producer, to, &mut out);
                to
            }
        };
        self.carry_out(broker, out);
    }

    fn deliver(&mut self, from: BrokerId, to: BrokerId, message: Message, out: &mut Vec<Request>) {
        let now = self.now();
        let hosted = self.cluster.hosted(to);
        match message {
            Message::Fetch { instance, id, fetch, .. } => {
                hosted.follower_fetched(now, ReceivedFetch { from, instance, id, fetch }, out);
            }
            Message::Flushed { fetch, .. } => hosted.submit(now, Input::FollowerFlushed(fetch), out),
            Message::FetchResponse { instance, id, answer, records, .. } if instance == hosted.instance => {
                hosted.submit(now, Input::FetchCompleted { fetch: id, answer, records }, out);
            }
            _ => {}
        }
    }

    fn produce(&mut self, number: usize, to: BrokerId, out: &mut Vec<Request>) {
        let now = self.now();
        let hosted = self.cluster.hosted(to);
        let producer = &mut self.producers[number];
        let state = hosted.log.config().mirror.state.expect("the topic is a mirror");
        if let Err(refusal) = state.admit(producer.id) {
            return producer.on_refusal(refusal);
        }
        self.requests += 1;
        self.waiting.insert(self.requests, Waiting::Producer(number));
        let batch = ProducedBatch {
            producer: 0,
            attempt: self.requests,
            acks: klamm_replica::Acks::All,
            records: &producer.batch,
        };
        hosted.produce(now, Timestamp(i64::MAX), batch, out);
    }

    fn carry_out(&mut self, broker: BrokerId, requests: Vec<Request>) {
        for request in requests {
            match request {
                Request::Send(Address::Broker(to), message) => {
                    if let Message::Fetch { instance, id, .. } = &message {
                        self.scheduler
                            .after(FETCH_TIMEOUT_US, Happening::FetchTimedOut(broker, *instance, *id));
                    }
                    self.send(Happening::Replication { from: broker, to, message });
                }
                Request::Send(_, Message::ProduceResponse { attempt, outcome }) => {
                    self.on_completed(broker, attempt, outcome);
                }
                Request::Flush(_, instance, token) => {
                    let delay_us = self.chance.range(100, 15_000);
                    self.scheduler.after(delay_us, Happening::Flushed(broker, instance, token));
                }
                other => unreachable!("all replicas stay in sync, and no disk fails: {other:?}"),
            }
        }
    }

    /// Responds to a request whose append has completed on `broker`.
    fn on_completed(&mut self, broker: BrokerId, request: u64, outcome: ProduceOutcome) {
        match (self.waiting.remove(&request), outcome) {
            (Some(Waiting::Producer(number)), _) => self.send(Happening::ProduceResponse(number, outcome)),
            (
                Some(Waiting::Mirror(client, request, decided)),
                ProduceOutcome::Acknowledged(_, leader_epoch),
            ) => {
                if let Some(offset) = decided.end.ok().and_then(|end| request.log_start(end)) {
                    let now = self.now();
                    let mut out = Vec::new();
                    let input = Input::RemoteRecordsExpired { leader_epoch, offset };
                    self.cluster.hosted(broker).submit(now, input, &mut out);
                    self.carry_out(broker, out);
                }
                self.send(Happening::MirrorResponse(client, decided));
            }
            _ => {}
        }
    }

    fn run_round(&mut self) {
        self.round += 1;
        self.scheduler.after(ROUND_US, Happening::Round);
        let now = self.now();
        if self.has_faults() {
            self.cluster.cause_fault(now, &mut self.chance);
        }
        for broker in cluster::BROKERS {
            let mut out = Vec::new();
            if !self.has_faults() || self.chance.per_mille(300) {
                self.cluster.apply_next_image(broker, now, &mut out);
            }
            self.cluster.hosted(broker).submit(now, Input::TimerExpired(now), &mut out);
            self.carry_out(broker, out);
        }
        self.let_clients_act();
    }
}

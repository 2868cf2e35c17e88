//! The network and the clock, and what happens to each message.

use std::collections::{BTreeMap, BTreeSet};

use klamm_coordinator::RequestId;
use klamm_coordinator::transaction::{PendingMarkers, Producer, TransactionRequest, TransactionResponse};
use klamm_log::TransactionGuard;
use klamm_metadata::MetadataRecord;
use klamm_protocol::ErrorCode;
use klamm_types::{BrokerId, TopicName};

use super::Level;
use super::chance::Chance;
use super::coordinator::{Coordinator, ID};
use super::invariants::{Invariants, Step};
use super::leader::{Leader, TOPIC, Write};
use super::marker_sender::{MarkerRequest, MarkerSenders};

pub(crate) const PARTITIONS: usize = 2;
/// How often the coordinator looks for missing markers.
const MARKER_INTERVAL: i64 = 25;
/// How long a producer waits for a response before it asks again over a new connection.
const RESPONSE_TIMEOUT: i64 = 300;

/// A request of the producer, by number: it waits for the response to the newest one alone.
type Call = u64;

/// A first write that waits for the coordinator.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Question {
    write: Write,
    guard: TransactionGuard,
    /// The life of the leader that has asked.
    life: u32,
}

#[derive(Clone, Debug)]
pub(crate) enum Message {
    ToCoordinator(Call, TransactionRequest),
    Produce(Call, usize, Write),
    /// The leader asks the coordinator before the first write.
    Enrol(Call, usize, Question),
    Enrolled(Call, usize, Question, ErrorCode),
    /// With the coordinator epoch, and with its request unless it bumps the producer's epoch.
    Marker(usize, PendingMarkers, i32, Option<MarkerRequest>),
    Marked(usize, PendingMarkers, Option<MarkerRequest>),
    Response(Call, Reply),
    LookForMarkers,
    TopicChanged,
}

/// Who waits for a response of the coordinator.
enum Origin {
    Producer(Call),
    Leader(Call, usize, Question),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    Producer(Result<Producer, ErrorCode>),
    Code(ErrorCode),
}

pub(crate) struct World {
    pub(crate) now: i64,
    pub(crate) chance: Chance,
    pub(crate) coordinator: Coordinator,
    pub(crate) leaders: Vec<Leader>,
    /// Messages by the time of their arrival.
    network: BTreeMap<(i64, u64), Message>,
    sent: u64,
    calls: Call,
    /// The requests at the coordinator, by their ids there.
    origins: BTreeMap<RequestId, Origin>,
    asked: u64,
    /// The connection over which the producer sends now.
    pub(crate) connection: u64,
    pub(crate) is_healed: bool,
    is_deleted: bool,
    pub(crate) has_marker_fence: bool,
    pub(crate) seed: u64,
    pub(crate) level: Level,
    senders: MarkerSenders,
    invariants: Invariants,
}

impl World {
    pub(crate) fn new(seed: u64, level: Level) -> Self {
        let mut world = Self {
            now: 0,
            chance: Chance::new(seed),
            coordinator: if seed.is_multiple_of(2) {
                Coordinator::new()
            } else {
                Coordinator::starting_at(32_760)
            },
            leaders: (0..).take(PARTITIONS).map(Leader::new).collect(),
            network: BTreeMap::new(),
            sent: 0,
            calls: 0,
            origins: BTreeMap::new(),
            asked: 0,
            connection: 0,
            is_healed: false,
            is_deleted: false,
            has_marker_fence: true,
            seed,
            level,
            senders: MarkerSenders::default(),
            invariants: Invariants::new(seed, level),
        };
        let name = world.leaders[0].at.topic.clone();
        world.coordinator.change_topic(&MetadataRecord::TopicCreated { id: TOPIC, name });
        world.arrive_in(MARKER_INTERVAL, Message::LookForMarkers);
        world
    }

    fn arrive_in(&mut self, delay: i64, message: Message) {
        self.sent += 1;
        self.network.insert((self.now + delay, self.sent), message);
    }

    /// Sends a message that may be lost or late.
    fn send(&mut self, message: Message) {
        let is_lost = self.chance.percent(5);
        let delay_max = match self.chance.below(100) {
            _ if self.is_healed => 10,
            // After several further transactions.
            0..8 => 4_000,
            // About when its own transaction has ended.
            8..20 => 150,
            _ => 10,
        };
        let delay = 1 + self.chance.below(delay_max);
        if !is_lost || self.is_healed {
            self.arrive_in(delay, message);
        }
    }

    /// As [`send`](Self::send), and sometimes a copy arrives as well, even much later.
    fn send_copies(&mut self, message: Message) {
        if self.chance.percent(10) && !self.is_healed {
            let delay = 1 + self.chance.below(4_000);
            self.arrive_in(delay, message.clone());
        }
        self.send(message);
    }

    /// Sends a request of the producer, again and again, until it has the response.
    pub(crate) fn call(&mut self, request: impl Fn(Call, u64) -> Message) -> Reply {
        loop {
            self.calls += 1;
            let call = self.calls;
            if self.chance.percent(10) && !self.is_healed {
                // The connection breaks with the request on its way, so the producer sends it again over
                // another.
                let delay = 1 + self.chance.below(4_000);
                self.arrive_in(delay, request(call, self.connection));
                self.connection += 1;
            }
            self.send(request(call, self.connection));
            if let Some(reply) = self.run_until(self.now + RESPONSE_TIMEOUT, call) {
                return reply;
            }
            self.connection += 1;
        }
    }

    /// Sends a request of the producer once, and waits for a moment, but not for the response.
    pub(crate) fn abandon(&mut self, request: impl FnOnce(Call) -> Message) {
        self.calls += 1;
        self.send(request(self.calls));
        let patience = self.chance.below(30);
        self.wait(patience);
    }

    /// Lets time pass.
    pub(crate) fn wait(&mut self, millis: i64) {
        assert_eq!(self.run_until(self.now + millis, Call::MAX), None);
    }

    /// Delivers messages up to `end`, or up to the response to `awaited`.
    fn run_until(&mut self, end: i64, awaited: Call) -> Option<Reply> {
        while let Some(entry) = self.network.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((at, _), message) = entry.remove_entry();
            self.now = self.now.max(at);
            self.coordinator.on_time(self.now);
            self.send_responses();
            match message {
                Message::Response(call, reply) if call == awaited => return Some(reply),
                other => self.deliver(other),
            }
            let value = self.coordinator.value();
            for leader in &self.leaders {
                self.invariants.check_open(leader, value.as_deref());
            }
        }
        self.now = end;
        self.coordinator.on_time(end);
        self.send_responses();
        None
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::ToCoordinator(call, request) => self.ask(Some(Origin::Producer(call)), request),
            Message::Produce(call, ..) | Message::Enrol(call, ..) if self.is_deleted => {
                self.send(Message::Response(call, Reply::Code(ErrorCode::UnknownTopicOrPartition)));
            }
            Message::Produce(call, at, write) => match self.leaders[at].begin(&write) {
                Ok(Some(guard)) => {
                    let life = self.leaders[at].life;
                    self.send(Message::Enrol(call, at, Question { write, guard, life }));
                }
                Ok(None) => self.append(call, at, (write, None)),
                Err(code) => self.send(Message::Response(call, Reply::Code(code))),
            },
            Message::Enrol(call, at, question) => {
                let request = self.enrolment(at, question.write.producer);
                self.ask(Some(Origin::Leader(call, at, question)), request);
            }
            Message::Enrolled(_, at, question, _) if question.life != self.leaders[at].life => {}
            Message::Enrolled(call, at, Question { write, guard, .. }, ErrorCode::None) => {
                self.append(call, at, (write, Some(guard)));
            }
            Message::Enrolled(call, _, _, code) => self.send(Message::Response(call, Reply::Code(code))),
            Message::Marker(at, pending, epoch, request) => self.mark(at, pending, epoch, request),
            Message::Marked(at, pending, Some(request)) => {
                if self.senders.on_response(at, request, self.leaders[at].epoch()) {
                    // The sender may repeat its report.
                    self.send(Message::Marked(at, pending.clone(), None));
                    self.deliver(Message::Marked(at, pending, None));
                }
            }
            Message::Marked(_, pending, None) => {
                let PendingMarkers { id, producer, started, load_id, postponed_for, partitions, .. } =
                    pending;
                let report = TransactionRequest::MarkersWritten {
                    id,
                    producer,
                    started,
                    load_id,
                    postponed_for,
                    partitions,
                };
                self.ask(None, report);
            }
            // The producer waits for another response by now.
            Message::Response(..) => {}
            Message::LookForMarkers => self.look_for_markers(),
            Message::TopicChanged => self.coordinator.notice_topics(self.now),
        }
    }

    fn append(&mut self, call: Call, at: usize, (write, guard): (Write, Option<TransactionGuard>)) {
        let end = self.leaders[at].end_offset();
        let code = self.leaders[at].append(&write, guard);
        if self.leaders[at].end_offset() > end {
            let partition = &self.leaders[at].at;
            let awaits_abort = self.coordinator.pending().iter().any(|pending| {
                pending.postponed_for.is_some()
                    && !pending.committed
                    && pending.partitions.contains(partition)
            });
            self.invariants.on_write(&write, awaits_abort);
        }
        self.send(Message::Response(call, Reply::Code(code)));
    }

    fn mark(
        &mut self,
        at: usize,
        pending: PendingMarkers,
        coordinator_epoch: i32,
        request: Option<MarkerRequest>,
    ) {
        let leader = &mut self.leaders[at];
        if self.is_deleted || !pending.partitions.contains(&leader.at) {
            return;
        }
        if request.is_some_and(|request| self.has_marker_fence && !leader.admits(&request.attempt)) {
            return;
        }
        let (end, open) = (leader.end_offset(), leader.open_producers());
        let is_done = leader.mark(&pending, coordinator_epoch);
        if leader.end_offset() > end {
            self.invariants.on_marker(&leader.at, pending.producer.id, coordinator_epoch);
        }
        if leader.open_producers() != open {
            self.invariants.on_transaction_ended(&pending, &self.coordinator.pending());
        }
        if is_done {
            self.send_copies(Message::Marked(at, pending, request));
        }
    }

    fn ask(&mut self, origin: Option<Origin>, request: TransactionRequest) {
        self.asked += 1;
        let id = RequestId(self.asked);
        self.origins.extend(origin.map(|origin| (id, origin)));
        let before = self.coordinator.ask(self.now, id, request.clone());
        let (response, after) = (self.coordinator.response(id), self.coordinator.value());
        let (before, after) = (before.as_ref(), after.as_deref());
        self.invariants.on_request(&Step { request: &request, response, before, after });
        self.send_responses();
    }

    fn send_responses(&mut self) {
        for (id, response) in self.coordinator.take_responses() {
            let code = match &response {
                TransactionResponse::Done(code) => *code,
                TransactionResponse::Verified(codes) => codes[0].1,
                _ => ErrorCode::None,
            };
            match (self.origins.remove(&id), response) {
                (Some(Origin::Producer(call)), TransactionResponse::Producer(outcome)) => {
                    self.send(Message::Response(call, Reply::Producer(outcome)));
                }
                (Some(Origin::Producer(call)), _) => self.send(Message::Response(call, Reply::Code(code))),
                (Some(Origin::Leader(call, at, question)), _) => {
                    self.send(Message::Enrolled(call, at, question, code));
                }
                (None, _) => {}
            }
        }
    }

    /// What a leader asks the coordinator.
    fn enrolment(&self, at: usize, producer: Producer) -> TransactionRequest {
        let (id, partitions) = (ID.into(), BTreeSet::from([self.leaders[at].at.clone()]));
        match self.level {
            Level::New => TransactionRequest::AddPartitions {
                id,
                producer,
                partitions,
                bumps_epoch: true,
                connection: None,
            },
            Level::Old => TransactionRequest::VerifyPartitions { id, producer, partitions },
        }
    }

    /// Sends the missing markers. Sometimes another node has taken over, and the messages of the old one
    /// arrive late.
    fn look_for_markers(&mut self) {
        if self.chance.percent(2) && !self.is_healed {
            self.coordinator.fail_over(self.now);
        }
        if self.chance.percent(1) && !self.is_healed {
            let at = usize::try_from(self.chance.below(i64::try_from(self.leaders.len()).unwrap())).unwrap();
            self.restart(at);
        }
        if self.is_deleted && self.chance.percent(15) {
            self.undelete();
        } else if self.seed.is_multiple_of(3) && !self.is_deleted && !self.is_healed && self.chance.percent(4)
        {
            self.change_topic(&MetadataRecord::TopicTrashed { id: TOPIC, sequence: 0, deleted_at: None });
        }
        for pending in self.coordinator.pending() {
            for partition in &pending.partitions {
                let one =
                    PendingMarkers { partitions: BTreeSet::from([partition.clone()]), ..pending.clone() };
                match self.leaders.iter().position(|leader| leader.at == *partition && !self.is_deleted) {
                    Some(at) => self.send_marker(at, one),
                    // The sender reports a partition that does not exist as marked.
                    None => self.send_copies(Message::Marked(0, one, None)),
                }
            }
        }
        self.arrive_in(MARKER_INTERVAL, Message::LookForMarkers);
    }

    fn restart(&mut self, at: usize) {
        let restarted = self.leaders.remove(at).restarted();
        self.leaders.insert(at, restarted);
    }

    fn undelete(&mut self) {
        let name = match self.chance.percent(50) {
            true => self.leaders[0].at.topic.clone(),
            false => TopicName::new(&format!("orders-{}", self.now)).unwrap(),
        };
        self.leaders.iter_mut().for_each(|leader| leader.at.topic = name.clone());
        self.change_topic(&MetadataRecord::TopicUndeleted { id: TOPIC, name });
    }

    /// Deletes the topic or brings it back. Its leaders forget all that is not in their logs.
    fn change_topic(&mut self, record: &MetadataRecord) {
        self.is_deleted = !self.is_deleted;
        (0..PARTITIONS).for_each(|at| self.restart(at));
        self.coordinator.change_topic(record);
        let delay = self.chance.below(100);
        self.arrive_in(delay, Message::TopicChanged);
    }

    fn send_marker(&mut self, at: usize, pending: PendingMarkers) {
        let epoch = self.coordinator.epoch;
        if pending.bumps_epoch {
            return self.send_copies(Message::Marker(at, pending, epoch, None));
        }
        // The network does not double a request between brokers: copies come from the sender's retries.
        let request = self.senders.next_request(self.now, BrokerId(epoch), at, self.leaders[at].epoch());
        if request.is_some() {
            self.send(Message::Marker(at, pending, epoch, request));
        }
    }
}
